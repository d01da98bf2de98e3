//! Compares a [`SegmentStore`] with a model, after random batches, crashes, full disks, failed syncs and flipped bits.

use std::sync::Arc;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use super::contract::random_batch;
use super::digest::digest;
use super::{MemoryStore, SimDisk};
use crate::log::Disk;
use crate::partition::Defects;
use crate::storage::{Area, Change, SegmentOptions, SegmentStore, StateStore, StateView};

/// Sizes with which a few batches fill a buffer, a segment and a block.
pub fn small_options(defects: Defects) -> SegmentOptions {
    SegmentOptions { buffer_bytes: 8 << 10, segment_bytes: 64 << 10, block_bytes: 512, defects }
}

struct Model {
    rng: StdRng,
    options: SegmentOptions,
    records: MemoryStore,
    disk: SimDisk,
    store: SegmentStore,
    /// The batches that the store has accepted, and not lost.
    batches: Vec<Vec<Change>>,
    /// How many of them were flushed.
    flushed: usize,
    expected: MemoryStore,
    /// A view, and its digest.
    view: Option<(Box<dyn StateView>, u64)>,
}

/// Runs this many random steps. An error names the broken rule.
pub fn run(seed: u64, steps: usize, defects: Defects) -> Result<(), String> {
    let options = small_options(defects);
    let (records, disk) = (MemoryStore::new(), SimDisk::new(seed));
    let mut model = Model {
        rng: StdRng::seed_from_u64(seed),
        store: open(&records, &disk, options)?,
        options,
        records,
        disk,
        batches: Vec::new(),
        flushed: 0,
        expected: MemoryStore::new(),
        view: None,
    };
    for step in 0..steps {
        model.step().map_err(|error| format!("step {step}: {error}"))?;
    }
    model.check_space()
}

fn open(
    records: &MemoryStore,
    disk: &SimDisk,
    options: SegmentOptions,
) -> Result<SegmentStore, String> {
    SegmentStore::open(Arc::new(records.clone()), Arc::new(disk.clone()), options)
        .map_err(|error| format!("the store does not open: {error}"))
}

fn hash(view: &dyn StateView) -> Result<u64, String> {
    digest(view, &[]).map_err(|error| format!("rows cannot be read: {error}"))
}

impl Model {
    fn step(&mut self) -> Result<(), String> {
        match self.rng.random_range(0..100) {
            0..4 => self.flush(),
            4..7 => self.restart()?,
            7 => self.fill_disk()?,
            8 => self.fail_sync()?,
            9 => self.fail_flush()?,
            10 => self.damage_copy()?,
            11..14 => self.replace_view()?,
            14..30 => self.store.maintain(),
            30..35 if hash(&self.store)? != hash(&self.expected)? => {
                return Err("the rows differ from the model".into());
            }
            _ => self.write()?,
        }
        Ok(())
    }

    fn write(&mut self) -> Result<(), String> {
        let mut batch = random_batch(&mut self.rng);
        batch.push(Change::Put(Area::Records, COUNT.into(), self.count(1)));
        let used = self.disk.used();
        self.store.write(&batch).map_err(|error| format!("a write fails: {error}"))?;
        if self.disk.used() != used {
            return Err("a write waits for the disk".into());
        }
        self.expected.write(&batch).map_err(|error| error.to_string())?;
        self.batches.push(batch);
        Ok(())
    }

    fn count(&self, more: usize) -> Vec<u8> {
        (self.batches.len() + more).to_be_bytes().to_vec()
    }

    fn flush(&mut self) {
        if self.store.flush().is_ok() {
            self.flushed = self.batches.len();
        }
    }

    /// After a crash, the store must have a prefix of the batches that includes the flushed ones.
    fn restart(&mut self) -> Result<(), String> {
        self.view = None;
        if self.rng.random_bool(0.8) {
            self.disk.crash(self.rng.random());
        }
        self.records.crash(self.rng.random());
        self.store = open(&self.records, &self.disk, self.options)?;
        let count = self.store.get(Area::Records, COUNT).map_err(|error| error.to_string())?;
        let count = count.and_then(|count| count.try_into().ok()).map_or(0, usize::from_be_bytes);
        if count < self.flushed {
            return Err("flushed batches are lost".into());
        }
        self.batches.truncate(count);
        self.flushed = count;
        self.expected = MemoryStore::new();
        self.expected.write(&self.batches.concat()).map_err(|error| error.to_string())?;
        let is_whole = self.store.damaged_groups().take().is_empty()
            && hash(&self.store).ok() == Some(hash(&self.expected)?);
        if is_whole { Ok(()) } else { Err("a crash has damaged the events".into()) }
    }

    /// A full disk or too many open files lose nothing. Writes are refused when the buffer is full.
    fn fill_disk(&mut self) -> Result<(), String> {
        if self.rng.random() {
            self.disk.fill_writes(1)
        } else {
            self.disk.fail_opens(1)
        }
        if let Err(error) = self.store.checkpoint() {
            let is_refused = (0..1_000).any(|_| self.write().is_err())
                && self.store.write(&[]).is_err_and(|error| error.is_full());
            if !(error.is_full() && is_refused && self.store.has_room()) {
                return Err(format!("writers do not learn of the full disk: {error}"));
            }
        }
        self.disk.fill_writes(0);
        self.disk.fail_opens(0);
        self.store.maintain();
        match hash(&self.store) {
            Ok(found) if found == hash(&self.expected)? => Ok(()),
            Ok(_) | Err(_) => Err("a full disk has damaged the events".into()),
        }
    }

    /// A later sync would succeed, but proves nothing.
    fn fail_sync(&mut self) -> Result<(), String> {
        self.disk.fail_syncs(1);
        drop(self.store.checkpoint());
        // This sync takes the error if the checkpoint had nothing to sync.
        let has_failed = self.disk.sync_dir().is_ok();
        if has_failed && (self.store.flush().is_ok() || self.store.write(&[]).is_ok()) {
            return Err("the store continues after a failed sync".into());
        }
        self.restart()
    }

    /// The process ends between the checkpoint of a flush and the flush of the record store.
    fn fail_flush(&mut self) -> Result<(), String> {
        self.records.fail_flushes();
        self.flush();
        self.restart()
    }

    /// A copy with a damaged file must return the right rows, or an error that names the group.
    fn damage_copy(&mut self) -> Result<(), String> {
        self.flush();
        let disk = self.disk.fork();
        let names = disk.list().map_err(|error| error.to_string())?;
        let Some(name) = names.choose(&mut self.rng) else { return Ok(()) };
        let mut bytes = disk.contents(name).unwrap_or_default();
        let place = self.rng.random_range(0..bytes.len().max(1));
        match (self.rng.random_range(0..4), bytes.get_mut(place)) {
            (0, _) => bytes.truncate(place),
            (1, _) => bytes.iter_mut().skip(place).take(512).for_each(|byte| *byte = 0),
            (_, Some(byte)) => *byte ^= 1 << self.rng.random_range(0..8),
            (_, None) => {}
        }
        disk.set_contents(name, bytes);
        let copy = open(&self.records.fork(), &disk, self.options)?;
        match hash(&copy) {
            Ok(found) if found != hash(&self.expected)? => Err("damage is not noticed".into()),
            Err(error) if copy.damaged_groups().take().is_empty() => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    fn replace_view(&mut self) -> Result<(), String> {
        if let Some((view, expected)) = self.view.take()
            && hash(&*view)? != expected
        {
            return Err("a view has changed".into());
        }
        let view = self.store.view().map_err(|error| error.to_string())?;
        self.view = Some((view, hash(&self.expected)?));
        Ok(())
    }

    /// Without events, neither files nor their index remain.
    fn check_space(&mut self) -> Result<(), String> {
        self.view = None;
        for group in 0..=u8::MAX {
            let all = Change::DeleteRange(Area::Events, vec![0, 0, 0, group], vec![0xff]);
            self.store.write(&[all]).map_err(|error| error.to_string())?;
        }
        let records = Change::DeleteRange(Area::Records, Vec::new(), vec![0xff]);
        self.store.write(&[records]).map_err(|error| error.to_string())?;
        self.flush();
        match (self.disk.list().map_err(|error| error.to_string())?, self.store.bytes()) {
            (files, 0) if files.is_empty() => Ok(()),
            (files, bytes) => Err(format!("{bytes} bytes remain in {files:?}")),
        }
    }
}

/// The record with the number of batches. Random batches never delete it.
const COUNT: &[u8] = b"count";
