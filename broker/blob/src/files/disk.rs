//! The copies of files in the data directory. All functions block.
//!
//! ```text
//! blobs/incoming/{transfer}   a copy that is arriving
//! blobs/files/{shard}/{id}    a copy: the content, followed by the CRC-32C of each chunk (4 bytes, big-endian)
//! ```
//!
//! A copy gets its name when it is complete and on disk. The node that received the content computed the checksums.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use ironhub_domain::blob::FileId;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{BLOBS_DIR, FreeSpace};

/// The content that one checksum covers, in bytes, and the buffer size of each transfer. It is part of the format.
pub const CHUNK_BYTES: usize = 128 * 1024;
const CHECKSUM_BYTES: usize = 4;
/// Direct reads need a buffer whose address is a multiple of the block size of the disk.
const DIRECT_ALIGNMENT: usize = 4096;
/// An arriving copy is written to the disk in steps of this size. Otherwise its fsync, and those of the log at the same
/// time, would have to wait for gigabytes.
const WRITEBACK_BYTES: u64 = 4 << 20;
/// A transfer without a write for this time was given up. The slowest permitted client needs two minutes for a chunk.
const ABANDONED_TIME: Duration = Duration::from_secs(5 * 60);

/// The number of chunks of a file with this length.
pub(super) fn count_chunks(bytes: u64) -> u64 {
    bytes.div_ceil(CHUNK_BYTES as u64)
}

/// The checksums at the end of a copy.
pub(super) struct Trailer {
    content_key: u64,
    checksums: Vec<u8>,
}

impl Trailer {
    pub(super) fn new(content_key: u64) -> Self {
        Self { content_key, checksums: Vec::new() }
    }

    /// Adds the next chunk.
    pub(super) fn add(&mut self, chunk: &[u8]) {
        let index = (self.checksums.len() / CHECKSUM_BYTES) as u64;
        self.checksums.extend(compute_checksum(self.content_key, index, chunk));
    }

    pub(super) fn finish(self) -> Bytes {
        self.checksums.into()
    }
}

/// Includes the key and the index, so that a chunk is also refused in another file or at another position.
fn compute_checksum(content_key: u64, index: u64, chunk: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let place = crc32c::crc32c([content_key.to_be_bytes(), index.to_be_bytes()].as_flattened());
    crc32c::crc32c_append(place, chunk).to_be_bytes()
}

/// An open copy. It stays readable if it is deleted.
pub(super) struct OpenCopy {
    path: PathBuf,
    file: File,
    content_key: u64,
    bytes: u64,
}

impl OpenCopy {
    /// Reads and verifies a chunk.
    pub(super) fn read_chunk(&self, index: u64) -> io::Result<Bytes> {
        let mut chunk = vec![0; self.measure_chunk(index)?];
        self.file.read_exact_at(&mut chunk, index * CHUNK_BYTES as u64)?;
        self.verify(index, &chunk)?;
        Ok(chunk.into())
    }

    /// Verifies a chunk on the disk. The page cache would hide damage, and dropping it would slow down downloads.
    pub(super) fn check_chunk(&self, index: u64) -> io::Result<()> {
        let length = self.measure_chunk(index)?;
        let mut buffer = vec![0; CHUNK_BYTES + DIRECT_ALIGNMENT];
        let start = buffer.as_ptr().align_offset(DIRECT_ALIGNMENT);
        let chunk = &mut buffer[start..start + CHUNK_BYTES];
        let direct = OpenOptions::new().read(true).custom_flags(libc::O_DIRECT).open(&self.path);
        match direct.and_then(|file| file.read_at(chunk, index * CHUNK_BYTES as u64)) {
            Ok(read) if read >= length => self.verify(index, &chunk[..length]),
            Err(error) if error.raw_os_error() == Some(libc::EIO) => Err(error),
            // Not all file systems support direct reads.
            _ => self.read_chunk(index).map(drop),
        }
    }

    fn measure_chunk(&self, index: u64) -> io::Result<usize> {
        if index >= count_chunks(self.bytes) {
            return Err(ErrorKind::InvalidInput.into());
        }
        Ok((self.bytes - index * CHUNK_BYTES as u64).min(CHUNK_BYTES as u64) as usize)
    }

    fn verify(&self, index: u64, chunk: &[u8]) -> io::Result<()> {
        let mut stored = [0; CHECKSUM_BYTES];
        self.file.read_exact_at(&mut stored, self.bytes + index * CHECKSUM_BYTES as u64)?;
        if stored != compute_checksum(self.content_key, index, chunk) {
            return Err(io::Error::new(
                ErrorKind::InvalidData,
                format!("wrong checksum in chunk {index}"),
            ));
        }
        Ok(())
    }
}

/// The folders of a node.
pub(super) struct Disk {
    dir: PathBuf,
    free: FreeSpace,
    reserve: u64,
    /// Held until a new folder is durable, so that no other thread relies on it earlier.
    creating: Mutex<()>,
    /// The first error of an fsync.
    failure: watch::Sender<Option<String>>,
}

impl Disk {
    /// Deletes the transfers of the previous run.
    pub(super) fn open(dir: &Path, free: FreeSpace, reserve: u64) -> io::Result<Self> {
        ignore_missing(fs::remove_dir_all(dir.join("incoming")))?;
        let failure = watch::Sender::new(None);
        let disk = Self { dir: dir.to_owned(), free, reserve, creating: Mutex::new(()), failure };
        // A node must also start on a full disk. The first write then tries again.
        let _ = disk.create_dir(dir);
        Ok(disk)
    }

    pub(super) fn room(&self) -> i64 {
        // If the file system does not answer, the write itself reports the error.
        (self.free)().map_or(i64::MAX, |free| {
            let room = i128::from(free) - i128::from(self.reserve);
            room.clamp(i64::MIN.into(), i64::MAX.into()) as i64
        })
    }

    pub(super) async fn wait_for_failure(&self) -> String {
        let mut failure = self.failure.subscribe();
        let reason = failure.wait_for(Option::is_some).await;
        reason.ok().and_then(|reason| reason.clone()).unwrap_or_default()
    }

    /// Appends to the copy of a transfer, which must have `offset` bytes. At least `remaining` bytes must fit on the disk.
    pub(super) fn append(
        &self,
        transfer: u64,
        offset: u64,
        parts: &[Bytes],
        remaining: u64,
    ) -> io::Result<File> {
        let length: u64 = parts.iter().map(|part| part.len() as u64).sum();
        if !u64::try_from(self.room()).is_ok_and(|room| room >= remaining.max(length)) {
            return Err(ErrorKind::StorageFull.into());
        }
        let mut file = match offset {
            0 => self.create_incoming(transfer)?,
            _ => OpenOptions::new().append(true).open(self.incoming(transfer))?,
        };
        if file.metadata()?.len() != offset {
            return Err(io::Error::other("a part of the file is missing"));
        }
        parts.iter().try_for_each(|part| file.write_all(part))?;
        if offset / WRITEBACK_BYTES != (offset + length) / WRITEBACK_BYTES {
            // Waits for the previous step, and starts the next one.
            let flags = libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WRITE;
            // SAFETY: the descriptor is open.
            if unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, flags) } != 0 {
                return Err(self.note_sync_error(io::Error::last_os_error()));
            }
        }
        Ok(file)
    }

    /// Makes `file` of a transfer the copy of `id`, also instead of a damaged one. Durable when this returns.
    pub(super) fn complete(&self, transfer: u64, file: &File, id: FileId) -> io::Result<()> {
        self.sync(file)?;
        let shard = shard_dir(&self.dir, id.shard());
        self.create_dir(&shard)?;
        fs::rename(self.incoming(transfer), copy_path(&self.dir, id))?;
        self.sync_shard(id.shard())
    }

    pub(super) fn cancel(&self, transfer: u64) -> io::Result<()> {
        ignore_missing(fs::remove_file(self.incoming(transfer)))
    }

    /// Deletes the transfers whose sender has not cancelled them, for example because it has crashed.
    pub(super) fn cancel_abandoned(&self) -> io::Result<()> {
        let dir = self.dir.join("incoming");
        for path in names_in(&dir)?.iter().map(|name| dir.join(name)) {
            let modified = fs::metadata(&path).and_then(|file| file.modified());
            if modified.is_ok_and(|time| time.elapsed().is_ok_and(|age| age > ABANDONED_TIME))
                && path.is_file()
            {
                ignore_missing(fs::remove_file(path))?;
            }
        }
        Ok(())
    }

    /// Gives a copy a second name with the same content key. Durable after [`Disk::sync_shard`].
    pub(super) fn link(&self, from: FileId, to: FileId) -> io::Result<()> {
        let source = copy_path(&self.dir, from);
        match fs::hard_link(&source, copy_path(&self.dir, to)) {
            Err(error) if error.kind() == ErrorKind::TooManyLinks => {
                let transfer = rand::random();
                let mut source = File::open(source)?;
                let mut file = self.append(transfer, 0, &[], source.metadata()?.len())?;
                io::copy(&mut source, &mut file)?;
                self.complete(transfer, &file, to)
            }
            linked => linked,
        }
    }

    pub(super) fn sync_shard(&self, shard: u8) -> io::Result<()> {
        self.sync(&File::open(shard_dir(&self.dir, shard))?)
    }

    /// Opens the copy of a file whose content has this length.
    pub(super) fn open_copy(&self, id: FileId, bytes: u64) -> io::Result<OpenCopy> {
        let path = copy_path(&self.dir, id);
        Ok(OpenCopy { file: File::open(&path)?, path, content_key: id.content_key(), bytes })
    }

    pub(super) fn has(&self, id: FileId) -> bool {
        copy_path(&self.dir, id).exists()
    }

    pub(super) fn remove(&self, id: FileId) -> io::Result<()> {
        ignore_missing(fs::remove_file(copy_path(&self.dir, id)))
    }

    /// The copies of a shard, in no order.
    pub(super) fn list(&self, shard: u8) -> io::Result<Vec<FileId>> {
        let names = names_in(&shard_dir(&self.dir, shard))?;
        Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
    }

    /// See [`Files::create_temporary`](super::Files::create_temporary).
    pub(super) fn create_temporary(&self, bytes: u64) -> io::Result<File> {
        if (self.free)()?.saturating_sub(bytes) < self.reserve / 2 {
            return Err(ErrorKind::StorageFull.into());
        }
        let transfer = rand::random();
        let file = self.create_incoming(transfer)?;
        self.cancel(transfer)?;
        Ok(file)
    }

    fn create_incoming(&self, transfer: u64) -> io::Result<File> {
        self.create_dir(&self.dir.join("incoming"))?;
        File::create_new(self.incoming(transfer))
    }

    fn incoming(&self, transfer: u64) -> PathBuf {
        self.dir.join(format!("incoming/{transfer:016x}"))
    }

    /// Creates a folder and its parents durably.
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        let _creating = self.creating.lock();
        let missing: Vec<&Path> = dir
            .ancestors()
            .take_while(|ancestor| ancestor.starts_with(&self.dir) && !ancestor.exists())
            .collect();
        for new in missing.into_iter().rev() {
            fs::create_dir(new)?;
            self.sync(&File::open(new.join(".."))?)?;
        }
        Ok(())
    }

    fn sync(&self, file: &File) -> io::Result<()> {
        file.sync_all().map_err(|error| self.note_sync_error(error))
    }

    fn note_sync_error(&self, error: io::Error) -> io::Error {
        // Some file systems allocate space only now. The copy is given up, so nothing relies on it.
        if !matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) {
            self.failure.send_replace(Some(format!("fsync in {}: {error}", self.dir.display())));
        }
        error
    }
}

/// Appends a part of a [`FileExport`](super::FileExport) to a copy in a data directory that no hub uses. The caller must
/// sync the file system afterwards.
pub fn restore_file(data_dir: &Path, id: FileId, part: &[u8]) -> io::Result<()> {
    let dir = data_dir.join(BLOBS_DIR);
    fs::create_dir_all(shard_dir(&dir, id.shard()))?;
    OpenOptions::new().create(true).append(true).open(copy_path(&dir, id))?.write_all(part)
}

fn shard_dir(dir: &Path, shard: u8) -> PathBuf {
    dir.join(format!("files/{shard:02x}"))
}

fn copy_path(dir: &Path, id: FileId) -> PathBuf {
    shard_dir(dir, id.shard()).join(id.to_string())
}

/// The names of the entries in a folder. Empty if the folder does not exist.
pub(super) fn names_in(dir: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

pub(super) fn ignore_missing(removed: io::Result<()>) -> io::Result<()> {
    removed.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
