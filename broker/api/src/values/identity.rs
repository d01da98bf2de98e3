//! Ids, addresses, times and texts.

use core::net::SocketAddr;

use ironhub_domain::configuration::{ConfigurationId, DesiredPath};
use ironhub_domain::device_log::{Client, Protocol};
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId};
use ironhub_domain::job::JobId;
use ironhub_domain::time::{HubTime, RunningMs, UnixMs};

use crate::wire::Malformed;

text!(DeviceId, DeviceId::as_str, DeviceId::new);
text!(ModuleId, ModuleId::as_str, ModuleId::new);
text!(JobId, JobId::as_str, JobId::new);
text!(ConfigurationId, ConfigurationId::as_str, ConfigurationId::new);
text!(DesiredPath, DesiredPath::as_str, parse_path);

pub(super) fn parse_path(text: &str) -> Result<DesiredPath, Malformed> {
    DesiredPath::parse(text).ok_or_else(|| Malformed::new("invalid path"))
}

message!(IdentityId { 1 device, 2 module });

through!(UnixMs, u64, |time| time.0, |time| Ok(UnixMs(time)));
through!(RunningMs, u64, |time| time.0, |time| Ok(RunningMs(time)));
message!(HubTime { 1 clock, 2 running, 3 run });

through!(SocketAddr, String, |address| address.to_string(), |text| {
    text.parse().map_err(|_| Malformed::new("invalid address"))
});
names!(Protocol {
    0 Other, 1 Mqtt, 2 MqttPlain, 3 MqttWebSocket, 4 Amqp, 5 AmqpWebSocket, 6 Https, 7 Gateway
});
message!(Client { 1 address, 2 protocol });
