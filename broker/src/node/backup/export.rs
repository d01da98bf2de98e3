//! Writes the entries of a backup. Everything here blocks, and runs in the thread of a session.

use std::fs::File;
use std::io::Read;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use ironhub_api::commands::COMMANDS_VERSION;
use ironhub_api::wire;
use ironhub_cluster::storage::{Area, StateView};
use ironhub_cluster::{GroupId, NodeId};
use ironhub_domain::document::DocumentKind;
use ironhub_domain::time::UnixMs;

use super::READ_FILES;
use super::format::{BackupEntry, Decoder, ENTRY_BYTES, Header, Missing, PartReader, Piece};
use super::sessions::Output;
use crate::blob::backup::BlobFiles;
use crate::leader::stored_settings;
use crate::node::cluster::Cluster;
use crate::node::membership::{self, Membership};
use crate::node::shared_files::NODE_SECRETS;
use crate::partition::backup;
use crate::partition::blob_state::RunningBackup;

/// Typical size of the records of a device with a small twin.
const DEVICE_BYTES: u64 = 300;
/// Time limit for a part of another node's files.
const CALL_TIME: Duration = Duration::from_secs(15);
const RETRY_DELAY: Duration = Duration::from_secs(3);

/// The hub at the start of a backup.
pub(super) struct Export {
    cluster: Arc<Cluster>,
    running: RunningBackup,
    view: Box<dyn StateView>,
    membership: Membership,
    created: UnixMs,
}

impl Export {
    pub(super) fn new(cluster: Arc<Cluster>, created: UnixMs) -> anyhow::Result<Self> {
        // Before the view: each blob is then either small in the view, or keeps its files.
        let running = cluster.condition.backups.begin();
        let view = cluster.store.view()?;
        let (membership, _) = cluster.membership()?.context("the list of nodes is missing")?;
        Ok(Self { cluster, running, view, membership, created })
    }

    /// Files come first, because they are not part of the view and may be deleted in the meantime.
    pub(super) fn write(self, output: &mut Output) -> anyhow::Result<()> {
        let Self { cluster, running, view, membership, created } = self;
        let (settings, _) = stored_settings::load(&*cluster.store)?.context("no settings")?;
        let totals = backup::measure(&*view, cluster.partitions)?;
        output.send(&BackupEntry::Header(Header {
            version: env!("CARGO_PKG_VERSION").into(),
            commands_version: COMMANDS_VERSION.into(),
            hostname: settings.hostname,
            created: created.0,
            partitions: cluster.partitions,
            devices: totals.devices,
            events: totals.events,
            bytes: totals.event_bytes + totals.devices * DEVICE_BYTES,
            clock: membership.clock.to_string(),
        }))?;
        write_files(&cluster.data_dir, cluster.node, output)?;
        drop(running);
        for node in membership.nodes.into_keys().filter(|node| *node != cluster.node.0) {
            if let Err(error) = copy_files(&cluster, NodeId(node), output) {
                let reason = format!("{error:#}");
                output.send(&BackupEntry::Missing(Missing {
                    node,
                    file: String::new(),
                    reason,
                }))?;
            }
        }
        for area in [Area::Records, Area::Events] {
            write_rows(&*view, area, cluster.partitions, output)?;
        }
        output.send(&BackupEntry::End)
    }
}

/// Writes all rows of an area, without the list of nodes and the secrets that admit a node to this hub.
fn write_rows(
    view: &dyn StateView,
    area: Area,
    partitions: u32,
    output: &mut Output,
) -> anyhow::Result<()> {
    let secrets = NODE_SECRETS.map(|name| backup::document_key(DocumentKind::SharedFile, name));
    let nodes = backup::document_key(DocumentKind::Cluster, membership::DOCUMENT);
    let mut rows = Vec::new();
    let mut bytes = 0;
    for group in (0..=partitions).map(GroupId) {
        let (from, to) = backup::key_range(group);
        let mut sent = Ok(());
        view.scan(area, &from, &to, &mut |key, value| {
            if key != nodes && secrets.iter().all(|secret| key != secret) {
                rows.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
                bytes += key.len() + value.len();
            }
            if bytes >= ENTRY_BYTES {
                bytes = 0;
                sent = output.send(&rows_entry(area, std::mem::take(&mut rows)));
            }
            if sent.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })
        .with_context(|| format!("reading partition {}", group.0))?;
        sent?;
    }
    output.send(&rows_entry(area, rows))
}

fn rows_entry(area: Area, rows: Vec<(Bytes, Bytes)>) -> BackupEntry {
    match area {
        Area::Records => BackupEntry::Records { rows },
        Area::Events => BackupEntry::Events { rows },
    }
}

/// Writes the stream that [`copy_files`] reads on the leader.
pub(super) fn write_files_only(
    dir: &Path,
    node: NodeId,
    output: &mut Output,
) -> anyhow::Result<()> {
    write_files(dir, node, output)?;
    output.send(&BackupEntry::End)
}

/// Writes the large blobs of this node. A blob that cannot be read is listed as missing.
fn write_files(dir: &Path, node: NodeId, output: &mut Output) -> anyhow::Result<()> {
    let files = BlobFiles::new(dir);
    output.send(&BackupEntry::FilesOfNode { bytes: files.measure()? })?;
    let mut batch = FileBatch { output, pieces: Vec::new(), bytes: 0 };
    files.visit_folders(|folder| match batch.add_blob(&files, folder) {
        Err(error) if !batch.output.is_closed() => {
            let file = files.describe(folder);
            let reason = format!("{error:#}");
            batch.output.send(&BackupEntry::Missing(Missing { node: node.0, file, reason }))
        }
        added => added,
    })?;
    batch.flush()
}

/// Collects pieces of files until they fill an entry.
struct FileBatch<'a> {
    output: &'a mut Output,
    pieces: Vec<Piece>,
    bytes: usize,
}

impl FileBatch<'_> {
    fn add_blob(&mut self, files: &BlobFiles, folder: &str) -> anyhow::Result<()> {
        let Some(blob) = files.pin(folder)? else { return Ok(()) };
        for (name, path) in blob.files() {
            let file = File::open(path)?;
            let mut rest = file.metadata()?.len();
            // An empty file needs a piece, too.
            for _ in 0..rest.div_ceil(ENTRY_BYTES as u64).max(1) {
                let mut content = vec![0; rest.min(ENTRY_BYTES as u64) as usize];
                (&file).read_exact(&mut content)?;
                rest -= content.len() as u64;
                self.bytes += folder.len() + name.len() + content.len();
                let content = content.into();
                self.pieces.push(Piece { folder: folder.into(), file: name.into(), content });
                if self.bytes >= ENTRY_BYTES {
                    self.flush()?;
                }
            }
        }
        Ok(())
    }

    fn flush(&mut self) -> anyhow::Result<()> {
        self.bytes = 0;
        self.output.send(&BackupEntry::Files { pieces: std::mem::take(&mut self.pieces) })
    }
}

/// Copies the large blobs of another node.
fn copy_files(cluster: &Cluster, node: NodeId, output: &mut Output) -> anyhow::Result<()> {
    let peers = cluster.peers.get().context("the cluster port is not open")?;
    let runtime = output.runtime.clone();
    let id: u64 = rand::random();
    let mut decoder = Decoder::new(PartReader::new(|part| {
        let body = Bytes::from(wire::encode(&(id, part)));
        let mut answer = runtime.block_on(peers.call(node, READ_FILES, body.clone(), CALL_TIME));
        // The node has answered before, so the connection may only have been interrupted.
        if answer.is_err() && part > 0 {
            std::thread::sleep(RETRY_DELAY);
            answer = runtime.block_on(peers.call(node, READ_FILES, body, CALL_TIME));
        }
        Ok(wire::decode(answer?)?)
    }))?;
    while let Some(entry) = decoder.read()? {
        output.send(&entry)?;
    }
    Ok(())
}
