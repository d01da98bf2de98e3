//! Limits how much of the hub's own storage the uploads of each device may use.
//!
//! An upload URL can be used any number of times until it expires, so every byte is counted when it arrives. This sum is
//! too high after files were replaced or deleted. Before an upload is refused, the device's records are therefore counted
//! again, and the remains of its failed uploads are removed: a device on a bad line must not lock itself out.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ironhub_domain::time::UnixMs;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

use super::containers::Container;
use super::error::BlobError;
use super::name::BlobName;
use super::reads::{ListStagings, SumUsage};
use super::transfer_slots::{STALLED_TIME, TransferSlot};

/// Added to the size of every blob and uncommitted block, in bytes, because records and small files also need disk space.
pub const FILE_BYTES: u64 = 16 * 1024;
/// Pause between two counts of the same device, as a multiple of the time for one.
const COUNT_PAUSE_FACTOR: u32 = 20;
/// A count needs less time for each record. The rest is waiting for the leader, which must not prolong the pause.
const COUNT_TIME_EACH: Duration = Duration::from_micros(50);
/// Time after which a count is outdated, because operators can write files of devices, too. Each blob adds a second, so that
/// a device with many of them is counted less often.
const COUNT_VALID_TIME: Duration = Duration::from_secs(60);
/// Interval in which an upload checks whether the other transfers of its device have ended.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// The storage use of all devices.
pub(super) struct Quota {
    /// Bytes that each device may store; `u64::MAX` is unlimited.
    max: AtomicU64,
    /// Whether it also depends on the free space.
    is_automatic: AtomicBool,
    devices: Mutex<HashMap<Arc<str>, Arc<DeviceUsage>>>,
}

#[derive(Default)]
struct DeviceUsage {
    sums: Mutex<Sums>,
    /// Held during a count. Contains the start of the last one, and the earliest time of the next one.
    counting: tokio::sync::Mutex<Option<(Instant, Instant)>>,
}

/// The storage use of one device, in bytes.
#[derive(Default)]
struct Sums {
    /// Found by the last count, and the time until which this is valid.
    counted: Option<(u64, Instant)>,
    /// Stored since this count began.
    added: u64,
    /// Reserved by running transfers.
    arriving: u64,
    /// The blob of each running transfer.
    names: Vec<BlobName>,
}

impl Quota {
    pub(super) fn new() -> Self {
        Self {
            max: AtomicU64::new(u64::MAX),
            is_automatic: AtomicBool::new(false),
            devices: Mutex::default(),
        }
    }

    /// Changes the bytes that each device may store. `None` is unlimited. Stored files remain.
    ///
    /// With `is_automatic`, a device may also not have more than half of the room that is left. Devices that upload much then
    /// never fill the disk together, and one with few files can always upload.
    pub(super) fn set_max(&self, max: Option<u64>, is_automatic: bool) {
        self.is_automatic.store(is_automatic, Ordering::Relaxed);
        self.max.store(max.unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Starts counting a transfer of at least `announced` bytes. `None` if it has no limit.
    pub(super) async fn begin(
        &self,
        upload: Upload,
        announced: u64,
        slot: &TransferSlot,
    ) -> Result<Option<Charge>, BlobError> {
        let max = self.max.load(Ordering::Relaxed);
        let Some(device) = slot.device().filter(|_| max < u64::MAX) else { return Ok(None) };
        let room = self
            .is_automatic
            .load(Ordering::Relaxed)
            .then(|| upload.container.files().find_quorum_room());
        // Without any room, the transfer fails with the error for a full disk.
        let max = room.flatten().map_or(max, |room| max.min(room / 2));
        let usage = self.devices.lock().entry(device.clone()).or_default().clone();
        {
            let mut sums = usage.sums.lock();
            sums.counted = sums.counted.filter(|(_, valid_until)| Instant::now() < *valid_until);
            sums.names.push(upload.name.clone());
        }
        let mut charge =
            Charge { usage, upload, max, reserved: 0, received: FILE_BYTES, is_kept: false };
        charge.reserve(announced.saturating_add(FILE_BYTES), slot).await?;
        Ok(Some(charge))
    }

    /// Forgets outdated counts. Call this regularly.
    pub(super) fn forget_outdated(&self) {
        let now = Instant::now();
        let mut devices = self.devices.lock();
        devices.retain(|_, usage| {
            let mut sums = usage.sums.lock();
            sums.counted = sums.counted.filter(|(_, valid_until)| now < *valid_until);
            sums.counted.is_some() || Arc::strong_count(usage) > 1
        });
        devices.shrink_to_fit();
    }
}

/// The destination of a device's transfer.
pub(super) struct Upload {
    pub(super) container: Container,
    pub(super) name: BlobName,
    /// The expiry of its URL. Blocks of the same blob that expire earlier belong to an earlier attempt.
    pub(super) expires: UnixMs,
    /// The lengths of the blob and of the uncommitted blocks that the transfer replaces.
    pub(super) replaced: [Option<u64>; 2],
}

/// The bytes of one transfer. They are released on drop, unless the content was stored.
pub(super) struct Charge {
    usage: Arc<DeviceUsage>,
    upload: Upload,
    max: u64,
    reserved: u64,
    received: u64,
    is_kept: bool,
}

/// Whether more bytes fit into the quota of a device.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fit {
    Reserved,
    /// The files of the device must be counted first.
    Unknown,
    /// They fit if the other transfers of the device fail.
    WithoutOthers,
    /// The device must first delete this number of bytes.
    Exceeds(u64),
}

impl Charge {
    /// Counts received bytes. Fails if they exceed the quota.
    pub(super) async fn add(&mut self, bytes: u64, slot: &TransferSlot) -> Result<(), BlobError> {
        self.received += bytes;
        match self.received.saturating_sub(self.reserved) {
            0 => Ok(()),
            missing => self.reserve(missing, slot).await,
        }
    }

    /// Keeps the bytes counted after the drop, because the content may be stored.
    pub(super) fn keep(&mut self) {
        self.is_kept = true;
    }

    async fn reserve(&mut self, bytes: u64, slot: &TransferSlot) -> Result<(), BlobError> {
        if self.try_reserve(bytes) == Fit::Reserved {
            return Ok(());
        }
        if self.reserved.saturating_add(bytes) > self.max {
            return Err(BlobError::Quota { max: self.max });
        }
        self.count().await?;
        let end = Instant::now() + 2 * STALLED_TIME;
        loop {
            match self.try_reserve(bytes) {
                Fit::Reserved => return Ok(()),
                Fit::Unknown => self.count().await?,
                Fit::Exceeds(excess) if self.drop_abandoned_blocks(excess).await? => {
                    self.count().await?
                }
                Fit::Exceeds(_) => return Err(BlobError::Quota { max: self.max }),
                // Clients retry after this error.
                Fit::WithoutOthers if Instant::now() > end => return Err(BlobError::Busy),
                Fit::WithoutOthers => {
                    slot.abort_stalled_others();
                    sleep(CHECK_EVERY).await;
                }
            }
        }
    }

    fn try_reserve(&mut self, bytes: u64) -> Fit {
        let mut sums = self.usage.sums.lock();
        let Some((counted, _)) = sums.counted else { return Fit::Unknown };
        // The last count may not include a blob that an operator has written since.
        let replaced = self.upload.replaced.iter().flatten();
        let replaced = replaced.map(|bytes| self.max.min(bytes + FILE_BYTES)).sum();
        let stored = counted.saturating_add(sums.added).saturating_sub(replaced);
        let needed = stored.saturating_add(bytes);
        if needed.saturating_add(sums.arriving) > self.max {
            let excess = needed.saturating_add(self.reserved).saturating_sub(self.max);
            return if excess > 0 { Fit::Exceeds(excess) } else { Fit::WithoutOthers };
        }
        sums.arriving += bytes;
        self.reserved += bytes;
        Fit::Reserved
    }

    /// Counts the blobs and the uncommitted blocks of the device.
    async fn count(&self) -> Result<(), BlobError> {
        let requested = Instant::now();
        let mut times = self.usage.counting.lock().await;
        match *times {
            // Another transfer has counted while this one waited.
            Some((last, _)) if last > requested && self.usage.sums.lock().counted.is_some() => {
                return Ok(());
            }
            Some((_, next)) => sleep_until(next).await,
            None => {}
        }
        let started = Instant::now();
        let added = self.usage.sums.lock().added;
        let counted =
            self.upload.container.ask(|container| SumUsage { container, prefix: self.prefix() });
        let (bytes, files) = counted.await?;
        let next = Instant::now()
            + started.elapsed().min(COUNT_TIME_EACH * u32::try_from(files + 1).unwrap_or(u32::MAX))
                * COUNT_PAUSE_FACTOR;
        *times = Some((started, next));
        // This node learns only by counting what the device has stored through other nodes.
        let valid_until = if self.upload.container.files().has_other_nodes() {
            next
        } else {
            started + COUNT_VALID_TIME + Duration::from_secs(files)
        };
        let mut sums = self.usage.sums.lock();
        sums.counted = Some((bytes + files * FILE_BYTES, valid_until));
        sums.added -= added;
        Ok(())
    }

    /// Deletes the uncommitted blocks of one upload without a running transfer. Returns false if all such blocks together have
    /// fewer than `excess` bytes.
    async fn drop_abandoned_blocks(&self, excess: u64) -> Result<bool, BlobError> {
        let Upload { container, name, expires, .. } = &self.upload;
        let running = self.usage.sums.lock().names.clone();
        let mut other = None;
        let mut abandoned = 0;
        let all = container.ask(|container| ListStagings {
            container,
            prefix: self.prefix(),
            expired: UnixMs(u64::MAX),
        });
        for (staged, staging) in all.await? {
            let is_idle = running.iter().all(|name| name.as_str() != staged);
            if is_idle {
                other = BlobName::new(staged.clone()).ok();
            }
            if is_idle || staged == name.as_str() && staging.expires < *expires {
                abandoned += staging.bytes + u64::from(staging.blocks) * FILE_BYTES;
            }
            if abandoned >= excess && other.is_some() {
                break;
            }
        }
        if abandoned < excess {
            return Ok(false);
        }
        // Other blobs first, because the device may continue this one with a new URL.
        let (name, expired) = match &other {
            Some(other) => (other, UnixMs(u64::MAX)),
            None => (name, UnixMs(expires.0 - 1)),
        };
        // The time of a deletion is not stored.
        container.drop_blocks(name, expired, container.stamp(UnixMs(0))).await?;
        Ok(true)
    }

    fn prefix(&self) -> String {
        format!("{}/", self.upload.name.device())
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        let mut sums = self.usage.sums.lock();
        sums.arriving -= self.reserved;
        sums.added += if self.is_kept { self.received } else { 0 };
        if let Some(index) = sums.names.iter().position(|name| *name == self.upload.name) {
            sums.names.swap_remove(index);
        }
    }
}
