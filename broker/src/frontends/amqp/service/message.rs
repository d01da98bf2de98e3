//! Converts AMQP messages of services to C2D messages (service-protocols.md 3.4).

use bytes::Bytes;
use ironhub_domain::HubError;
use ironhub_domain::c2d::{AckMode, C2dMessage, C2dProperties};
use ironhub_domain::event::AppProperty;
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId};
use ironhub_domain::time::UnixMs;
use ironhub_wire::amqp::{Error, Message, MessageId, Text};

use crate::frontends::amqp::address::{is, relative};
use crate::frontends::amqp::errors;
use crate::frontends::amqp::value_text::{id_text, text_of};
use crate::frontends::session::default_c2d_address;

/// Maximum number of application properties of a message. Each one needs far more memory than its encoded size.
const PROPERTIES_MAX: usize = 1024;

/// Returns the target device or module and the message.
pub(super) fn read(bytes: &Bytes) -> Result<(IdentityId, C2dMessage), Error> {
    let message = Message::split(bytes)?;
    let properties = message.properties()?;
    let to = properties.to.as_ref().map(Text::as_str).unwrap_or_default();
    let identity = address(to).ok_or_else(|| {
        argument_error(format!(
            "property to must be /devices/ID/messages/devicebound; found {to:?}"
        ))
    })?;
    let mut ack = AckMode::default();
    let mut own = Vec::new();
    for (key, value) in message.application_properties()?.0 {
        let name = key
            .as_text()
            .ok_or_else(|| {
                argument_error("the names of application properties must be strings".into())
            })?
            .to_owned();
        let value =
            text_of(&value).map_err(|why| argument_error(format!("property {name:?}: {why}")))?;
        if name == "iothub-ack" {
            let word = value.unwrap_or_default();
            ack = AckMode::parse(&word).ok_or_else(|| {
                argument_error(format!(
                    "iothub-ack must be one of: none, positive, negative, full; found {word:?}"
                ))
            })?;
            continue;
        }
        own.push(AppProperty { name, value });
        if own.len() > PROPERTIES_MAX {
            return Err(argument_error(format!(
                "too many application properties, the maximum is {PROPERTIES_MAX}"
            )));
        }
    }
    let user_id = properties.user_id.as_deref().map(std::str::from_utf8).transpose();
    let user_id = user_id.map_err(|_| argument_error("user-id must be UTF-8".into()))?;
    let system = C2dProperties {
        to: (to != default_c2d_address(&identity)).then(|| to.to_owned()),
        message_id: read_id(properties.message_id)?,
        correlation_id: read_id(properties.correlation_id)?,
        user_id: user_id.map(str::to_owned),
        content_type: properties.content_type.map(|symbol| symbol.as_str().to_owned()),
        content_encoding: properties.content_encoding.map(|symbol| symbol.as_str().to_owned()),
        creation_time: properties.creation_time.and_then(read_time),
        absolute_expiry: properties.absolute_expiry_time.and_then(read_time),
    };
    let body = message.body().bytes()?;
    Ok((identity, C2dMessage { system, ack, properties: own, body }))
}

/// Parses `/devices/{id}/messages/devicebound` or the address of a module: absolute or relative, in any letter case.
/// Ids may be percent-encoded once.
fn address(to: &str) -> Option<IdentityId> {
    let path = relative(to);
    let segments: Vec<&str> = path.split('/').collect();
    let id = ironhub_wire::mqtt::percent::decode;
    let (device, module, rest) = match segments[..] {
        [devices, device, modules, module, ref rest @ ..]
            if is(devices, "devices") && is(modules, "modules") =>
        {
            (device, Some(module), rest)
        }
        [devices, device, ref rest @ ..] if is(devices, "devices") => (device, None, rest),
        _ => return None,
    };
    let [messages, bound] = rest else { return None };
    if !is(messages, "messages") || !is(bound, "devicebound") {
        return None;
    }
    Some(IdentityId {
        device: DeviceId::new(&id(device)).ok()?,
        module: module.map(|module| ModuleId::new(&id(module))).transpose().ok()?,
    })
}

fn read_id(id: Option<MessageId>) -> Result<Option<String>, Error> {
    id_text(id).map_err(|why| argument_error(format!("message-id or correlation-id: {why}")))
}

/// The Go SDK sends a time before 1970 if the program sets none.
fn read_time(ms: i64) -> Option<UnixMs> {
    u64::try_from(ms).ok().map(UnixMs)
}

fn argument_error(text: String) -> Error {
    errors::error(&HubError::InvalidArgument(text))
}

#[cfg(test)]
mod tests {
    use ironhub_wire::amqp::message::MessageBuilder;
    use ironhub_wire::amqp::{Properties, Symbol, Value, condition};

    use super::*;

    fn check(to: &str, expected: Option<&str>) {
        let shown = address(to).map(|identity| identity.to_string());
        assert_eq!(shown.as_deref(), expected, "{to}");
    }

    #[test]
    fn parses_all_forms_of_addresses() {
        check("/devices/d1/messages/devicebound", Some("d1"));
        check("devices/d1/messages/deviceBound/", Some("d1"));
        check("amqps://hub.test/devices/D1/messages/devicebound", Some("D1"));
        check("/devices/a%23b/messages/devicebound", Some("a#b"));
        check("/devices/d/modules/m/messages/devicebound", Some("d/m"));
        for bad in [
            "",
            "/devices/d1",
            "/devices//messages/devicebound",
            "/devices/d1/messages/events",
            "/devices/d1/messages/devicebound/x",
            "/devices/a b/messages/devicebound",
        ] {
            check(bad, None);
        }
    }

    fn message(to: &str, ack: Option<&str>) -> Bytes {
        message_until(to, ack, 5)
    }

    fn message_until(to: &str, ack: Option<&str>, expiry: i64) -> Bytes {
        let properties = Properties {
            message_id: Some(MessageId::String(Text::from("m1"))),
            to: Some(Text::from(to)),
            content_type: Some(Symbol::lossy("application/json")),
            absolute_expiry_time: Some(expiry),
            ..Properties::default()
        };
        MessageBuilder::with_capacity(100)
            .properties(&properties)
            .application_properties(|map| {
                if let Some(ack) = ack {
                    map.text("iothub-ack").text(ack);
                }
                map.text("k").text("v");
                map.text("n").value(&Value::Int(-7));
            })
            .data(b"he")
            .data(b"llo")
            .finish()
    }

    #[test]
    fn converts_all_parts_of_a_message() {
        let (identity, message) =
            read(&message("/devices/d1/messages/devicebound", Some("full"))).unwrap();
        assert_eq!(identity.to_string(), "d1");
        assert_eq!(message.ack, AckMode::Full);
        assert_eq!(message.body, "hello");
        assert_eq!(message.system.message_id.as_deref(), Some("m1"));
        assert_eq!(message.system.content_type.as_deref(), Some("application/json"));
        assert_eq!(message.system.absolute_expiry, Some(UnixMs(5)));
        let shown: Vec<_> = message
            .properties
            .iter()
            .map(|property| (&*property.name, property.value.as_deref()))
            .collect();
        assert_eq!(shown, [("k", Some("v")), ("n", Some("-7"))]);
    }

    #[test]
    fn a_time_before_1970_means_no_expiry() {
        // The Go SDK amenzhinsky/iothub 0.9.1 sends this time if the program sets none.
        let message = message_until("/devices/d1/messages/devicebound", None, -6_795_364_578_871);
        assert_eq!(read(&message).unwrap().1.system.absolute_expiry, None);
    }

    #[test]
    fn refuses_an_invalid_address_or_ack() {
        for (to, ack) in [("/nowhere", None), ("/devices/d/messages/devicebound", Some("maybe"))] {
            let error = read(&message(to, ack)).unwrap_err();
            assert_eq!(error.condition, condition::ARGUMENT_ERROR, "{error}");
        }
    }
}
