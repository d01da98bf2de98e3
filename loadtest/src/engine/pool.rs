//! The connections that the devices of a group share.

use std::rc::{Rc, Weak};

use tokio::sync::Mutex;

use super::device::Device;
use crate::plan::Load;

pub trait Shared {
    fn is_open(&self) -> bool;
}

/// Each device always has the same slot. A connection ends with its last device.
pub struct Pool<T>(Vec<Mutex<Slot<T>>>);

struct Slot<T> {
    connection: Weak<T>,
    /// Selects the address of the last attempt.
    host: Option<usize>,
}

impl<T: Shared> Pool<T> {
    pub fn new(load: &Load, shares: usize) -> Self {
        let count = load.devices.div_ceil(shares).div_ceil(load.multiplex);
        Self((0..count).map(|_| Mutex::new(Slot { connection: Weak::new(), host: None })).collect())
    }

    /// Returns the connection of a device. Unless it is open, calls `open` with the index of a host first.
    pub async fn get(
        &self,
        device: &Device,
        open: impl AsyncFnOnce(usize) -> anyhow::Result<Rc<T>>,
    ) -> anyhow::Result<Rc<T>> {
        let worker = &device.group.worker;
        let number = device.position / worker.job.shares / device.group.load.multiplex;
        let mut slot = self.0[number].lock().await;
        let connection = match slot.connection.upgrade().filter(|connection| connection.is_open()) {
            Some(connection) => connection,
            None => {
                let host = slot.host.map_or(number * worker.job.shares + worker.share, |_| {
                    rand::random::<u16>().into()
                });
                open(*slot.host.insert(host)).await?
            }
        };
        slot.connection = Rc::downgrade(&connection);
        device.host.set(slot.host.unwrap_or_default());
        Ok(connection)
    }
}
