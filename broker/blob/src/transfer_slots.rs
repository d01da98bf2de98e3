//! Limits the number of simultaneous transfers, in total and per device.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ironhub_net::Abort;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::error::BlobError;

/// Most simultaneous uploads and downloads with the upload URLs of devices. Each needs some chunks, so
/// this limits their total memory.
const DEVICE_TRANSFERS_MAX: usize = 384;
/// Most simultaneous uploads of operators and services, and transfers of the hub itself.
const OTHER_TRANSFERS_MAX: usize = 256;
/// Most simultaneous downloads of large blobs without an upload URL, such as those of a firmware image. Each needs two chunks
/// at most.
const DOWNLOADS_MAX: usize = 2048;
/// A transfer without progress for this time is aborted if its own device needs its slot or its part of the quota. The
/// connection is probably broken, and the hub would notice this only much later.
pub const STALLED_TIME: Duration = Duration::from_secs(2);
/// Most simultaneous transfers with the upload URLs of one device: more than any storage client sends in parallel.
pub const TRANSFERS_PER_DEVICE_MAX: usize = 32;
/// After this time, a slow transfer may be aborted to make room for a device that has as many transfers.
const PROTECTED_TIME: Duration = Duration::from_secs(30);
/// Faster transfers end soon, so a new one can wait for them.
const SLOW_BYTES_PER_SECOND: u64 = 8 * 1024;

/// The slots for transfers.
pub(super) struct TransferSlots {
    devices: Arc<Mutex<DeviceTransfers>>,
    others: Arc<Semaphore>,
    downloads: Arc<Semaphore>,
}

#[derive(Default)]
struct DeviceTransfers {
    /// The transfers of the devices that have any.
    by_device: HashMap<Arc<str>, Vec<Arc<Transfer>>>,
    /// The number of transfers that are not small.
    large: usize,
}

/// A transfer with the upload URL of a device.
struct Transfer {
    device: Arc<str>,
    /// Small content needs no more memory than any request, and thus no slot of the node.
    is_small: bool,
    started: Instant,
    bytes: AtomicU64,
    last_progress: Mutex<Instant>,
    connection: Option<Abort>,
}

/// A slot for one transfer, released on drop.
pub(super) struct TransferSlot(Slot);

enum Slot {
    Device(Arc<Transfer>, Arc<Mutex<DeviceTransfers>>),
    Other { _permit: Option<OwnedSemaphorePermit> },
}

impl TransferSlots {
    pub(super) fn new() -> Self {
        let others = Arc::new(Semaphore::new(OTHER_TRANSFERS_MAX));
        Self { devices: Arc::default(), others, downloads: Arc::new(Semaphore::new(DOWNLOADS_MAX)) }
    }

    /// Takes a slot for a request without an upload URL of a device, or returns `Busy`.
    pub(super) fn take(&self) -> Result<TransferSlot, BlobError> {
        let permit = self.others.clone().try_acquire_owned().map_err(|_| BlobError::Busy)?;
        Ok(TransferSlot(Slot::Other { _permit: Some(permit) }))
    }

    /// Like [`TransferSlots::take`], for a download. A small blob needs no more memory than any request, and thus no slot.
    pub(super) fn take_download(&self, is_small: bool) -> Result<TransferSlot, BlobError> {
        let permit = (!is_small).then(|| self.downloads.clone().try_acquire_owned());
        Ok(TransferSlot(Slot::Other { _permit: permit.transpose().map_err(|_| BlobError::Busy)? }))
    }

    /// Waits for a slot. For the hub's own transfers, which have no client that could retry.
    pub(super) async fn wait(&self) -> Result<TransferSlot, BlobError> {
        let permit = self.others.clone().acquire_owned().await.map_err(|_| BlobError::Busy)?;
        Ok(TransferSlot(Slot::Other { _permit: Some(permit) }))
    }

    /// Takes a slot for a request with an upload URL of `device`, or returns `Busy`. If all slots are taken, another
    /// transfer ends: the slowest one of the device that has most. Its client retries.
    pub(super) fn take_for(
        &self,
        device: &Arc<str>,
        is_small: bool,
        connection: Option<Abort>,
    ) -> Result<TransferSlot, BlobError> {
        let mut devices = self.devices.lock();
        if devices.count(device) >= TRANSFERS_PER_DEVICE_MAX {
            devices.abort_stalled(device);
        }
        let own = devices.count(device);
        if own >= TRANSFERS_PER_DEVICE_MAX {
            return Err(BlobError::Busy);
        }
        if !is_small && devices.large >= DEVICE_TRANSFERS_MAX {
            let victim = devices.find_victim(own + 1).ok_or(BlobError::Busy)?;
            devices.abort(&victim);
        }
        let device = device.clone();
        let started = Instant::now();
        let transfer = Transfer {
            device,
            is_small,
            started,
            bytes: AtomicU64::new(0),
            last_progress: started.into(),
            connection,
        };
        let transfer = Arc::new(transfer);
        devices.large += usize::from(!is_small);
        devices.by_device.entry(transfer.device.clone()).or_default().push(transfer.clone());
        Ok(TransferSlot(Slot::Device(transfer, self.devices.clone())))
    }
}

impl DeviceTransfers {
    fn count(&self, device: &str) -> usize {
        self.by_device.get(device).map_or(0, Vec::len)
    }

    fn abort_stalled(&mut self, device: &str) {
        for transfer in self.by_device.get(device).cloned().unwrap_or_default() {
            if transfer.connection.is_some()
                && transfer.last_progress.lock().elapsed() >= STALLED_TIME
            {
                self.abort(&transfer);
            }
        }
    }

    fn abort(&mut self, transfer: &Arc<Transfer>) {
        self.remove(transfer);
        transfer.connection.iter().for_each(Abort::abort);
    }

    /// Chooses the transfer to abort for a device that will then have `count` transfers.
    fn find_victim(&self, count: usize) -> Option<Arc<Transfer>> {
        let all = self.by_device.values().flat_map(|transfers| {
            transfers.iter().map(move |transfer| (transfers.len(), transfer))
        });
        let candidates = all.filter(|(others, transfer)| {
            let is_fair = *others > count || *others == count && transfer.is_slow();
            !transfer.is_small && transfer.connection.is_some() && is_fair
        });
        let victim = candidates.min_by_key(|(others, transfer)| {
            (std::cmp::Reverse(*others), transfer.bytes_per_second())
        });
        victim.map(|(_, transfer)| transfer.clone())
    }

    fn remove(&mut self, transfer: &Arc<Transfer>) {
        let Some(transfers) = self.by_device.get_mut(&transfer.device) else { return };
        let Some(index) = transfers.iter().position(|other| Arc::ptr_eq(other, transfer)) else {
            return;
        };
        transfers.swap_remove(index);
        if transfers.is_empty() {
            self.by_device.remove(&transfer.device);
        }
        self.large -= usize::from(!transfer.is_small);
    }
}

impl Transfer {
    fn is_slow(&self) -> bool {
        self.started.elapsed() >= PROTECTED_TIME && self.bytes_per_second() < SLOW_BYTES_PER_SECOND
    }

    fn bytes_per_second(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed) / self.started.elapsed().as_secs().max(1)
    }
}

impl TransferSlot {
    /// The device whose upload URL the transfer uses, if it uses one.
    pub(super) fn device(&self) -> Option<&Arc<str>> {
        match &self.0 {
            Slot::Device(transfer, _) => Some(&transfer.device),
            Slot::Other { .. } => None,
        }
    }

    /// Notes that this number of bytes was transferred.
    pub(super) fn progress(&self, bytes: usize) {
        if let Slot::Device(transfer, _) = &self.0 {
            transfer.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
            *transfer.last_progress.lock() = Instant::now();
        }
    }

    /// Aborts the other transfers of the same device that make no progress.
    pub(super) fn abort_stalled_others(&self) {
        self.progress(0);
        if let Slot::Device(transfer, devices) = &self.0 {
            devices.lock().abort_stalled(&transfer.device);
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if let Self::Device(transfer, devices) = self {
            devices.lock().remove(transfer);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SMALL: bool = true;

    fn fill(slots: &TransferSlots, device: &str, connection: &Abort) -> Vec<TransferSlot> {
        let take = || slots.take_for(&device.into(), !SMALL, Some(connection.clone())).ok();
        std::iter::from_fn(take).take(TRANSFERS_PER_DEVICE_MAX).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn devices_with_many_slow_transfers_leave_room_for_others() {
        let slots = TransferSlots::new();
        let connections: Vec<_> = (0..12).map(|_| Abort::default()).collect();
        let greedy: Vec<_> =
            (0..12).map(|n| fill(&slots, &format!("d{n}"), &connections[n])).collect();
        assert_eq!(greedy.iter().map(Vec::len).sum::<usize>(), DEVICE_TRANSFERS_MAX);
        greedy
            .iter()
            .enumerate()
            .filter(|(n, _)| *n != 7)
            .flat_map(|(_, slots)| slots)
            .for_each(|slot| slot.progress(1000));
        let other = Abort::default();
        let _one = slots.take_for(&"other".into(), !SMALL, Some(other)).unwrap();
        let ended: Vec<_> = (0..12).filter(|n| connections[*n].is_requested()).collect();
        assert_eq!(ended, [7], "the slowest transfer ends");
        // A device that has as many as it may have does not end others' transfers.
        assert!(slots.take_for(&"d0".into(), !SMALL, None).is_err());
        assert!(slots.take().is_ok(), "operators have slots of their own");
        drop((greedy, _one));
        assert!(slots.devices.lock().by_device.is_empty());
        assert_eq!(slots.devices.lock().large, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn only_slow_transfers_are_aborted_among_equal_devices() {
        let slots = TransferSlots::new();
        let connections: Vec<_> = (0..DEVICE_TRANSFERS_MAX).map(|_| Abort::default()).collect();
        let take = |n: usize| {
            slots.take_for(&format!("d{n}").into(), !SMALL, Some(connections[n].clone())).unwrap()
        };
        let all: Vec<_> = (0..DEVICE_TRANSFERS_MAX).map(take).collect();
        all[1..].iter().for_each(|slot| slot.progress(1 << 20));
        let another = || slots.take_for(&"other".into(), !SMALL, None);
        assert!(another().is_err());
        assert!(slots.take_for(&"other".into(), SMALL, None).is_ok(), "small content always fits");
        tokio::time::advance(PROTECTED_TIME).await;
        let _another = another().unwrap();
        assert!(another().is_err(), "the others are fast enough");
        let ended = connections.iter().map(Abort::is_requested).collect::<Vec<_>>();
        assert_eq!((ended[0], ended[1..].contains(&true)), (true, false));
    }
}
