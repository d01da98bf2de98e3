//! Limits of D2C messages (device-protocols.md 6.2 and 7.1).

use crate::error::{HubError, check_chars, check_size};
use crate::event::message::{D2cMessage, SystemProperties};
use crate::limits::{D2C_MESSAGE_BYTES_MAX, MESSAGE_ID_CHARS_MAX};

impl SystemProperties {
    /// The values that are set.
    pub fn values(&self) -> impl Iterator<Item = &str> {
        [
            &self.message_id,
            &self.correlation_id,
            &self.user_id,
            &self.to,
            &self.content_type,
            &self.content_encoding,
            &self.absolute_expiry_time,
            &self.creation_time,
            &self.output_name,
            &self.interface_id,
            &self.component_name,
            &self.message_schema,
        ]
        .into_iter()
        .filter_map(|value| value.as_deref())
    }
}

impl D2cMessage {
    /// The size for the limit in bytes: the body, the values of system properties, and the names and values of
    /// application properties.
    pub fn counted_size(&self) -> usize {
        let system: usize = self.system.values().map(str::len).sum();
        let application: usize = self
            .properties
            .iter()
            .map(|p| p.name.len() + p.value.as_ref().map_or(0, String::len))
            .sum();
        self.body.len() + system + application
    }

    /// Checks the size (the limit is inclusive) and the length of the ids.
    pub fn validate(&self) -> Result<(), HubError> {
        check_size(self.counted_size(), D2C_MESSAGE_BYTES_MAX)?;
        check_id("message id", self.system.message_id.as_deref())?;
        check_id("correlation id", self.system.correlation_id.as_deref())
    }
}

fn check_id(name: &str, id: Option<&str>) -> Result<(), HubError> {
    check_chars(name, id.unwrap_or_default(), MESSAGE_ID_CHARS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::AppProperty;

    fn message(body: usize) -> D2cMessage {
        D2cMessage { body: vec![0; body].into(), ..D2cMessage::default() }
    }

    #[test]
    fn size_includes_body_and_properties() {
        let mut message = message(100);
        assert_eq!(message.counted_size(), 100);
        message.system.message_id = Some("12345".into());
        message.system.message_schema = Some("x".into());
        message.properties.push(AppProperty { name: "name".into(), value: Some("value".into()) });
        message.properties.push(AppProperty { name: "null".into(), value: None });
        assert_eq!(message.counted_size(), 100 + 5 + 1 + 9 + 4);
    }

    #[test]
    fn size_limit_is_inclusive() {
        assert_eq!(message(262_144).validate(), Ok(()));
        assert_eq!(
            message(262_145).validate(),
            Err(HubError::MessageTooLarge { size: 262_145, max: 262_144 })
        );
        let mut with_property = message(262_143);
        with_property.properties.push(AppProperty { name: "ab".into(), value: None });
        assert!(with_property.validate().is_err());
    }

    #[test]
    fn ids_have_at_most_128_characters() {
        let mut message = message(0);
        message.system.message_id = Some("\u{e9}".repeat(128));
        message.system.correlation_id = Some("c".repeat(128));
        assert_eq!(message.validate(), Ok(()));
        message.system.correlation_id = Some("c".repeat(129));
        assert!(matches!(message.validate(), Err(HubError::InvalidArgument(_))));
        message.system.correlation_id = None;
        message.system.message_id = Some("\u{e9}".repeat(129));
        assert!(matches!(message.validate(), Err(HubError::InvalidArgument(_))));
    }
}
