//! D2C messages, and events as consumers read them.

use bytes::Bytes;

use crate::event::source::MessageSource;
use crate::ids::{DeviceId, ModuleId};
use crate::time::UnixMs;

/// An application property. `None` is the null of a `key` without `=` in a property bag (device-protocols.md 2.7).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppProperty {
    /// The name, which can be any text.
    pub name: String,
    pub value: Option<String>,
}

impl AppProperty {
    /// Whether only the hub may set a property with this name. For example, `iothub-connection-device-id` tells
    /// consumers who sent a message. Frontends remove such properties from messages of devices.
    pub fn is_reserved(name: &str) -> bool {
        ["iothub-connection-", "iothub-deadletter-"].iter().any(|prefix| {
            name.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
        })
    }
}

/// The system properties that a device may set (device-protocols.md 2.7).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SystemProperties {
    /// `$.mid`
    pub message_id: Option<String>,
    /// `$.cid`
    pub correlation_id: Option<String>,
    /// `$.uid`
    pub user_id: Option<String>,
    /// `$.to`
    pub to: Option<String>,
    /// `$.ct`
    pub content_type: Option<String>,
    /// `$.ce`
    pub content_encoding: Option<String>,
    /// `$.exp`, as the device sent it (ISO 8601)
    pub absolute_expiry_time: Option<String>,
    /// `$.ctime`, as the device sent it
    pub creation_time: Option<String>,
    /// `$.on`
    pub output_name: Option<String>,
    /// `$.ifid`
    pub interface_id: Option<String>,
    /// `$.sub`
    pub component_name: Option<String>,
    /// `$.schema`
    pub message_schema: Option<String>,
}

/// A message from a device.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct D2cMessage {
    pub system: SystemProperties,
    /// Application properties, in the order of the sender. Names may occur more than once.
    pub properties: Vec<AppProperty>,
    pub body: Bytes,
}

impl D2cMessage {
    /// The application properties for consumers and routes. As in Azure IoT Hub, the creation time is one of them.
    pub fn delivered_properties(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        const CREATION_TIME: &str = "iothub-creation-time-utc";
        let own = self
            .properties
            .iter()
            .map(|property| (property.name.as_str(), property.value.as_deref()));
        let created = self.system.creation_time.as_deref();
        let created = created
            .filter(|_| self.properties.iter().all(|property| property.name != CREATION_TIME));
        own.chain(created.map(|time| (CREATION_TIME, Some(time))))
    }
}

/// The owner of the credential that the sender used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthScope {
    /// A shared access policy of the hub.
    Hub,
    Device,
    Module,
}

/// The type of the credential that the sender used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthType {
    /// A SAS token signed with a key of the device or module.
    SymmetricKey,
    /// A SAS token signed with a key of a shared access policy.
    Sas,
    /// A client certificate.
    X509,
}

/// The system property `iothub-connection-auth-method`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuthMethod {
    /// The owner of the credential.
    pub scope: AuthScope,
    /// The type of the credential.
    pub kind: AuthType,
}

/// The sender of a message. The hub adds these values as system properties, and devices cannot override them. For
/// events that the hub creates, this is the device or module that the event is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    pub device: DeviceId,
    /// The module; `None` if the device itself is the sender.
    pub module: Option<ModuleId>,
    pub generation: String,
    /// The credential that the sender used.
    pub auth: AuthMethod,
    /// The model id that the device sent when it connected (`dt-dataschema`).
    pub model_id: Option<String>,
    pub source: MessageSource,
}

/// An event as consumers read it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Starts at 0 in each partition. Only a restore leaves a gap.
    pub sequence: u64,
    /// Increases strictly: the number of bytes before this event in the partition.
    pub offset: u64,
    /// The time at which the hub stored the event.
    pub enqueued: UnixMs,
    pub origin: Origin,
    pub message: D2cMessage,
}
