//! Addresses of device links: `/devices/{d}[/modules/{m}]/…` (device-protocols.md 3.5).

use ironhub_domain::auth::{Resource, id_readings};
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId};
use ironhub_wire::mqtt::percent;

use crate::frontends::amqp::address::is;

/// The part of an identity that a link is attached to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Node {
    /// `messages/events`: telemetry of a device, or inputs of a module.
    Events,
    /// `messages/devicebound`
    C2d,
    /// `methods/devicebound`
    Methods,
    /// `twin`
    Twin,
}

/// A parsed link address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DeviceAddress {
    /// One or two candidates. Some SDKs percent-encode ids and some do not, so an id that looks encoded may be literal.
    pub(crate) identities: Vec<IdentityId>,
    pub(crate) node: Node,
}

/// Parses an absolute or relative address. Returns `None` if it is not a device address.
pub(crate) fn parse(text: &str) -> Option<DeviceAddress> {
    let path = match text.split_once("://") {
        Some((_, rest)) => rest.split_once('/')?.1,
        None => text,
    };
    // Ids can contain question marks, so only a question mark after the last slash starts a query.
    let query = path.rfind('/').and_then(|slash| path[slash..].find('?').map(|at| slash + at));
    let path = query.map_or(path, |at| &path[..at]).trim_matches('/');
    let segments: Vec<&str> = path.split('/').collect();
    let (ids, rest) = match &segments[..] {
        [word, device, modules, module, rest @ ..]
            if is(word, "devices") && is(modules, "modules") && !rest.is_empty() =>
        {
            ((*device, Some(*module)), rest)
        }
        [word, device, rest @ ..] if is(word, "devices") => ((*device, None), rest),
        _ => return None,
    };
    let node = match rest {
        [messages, events] if is(messages, "messages") && is(events, "events") => Node::Events,
        [messages, bound] if is(messages, "messages") && is(bound, "devicebound") => Node::C2d,
        [methods, bound] if is(methods, "methods") && is(bound, "devicebound") => Node::Methods,
        [twin] if is(twin, "twin") => Node::Twin,
        _ => return None,
    };
    let decoded = identity(&percent::decode(ids.0), ids.1.map(percent::decode).as_deref());
    let mut identities: Vec<IdentityId> = decoded.into_iter().collect();
    identities.extend(identity(ids.0, ids.1).filter(|raw| !identities.contains(raw)));
    (!identities.is_empty()).then_some(DeviceAddress { identities, node })
}

/// Returns the identities that the resource or audience of a token may refer to. SDKs percent-encode it once, twice or
/// not at all (device-protocols.md 1.3, 3.3).
pub(crate) fn identities_of(resource: &str, hub_host: &str) -> ResourceTarget {
    let resource = Resource::parse(resource);
    let identities: Vec<IdentityId> = match resource.segments() {
        [word, device, modules, module, ..] if is(word, "devices") && is(modules, "modules") => {
            let modules: Vec<_> = id_readings(module).collect();
            let mut identities = Vec::new();
            for device in id_readings(device) {
                identities
                    .extend(modules.iter().filter_map(|module| identity(&device, Some(module))));
            }
            identities
        }
        [word, device, ..] if is(word, "devices") => {
            id_readings(device).filter_map(|device| identity(&device, None)).collect()
        }
        _ => Vec::new(),
    };
    if identities.is_empty() {
        ResourceTarget::NoIdentity
    } else if resource.is_on(hub_host) {
        ResourceTarget::Identities(identities)
    } else {
        ResourceTarget::OtherHub
    }
}

/// The target of a token's resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ResourceTarget {
    /// Not a device or module, for example the whole hub.
    NoIdentity,
    /// A device or module of another hub.
    OtherHub,
    /// One of these identities.
    Identities(Vec<IdentityId>),
}

fn identity(device: &str, module: Option<&str>) -> Option<IdentityId> {
    let device = DeviceId::new(device).ok()?;
    let module = module.map(ModuleId::new).transpose().ok()?;
    Some(IdentityId { device, module })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `expected` is the node and the candidates for the identity.
    #[track_caller]
    fn check(text: &str, expected: Option<(Node, &[&str])>) {
        let found = parse(text).map(|found| {
            let ids: Vec<String> = found.identities.iter().map(ToString::to_string).collect();
            (found.node, ids)
        });
        let expected =
            expected.map(|(node, ids)| (node, ids.iter().map(|id| (*id).to_owned()).collect()));
        assert_eq!(found, expected, "{text}");
    }

    #[test]
    fn parses_all_forms_of_device_addresses() {
        check("/devices/dev1/messages/events", Some((Node::Events, &["dev1"])));
        check("devices/dev1/messages/events/", Some((Node::Events, &["dev1"])));
        check("amqps://hub.example.test/devices/dev1/twin", Some((Node::Twin, &["dev1"])));
        check("amqps://hub:5671/devices/dev1/messages/deviceBound", Some((Node::C2d, &["dev1"])));
        check("/DEVICES/Dev1/Methods/DeviceBound?x=y", Some((Node::Methods, &["Dev1"])));
        check("/devices/d/modules/m/messages/events", Some((Node::Events, &["d/m"])));
        check("/devices/d/Modules/m/twin/?api-version=1", Some((Node::Twin, &["d/m"])));
        check("/devices/d/modules/m/methods/devicebound", Some((Node::Methods, &["d/m"])));
        check("/devices/d/modules/m/messages/devicebound", Some((Node::C2d, &["d/m"])));
    }

    #[test]
    fn encoded_ids_have_two_candidates() {
        check("/devices/a%23b/twin", Some((Node::Twin, &["a#b", "a%23b"])));
        check("/devices/a#b?c/twin", Some((Node::Twin, &["a#b?c"])));
        check("/devices/100%/twin", Some((Node::Twin, &["100%"])));
        check("/devices/a%2fb/twin", Some((Node::Twin, &["a%2fb"])));
        check("/devices/d%31/modules/m%32/twin", Some((Node::Twin, &["d1/m2", "d%31/m%32"])));
    }

    #[test]
    fn other_addresses_are_not_device_addresses() {
        for text in [
            "",
            "/devices",
            "/devices/d",
            "/devices//twin",
            "/devices/d/messages",
            "/devices/d/messages/other",
            "/devices/d/modules/m",
            "/devices/d/modules/m/inputs/x",
            "/devices/d d/twin",
            "/messages/devicebound",
            "$cbs",
            "amqps://hub",
            "hub/ConsumerGroups/$Default/Partitions/0",
        ] {
            check(text, None);
        }
        check(&format!("/devices/{}/twin", "x".repeat(129)), None);
    }

    #[test]
    fn audiences_are_decoded_in_all_encodings() {
        let named = |ids: &[&str]| ids.iter().map(|id| (*id).to_owned()).collect::<Vec<_>>();
        for (audience, expected) in [
            ("hub/devices/dev1", Some(named(&["dev1"]))),
            ("HUB:5671/devices/dev1/", Some(named(&["dev1"]))),
            ("amqps://hub/devices/dev1", Some(named(&["dev1"]))),
            ("hub%2Fdevices%2Fdev1", Some(named(&["dev1"]))),
            ("hub%2fdevices%2fd%2fmodules%2fm", Some(named(&["d/m"]))),
            ("hub%2Fdevices%2Fa%2523b", Some(named(&["a%23b", "a#b"]))),
            ("hub/devices/gw/modules/%24edgeHub", Some(named(&["gw/%24edgeHub", "gw/$edgeHub"]))),
            ("hub/devices/dev1/api-version=2016-11-14", Some(named(&["dev1"]))),
            ("hub", Some(Vec::new())),
            ("a", Some(Vec::new())),
            ("hub/messages/events", Some(Vec::new())),
            ("other/devices/dev1", None),
        ] {
            let found = match identities_of(audience, "hub") {
                ResourceTarget::NoIdentity => Some(Vec::new()),
                ResourceTarget::OtherHub => None,
                ResourceTarget::Identities(ids) => {
                    Some(ids.iter().map(ToString::to_string).collect())
                }
            };
            assert_eq!(found, expected, "{audience}");
        }
    }
}
