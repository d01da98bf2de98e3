//! Topics of twins, direct methods and cloud-to-device messages (device-protocols.md 2.10 to 2.12).
//!
//! Parses the topics to which devices publish, and builds those to which the hub publishes.

use std::fmt::Write as _;

use super::percent;
use crate::query_string;

/// A topic below `$iothub/` to which a device publishes. `rid` is the request id, which may be any text without `/`.
/// It is empty if the topic has none: Azure IoT Hub answers such requests, and firmware relies on that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IothubTopic<'a> {
    /// `$iothub/twin/GET/?$rid={rid}`
    TwinGet { rid: &'a str },
    /// `$iothub/twin/PATCH/properties/reported/?$rid={rid}[&$version={n}]`
    TwinPatch {
        rid: &'a str,
        /// The update is refused if the reported properties have another version. Not parsed yet.
        version: Option<&'a str>,
    },
    /// `$iothub/methods/res/{status}/?$rid={rid}`
    MethodResponse {
        /// `None` if it is not a 32-bit integer.
        status: Option<i32>,
        rid: &'a str,
    },
    /// `$iothub/credentials/POST/issueCertificate/?$rid={rid}`
    IssueCertificate { rid: &'a str },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IothubTopicError {
    #[error("unknown topic below $iothub/")]
    Unknown,
}

/// Parses a topic that starts with `$iothub/`. Returns `None` for other topics.
pub fn parse_iothub_topic(topic: &str) -> Option<Result<IothubTopic<'_>, IothubTopicError>> {
    topic.strip_prefix("$iothub/").map(below_hub)
}

fn below_hub(rest: &str) -> Result<IothubTopic<'_>, IothubTopicError> {
    if let Some(rest) = rest.strip_prefix("twin/GET/") {
        return Ok(IothubTopic::TwinGet { rid: query(rest)?.rid });
    }
    if let Some(rest) = rest.strip_prefix("twin/PATCH/properties/reported/") {
        let Query { rid, version } = query(rest)?;
        return Ok(IothubTopic::TwinPatch { rid, version });
    }
    if let Some(rest) = rest.strip_prefix("credentials/POST/issueCertificate/") {
        return Ok(IothubTopic::IssueCertificate { rid: query(rest)?.rid });
    }
    if let Some(rest) = rest.strip_prefix("methods/res/") {
        let (status, rest) = rest.split_once('/').unwrap_or((rest, ""));
        // An empty request id matches no call, so the response is ignored like any late response.
        let rid = query(rest).map_or("", |query| query.rid);
        return Ok(IothubTopic::MethodResponse { status: status.parse().ok(), rid });
    }
    Err(IothubTopicError::Unknown)
}

struct Query<'a> {
    rid: &'a str,
    version: Option<&'a str>,
}

/// Parses `?$rid={rid}[&$version={n}]`. The order does not matter, and `$` may be percent-encoded.
fn query(text: &str) -> Result<Query<'_>, IothubTopicError> {
    if !text.is_empty() && !text.starts_with('?') {
        return Err(IothubTopicError::Unknown);
    }
    let text = text.trim_start_matches('?');
    let mut rid = "";
    let mut version = None;
    for (key, value) in query_string::pairs(text) {
        match key.strip_prefix('$').or_else(|| key.strip_prefix("%24")) {
            Some("rid") => rid = value,
            Some("version") => version = Some(value),
            _ => {}
        }
    }
    Ok(Query { rid, version })
}

/// `$iothub/twin/res/{status}/?$rid={rid}[&$version={n}]`. The Java and C SDKs require this order.
pub fn twin_response_topic(status: u16, rid: &str, version: Option<u64>) -> String {
    match version {
        Some(version) => format!("$iothub/twin/res/{status}/?$rid={rid}&$version={version}"),
        None => format!("$iothub/twin/res/{status}/?$rid={rid}"),
    }
}

/// `$iothub/credentials/res/{status}/?$rid={rid}`
pub fn credentials_response_topic(status: u16, rid: &str) -> String {
    format!("$iothub/credentials/res/{status}/?$rid={rid}")
}

/// `$iothub/twin/PATCH/properties/desired/?$version={n}`
pub fn desired_properties_topic(version: u64) -> String {
    format!("$iothub/twin/PATCH/properties/desired/?$version={version}")
}

/// `$iothub/methods/POST/{name}/?$rid={rid}`, with the request id in lower-case hex.
///
/// The Node, Java, C# and C SDKs do not decode the name (device-protocols.md 2.12), so it is only percent-encoded if it
/// contains characters that are not allowed in a topic.
pub fn method_request_topic(name: &str, rid: u32) -> String {
    let mut topic = String::with_capacity(40 + name.len());
    topic.push_str("$iothub/methods/POST/");
    if name.bytes().all(|byte| byte.is_ascii_graphic() && !b"%+#/?".contains(&byte)) {
        topic.push_str(name);
    } else {
        percent::encode(name, &mut topic);
    }
    // Writing to a string cannot fail.
    let _ = write!(topic, "/?$rid={rid:x}");
    topic
}

/// Builds the topic of a cloud-to-device message.
///
/// The property bag always starts with `%24.to`, because the C# SDK fails on a topic without a property bag, and the
/// Java SDK looks for the first `%24` to find it (device-protocols.md 2.10).
#[derive(Debug)]
pub struct C2dTopic(String);

impl C2dTopic {
    /// `sent_to` is the address in the message, if it differs from the default address of the device or module.
    pub fn new(device: &str, module: Option<&str>, sent_to: Option<&str>) -> Self {
        let mut topic = format!("devices/{device}/");
        if let Some(module) = module {
            let _ = write!(topic, "modules/{module}/");
        }
        topic.push_str("messages/devicebound/");
        let mut this = Self(topic);
        match sent_to {
            Some(to) => this.pair("$.to", Some(to)),
            None => this.pair("$.to", Some(&default_address(device, module))),
        };
        this
    }

    /// Appends a property. If the value is `None`, only the key is written.
    pub fn pair(&mut self, key: &str, value: Option<&str>) -> &mut Self {
        if !self.0.ends_with('/') {
            self.0.push('&');
        }
        percent::encode(key, &mut self.0);
        if let Some(value) = value {
            self.0.push('=');
            percent::encode(value, &mut self.0);
        }
        self
    }

    /// Appends a system property, unless its value is `None`.
    pub fn system(&mut self, key: &str, value: Option<&str>) -> &mut Self {
        match value {
            Some(value) => self.pair(key, Some(value)),
            None => self,
        }
    }

    pub fn finish(self) -> String {
        self.0
    }
}

fn default_address(device: &str, module: Option<&str>) -> String {
    match module {
        Some(module) => format!("/devices/{device}/modules/{module}/messages/devicebound"),
        None => format!("/devices/{device}/messages/devicebound"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(topic: &str, expected: Option<Result<IothubTopic<'_>, IothubTopicError>>) {
        assert_eq!(parse_iothub_topic(topic), expected, "{topic}");
    }

    #[test]
    fn parses_all_forms_of_device_topics() {
        let get = |rid| Some(Ok(IothubTopic::TwinGet { rid }));
        check("$iothub/twin/GET/?$rid=1", get("1"));
        check("$iothub/twin/GET/?%24rid=a-b", get("a-b"));
        check("$iothub/twin/GET/?$rid=a%20b", get("a%20b"));
        let patch = |rid, version| Some(Ok(IothubTopic::TwinPatch { rid, version }));
        check("$iothub/twin/PATCH/properties/reported/?$rid=x", patch("x", None));
        check("$iothub/twin/PATCH/properties/reported/?$rid=x&$version=7", patch("x", Some("7")));
        check("$iothub/twin/PATCH/properties/reported/?$version=7&$rid=x", patch("x", Some("7")));
        let answer = |status, rid| Some(Ok(IothubTopic::MethodResponse { status, rid }));
        check("$iothub/methods/res/200/?$rid=1f", answer(Some(200), "1f"));
        check("$iothub/methods/res/-1/?$rid=1f", answer(Some(-1), "1f"));
        check("$iothub/methods/res/9999999999/?$rid=1f", answer(None, "1f"));
        check("devices/d/messages/events/", None);
    }

    #[test]
    fn rejects_unknown_topics() {
        let refused = |why| Some(Err(why));
        check("$iothub/twin/PUT/?$rid=1", refused(IothubTopicError::Unknown));
        check("$iothub/", refused(IothubTopicError::Unknown));
        check("$iothub/twin/GET/more", refused(IothubTopicError::Unknown));
    }

    #[test]
    fn a_missing_request_id_is_empty() {
        for (path, expected) in [
            ("twin/GET", IothubTopic::TwinGet { rid: "" }),
            ("twin/PATCH/properties/reported", IothubTopic::TwinPatch { rid: "", version: None }),
            ("credentials/POST/issueCertificate", IothubTopic::IssueCertificate { rid: "" }),
            ("methods/res/200", IothubTopic::MethodResponse { status: Some(200), rid: "" }),
        ] {
            for query in ["", "?", "?$rid=", "?rid=1"] {
                check(&format!("$iothub/{path}/{query}"), Some(Ok(expected)));
            }
        }
    }

    #[test]
    fn builds_topics_in_the_form_that_sdks_parse() {
        assert_eq!(twin_response_topic(200, "7", None), "$iothub/twin/res/200/?$rid=7");
        assert_eq!(
            twin_response_topic(204, "7", Some(3)),
            "$iothub/twin/res/204/?$rid=7&$version=3"
        );
        assert_eq!(
            desired_properties_topic(5),
            "$iothub/twin/PATCH/properties/desired/?$version=5"
        );
        let command = "$iothub/methods/POST/thermostat*get!/?$rid=1";
        assert_eq!(
            method_request_topic("thermostat*get!", 1),
            command,
            "the command of a component"
        );
        assert_eq!(method_request_topic("re boot", 31), "$iothub/methods/POST/re%20boot/?$rid=1f");
    }

    #[test]
    fn c2d_topic_starts_with_the_address_and_is_percent_encoded() {
        let mut topic = C2dTopic::new("dev1", None, None);
        topic.system("$.mid", Some("m1")).system("$.cid", None).pair("iothub-ack", Some("full"));
        topic.pair("prop1", None).pair("prop2", Some("")).pair("prop3", Some("a =/&string"));
        assert_eq!(
            topic.finish(),
            "devices/dev1/messages/devicebound/%24.to=%2Fdevices%2Fdev1%2Fmessages%2Fdevicebound&%24.mid=m1\
             &iothub-ack=full&prop1&prop2=&prop3=a%20%3D%2F%26string"
        );
        assert_eq!(
            C2dTopic::new("d#", Some("m"), None).finish(),
            "devices/d#/modules/m/messages/devicebound/\
             %24.to=%2Fdevices%2Fd%23%2Fmodules%2Fm%2Fmessages%2Fdevicebound"
        );
    }
}
