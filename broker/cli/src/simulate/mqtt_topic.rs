//! Parses the topics of messages to devices (device-protocols.md 2.10 to 2.12).

use bytes::Bytes;
use ironhub_wire::mqtt::{percent, property_bag};
use ironhub_wire::query_string;
use serde_json::from_slice;

use super::event::{C2dMessage, HubEvent, Ticket};

/// Prefix of the request ids for reading the twin.
pub(super) const GET: char = 'g';
/// Prefix of the request ids for updating reported properties.
pub(super) const PATCH: char = 'p';

/// Converts a message to an event. `ticket` is used for a cloud-to-device message. Returns `None` if the topic is not valid
/// for this device, and an error if the payload must be JSON and is not.
pub(super) fn read(
    device: &str,
    topic: &str,
    ticket: Ticket,
    payload: Bytes,
) -> Option<serde_json::Result<HubEvent>> {
    let Some(rest) = topic.strip_prefix("$iothub/") else {
        let rest = topic.strip_prefix("devices/")?.strip_prefix(device)?;
        return message(rest.strip_prefix("/messages/devicebound/")?, ticket, payload).map(Ok);
    };
    if let Some(rest) = rest.strip_prefix("twin/res/") {
        let (status, query) = rest.split_once("/?")?;
        let rid = value(query, "$rid")?;
        return Some(match status.parse().ok()? {
            200..=299 if rid.starts_with(GET) => from_slice(&payload).map(HubEvent::Twin),
            200..=299 => {
                Ok(HubEvent::Reported { version: value(query, "$version")?.parse().ok()? })
            }
            status => {
                let reason = String::from_utf8_lossy(&payload).into_owned();
                Ok(HubEvent::TwinRejected { status, reason })
            }
        });
    }
    if let Some(query) = rest.strip_prefix("twin/PATCH/properties/desired/?") {
        let version = value(query, "$version")?.parse().ok()?;
        return Some(from_slice(&payload).map(|patch| HubEvent::Desired { version, patch }));
    }
    let (name, query) = rest.strip_prefix("methods/POST/")?.split_once("/?")?;
    let ticket = Ticket(Bytes::copy_from_slice(value(query, "$rid")?.as_bytes()));
    Some(Ok(HubEvent::Called { ticket, name: percent::decode(name).into_owned(), payload }))
}

/// Parses the property bag of a cloud-to-device message. Names that start with `$.` or `iothub-` are system properties.
fn message(bag: &str, ticket: Ticket, body: Bytes) -> Option<HubEvent> {
    let mut id = None;
    let mut properties = Vec::new();
    for pair in property_bag::pairs(bag) {
        let pair = pair.ok()?;
        let value = pair.value.map(|value| value.into_owned());
        match pair.key.as_ref() {
            "$.mid" => id = value,
            key if key.starts_with("$.") || key.starts_with("iothub-") => {}
            key => properties.push((key.to_owned(), value)),
        }
    }
    Some(HubEvent::Received(C2dMessage { ticket, id, properties, body }))
}

fn value<'q>(query: &'q str, name: &str) -> Option<&'q str> {
    query_string::pairs(query).find(|(key, _)| *key == name).map(|(_, value)| value)
}

#[cfg(test)]
mod tests {
    use ironhub_wire::mqtt::device_topic::{
        C2dTopic, desired_properties_topic, method_request_topic, twin_response_topic,
    };
    use serde_json::json;

    use super::*;

    const PAYLOAD: Bytes = Bytes::from_static(b"{}");

    fn check(topic: &str, expected: Option<HubEvent>) {
        let found = read("d1", topic, Ticket("7".into()), PAYLOAD);
        assert_eq!(found.transpose().unwrap(), expected, "{topic}");
    }

    #[test]
    fn topics_of_the_hub_are_parsed() {
        check(&twin_response_topic(200, "g1", None), Some(HubEvent::Twin(json!({}))));
        check(&twin_response_topic(204, "p2", Some(8)), Some(HubEvent::Reported { version: 8 }));
        let rejected = HubEvent::TwinRejected { status: 429, reason: "{}".into() };
        check(&twin_response_topic(429, "p3", None), Some(rejected));
        let desired = HubEvent::Desired { version: 5, patch: json!({}) };
        check(&desired_properties_topic(5), Some(desired));
        let ticket = Ticket("1f".into());
        let call = HubEvent::Called { ticket, name: "re boot".into(), payload: PAYLOAD };
        check(&method_request_topic("re boot", 31), Some(call));
        let mut topic = C2dTopic::new("d1", None, None);
        topic.system("$.mid", Some("m/1")).pair("iothub-ack", Some("full"));
        topic.pair("a", None).pair("b", Some("x =&"));
        let properties = vec![("a".into(), None), ("b".into(), Some("x =&".into()))];
        let ticket = Ticket("7".into());
        let message = C2dMessage { ticket, id: Some("m/1".into()), properties, body: PAYLOAD };
        check(&topic.finish(), Some(HubEvent::Received(message)));
    }

    #[test]
    fn invalid_topics_are_rejected() {
        for topic in [
            "devices/d2/messages/devicebound/%24.to=x",
            "devices/d1/messages/events/",
            "$iothub/twin/res/abc/?$rid=g1",
            "$iothub/twin/res/204/?$rid=p1",
            "$iothub/twin/res/200/",
            "$iothub/twin/PATCH/properties/desired/?$version=x",
            "$iothub/methods/POST/reboot",
            "other",
        ] {
            check(topic, None);
        }
    }
}
