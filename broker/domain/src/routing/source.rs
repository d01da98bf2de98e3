//! The names of message sources in routes.

use crate::event::MessageSource;

impl MessageSource {
    /// The name in JSON (service-protocols.md 4.11).
    pub const fn route_name(self) -> &'static str {
        match self {
            Self::Telemetry => "DeviceMessages",
            Self::TwinChange => "TwinChangeEvents",
            Self::DeviceLifecycle => "DeviceLifecycleEvents",
            Self::ConnectionState => "DeviceConnectionStateEvents",
            Self::JobLifecycle => "DeviceJobLifecycleEvents",
            Self::FreeTopic => "MqttBrokerMessages",
        }
    }

    /// Parses a name, ignoring letter case.
    pub fn of_route(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|source| source.route_name().eq_ignore_ascii_case(name))
    }
}
