//! Direct method calls of services (service-protocols.md 2.8).

use std::time::Duration;

use bytes::Bytes;

use crate::error::{HubError, check_chars, check_size, refuse};
use crate::json::TextFields;
use crate::limits::{
    METHOD_CONNECT_SECONDS, METHOD_ENVELOPE_BYTES_MAX, METHOD_NAME_CHARS_MAX,
    METHOD_RESPONSE_SECONDS,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MethodCall {
    /// The name of the method; case-sensitive.
    pub name: String,
    /// The payload as JSON; empty if the body has no payload.
    pub payload: Bytes,
    pub response_timeout: Duration,
    /// The time to wait for the device to connect; 0 means that the device must be connected.
    pub connect_timeout: Duration,
}

impl MethodCall {
    pub const RESPONSE_TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

    /// Parses the JSON of a service: `methodName`, and optionally `payload`, `responseTimeoutInSeconds` (or
    /// `timeoutInSeconds` from older clients) and `connectTimeoutInSeconds`. Except for the payload, null means absent.
    /// A response timeout of 0 means the default. The payload is not reformatted.
    pub fn parse(body: &[u8], payload_bytes_max: usize) -> Result<Self, HubError> {
        let max = payload_bytes_max.saturating_add(METHOD_ENVELOPE_BYTES_MAX);
        check_size(body.len(), max)?;
        let members = TextFields::parse(body)?;
        members.check_spelling(&["payload"])?;
        let name = members.required_text("methodName")?;
        let response = match members.seconds("responseTimeoutInSeconds")? {
            Some(timeout) => Some(timeout),
            None => members.seconds("timeoutInSeconds")?,
        };
        let call = Self {
            name,
            payload: members
                .json_or_null("payload")
                .map_or(Bytes::new(), |json| Bytes::copy_from_slice(json.as_bytes())),
            response_timeout: response
                .filter(|seconds| *seconds != 0)
                .map_or(Self::RESPONSE_TIMEOUT_DEFAULT, Duration::from_secs),
            connect_timeout: Duration::from_secs(
                members.seconds("connectTimeoutInSeconds")?.unwrap_or_default(),
            ),
        };
        call.validate(payload_bytes_max)?;
        Ok(call)
    }

    /// Checks the name, the timeouts and the size of the payload.
    pub fn validate(&self, payload_bytes_max: usize) -> Result<(), HubError> {
        check_name(&self.name)?;
        for (name, timeout, seconds) in [
            ("responseTimeoutInSeconds", self.response_timeout, METHOD_RESPONSE_SECONDS),
            ("connectTimeoutInSeconds", self.connect_timeout, METHOD_CONNECT_SECONDS),
        ] {
            let (min, max) = seconds.into_inner();
            if !(Duration::from_secs(min)..=Duration::from_secs(max)).contains(&timeout) {
                return refuse(format!("{name} must be from {min} to {max}"));
            }
        }
        check_size(self.payload.len(), payload_bytes_max)
    }
}

/// Only printable ASCII characters that have no special meaning in HTTP or MQTT topics: some clients take the name from
/// the topic without decoding it.
fn check_name(name: &str) -> Result<(), HubError> {
    if name.is_empty() {
        return refuse("methodName must not be empty");
    }
    check_chars("methodName", name, METHOD_NAME_CHARS_MAX)?;
    match name.chars().find(|c| !c.is_ascii_graphic() || "$()<>@,;:\\\"/[]?={}#+%".contains(*c)) {
        Some(bad) => refuse(format!("methodName contains the invalid character {bad:?}")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(body: &str, expected: Result<(&str, &str, u64, u64), &str>) {
        let call = MethodCall::parse(body.as_bytes(), 16);
        match (call, expected) {
            (Ok(call), Ok((name, payload, response, connect))) => assert_eq!(
                call,
                MethodCall {
                    name: name.into(),
                    payload: Bytes::copy_from_slice(payload.as_bytes()),
                    response_timeout: Duration::from_secs(response),
                    connect_timeout: Duration::from_secs(connect),
                },
                "{body}"
            ),
            (Err(HubError::InvalidArgument(why)), Err(expected)) => {
                assert!(why.contains(expected), "{body}: {why}");
            }
            (call, expected) => panic!("{body}: {call:?} instead of {expected:?}"),
        }
    }

    #[test]
    fn calls_of_all_sdks_are_parsed() {
        for (body, expected) in [
            (r#"{"methodName":"reboot"}"#, ("reboot", "", 30, 0)),
            (r#"{"methodName":"a","payload":null}"#, ("a", "null", 30, 0)),
            ("{methodName:'a',payload:'on it'}", ("a", "\"on it\"", 30, 0)),
            (r#"{"methodName":"a","payload":[ 1.0, 2 ]}"#, ("a", "[ 1.0, 2 ]", 30, 0)),
            (r#"{"methodName":"a","payload":12345678901234567}"#, ("a", "", 0, 0)),
            (r#"{"methodName":"a","responseTimeoutInSeconds":5}"#, ("a", "", 5, 0)),
            (r#"{"methodName":"a","timeoutInSeconds":300}"#, ("a", "", 300, 0)),
            (r#"{"MethodName":"a","timeoutInSeconds":0}"#, ("a", "", 30, 0)),
            (
                r#"{"methodName":"a","responseTimeoutInSeconds":7,"timeoutInSeconds":8}"#,
                ("a", "", 7, 0),
            ),
            (
                r#"{"methodName":"a","responseTimeoutInSeconds":null,"connectTimeoutInSeconds":300}"#,
                ("a", "", 30, 300),
            ),
            (r#"{"methodName":"t1*get-Max.Min_9~","other":{}}"#, ("t1*get-Max.Min_9~", "", 30, 0)),
        ] {
            if expected.2 == 0 {
                let large = MethodCall::parse(body.as_bytes(), 16);
                assert_eq!(large, Err(HubError::MessageTooLarge { size: 17, max: 16 }));
            } else {
                check(body, Ok(expected));
            }
        }
    }

    #[test]
    fn invalid_calls_are_refused() {
        for (body, why) in [
            ("", "JSON"),
            ("[]", "JSON"),
            ("{} {}", "JSON"),
            ("{}", "methodName is required"),
            (r#"{"methodName":null}"#, "required"),
            (r#"{"methodName":7}"#, "must be a string"),
            (r#"{"methodName":""}"#, "must not be empty"),
            (r#"{"methodName":"a","responseTimeoutInSeconds":4}"#, "5 to 300"),
            (r#"{"methodName":"a","responseTimeoutInSeconds":301}"#, "5 to 300"),
            (r#"{"methodName":"a","connectTimeoutInSeconds":301}"#, "0 to 300"),
            (r#"{"methodName":"a","connectTimeoutInSeconds":-1}"#, "number of seconds"),
            (r#"{"methodName":"a","connectTimeoutInSeconds":"1"}"#, "number of seconds"),
            (r#"{"methodName":"a","responseTimeoutInSeconds":1e99}"#, "number of seconds"),
        ] {
            check(body, Err(why));
        }
        for bad in "$()<>@,;:/[]?={}#+% \u{e4}".chars() {
            check(&format!(r#"{{"methodName":"a{bad}"}}"#), Err("invalid character"));
        }
        for bad in [r"\\", "\\\"", r"\t", r"\n", r"\u0000", r"\u007f"] {
            check(&format!(r#"{{"methodName":"{bad}"}}"#), Err("invalid character"));
        }
        let name = |chars| format!(r#"{{"methodName":"{}"}}"#, "n".repeat(chars));
        assert!(MethodCall::parse(name(METHOD_NAME_CHARS_MAX).as_bytes(), 0).is_ok());
        check(&name(METHOD_NAME_CHARS_MAX + 1), Err("characters"));
    }

    #[test]
    fn too_large_body_is_refused() {
        let body = " ".repeat(16 + METHOD_ENVELOPE_BYTES_MAX + 1);
        let refused = MethodCall::parse(body.as_bytes(), 16).unwrap_err();
        assert!(matches!(refused, HubError::MessageTooLarge { .. }), "{refused}");
        let deep = format!(r#"{{"methodName":"a","payload":{}"#, "[".repeat(100_000));
        assert!(MethodCall::parse(deep.as_bytes(), 200_000).is_err());
    }
}
