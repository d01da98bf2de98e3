//! Devices and modules.

pub mod fence;
pub mod identity;
pub mod module;
pub mod presence;
pub mod rate_limit;
pub mod session;
pub mod trouble;

pub use fence::SessionTable;
pub use identity::{Authentication, DeviceIdentity, DeviceStatus, GroupTag, Thumbprints};
pub use module::ModuleIdentity;
pub use presence::{Presence, is_outdated_login};
pub use session::{FilterKind, StoredSession, Subscription};
