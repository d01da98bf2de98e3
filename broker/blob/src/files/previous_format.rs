//! Replicates the blobs that the previous version stored on a single node. Delete this file after the first release.
//!
//! ```text
//! blobs/stored/{hh}/{digest}/blob.json  the properties of an upload, and the names of its files in this folder
//! blobs/pending/{digest}/{until}-{id}   an uncommitted block; the file `name` beside it contains the name of the blob
//! blobs/containers/{name}.{number}/     the same for each other container
//! ```

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use ironhub_domain::blob::lease::Lease;
use ironhub_domain::blob::{
    Blob, BlobAction, BlobChange, BlobCommand, Conditions, ContainerId, Segment, StagedBlock, Stamp,
};
use ironhub_domain::time::UnixMs;
use parking_lot::Mutex;
use serde::Deserialize;
use sha2::{Digest, Sha256};
use tokio::time::{sleep, timeout};

use super::disk::{ignore_missing, names_in};
use super::requests::{FileReply, FileRequest};
use super::upkeep::ROUND;
use super::{CHUNK_BYTES, FileWriter, Files};
use crate::blocking;
use crate::blocks::{BlockId, fit_into_command};
use crate::error::BlobError;
use crate::service::CONTAINER;

/// Blobs that are imported at the same time.
const IMPORTS_MAX: usize = 8;
/// Time for the files of a blob in milliseconds of the lease clock, in addition to a second for each MB and for each block.
const IMPORT_MS_MIN: u64 = 10 * 60_000;
const RETRY_TIME: Duration = Duration::from_secs(2);
/// Attempts to propose the same files, before they are written again.
const PROPOSALS_MAX: usize = 30;
/// Time for which a request waits for the import of its blob.
const WAIT_TIME: Duration = Duration::from_secs(20);

#[derive(Deserialize)]
struct Manifest {
    name: String,
    etag: String,
    bytes: u64,
    created: u64,
    modified: u64,
    md5: Option<String>,
    headers: BTreeMap<String, String>,
    lease: Option<ManifestLease>,
    segments: Vec<ManifestSegment>,
    /// The file with the segments, if there are many.
    segment_file: Option<String>,
}

#[derive(Deserialize)]
struct ManifestLease {
    id: String,
    seconds: Option<u32>,
    until: u64,
    broken: bool,
}

#[derive(Deserialize)]
struct ManifestSegment {
    file: String,
    bytes: u64,
    /// The block id in base64.
    block: Option<String>,
}

/// The folders of the previous version on this node.
pub(super) struct PreviousFiles {
    dir: PathBuf,
    exist: AtomicBool,
    /// The other nodes that have such folders.
    other_nodes: Mutex<Vec<u64>>,
}

impl PreviousFiles {
    pub(super) fn open(dir: &Path) -> io::Result<Self> {
        let previous = Self {
            dir: dir.to_owned(),
            exist: AtomicBool::new(true),
            other_nodes: Mutex::default(),
        };
        previous.remove_empty()?;
        Ok(previous)
    }

    pub(super) fn exist(&self) -> bool {
        self.exist.load(Ordering::Relaxed)
    }

    /// Whether this node has a version or blocks of a blob. Without a name, whether it has any blob of the container.
    pub(super) fn contain(&self, container: &ContainerId, name: Option<&str>) -> bool {
        let folders = match name.map(|name| hex::encode(Sha256::digest(name))) {
            Some(digest) => {
                vec![format!("stored/{}/{digest}", &digest[..2]), format!("pending/{digest}")]
            }
            None => vec!["stored".into()],
        };
        folders.iter().any(|folder| self.container_dir(container).join(folder).exists())
    }

    /// Returns the folders that contain the folders of blobs, and their containers.
    fn list(&self) -> io::Result<Vec<(ContainerId, PathBuf)>> {
        let mut containers = vec![ContainerId { name: CONTAINER.into(), number: 0 }];
        containers.extend(names_in(&self.dir.join("containers"))?.iter().filter_map(|folder| {
            let (name, number) = folder.split_once('.')?;
            Some(ContainerId { name: name.into(), number: u32::from_str_radix(number, 16).ok()? })
        }));
        let mut folders = Vec::new();
        for container in containers {
            let dir = self.container_dir(&container);
            let shards =
                names_in(&dir.join("stored"))?.into_iter().map(|it| format!("stored/{it}"));
            folders.extend(
                shards.chain(["pending".into()]).map(|it| (container.clone(), dir.join(it))),
            );
        }
        Ok(folders)
    }

    fn container_dir(&self, ContainerId { name, number }: &ContainerId) -> PathBuf {
        if *number == 0 {
            self.dir.clone()
        } else {
            self.dir.join(format!("containers/{name}.{number:08x}"))
        }
    }

    /// Deletes the folders without blobs, and notes whether any remain.
    fn remove_empty(&self) -> io::Result<()> {
        for (container, folder) in self.list()? {
            // Only empty folders can be removed in this way.
            let _ = fs::remove_dir(&folder);
            let _ = fs::remove_dir(self.container_dir(&container).join("stored"));
        }
        let mut remaining = self.list()?;
        remaining.retain(|(_, folder)| folder.exists());
        if remaining.is_empty() {
            ignore_missing(fs::remove_dir_all(self.dir.join("containers")))?;
            self.exist.store(false, Ordering::Relaxed);
        }
        Ok(())
    }
}

impl Files {
    /// Remembers which nodes [report](super::FilesReport::has_previous_format) blobs of the previous version.
    pub fn set_importing_nodes(&self, nodes: Vec<u64>) {
        *self.previous.other_nodes.lock() = nodes;
    }

    /// Waits until the nodes have imported their versions of a blob, or all blobs of a container.
    pub(crate) async fn wait_for_import(
        self: &Arc<Self>,
        container: &ContainerId,
        name: Option<&str>,
    ) -> Result<(), BlobError> {
        let mut nodes = self.previous.other_nodes.lock().clone();
        nodes.extend(self.previous.exist().then_some(self.node));
        if nodes.is_empty() {
            return Ok(());
        }
        let request = FileRequest::FindPrevious {
            container: container.clone(),
            name: name.map(str::to_owned),
        };
        let imported = timeout(WAIT_TIME, async {
            for node in nodes {
                while matches!(self.request(node, request.clone()).await, FileReply::Done) {
                    sleep(ROUND).await;
                }
            }
        });
        imported.await.map_err(|_| {
            BlobError::Unavailable("the blobs of the previous version are not replicated yet")
        })
    }

    pub(super) async fn import_previous(self: &Arc<Self>) {
        let mut last_error = String::new();
        while self.previous.exist() {
            if self.check_upgraded().is_err() || !self.host.are_records_current() {
                sleep(ROUND).await;
                continue;
            }
            match self.import_all().await.map_err(|error| error.to_string()) {
                Ok(()) => tracing::info!("the blobs of the previous version are replicated"),
                Err(error) if error == last_error => {}
                Err(error) => {
                    tracing::warn!(
                        error,
                        "failed to replicate a blob of the previous version, will try again"
                    );
                    last_error = error;
                }
            }
            sleep(RETRY_TIME).await;
        }
    }

    async fn import_all(self: &Arc<Self>) -> Result<(), BlobError> {
        let mut result = Ok(());
        for (container, folder) in self.blocking(|files| Ok(files.previous.list()?)).await? {
            let blobs = blocking(move || {
                Ok(names_in(&folder)?.iter().map(|it| folder.join(it)).collect::<Vec<_>>())
            });
            let imports = stream::iter(blobs.await?).map(|dir| self.import_folder(&container, dir));
            let mut imports = imports.buffer_unordered(IMPORTS_MAX);
            while let Some(imported) = imports.next().await {
                result = result.and(imported);
            }
        }
        self.blocking(|files| Ok(files.previous.remove_empty()?)).await.and(result)
    }

    async fn import_folder(
        self: &Arc<Self>,
        container: &ContainerId,
        dir: PathBuf,
    ) -> Result<(), BlobError> {
        let imported = if dir.parent().is_some_and(|parent| parent.ends_with("pending")) {
            self.import_blocks(container, &dir).await
        } else {
            self.import_blob(container, &dir).await
        };
        let aside = self.previous.dir.join(format!("unreadable-{:016x}", rand::random::<u64>()));
        match imported {
            Ok(()) => self.blocking(move |files| Ok(files.disk.remove_folder(&dir)?)).await,
            Err(BlobError::Io(error))
                if matches!(
                    error.kind(),
                    ErrorKind::NotFound | ErrorKind::InvalidData | ErrorKind::UnexpectedEof
                ) =>
            {
                tracing::error!(%error, folder = %aside.display(), "a blob of the previous version is incomplete, and was set aside");
                Ok(fs::rename(dir, aside)?)
            }
            failed => failed,
        }
    }

    async fn import_blob(
        self: &Arc<Self>,
        container: &ContainerId,
        dir: &Path,
    ) -> Result<(), BlobError> {
        let mut old: Manifest = read_json(dir.join("blob.json")).await?;
        if let Some(file) = &old.segment_file {
            old.segments = read_json(dir.join(file)).await?;
        }
        let lengths: BTreeMap<&str, u64> =
            old.segments.iter().map(|it| (it.file.as_str(), it.bytes)).collect();
        let files = self.import_files(container, dir, lengths).await?;
        let segments = old.segments.iter().filter_map(|old| {
            let block = old.block.as_deref().and_then(BlockId::parse).map(BlockId::into_bytes);
            Some(Segment {
                block: block.unwrap_or_default(),
                ..files.get(old.file.as_str())?.clone()
            })
        });
        let segments = segments.collect();
        let blob = Box::new(Blob {
            content_tag: old.etag.clone(),
            etag: old.etag,
            created: UnixMs(old.created),
            modified: UnixMs(old.modified),
            md5: old.md5,
            headers: old.headers,
            lease: old.lease.map(|ManifestLease { id, seconds, until, broken }| Lease {
                id,
                seconds,
                until,
                broken,
            }),
            bytes: old.bytes,
            ..Blob::default()
        });
        let change = BlobChange::Import { blob, segments: fit_into_command(segments) };
        self.propose_import(container, old.name, change).await
    }

    async fn import_blocks(
        self: &Arc<Self>,
        container: &ContainerId,
        dir: &Path,
    ) -> Result<(), BlobError> {
        // Another node may have led since, and received newer blocks. The previous version lost blocks in this case, too.
        if self.nodes.load().ids.len() > 1 {
            return Ok(());
        }
        let name = fs::read_to_string(dir.join("name"))?;
        for file in names_in(dir)? {
            let parts = file.split_once('-');
            let parsed = parts.and_then(|(until, id)| {
                u64::from_str_radix(until, 16).ok().zip(hex::decode(id).ok())
            });
            let Some((until, id)) = parsed else { continue };
            let lengths = BTreeMap::from([(file.as_str(), fs::metadata(dir.join(&file))?.len())]);
            let Some((_, segment)) = self.import_files(container, dir, lengths).await?.pop_first()
            else {
                continue;
            };
            let block = StagedBlock {
                segment: Segment { block: id.into(), ..segment },
                expires: UnixMs(until),
            };
            let change = BlobChange::Stage { block, conditions: Conditions::default() };
            self.propose_import(container, name.clone(), change).await?;
        }
        Ok(())
    }

    /// Replicates the files of a folder that have these names and lengths: all of them, or none.
    async fn import_files<'n>(
        self: &Arc<Self>,
        container: &ContainerId,
        dir: &Path,
        lengths: BTreeMap<&'n str, u64>,
    ) -> Result<BTreeMap<&'n str, Segment>, BlobError> {
        let total = lengths.values().sum();
        self.check_room(total)?;
        let partition = self.host.partition_of(&container.name);
        let clock = self.host.lease_clock(partition)?.ok_or(BlobError::Busy)?;
        let deadline = UnixMs(clock.0 + IMPORT_MS_MIN + total / 1000 + lengths.len() as u64 * 1000);
        let mut files = BTreeMap::new();
        for (name, bytes) in lengths {
            let written = async {
                self.read_previous(dir.join(name), bytes).await?.finish(partition, deadline).await
            };
            match written.await {
                Ok(segment) => drop(files.insert(name, segment)),
                Err(error) => {
                    self.discard(&files.values().map(|segment| segment.file).collect::<Vec<_>>());
                    return Err(error);
                }
            }
        }
        Ok(files)
    }

    async fn read_previous(
        self: &Arc<Self>,
        path: PathBuf,
        bytes: u64,
    ) -> Result<FileWriter, BlobError> {
        let file = Arc::new(File::open(path)?);
        let mut writer = FileWriter::new(self, bytes)?;
        for start in (0..bytes).step_by(CHUNK_BYTES) {
            let file = file.clone();
            let mut chunk = vec![0; (bytes - start).min(CHUNK_BYTES as u64) as usize];
            let chunk = blocking(move || Ok((&*file).read_exact(&mut chunk).map(|()| chunk)?));
            writer.write(chunk.await?.into()).await?;
        }
        Ok(writer)
    }

    async fn propose_import(
        self: &Arc<Self>,
        container: &ContainerId,
        name: String,
        change: BlobChange,
    ) -> Result<(), BlobError> {
        let files = change.new_files();
        // The partition uses its stored lease clock, and an import keeps the times of the blob.
        let stamp = Stamp { now: UnixMs(0), lease_clock: UnixMs(0) };
        let command = BlobCommand {
            container: container.clone(),
            stamp,
            action: BlobAction::Blob { name, change },
        };
        let mut outcome = self.host.propose(command.clone()).await;
        // Not after a retry, which is also refused if the first attempt has succeeded.
        if outcome == Ok(false) {
            self.discard(&files);
        }
        for _ in 1..PROPOSALS_MAX {
            if outcome.is_err() {
                sleep(RETRY_TIME).await;
                outcome = self.host.propose(command.clone()).await;
            }
        }
        Ok(outcome.map(drop).map_err(io::Error::other)?)
    }
}

async fn read_json<T: serde::de::DeserializeOwned + Send + 'static>(
    path: PathBuf,
) -> Result<T, BlobError> {
    blocking(move || Ok(serde_json::from_slice(&fs::read(path)?).map_err(io::Error::from)?)).await
}
