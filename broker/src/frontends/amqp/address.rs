//! Parses link addresses: absolute or relative, in any letter case (service-protocols.md 0, 3.4, 4.2, 4.9).

/// Path of the built-in event hub below the host name of the hub.
pub(super) const BUILT_IN: &str = "messages/events";

use super::device::address::{self as device, DeviceAddress};
use super::service::ServiceNode;

/// The node that a link is attached to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Address {
    /// `$cbs`, which receives tokens.
    Cbs,
    /// `$management`, which returns the properties of event hubs.
    Management {
        /// Whether the address begins with `messages/events`.
        built_in: bool,
    },
    /// A partition of an event hub, read by a consumer group.
    Partition {
        /// Name of the event hub.
        entity: String,
        /// Name of the consumer group.
        group: String,
        /// Id of the partition.
        partition: String,
    },
    /// A node for services: cloud-to-device messages, feedback or file notifications.
    Service(ServiceNode),
    /// A node of a device or module.
    Device(DeviceAddress),
    Unknown,
}

impl Address {
    pub(super) fn parse(text: &str) -> Self {
        if let Some(address) = device::parse(text) {
            return Self::Device(address);
        }
        let path = relative(text);
        if let Some(node) = ServiceNode::parse(path) {
            return Self::Service(node);
        }
        let segments: Vec<&str> = path.split('/').collect();
        match segments[..] {
            [node] if is(node, "$cbs") => Self::Cbs,
            [node] | [_, node] if is(node, "$management") => Self::Management { built_in: false },
            [_, _, node] if is_built_in(path) && is(node, "$management") => {
                Self::Management { built_in: true }
            }
            [_, groups, _, partitions, _]
                if is(groups, "ConsumerGroups") && is(partitions, "Partitions") =>
            {
                Self::partition(&segments)
            }
            [_, _, groups, _, partitions, _]
                if is_built_in(path)
                    && is(groups, "ConsumerGroups")
                    && is(partitions, "Partitions") =>
            {
                Self::partition(&segments)
            }
            _ => Self::Unknown,
        }
    }

    fn partition(segments: &[&str]) -> Self {
        let [entity @ .., _, group, _, partition] = segments else { return Self::Unknown };
        Self::Partition {
            entity: entity.join("/"),
            group: (*group).to_owned(),
            partition: (*partition).to_owned(),
        }
    }
}

/// Whether this is the path of the built-in event hub.
pub(super) fn is_exactly_built_in(text: &str) -> bool {
    relative(text).eq_ignore_ascii_case(BUILT_IN)
}

/// Whether this path begins with the path of the built-in event hub.
pub(super) fn is_built_in(text: &str) -> bool {
    let mut segments = relative(text).split('/');
    BUILT_IN.split('/').all(|word| segments.next().is_some_and(|s| s.eq_ignore_ascii_case(word)))
}

/// Whether the audience of a token, such as `sb://host/eh/ConsumerGroups/g`, is an event hub or part of one.
pub(super) fn is_below_event_hub(audience: &str) -> bool {
    // Without a scheme, the first segment is the host.
    let path = if audience.contains("://") {
        relative(audience)
    } else {
        audience.trim_matches('/').split_once('/').map_or("", |(_, path)| path)
    };
    let first = path.split('/').next().unwrap_or_default();
    let of_hub = ["", "devices", "messages"];
    !of_hub.into_iter().any(|word| first.eq_ignore_ascii_case(word))
}

/// Removes the scheme, host, query, and slashes at both ends.
pub(super) fn relative(text: &str) -> &str {
    let path = match text.split_once("://") {
        Some((_, rest)) => rest.split_once('/').map_or("", |(_, path)| path),
        None => text,
    };
    let path = path.split_once('?').map_or(path, |(path, _)| path);
    path.trim_matches('/')
}

/// Whether a part of an address is this word, in any letter case.
pub(super) fn is(segment: &str, word: &str) -> bool {
    segment.eq_ignore_ascii_case(word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, expected: Address) {
        assert_eq!(Address::parse(text), expected, "{text}");
    }

    fn partition(entity: &str, group: &str, partition: &str) -> Address {
        let entity = entity.into();
        let group = group.into();
        let partition = partition.into();
        Address::Partition { entity, group, partition }
    }

    #[test]
    fn parses_all_forms_of_partition_addresses() {
        let zero = || partition("eh", "$Default", "0");
        check("eh/ConsumerGroups/$Default/Partitions/0", zero());
        check("/eh/ConsumerGroups/$Default/Partitions/0/", zero());
        check("amqps://ns.example.test/eh/ConsumerGroups/$Default/Partitions/0", zero());
        check("amqps://ns.example.test:5671/eh/ConsumerGroups/$Default/Partitions/0", zero());
        check("sb://ns/eh/consumergroups/$Default/PARTITIONS/0?timeout=5", zero());
        let built_in = partition("messages/events", "g", "12");
        check("messages/events/ConsumerGroups/g/Partitions/12", built_in.clone());
        check("amqps://hub/messages/events/ConsumerGroups/g/Partitions/12", built_in);
        check(
            "Messages/Events/ConsumerGroups/g/Partitions/1",
            partition("Messages/Events", "g", "1"),
        );
    }

    #[test]
    fn parses_management_and_cbs_addresses() {
        check("$cbs", Address::Cbs);
        check("amqps://hub:5671/$CBS", Address::Cbs);
        check("$management", Address::Management { built_in: false });
        check("amqps://ns/eh/$management", Address::Management { built_in: false });
        check("amqps://hub/messages/events/$management", Address::Management { built_in: true });
        check("/messages/events/$Management", Address::Management { built_in: true });
    }

    #[test]
    fn distinguishes_audiences_of_event_hubs_and_the_hub() {
        for audience in [
            "sb://ns/eh",
            "sb://ns/eh/$management",
            "amqps://ns:5671/eh/ConsumerGroups/$Default/Partitions/0",
            "ns/eh",
        ] {
            assert!(is_below_event_hub(audience), "{audience}");
        }
        for audience in [
            "",
            "hub.test",
            "https://hub.test",
            "amqps://hub.test:5671/",
            "hub.test/devices/d",
            "hub.test%2Fdevices%2Fd",
            "hub.test/messages/events",
        ] {
            assert!(!is_below_event_hub(audience), "{audience}");
        }
    }

    #[test]
    fn other_addresses_are_unknown() {
        for text in [
            "",
            "/",
            "amqps://hub",
            "eh",
            "messages/events",
            "/messages/devicebound/x",
            "a/b/$management",
            "a/b/ConsumerGroups/g/Partitions/0",
            "eh/ConsumerGroups/g/Partitions/0/more",
            "eh/ConsumerGroups/g/Partition/0",
        ] {
            check(text, Address::Unknown);
        }
    }
}
