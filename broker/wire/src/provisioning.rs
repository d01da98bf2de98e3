//! The names, addresses and MQTT topics of device provisioning (learn.microsoft.com, "Communicate with DPS using the MQTT
//! protocol").

use crate::query_string;

/// The longest request id. Responses repeat it, and SDKs send at most a UUID.
pub const REQUEST_ID_BYTES_MAX: usize = 128;

/// The ids with which a device asks for its registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RegistrationPath<'a> {
    pub id_scope: &'a str,
    /// The caller must check the rules for ids.
    pub id: &'a str,
}

impl<'a> RegistrationPath<'a> {
    /// Parses `{id scope}/registrations/{id}`, which is the user name of SASL and the address of AMQP links. In the user name
    /// of MQTT, a slash and parameters follow.
    pub fn parse(text: &'a str) -> Option<Self> {
        let mut segments = text.split('/');
        let id_scope = segments.next()?;
        let is_registration = segments.next()?.eq_ignore_ascii_case("registrations");
        is_registration.then_some(Self { id_scope, id: segments.next()? })
    }
}

/// The topic of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestTopic<'a> {
    /// Empty if the topic has none. Azure answers such requests, and firmware relies on that.
    pub rid: &'a str,
    /// The operation that the device polls, or `None` if it registers.
    pub operation: Option<&'a str>,
}

impl<'a> RequestTopic<'a> {
    /// Parses `$dps/registrations/PUT/iotdps-register/?$rid={rid}` and
    /// `$dps/registrations/GET/iotdps-get-operationstatus/?$rid={rid}&operationId={operation}`.
    pub fn parse(topic: &'a str) -> Option<Self> {
        let rest = topic.strip_prefix("$dps/registrations/")?;
        let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
        let rid = query_string::find(query, "$rid").or_else(|| query_string::find(query, "%24rid"));
        let rid = Some(rid.unwrap_or_default()).filter(|rid| rid.len() <= REQUEST_ID_BYTES_MAX)?;
        let operation = match path.strip_suffix('/')? {
            "PUT/iotdps-register" => None,
            "GET/iotdps-get-operationstatus" => Some(query_string::find(query, "operationId")?),
            _ => return None,
        };
        Some(Self { rid, operation })
    }

    /// The topic of the response. The Python SDK requires this order.
    pub fn response(self, status: u16, retry_seconds: Option<u32>) -> String {
        let retry = retry_seconds.map(|seconds| format!("&retry-after={seconds}"));
        format!("$dps/registrations/res/{status}/?$rid={}{}", self.rid, retry.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_names_contain_the_scope_and_the_id() {
        let found = Some(RegistrationPath { id_scope: "0ne1", id: "a:b" });
        for (text, expected) in [
            ("0ne1/registrations/a:b", found),
            ("0ne1/registrations/a:b/api-version=2019-03-31&ClientVersion=java/2.1", found),
            ("hub/dev1/?api-version=2021-04-12", None),
            ("hub/registrations", None),
        ] {
            assert_eq!(RegistrationPath::parse(text), expected, "{text}");
        }
    }

    #[test]
    fn requests_need_no_id_but_polls_an_operation() {
        for (topic, expected) in [
            ("PUT/iotdps-register/?$rid=1", Some(("1", None))),
            ("GET/iotdps-get-operationstatus/?$rid=a-b&operationId=7", Some(("a-b", Some("7")))),
            ("GET/iotdps-get-operationstatus/?$rid=1", None),
            ("PUT/iotdps-register/?$rid=", Some(("", None))),
            ("PUT/iotdps-register/?rid=1", Some(("", None))),
            ("PUT/iotdps-register/", Some(("", None))),
            ("GET/iotdps-get-operationstatus/?rid=1&operationId=7", Some(("", Some("7")))),
            ("PUT/other/?$rid=1", None),
        ] {
            let topic = format!("$dps/registrations/{topic}");
            let parsed = RequestTopic::parse(&topic).map(|topic| (topic.rid, topic.operation));
            assert_eq!(parsed, expected, "{topic}");
        }
    }
}
