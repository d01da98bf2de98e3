//! The handles through which all other code reaches a device actor.

mod device;
mod session;

pub(crate) use device::DeviceHandle;
pub(super) use device::Slot;
pub(crate) use session::{OpenedSession, SessionHandle};
