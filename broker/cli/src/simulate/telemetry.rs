//! Bodies of telemetry messages.

use std::time::SystemTime;

use bytes::Bytes;

use super::SimulateArgs;
use crate::CommandError;
use crate::duration::unix_ms;

/// Maximum body size. The hub accepts messages of up to 256 KiB, including properties (device-protocols.md 6.2). Over
/// MQTT, a larger message would close the connection again and again.
pub const BODY_BYTES_MAX: usize = 255 * 1024;
/// Maximum size of all application properties. The rest of the 256 KiB is for system properties.
const PROPERTY_BYTES_MAX: usize = 512;

/// Maximum length of a device id (device-protocols.md 1.1).
const DEVICE_ID_BYTES_MAX: usize = 128;

const DEFAULT_TEMPLATE: &str =
    r#"{"device":"{device}","number":{number},"time":"{time}","temperature":{random}}"#;

/// Source of message bodies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Telemetry {
    /// A text with placeholders.
    Template(String),
    /// A constant body of the requested size.
    Filler(Bytes),
}

impl Telemetry {
    /// Creates the message bodies that the options describe.
    pub fn of(args: &SimulateArgs) -> Result<Self, CommandError> {
        let properties = args.properties.iter().map(|(name, value)| name.len() + value.len());
        if properties.sum::<usize>() > PROPERTY_BYTES_MAX {
            return Err(too_large("properties", PROPERTY_BYTES_MAX));
        }
        if let Some(size) = args.size {
            return Ok(Self::Filler(vec![b'x'; size as usize].into()));
        }
        let template = args.body.clone().unwrap_or_else(|| DEFAULT_TEMPLATE.to_owned());
        let this = Self::Template(template);
        let longest =
            this.render(&"x".repeat(DEVICE_ID_BYTES_MAX), u64::MAX, SystemTime::now(), 1.0);
        if longest.len() > BODY_BYTES_MAX {
            Err(too_large("message body", BODY_BYTES_MAX))
        } else {
            Ok(this)
        }
    }

    /// Returns the body of a message. `random` is between 0 and 1.
    pub fn render(&self, device: &str, number: u64, now: SystemTime, random: f64) -> Bytes {
        match self {
            Self::Filler(bytes) => bytes.clone(),
            Self::Template(template) => template
                .replace("{device}", device)
                .replace("{number}", &number.to_string())
                .replace("{time}", &unix_ms(now).iso8601())
                .replace("{random}", &format!("{:.1}", random * 100.0))
                .into(),
        }
    }

    /// Returns `application/json` if the bodies are valid JSON.
    pub fn content_type(&self) -> Option<&'static str> {
        let sample = match self {
            Self::Filler(_) => return None,
            Self::Template(_) => self.render("d", 1, SystemTime::UNIX_EPOCH, 0.5),
        };
        let is_json = serde_json::from_slice::<serde_json::Value>(&sample).is_ok();
        is_json.then_some("application/json")
    }
}

fn too_large(name: &str, max: usize) -> CommandError {
    CommandError::Usage(format!("{name} too large, the maximum is {max} bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_arguments::parse_options;

    fn check(template: &str, expected: &str, content_type: Option<&str>) {
        let telemetry = Telemetry::Template(template.to_owned());
        let body = telemetry.render("dev1", 7, SystemTime::UNIX_EPOCH, 0.1234);
        assert_eq!(body, expected.as_bytes(), "{template}");
        assert_eq!(telemetry.content_type(), content_type, "{template}");
    }

    #[test]
    fn placeholders_are_replaced_and_json_is_detected() {
        let json = Some("application/json");
        check(r#"{"n":{number},"t":{random}}"#, r#"{"n":7,"t":12.3}"#, json);
        check("{device} at {time}", "dev1 at 1970-01-01T00:00:00.000Z", None);
        check("{other} {", "{other} {", None);
        check(
            DEFAULT_TEMPLATE,
            r#"{"device":"dev1","number":7,"time":"1970-01-01T00:00:00.000Z","temperature":12.3}"#,
            json,
        );
    }

    #[test]
    fn messages_that_are_too_large_are_rejected_at_startup() {
        let of = |option: &str, value: String| {
            let args = parse_options(["s", "d", option, &value]).unwrap();
            Telemetry::of(&args).map_err(|error| error.to_string())
        };
        assert!(of("--body", "x".repeat(1000)).is_ok());
        assert!(of("--body", "{device}".repeat(2100)).unwrap_err().contains("body"));
        assert!(of("--property", format!("a={}", "x".repeat(511))).is_ok());
        assert!(
            of("--property", format!("a={}", "x".repeat(512))).unwrap_err().contains("properties")
        );
    }

    #[test]
    fn a_constant_body_has_the_requested_size() {
        let telemetry = Telemetry::Filler(vec![b'x'; 300].into());
        assert_eq!(telemetry.render("d", 1, SystemTime::UNIX_EPOCH, 0.0).len(), 300);
        assert_eq!(telemetry.content_type(), None);
    }
}
