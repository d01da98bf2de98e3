//! Finds damaged copies, and fetches missing and damaged ones from the other nodes.

use std::io::{self, ErrorKind};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use ironhub_api::requests::reads::FileShards;
use ironhub_domain::blob::FileId;
use ironhub_domain::blob::file::COPIES;
use tokio::time::{Instant, Sleep, sleep};

use super::disk::{CHUNK_BYTES, count_chunks};
use super::requests::{FileReply, FileRequest};
use super::upkeep::ROUND;
use super::{FileExport, Files, metrics};
use crate::error::BlobError;

/// Files that a node fetches at the same time.
const FETCHES_MAX: usize = 4;
/// Time after which a node looks for more urgent files. Those that only move can take hours.
const BATCH_TIME: Duration = Duration::from_secs(10);
/// Pause before the next attempt to fetch a file.
const RETRY_TIME: Duration = Duration::from_secs(2);
/// The same for a lost file. An operator may put a copy back.
const RETRY_LOST_TIME: Duration = Duration::from_secs(30);
/// Pause of the background check after each chunk, so that an fsync of the log waits for one read at most. It reads up to
/// 32 MiB per second.
const CHUNK_PAUSE: Duration = Duration::from_millis(4);
/// The pause after it has read all copies, as a multiple of the time for this, within [`SCRUB_PAUSE`].
const SCRUB_PAUSE_FACTOR: u32 = 20;
const SCRUB_PAUSE: RangeInclusive<Duration> =
    Duration::from_secs(30)..=Duration::from_secs(7 * 24 * 3600);

/// A copy that this node must fetch.
#[derive(Clone, Copy)]
pub(super) struct Need {
    /// The time of the next attempt.
    due: Instant,
    /// The copy exists, but must be replaced.
    is_damaged: bool,
    /// The file was just uploaded, and may have only two copies.
    pub(super) is_new: bool,
    pub(super) progress: Progress,
}

/// The result of the last attempt to fetch a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// A reader has missed the copy. Its file may have been released.
    Unconfirmed,
    /// There was no attempt, or a node did not answer.
    Waiting,
    NoRoom,
    /// No node had the file. It may have been released in the meantime.
    NotFound,
    /// No node had the file in two attempts.
    Lost,
}

impl Need {
    pub(super) fn new() -> Self {
        Self { due: Instant::now(), is_damaged: false, is_new: false, progress: Progress::Waiting }
    }
}

/// The result of [`Files::verify`], in numbers of files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Verification {
    /// Files that belong on this node.
    pub checked: u64,
    /// Their copy was missing or damaged, and is intact now.
    pub repaired: u64,
    /// Their copy is still missing or damaged.
    pub failed: u64,
}

ironhub_api::message!(Verification { 1 checked, 2 repaired, 3 failed });

impl Files {
    /// Reads all copies of these [shards](FileId::shard) at full speed, and replaces missing and damaged ones.
    pub async fn verify(
        self: &Arc<Self>,
        shards: RangeInclusive<u8>,
    ) -> Result<Verification, BlobError> {
        let used = self.host.find_shards().await?;
        if let Some(partition) = used.unknown.first() {
            return Err(io::Error::other(format!(
                "the leader of partition {partition} does not answer"
            ))
            .into());
        }
        let mut result = Verification::default();
        for shard in shards {
            for (id, bytes) in self.list_own(&used, shard).await? {
                result.checked += 1;
                if !self.check_copy(id, bytes, Duration::ZERO).await? {
                    self.repair(id).await;
                    let is_repaired = self.check_copy(id, bytes, Duration::ZERO).await?;
                    result.repaired += u64::from(is_repaired);
                    result.failed += u64::from(!is_repaired);
                }
            }
        }
        Ok(result)
    }

    /// Reads all copies slowly, again and again.
    pub(super) async fn scrub(self: &Arc<Self>) {
        while self.report().is_catching_up {
            sleep(ROUND).await;
        }
        // Not always the same files on a node that is often restarted.
        let first: u8 = rand::random();
        loop {
            let started = Instant::now();
            let used = self.host.find_shards().await.unwrap_or_default();
            for shard in (first..=u8::MAX).chain(0..first) {
                if let Err(error) = self.scrub_shard(&used, shard).await {
                    tracing::debug!(%error, shard, "files not checked");
                }
            }
            let pause = started.elapsed() * SCRUB_PAUSE_FACTOR;
            sleep(pause.clamp(self.scale_pause(*SCRUB_PAUSE.start()), *SCRUB_PAUSE.end())).await;
        }
    }

    async fn scrub_shard(self: &Arc<Self>, used: &FileShards, shard: u8) -> Result<(), BlobError> {
        for (id, bytes) in self.list_own(used, shard).await? {
            self.check_copy(id, bytes, CHUNK_PAUSE).await?;
        }
        Ok(())
    }

    async fn list_own(
        self: &Arc<Self>,
        used: &FileShards,
        shard: u8,
    ) -> Result<Vec<(FileId, u64)>, BlobError> {
        let all = self.list_shard(used, shard).await?;
        if all.is_empty() {
            return Ok(all);
        }
        self.blocking(|files| {
            Ok(all.into_iter().filter(|(id, _)| files.belongs_here(*id)).collect())
        })
        .await
    }

    /// Reads a copy from the disk, with this pause for each chunk. Returns false if it is missing or damaged, and still needed.
    async fn check_copy(
        self: &Arc<Self>,
        id: FileId,
        bytes: u64,
        pause: Duration,
    ) -> Result<bool, BlobError> {
        let chunks = count_chunks(bytes);
        // An empty file must exist, too.
        for index in 0..chunks.max(1) {
            let is_intact = self.blocking(move |files| {
                let copy = files.disk.open_copy(id, bytes);
                let read =
                    copy.and_then(|copy| if chunks > 0 { copy.check_chunk(index) } else { Ok(()) });
                Ok(read.map_err(|error| files.note_unreadable(id, &error)).is_ok())
            });
            if !is_intact.await? {
                return Ok(self.find_record(id).await?.is_none());
            }
            if !pause.is_zero() {
                sleep(pause).await;
            }
        }
        Ok(true)
    }

    /// Has a copy fetched that could not be read. Returns the reply for its reader.
    pub(super) fn note_unreadable(&self, id: FileId, error: &io::Error) -> FileReply {
        // These errors say nothing about the copy.
        if matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE | libc::ENOMEM)) {
            return FileReply::Failed(error.to_string());
        }
        let is_damaged = error.kind() != ErrorKind::NotFound;
        let mut upkeep = self.upkeep.lock();
        let is_news = upkeep.needs.get(&id).is_none_or(|need| is_damaged && !need.is_damaged);
        if is_news
            && self.belongs_here(id)
            && let Some(need) = upkeep.need(id)
        {
            need.is_damaged = is_damaged;
            if is_damaged {
                metrics::count_damaged();
                tracing::warn!(%id, %error, "the copy of a file on this node is damaged");
            } else {
                need.progress = Progress::Unconfirmed;
            }
        }
        FileReply::NoCopy
    }

    pub(super) async fn fetch_copies(self: &Arc<Self>, wait: fn(Duration) -> Sleep) {
        loop {
            self.fetch_due().await;
            wait(ROUND).await;
        }
    }

    pub(super) async fn fetch_due(self: &Arc<Self>) {
        let now = Instant::now();
        let mut due: Vec<_> = {
            let needs = &self.upkeep.lock().needs;
            needs
                .iter()
                .filter(|(_, need)| need.due <= now)
                .map(|(id, need)| (*id, *need))
                .collect()
        };
        due.sort_by_key(|(_, need)| (!need.is_damaged && !need.is_new, need.due));
        let due = due.into_iter().map(|(id, _)| id).take_while(|_| now.elapsed() < BATCH_TIME);
        stream::iter(due).for_each_concurrent(FETCHES_MAX, |id| self.repair(id)).await;
    }

    /// Fetches a copy if this node still needs it.
    async fn repair(self: &Arc<Self>, id: FileId) {
        let Some(need) = self.upkeep.lock().needs.get(&id).copied() else { return };
        let fetched = self.fetch_if_needed(id, need.is_damaged).await;
        let progress = match (fetched, need.progress) {
            (Ok(()), _) => {
                self.upkeep.lock().needs.remove(&id);
                return;
            }
            (Err(BlobError::Full), _) => Progress::NoRoom,
            (Err(BlobError::Lost), Progress::NotFound | Progress::Lost) => Progress::Lost,
            (Err(BlobError::Lost), _) => Progress::NotFound,
            (Err(error), _) => {
                tracing::debug!(%id, %error, "failed to fetch a file, will try again");
                Progress::Waiting
            }
        };
        let is_lost = progress == Progress::Lost;
        if is_lost
            && need.progress != progress
            && let Ok(Some(file)) = self.find_record(id).await
        {
            tracing::error!(blob = file.owner, %id, "no node has an intact copy of a file: upload the blob again, or delete it");
        }
        let due = Instant::now() + if is_lost { RETRY_LOST_TIME } else { RETRY_TIME };
        self.upkeep
            .lock()
            .needs
            .entry(id)
            .and_modify(|need| *need = Need { due, progress, ..*need });
    }

    async fn fetch_if_needed(
        self: &Arc<Self>,
        id: FileId,
        is_damaged: bool,
    ) -> Result<(), BlobError> {
        if !self
            .blocking(
                move |files| Ok(files.belongs_here(id) && (is_damaged || !files.disk.has(id))),
            )
            .await?
        {
            return Ok(());
        }
        let Some(file) = self.find_record(id).await? else { return Ok(()) };
        let transfer = rand::random();
        let fetched = self.fetch(id, file.bytes, transfer).await;
        match fetched {
            Ok(()) => {
                metrics::count_fetched();
                if is_damaged {
                    tracing::info!(blob = file.owner, %id, "replaced the damaged copy of a file");
                }
            }
            Err(_) => drop(self.request(self.node, FileRequest::Cancel(transfer)).await),
        }
        fetched
    }

    /// Waits as long as these bytes take at the rate limit. With three nodes no copy moves, so each fetch is a repair.
    async fn pace_fetch(&self, bytes: u64) {
        if self.count_nodes() > COPIES {
            let rate = self.fetch_rate.load(Ordering::Relaxed) as f64 / FETCHES_MAX as f64;
            sleep(Duration::from_secs_f64(bytes as f64 / rate)).await;
        }
    }

    /// A damaged copy stays until the new one is complete, because it may have the only intact version of other chunks.
    async fn fetch(
        self: &Arc<Self>,
        id: FileId,
        bytes: u64,
        transfer: u64,
    ) -> Result<(), BlobError> {
        // Before the first read, so that a node with a full disk does not keep the others busy.
        if !u64::try_from(self.room()).is_ok_and(|room| room >= bytes + CHUNK_BYTES as u64) {
            return Err(BlobError::Full);
        }
        let mut export = FileExport::new(self, id, bytes);
        let mut offset = 0;
        while let Some(part) = export.next().await? {
            let length = part.len() as u64;
            self.pace_fetch(length).await;
            let id = (offset == bytes).then_some(id);
            let remaining = bytes - offset;
            match self
                .request(
                    self.node,
                    FileRequest::Write { transfer, offset, parts: vec![part], remaining, id },
                )
                .await
            {
                FileReply::Done => offset += length,
                FileReply::Full => return Err(BlobError::Full),
                other => return Err(io::Error::other(format!("{other:?}")).into()),
            }
        }
        Ok(())
    }
}
