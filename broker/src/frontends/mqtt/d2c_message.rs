//! Converts PUBLISH packets and wills of devices to D2C messages (device-protocols.md 2.7).

use bytes::Bytes;
use ironhub_domain::event::{AppProperty, D2cMessage, SystemProperties};
use ironhub_domain::ids::IdentityId;
use ironhub_wire::mqtt::hub_topic::parse_telemetry_topic;
use ironhub_wire::mqtt::packet::{Publish, Will};
use ironhub_wire::mqtt::property_bag::{Pair, pairs};

use super::errors::{Cause, shorten};
use crate::mqtt_properties;

/// Converts a PUBLISH and checks the limits.
pub(super) fn message(publish: Publish<'_>, identity: &IdentityId) -> Result<D2cMessage, Cause> {
    let mut message = parse_topic(publish.topic, identity)?;
    if !publish.properties.is_empty() {
        mqtt_properties::add(publish.properties, &mut message);
    }
    if publish.retain {
        add(&mut message, "mqtt-retain", "true");
    }
    if publish.dup {
        add(&mut message, "mqtt-dup", "true");
    }
    message.body = publish.payload;
    message.validate()?;
    Ok(message)
}

/// Converts a will. Copies the data, because the will is kept until the connection ends and would otherwise keep the
/// CONNECT in memory.
pub(super) fn will(will: &Will<'_>, identity: &IdentityId) -> Result<D2cMessage, Cause> {
    let mut message = parse_topic(will.topic, identity)?;
    mqtt_properties::add(will.properties, &mut message);
    add(&mut message, "iothub-MessageType", "Will");
    if will.retain {
        add(&mut message, "mqtt-retain", "true");
    }
    message.body = Bytes::copy_from_slice(&will.payload);
    message.validate()?;
    Ok(message)
}

/// Returns the property bag, if this is the topic of the sender's telemetry.
fn find_bag<'a>(text: &'a str, identity: &IdentityId) -> Result<&'a str, Cause> {
    // For the usual topic, a comparison is cheaper than a search for the levels.
    if identity.module.is_none()
        && let Some(rest) = text.strip_prefix("devices/")
        && let Some(rest) = rest.strip_prefix(identity.device.as_str())
        && let Some(bag) = rest.strip_prefix("/messages/events/")
    {
        return Ok(bag);
    }
    let topic = parse_telemetry_topic(text).ok_or_else(|| Cause::UnknownTopic(shorten(text)))?;
    if topic.device != identity.device.as_str() || topic.module != identity.module_name() {
        return Err(Cause::OtherIdentity(shorten(text)));
    }
    Ok(topic.bag)
}

fn parse_topic(text: &str, identity: &IdentityId) -> Result<D2cMessage, Cause> {
    let (bag, mut message) = (find_bag(text, identity)?, D2cMessage::default());
    if !bag.is_empty() {
        for pair in pairs(bag) {
            assign(&mut message, pair?);
        }
    }
    Ok(message)
}

fn add(message: &mut D2cMessage, name: &str, value: &str) {
    message.properties.push(AppProperty { name: name.into(), value: Some(value.into()) });
}

/// Adds a property. If a system property occurs twice, the last one counts.
fn assign(message: &mut D2cMessage, pair: Pair<'_>) {
    let Pair { key, value } = pair;
    let system = &mut message.system;
    let name = match key.as_ref() {
        // The hub adds the sender to each message, and ignores any sender that the device sets.
        "$.cdid" | "$.cmid" => return,
        name if AppProperty::is_reserved(name) => return,
        "$.diagid" => "Diagnostic-Id".into(),
        "$.diagctx" => "Correlation-Context".into(),
        "$.tracestate" => "tracestate".into(),
        known => match slot(system, known) {
            Some(slot) => {
                *slot = value.map(|value| value.into_owned());
                return;
            }
            None => key.into_owned(),
        },
    };
    message.properties.push(AppProperty { name, value: value.map(|value| value.into_owned()) });
}

fn slot<'a>(system: &'a mut SystemProperties, key: &str) -> Option<&'a mut Option<String>> {
    if key == "iothub-creation-time-utc" {
        return Some(&mut system.creation_time);
    }
    Some(match key.strip_prefix("$.")? {
        "mid" => &mut system.message_id,
        "cid" => &mut system.correlation_id,
        "uid" => &mut system.user_id,
        "to" => &mut system.to,
        "ct" => &mut system.content_type,
        "ce" => &mut system.content_encoding,
        "exp" => &mut system.absolute_expiry_time,
        "ctime" => &mut system.creation_time,
        "on" => &mut system.output_name,
        "ifid" => &mut system.interface_id,
        "sub" => &mut system.component_name,
        "schema" => &mut system.message_schema,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use ironhub_domain::ids::{DeviceId, ModuleId};
    use ironhub_wire::mqtt::packet::{Delivery, QoS};
    use ironhub_wire::mqtt::properties::Properties;

    use super::*;

    fn identity(text: &str) -> IdentityId {
        let (device, module) = match text.split_once('/') {
            Some((device, module)) => (device, Some(ModuleId::new(module).unwrap())),
            None => (text, None),
        };
        IdentityId { device: DeviceId::new(device).unwrap(), module }
    }

    fn publish(topic: &str) -> Publish<'_> {
        let delivery = Delivery::AtMostOnce;
        Publish {
            dup: false,
            retain: false,
            delivery,
            properties: Properties::default(),
            topic,
            payload: Bytes::from_static(b"body"),
        }
    }

    /// Formats properties as `name=value`, or `name` if the value is null.
    fn check(bag: &str, system: SystemProperties, properties: &str) {
        let topic = format!("devices/d/messages/events/{bag}");
        let message = message(publish(&topic), &identity("d")).unwrap();
        assert_eq!(message.system, system, "{bag}");
        assert_eq!(shown(&message), properties, "{bag}");
        assert_eq!(message.body, "body");
    }

    fn shown(message: &D2cMessage) -> String {
        let one = |property: &AppProperty| match &property.value {
            Some(value) => format!("{}={value}", property.name),
            None => property.name.clone(),
        };
        message.properties.iter().map(one).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn separates_system_and_application_properties() {
        let text = |text: &str| Some(text.to_owned());
        check("", SystemProperties::default(), "");
        check(
            "%24.mid=m&$.cid=c&%24.uid=u&$.to=t&%24.ct=application%2Fjson&%24.ce=utf-8&a=b&%24.exp=e&%24.ctime=x\
             &%24.on=o&%24.ifid=i&%24.sub=s&%24.schema=y&null&empty=&%24.unknown=1",
            SystemProperties {
                message_id: text("m"),
                correlation_id: text("c"),
                user_id: text("u"),
                to: text("t"),
                content_type: text("application/json"),
                content_encoding: text("utf-8"),
                absolute_expiry_time: text("e"),
                creation_time: text("x"),
                output_name: text("o"),
                interface_id: text("i"),
                component_name: text("s"),
                message_schema: text("y"),
            },
            "a=b null empty= $.unknown=1",
        );
        let created = SystemProperties { creation_time: text("t"), ..SystemProperties::default() };
        check("iothub-creation-time-utc=t", created, "");
        let none = SystemProperties::default;
        check("iothub-connection-device-id=other&a=b", none(), "a=b");
        check("IoTHub-Connection-Auth-Method=x&iothub-connection=c", none(), "iothub-connection=c");
        let last = SystemProperties { message_id: text("2"), ..SystemProperties::default() };
        check("%24.mid=1&%24.mid=2", last, "");
    }

    #[test]
    fn ignores_the_sender_and_keeps_tracing_properties() {
        let none = SystemProperties::default;
        check("%24.cdid=e&%24.cmid=m&a=b", none(), "a=b");
        check("%24.diagid=1&%24.diagctx=2", none(), "Diagnostic-Id=1 Correlation-Context=2");
        check("%24.tracestate=timestamp%3d1539243209", none(), "tracestate=timestamp=1539243209");
    }

    #[test]
    fn retain_and_dup_become_properties() {
        let mut publish = publish("devices/d/messages/events/a=b");
        (publish.retain, publish.dup) = (true, true);
        let message = message(publish, &identity("d")).unwrap();
        assert_eq!(shown(&message), "a=b mqtt-retain=true mqtt-dup=true");
    }

    #[test]
    fn wills_have_a_message_type() {
        let topic = "devices/d/modules/m/messages/events/a=b/";
        let payload = Bytes::from_static(b"gone");
        let properties = Properties::default();
        let packet = Will { properties, topic, payload, qos: QoS::AtLeastOnce, retain: true };
        let message = will(&packet, &identity("d/m")).unwrap();
        assert_eq!(shown(&message), "a=b iothub-MessageType=Will mqtt-retain=true");
        assert_eq!(message.body, "gone");
        assert!(matches!(will(&packet, &identity("d")), Err(Cause::OtherIdentity(_))));
    }

    fn check_refused(who: &str, topic: &str, label: &str) {
        let refused = message(publish(topic), &identity(who)).err();
        assert!(refused.is_some_and(|cause| cause.to_string().contains(label)), "{topic}");
    }

    #[test]
    fn accepts_only_the_telemetry_topic_of_the_identity() {
        let other = "another identity";
        let unknown = "unknown topic";
        check_refused("d", "devices/e/messages/events/", other);
        check_refused("d", "devices/D/messages/events/", other);
        check_refused("d", "devices/d/modules/m/messages/events/", other);
        check_refused("d/m", "devices/d/messages/events/", other);
        check_refused("d/m", "devices/d/modules/n/messages/events/", other);
        check_refused("d", "devices/d/messages/devicebound/", unknown);
        check_refused("d", "$iothub/twin/GET/?$rid=1", unknown);
        check_refused("d", "devices/d/messages/events/=a", "property bag: empty key");
    }

    #[test]
    fn refuses_messages_that_are_too_large() {
        let mut large = publish("devices/d/messages/events/");
        large.payload = vec![0; 262_144].into();
        assert!(message(large.clone(), &identity("d")).is_ok());
        large.topic = "devices/d/messages/events/a";
        assert!(matches!(message(large, &identity("d")), Err(Cause::Hub(_))));
    }
}
