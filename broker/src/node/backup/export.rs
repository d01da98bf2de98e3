//! Writes the entries of a backup. Everything here blocks, and runs in the thread of a session.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use bytes::Bytes;
use ironhub_cluster::storage::{Area, StateView, StorageError};
use ironhub_domain::blob::{FileId, FileRecord};
use ironhub_domain::document::DocumentKind;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::time::UnixMs;

use super::format::{BackupEntry, ENTRY_BYTES, FilePart, Header, Missing};
use super::sessions::Output;
use super::views::HubView;
use crate::blob::BlobError;
use crate::blob::files::FileExport;
use crate::leader::system::stored_settings;
use crate::node::cluster::Cluster;
use crate::node::keys::shared_files::NODE_SECRETS;
use crate::node::members::membership;
use crate::node::members::membership::Membership;
use crate::node::replicas::table;
use crate::partition::hole::Hole;
use crate::partition::{backup, salvage};

/// Typical size of the records of a device with a small twin.
const DEVICE_BYTES: u64 = 300;
/// Pause before a second attempt to read a part of a file from another node.
const RETRY_DELAY: Duration = Duration::from_secs(3);

/// The hub at the start of a backup.
pub(super) struct Export {
    cluster: Arc<Cluster>,
    view: HubView,
    membership: Membership,
    created: UnixMs,
    /// The number of partitions that have devices.
    partitions: u32,
}

impl Export {
    pub(super) fn new(
        cluster: Arc<Cluster>,
        view: HubView,
        created: UnixMs,
        partitions: u32,
    ) -> anyhow::Result<Self> {
        let (membership, _) = cluster.members().load()?.context("the list of nodes is missing")?;
        cluster.keep_files_for_backup(Some(created.0));
        Ok(Self { cluster, view, membership, created, partitions })
    }

    pub(super) fn write(self, output: &mut Output) -> anyhow::Result<()> {
        let Self { cluster, view, membership, created, partitions } = self;
        let (settings, _) =
            stored_settings::load(&**cluster.replicas().store())?.context("no settings")?;
        let totals = backup::measure(&view, partitions)?;
        output.send(&BackupEntry::Header(Header {
            version: env!("CARGO_PKG_VERSION").into(),
            commands_version: membership.version.0.into(),
            hostname: settings.hostname,
            created: created.0,
            partitions,
            devices: totals.devices,
            events: totals.events,
            bytes: totals.event_bytes + totals.large_blob_bytes + totals.devices * DEVICE_BYTES,
            large_blobs: totals.large_blobs,
            clock: membership.clock.to_json().to_string(),
        }))?;
        write_files(&cluster, &view, partitions, output)?;
        let start = Instant::now();
        write_records(&view, partitions, output)?;
        for missing in write_events(&view, partitions, output)? {
            output.send(&BackupEntry::Missing(missing))?;
        }
        for (hole, reason) in Hole::list_since(&**cluster.replicas().store(), start)? {
            output.send(&BackupEntry::Missing(Missing { file: hole.to_string(), reason }))?;
        }
        if !view.is_flushed {
            let file = "messages of free topics that were on their way".into();
            let reason = "the disk of the system leader is too full to pass them on".into();
            output.send(&BackupEntry::Missing(Missing { file, reason }))?;
        }
        output.send(&BackupEntry::End)
    }
}

/// Writes all records, without the list of nodes and the secrets that admit a node to this hub.
fn write_records(view: &HubView, partitions: u32, output: &mut Output) -> anyhow::Result<()> {
    let secrets = NODE_SECRETS.map(|name| backup::document_key(DocumentKind::SharedFile, name));
    let nodes = [membership::DOCUMENT, table::DOCUMENT]
        .map(|id| backup::document_key(DocumentKind::Cluster, id));
    let mut batch = RowBatch::new(Area::Records, output);
    for partition in PartitionId::all(partitions) {
        let (from, to) = backup::key_range(partition);
        view.scan(Area::Records, &from, &to, &mut |key, value| {
            let is_omitted = nodes.iter().chain(&secrets).any(|omitted| key == omitted);
            if is_omitted { ControlFlow::Continue(()) } else { batch.add(key, value) }
        })
        .with_context(|| format!("reading partition {partition}"))?;
        batch.check()?;
    }
    batch.flush()
}

/// Writes all events. Other replicas supply the damaged ones. Returns those that no replica has.
fn write_events(
    view: &HubView,
    partitions: u32,
    output: &mut Output,
) -> anyhow::Result<Vec<Missing>> {
    let (mut batch, mut missing) = (RowBatch::new(Area::Events, output), Vec::new());
    for partition in PartitionId::all(partitions) {
        let (from, to) = backup::key_range(partition);
        batch.last = None;
        match view.scan(Area::Events, &from, &to, &mut |key, value| batch.add(key, value)) {
            Err(StorageError::Damaged(reason)) => {
                let (replicas, last) = (view.open_replicas(partition), batch.last.clone());
                let others = Vec::from_iter(replicas.iter().map(|view| view as &dyn StateView));
                let last = last.as_ref().map(|(key, value)| (&**key, &**value));
                let visit = &mut |key: &[u8], value: &[u8]| batch.add(key, value);
                salvage::scan_rest(view, &others, partition, last, visit).map(|holes| {
                    let describe =
                        |hole: Hole| Missing { file: hole.to_string(), reason: reason.clone() };
                    missing.extend(holes.into_iter().map(describe));
                })
            }
            other => other,
        }
        .with_context(|| format!("reading partition {partition}"))?;
        batch.check()?;
    }
    batch.flush().map(|()| missing)
}

/// Collects rows until they fill an entry.
struct RowBatch<'a> {
    area: Area,
    output: &'a mut Output,
    rows: Vec<(Bytes, Bytes)>,
    bytes: usize,
    last: Option<(Bytes, Bytes)>,
    /// The error that has ended a scan.
    failure: Option<anyhow::Error>,
}

impl<'a> RowBatch<'a> {
    fn new(area: Area, output: &'a mut Output) -> Self {
        Self { area, output, rows: Vec::new(), bytes: 0, last: None, failure: None }
    }

    fn add(&mut self, key: &[u8], value: &[u8]) -> ControlFlow<()> {
        let row = self.last.insert((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        self.rows.push(row.clone());
        self.bytes += key.len() + value.len();
        if self.bytes >= ENTRY_BYTES {
            self.failure = self.flush().err();
        }
        if self.failure.is_none() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }

    fn check(&mut self) -> anyhow::Result<()> {
        self.failure.take().map_or(Ok(()), Err)
    }

    fn flush(&mut self) -> anyhow::Result<()> {
        let rows = std::mem::take(&mut self.rows);
        self.bytes = 0;
        self.output.send(&match self.area {
            Area::Records => BackupEntry::Records { rows },
            Area::Events => BackupEntry::Events { rows },
        })
    }
}

/// Writes the files that have a record in the view. A file that cannot be read is listed as missing.
fn write_files(
    cluster: &Cluster,
    view: &dyn StateView,
    partitions: u32,
    output: &mut Output,
) -> anyhow::Result<()> {
    let mut batch = FileBatch { cluster, output, parts: Vec::new(), bytes: 0 };
    for partition in PartitionId::devices(partitions) {
        if !backup::has_blobs(view, partition)? {
            continue;
        }
        for shard in 0..=u8::MAX {
            for (id, file) in backup::read_files(view, partition, shard)? {
                batch.add(id, file)?;
            }
        }
    }
    batch.flush()
}

/// Collects parts of files until they fill an entry.
struct FileBatch<'a> {
    cluster: &'a Cluster,
    output: &'a mut Output,
    parts: Vec<FilePart>,
    bytes: usize,
}

impl FileBatch<'_> {
    fn add(&mut self, id: FileId, file: FileRecord) -> anyhow::Result<()> {
        let mut export = FileExport::new(self.cluster.files(), id, file.bytes);
        loop {
            let mut next = self.output.runtime.block_on(export.next());
            if matches!(next, Err(BlobError::Unavailable(_))) {
                std::thread::sleep(RETRY_DELAY);
                next = self.output.runtime.block_on(export.next());
            }
            let content = match next {
                Ok(Some(content)) => content,
                Ok(None) => return Ok(()),
                Err(error) => {
                    let missing = Missing { file: file.owner, reason: error.to_string() };
                    return self.output.send(&BackupEntry::Missing(missing));
                }
            };
            self.bytes += id.0.len() + content.len();
            self.parts.push(FilePart { id, content });
            if self.bytes >= ENTRY_BYTES {
                self.flush()?;
            }
        }
    }

    fn flush(&mut self) -> anyhow::Result<()> {
        self.bytes = 0;
        self.output.send(&BackupEntry::Files { parts: std::mem::take(&mut self.parts) })
    }
}
