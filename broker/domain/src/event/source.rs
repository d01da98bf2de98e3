//! Message sources (service-protocols.md 4.10).

/// The source of an event: a message of a device, or something that happened to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MessageSource {
    /// A message of a device or module.
    #[default]
    Telemetry,
    TwinChange,
    /// An identity was created or deleted.
    DeviceLifecycle,
    /// A device or module connected or disconnected.
    ConnectionState,
    /// The status of a job changed.
    JobLifecycle,
    /// A message on a [free topic](crate::topics). Since version 0.2.
    FreeTopic,
}

impl MessageSource {
    pub const ALL: [Self; 6] = [
        Self::Telemetry,
        Self::TwinChange,
        Self::DeviceLifecycle,
        Self::ConnectionState,
        Self::JobLifecycle,
        Self::FreeTopic,
    ];

    /// `iothub-message-source`
    pub const fn annotation(self) -> &'static str {
        match self {
            Self::Telemetry => "Telemetry",
            Self::TwinChange => "twinChangeEvents",
            Self::DeviceLifecycle => "deviceLifecycleEvents",
            Self::ConnectionState => "deviceConnectionStateEvents",
            Self::JobLifecycle => "deviceJobLifecycleEvents",
            Self::FreeTopic => "mqttBrokerMessages",
        }
    }

    /// `iothub-message-schema`; empty for telemetry.
    pub const fn schema(self) -> &'static str {
        match self {
            Self::Telemetry | Self::FreeTopic => "",
            Self::TwinChange => "twinChangeNotification",
            Self::DeviceLifecycle => "deviceLifecycleNotification",
            Self::ConnectionState => "deviceConnectionStateNotification",
            Self::JobLifecycle => "deviceJobLifecycleNotification",
        }
    }
}
