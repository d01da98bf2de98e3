//! Limits and expiry of cloud-to-device messages (device-protocols.md 6.2, 7.1, 7.4).

use crate::c2d::message::{AckMode, C2dMessage, C2dProperties};
use crate::error::{HubError, check_chars, check_size, refuse};
use crate::limits::{
    C2D_EXPIRED_MS_MAX, C2D_MESSAGE_BYTES_MAX, C2D_TTL_MS_MAX, MESSAGE_ID_CHARS_MAX,
};
use crate::time::UnixMs;

impl AckMode {
    /// The value of `iothub-ack`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Positive => "positive",
            Self::Negative => "negative",
            Self::Full => "full",
        }
    }

    /// The value of `iothub-ack` in a message to a device. `None` if no feedback is requested.
    pub fn property_value(self) -> Option<&'static str> {
        (self != Self::None).then(|| self.as_str())
    }

    /// Parses a value of `iothub-ack`, ignoring letter case. An empty value means none. The Java service SDK sends the
    /// names of its constants, such as `positiveonly`.
    pub fn parse(text: &str) -> Option<Self> {
        let known = [
            ("", Self::None),
            (Self::None.as_str(), Self::None),
            (Self::Positive.as_str(), Self::Positive),
            ("positiveonly", Self::Positive),
            (Self::Negative.as_str(), Self::Negative),
            ("negativeonly", Self::Negative),
            (Self::Full.as_str(), Self::Full),
        ];
        known.into_iter().find(|(name, _)| text.eq_ignore_ascii_case(name)).map(|(_, mode)| mode)
    }
}

impl C2dProperties {
    /// The texts that are set, with the names of their properties.
    fn texts(&self) -> impl Iterator<Item = (&'static str, &str)> {
        [
            ("message id", &self.message_id),
            ("correlation id", &self.correlation_id),
            ("user id", &self.user_id),
            ("content type", &self.content_type),
            ("content encoding", &self.content_encoding),
        ]
        .into_iter()
        .filter_map(|(name, text)| text.as_deref().map(|text| (name, text)))
    }
}

impl C2dMessage {
    /// The size for the limit in bytes: the body, the values of system properties (8 for a time), and the names and
    /// values of application properties (device-protocols.md 7.1).
    pub fn counted_size(&self) -> usize {
        const TIME_BYTES: usize = 8;
        let times = [self.system.creation_time, self.system.absolute_expiry];
        let system: usize = self.system.texts().map(|(_, text)| text.len()).sum();
        let application: usize = self
            .properties
            .iter()
            .map(|property| property.name.len() + property.value.as_ref().map_or(0, String::len))
            .sum();
        self.body.len() + system + times.iter().flatten().count() * TIME_BYTES + application
    }

    /// Checks the size (the limit is inclusive), the ids and the properties.
    ///
    /// Every protocol must be able to transport the message, and HTTPS transports properties as header fields. So names
    /// and values must be printable ASCII without a space at either end. Frontends encode names that their protocol
    /// does not allow. Names that start with `$.` would be system properties over MQTT. Null values are refused,
    /// because some device SDKs fail on them in every form (device-protocols.md 2.10).
    pub fn validate(&self) -> Result<(), HubError> {
        check_size(self.counted_size(), C2D_MESSAGE_BYTES_MAX)?;
        for id in [&self.system.message_id, &self.system.correlation_id].into_iter().flatten() {
            check_chars("id", id, MESSAGE_ID_CHARS_MAX)?;
        }
        let to = self.system.to.as_deref().map(|to| ("address", to));
        for (name, text) in self.system.texts().chain(to) {
            if !is_header_value(text) {
                return refuse(format!("the {name} contains an invalid character"));
            }
        }
        for property in &self.properties {
            let name = &property.name;
            if name.is_empty() || !is_header_value(name) || name.starts_with("$.") {
                return refuse(format!("{:?} is not a valid property name", property.name));
            }
            match &property.value {
                Some(value) if is_header_value(value) => {}
                Some(_) => {
                    return refuse(format!(
                        "the value of property {:?} contains an invalid character",
                        property.name
                    ));
                }
                None => {
                    return refuse(format!("property {:?} must have a value", property.name));
                }
            }
        }
        Ok(())
    }
}

/// The expiry time of a message that a service sends now: set by the sender, or after `default_ttl_ms`. It may be up to
/// [`C2D_EXPIRED_MS_MAX`] in the past and [`C2D_TTL_MS_MAX`] in the future (device-protocols.md 7.4).
pub fn expiry(message: &C2dMessage, now: UnixMs, default_ttl_ms: u64) -> Result<UnixMs, HubError> {
    let default = UnixMs(now.0.saturating_add(default_ttl_ms));
    let expires = message.system.absolute_expiry.unwrap_or(default);
    check_expiry(expires, now)?;
    Ok(expires)
}

/// Checks the expiry time of a message that arrives now.
pub fn check_expiry(expires: UnixMs, now: UnixMs) -> Result<(), HubError> {
    if expires.0.saturating_add(C2D_EXPIRED_MS_MAX) < now.0 {
        return Err(HubError::InvalidExpiry(format!("{} is in the past", expires.iso8601())));
    }
    if expires.0.saturating_sub(now.0) > C2D_TTL_MS_MAX {
        let hours = C2D_TTL_MS_MAX / 3_600_000;
        let expires = expires.iso8601();
        return Err(HubError::InvalidExpiry(format!(
            "{expires} is more than {hours} hours in the future"
        )));
    }
    Ok(())
}

fn is_header_value(text: &str) -> bool {
    text.bytes().all(|byte| matches!(byte, b' '..=b'~'))
        && !text.starts_with(' ')
        && !text.ends_with(' ')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::AppProperty;

    fn with(name: &str, value: Option<&str>) -> C2dMessage {
        let property = AppProperty { name: name.into(), value: value.map(str::to_owned) };
        C2dMessage { properties: vec![property], ..C2dMessage::default() }
    }

    #[test]
    fn size_includes_body_and_properties() {
        let mut message = with("name", Some("value"));
        message.body = vec![0; 100].into();
        assert_eq!(message.counted_size(), 109);
        message.system.message_id = Some("12345".into());
        message.system.absolute_expiry = Some(UnixMs(1));
        assert_eq!(message.counted_size(), 109 + 5 + 8);
        message.body = vec![0; 65_536 - 9 - 13].into();
        assert_eq!(message.validate(), Ok(()));
        message.system.user_id = Some("u".into());
        let refusal = HubError::MessageTooLarge { size: 65_537, max: 65_536 };
        assert_eq!(message.validate(), Err(refusal));
    }

    #[test]
    fn ids_must_have_at_most_128_printable_characters() {
        let refused = |id: &str| {
            let mut message = C2dMessage::default();
            message.system.message_id = Some(id.into());
            let as_message_id = message.validate().is_err();
            message.system.correlation_id = message.system.message_id.take();
            assert_eq!(message.validate().is_err(), as_message_id, "{id}");
            as_message_id
        };
        assert!(!refused(""));
        assert!(!refused("m-1 :=/"));
        assert!(!refused(&"i".repeat(128)));
        assert!(refused(&"i".repeat(129)));
        assert!(refused("\u{e9}"));
        assert!(refused("a\r\nb"));
    }

    #[test]
    fn properties_must_work_over_all_protocols() {
        for (name, value, ok) in [
            ("n", Some("v"), true),
            ("n", Some(""), true),
            ("n", Some("a value: {\"x\"=1}; ~"), true),
            ("A-z.0_9!#$%&'*+^`|~", Some("v"), true),
            ("n", None, false),
            ("", Some("v"), false),
            ("a b/c?d:e", Some("v"), true),
            (" a", Some("v"), false),
            ("a\n", Some("v"), false),
            ("$.mid", Some("v"), false),
            ("\u{e9}", Some("v"), false),
            ("n", Some("\u{e9}"), false),
            ("n", Some("a\nb"), false),
            ("n", Some("a\tb"), false),
            ("n", Some("\u{7f}"), false),
            ("n", Some(" v"), false),
            ("n", Some("v "), false),
        ] {
            assert_eq!(with(name, value).validate().is_ok(), ok, "{name:?} {value:?}");
        }
    }

    #[test]
    fn expiry_is_set_by_sender_or_default_ttl() {
        const HOUR: u64 = 3_600_000;
        const NOW: u64 = 10 * HOUR;
        let at = |absolute: Option<u64>| {
            let mut message = C2dMessage::default();
            message.system.absolute_expiry = absolute.map(UnixMs);
            expiry(&message, UnixMs(NOW), HOUR).ok().map(|time| time.0)
        };
        assert_eq!(at(None), Some(NOW + HOUR));
        assert_eq!(at(Some(NOW + 1)), Some(NOW + 1));
        assert_eq!(at(Some(NOW + 48 * HOUR)), Some(NOW + 48 * HOUR));
        assert_eq!(at(Some(NOW + 48 * HOUR + 1)), None);
        assert_eq!(at(Some(0)), None);
        assert_eq!(at(Some(u64::MAX)), None);
        // Already expired, during the transfer or because of different clocks.
        assert_eq!(at(Some(NOW)), Some(NOW));
        assert_eq!(at(Some(NOW - C2D_EXPIRED_MS_MAX)), Some(NOW - C2D_EXPIRED_MS_MAX));
        assert_eq!(at(Some(NOW - C2D_EXPIRED_MS_MAX - 1)), None);
    }

    #[test]
    fn ack_mode_is_case_insensitive() {
        for (text, mode) in [
            ("full", Some(AckMode::Full)),
            ("Positive", Some(AckMode::Positive)),
            ("NEGATIVE", Some(AckMode::Negative)),
            ("none", Some(AckMode::None)),
            ("", Some(AckMode::None)),
            ("all", None),
        ] {
            assert_eq!(AckMode::parse(text), mode, "{text}");
        }
    }
}
