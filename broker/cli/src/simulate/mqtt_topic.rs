//! Parses the topics of messages to devices (device-protocols.md 2.10 to 2.12).

use ironhub_wire::mqtt::{percent, property_bag};
use ironhub_wire::query_string;

/// Prefix of the request ids for reading the twin.
pub(super) const GET: char = 'g';
/// Prefix of the request ids for updating reported properties.
pub(super) const PATCH: char = 'p';

/// Topic of a message from the hub.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Topic<'t> {
    /// A cloud-to-device message.
    Message {
        /// Message id.
        id: Option<String>,
        /// Application properties.
        properties: Vec<(String, Option<String>)>,
    },
    /// Response with the twin.
    Twin,
    /// The hub accepted reported properties.
    Reported {
        /// Version of the reported properties.
        version: u64,
    },
    /// The hub rejected a twin request.
    TwinRejected {
        /// HTTP status code.
        status: u16,
    },
    /// The desired properties have changed.
    Desired {
        /// Version of the desired properties.
        version: u64,
    },
    /// Call of a direct method.
    Call {
        /// Method name.
        name: String,
        /// Request id, which the response must contain.
        rid: &'t str,
    },
}

/// Parses a topic. Returns `None` if it is not a valid topic for this device.
pub(super) fn read<'t>(device: &str, topic: &'t str) -> Option<Topic<'t>> {
    let Some(rest) = topic.strip_prefix("$iothub/") else {
        let rest = topic.strip_prefix("devices/")?.strip_prefix(device)?;
        return message(rest.strip_prefix("/messages/devicebound/")?);
    };
    if let Some(rest) = rest.strip_prefix("twin/res/") {
        let (status, query) = rest.split_once("/?")?;
        let rid = value(query, "$rid")?;
        return Some(match status.parse().ok()? {
            200..=299 if rid.starts_with(GET) => Topic::Twin,
            200..=299 => Topic::Reported { version: value(query, "$version")?.parse().ok()? },
            status => Topic::TwinRejected { status },
        });
    }
    if let Some(query) = rest.strip_prefix("twin/PATCH/properties/desired/?") {
        return Some(Topic::Desired { version: value(query, "$version")?.parse().ok()? });
    }
    let (name, query) = rest.strip_prefix("methods/POST/")?.split_once("/?")?;
    let name = percent::decode(name).into_owned();
    Some(Topic::Call { name, rid: value(query, "$rid")? })
}

/// Parses the property bag of a cloud-to-device message. Names that start with `$.` or `iothub-` are system properties.
fn message<'t>(bag: &str) -> Option<Topic<'t>> {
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
    Some(Topic::Message { id, properties })
}

fn value<'q>(query: &'q str, name: &str) -> Option<&'q str> {
    query_string::pairs(query).find(|(key, _)| *key == name).map(|(_, value)| value)
}

#[cfg(test)]
mod tests {
    use ironhub_wire::mqtt::device_topic::{
        C2dTopic, desired_properties_topic, method_request_topic, twin_response_topic,
    };

    use super::*;

    fn check(topic: &str, expected: Option<Topic<'_>>) {
        assert_eq!(read("d1", topic), expected, "{topic}");
    }

    #[test]
    fn topics_of_the_hub_are_parsed() {
        check(&twin_response_topic(200, "g1", None), Some(Topic::Twin));
        check(&twin_response_topic(204, "p2", Some(8)), Some(Topic::Reported { version: 8 }));
        check(&twin_response_topic(429, "p3", None), Some(Topic::TwinRejected { status: 429 }));
        check(&desired_properties_topic(5), Some(Topic::Desired { version: 5 }));
        let call = Topic::Call { name: "re boot".into(), rid: "1f" };
        check(&method_request_topic("re boot", 31), Some(call));
        let mut topic = C2dTopic::new("d1", None, None);
        topic.system("$.mid", Some("m/1")).pair("iothub-ack", Some("full"));
        topic.pair("a", None).pair("b", Some("x =&"));
        let properties = vec![("a".into(), None), ("b".into(), Some("x =&".into()))];
        check(&topic.finish(), Some(Topic::Message { id: Some("m/1".into()), properties }));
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
