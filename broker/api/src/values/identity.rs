//! Ids, times and texts.

use ironhub_domain::configuration::{ConfigurationId, DesiredPath};
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId};
use ironhub_domain::job::JobId;
use ironhub_domain::time::UnixMs;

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
