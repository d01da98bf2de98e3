//! The places of backups: files, directories, buckets and the standard streams. Also the names of backups in a directory.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, BufReader, IsTerminal, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use anyhow::Context;
use indicatif::HumanBytes;
use ironhub_domain::time::UnixMs;
use tokio::runtime::Runtime;

use super::{SharedArgs, envelope, escape, usage};
use crate::client::backups::HubDisk;
use crate::hub::disk_levels::DiskLevels;
use crate::hub::guard::{self, Space};

/// The name for standard input and output.
const STREAM: &str = "-";
/// The ending of a file that is being written.
const PARTIAL: &str = ".partial";
/// Bytes between two syncs of a file. One large sync would delay the log of a hub on the same disk.
const SYNC_BYTES: usize = 4 << 20;

/// A file that appears only when it is finished.
pub(super) trait NewFile: Write {
    /// Makes the file durable, and replaces an earlier one with its name.
    fn finish(self: Box<Self>) -> io::Result<()>;
}

/// A directory, or a path in a bucket.
pub(super) trait Folder {
    /// The path or URL of a file, without credentials.
    fn describe(&self, name: &str) -> String;
    fn list(&self) -> io::Result<Vec<String>>;
    fn open(&self, name: &str) -> io::Result<Box<dyn Read>>;
    /// A file on a disk leaves the space free that a hub needs there.
    fn create(&self, name: &str, hub: HubDisk) -> io::Result<Box<dyn NewFile>>;
    fn delete(&self, name: &str) -> io::Result<()>;
}

/// The meaning of `FILE|DIR|URL`.
pub(super) struct Location {
    pub(super) folder: Box<dyn Folder>,
    /// `None` if the argument names only the folder.
    pub(super) name: Option<String>,
}

impl Location {
    #[cfg_attr(not(feature = "cloud-storage"), expect(unused_variables, reason = "only for URLs"))]
    pub(super) fn parse(text: &str, args: &SharedArgs, runtime: &Runtime) -> anyhow::Result<Self> {
        if ["s3://", "https://", "http://"].iter().any(|scheme| text.starts_with(scheme)) {
            #[cfg(feature = "cloud-storage")]
            return super::bucket::parse(text, args.outbound_ca_file.clone(), runtime.handle());
            #[cfg(not(feature = "cloud-storage"))]
            anyhow::bail!("this program was built without the feature cloud-storage; use a path");
        }
        if text.is_empty() || text.split('/').next().is_some_and(|first| first.ends_with(':')) {
            return Err(usage(
                "FILE|DIR|URL must be a path, s3://BUCKET/, or the SAS URL of a container",
            ));
        }
        let path = Path::new(text);
        let is_folder = text.ends_with('/') || text != STREAM && path.is_dir();
        let name = path.file_name().filter(|_| !is_folder);
        let dir = if name.is_some() { path.parent().unwrap_or(path) } else { path };
        let name = name.map(|name| name.to_string_lossy().into_owned());
        Ok(Self { folder: Box::new(Directory(dir.to_owned())), name })
    }

    pub(super) fn is_stream(&self) -> bool {
        self.name.as_deref() == Some(STREAM)
    }

    /// Whether it names a file that exists, or that cannot be looked up.
    pub(super) fn may_exist(&self) -> bool {
        let name = self.name.as_ref().filter(|_| !self.is_stream());
        name.is_some_and(|name| self.folder.list().map_or(true, |names| names.contains(name)))
    }

    /// The named file, or the newest backup of each hub in the folder.
    pub(super) fn find_sources(&self) -> anyhow::Result<Vec<String>> {
        match &self.name {
            Some(name) => Ok(vec![name.clone()]),
            None => Ok(find_newest(&self.list()?)),
        }
    }

    /// Deletes backups of the same hub that are older than `newest`, so that `keep` remain with it.
    pub(super) fn delete_old(&self, newest: &str, keep: usize) -> anyhow::Result<()> {
        for name in find_old(&self.list()?, newest, keep) {
            let path = self.folder.describe(name);
            self.folder.delete(name).with_context(|| format!("deleting the old backup {path}"))?;
            eprintln!("deleted {}", escape(&path));
        }
        Ok(())
    }

    fn list(&self) -> anyhow::Result<Vec<String>> {
        self.folder.list().with_context(|| format!("listing {}", self.folder.describe("")))
    }
}

/// Returns `ironhub-HUB-20261225T214502Z.backup`, with `.age` at the end if it is encrypted.
pub(super) fn new_name(hub: &str, now: UnixMs, is_encrypted: bool) -> String {
    format!(
        "ironhub-{hub}-{}.backup{}",
        now.file_name_time(),
        if is_encrypted { ".age" } else { "" }
    )
}

/// Returns the hub in a result of [`new_name`].
fn hub_of(name: &str) -> Option<&str> {
    let stem = name.strip_suffix(".age").unwrap_or(name).strip_suffix("Z.backup")?;
    let (hub, time) = stem.strip_prefix("ironhub-")?.rsplit_once('-')?;
    (time.len() == 15 && time.bytes().all(|byte| byte.is_ascii_digit() || byte == b'T'))
        .then_some(hub)
}

fn find_newest(names: &[String]) -> Vec<String> {
    let sorted: BTreeSet<&String> = names.iter().collect();
    let newest: BTreeMap<&str, &String> =
        sorted.into_iter().filter_map(|name| Some((hub_of(name)?, name))).collect();
    newest.into_values().cloned().collect()
}

/// Includes the partial files of commands that were killed.
fn find_old<'n>(names: &'n [String], newest: &str, keep: usize) -> Vec<&'n str> {
    let older = names.iter().map(String::as_str).filter(|name| *name < newest);
    let own = older.filter(|name| hub_of(name.trim_end_matches(PARTIAL)) == hub_of(newest));
    let (mut old, mut complete): (Vec<_>, Vec<_>) = own.partition(|name| name.ends_with(PARTIAL));
    complete.sort_unstable();
    old.extend(complete.into_iter().rev().skip(keep - 1));
    old
}

struct Directory(PathBuf);

impl Directory {
    /// The parent of a plain file name is an empty path.
    fn path(&self) -> &Path {
        if self.0.as_os_str().is_empty() { Path::new(".") } else { &self.0 }
    }
}

impl Folder for Directory {
    fn describe(&self, name: &str) -> String {
        self.0.join(name).display().to_string()
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let entries = fs::read_dir(self.path())?;
        entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn Read>> {
        if name == STREAM {
            if io::stdin().is_terminal() {
                return Err(io::Error::other("standard input is a terminal; redirect it"));
            }
            return Ok(Box::new(io::stdin()));
        }
        Ok(Box::new(BufReader::new(File::open(self.0.join(name))?)))
    }

    fn create(&self, name: &str, hub: HubDisk) -> io::Result<Box<dyn NewFile>> {
        if name == STREAM {
            if io::stdout().is_terminal() {
                return Err(io::Error::other("standard output is a terminal; redirect it"));
            }
            return Ok(Box::new(io::stdout()));
        }
        let path = self.path().join(name);
        // The rename at the end would replace a device or a named pipe.
        if fs::metadata(&path).is_ok_and(|metadata| !metadata.is_file()) {
            return Err(io::Error::other("this is not a regular file; use - for standard output"));
        }
        if path.exists() && !envelope::may_be_backup(File::open(&path)?)? {
            return Err(io::Error::other(
                "this file exists and is not a backup; choose another name",
            ));
        }
        DirBuilder::new().recursive(true).mode(0o700).create(self.path())?;
        let keep_free = space_to_keep(guard::space(self.path())?, hub);
        let partial = self.path().join(format!("{name}{PARTIAL}"));
        let file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&partial)?;
        file.try_lock().map_err(|_| io::Error::other("another backup is writing this file"))?;
        file.set_len(0)?;
        Ok(Box::new(PartialFile { file, partial, path, keep_free, unsynced: 0 }))
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.0.join(name))
    }
}

/// A client cannot tell whether a node uses a disk, so it assumes that one does. A disk of the same size as that of the hub
/// probably has the same settings.
fn space_to_keep(disk: Space, hub: HubDisk) -> u64 {
    if disk.size == hub.bytes {
        hub.keep_free_bytes
    } else {
        DiskLevels::new(disk.size, guard::disk_reserve(disk)).slowdown
    }
}

impl NewFile for io::Stdout {
    fn finish(mut self: Box<Self>) -> io::Result<()> {
        self.flush()
    }
}

struct PartialFile {
    file: File,
    partial: PathBuf,
    path: PathBuf,
    /// Bytes that remain free on the disk.
    keep_free: u64,
    unsynced: usize,
}

impl Write for PartialFile {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if guard::space(&self.partial)?.free < self.keep_free.saturating_add(data.len() as u64) {
            let text = format!(
                "the disk has no room for this backup, because {} must remain free for a hub. Choose another disk, or \
                 delete older backups and lower --keep",
                HumanBytes(self.keep_free)
            );
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }
        if self.unsynced >= SYNC_BYTES {
            self.flush()?;
        }
        self.file.write(data).inspect(|written| self.unsynced += written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.unsynced = 0;
        self.file.sync_data()
    }
}

impl NewFile for PartialFile {
    fn finish(self: Box<Self>) -> io::Result<()> {
        self.file.sync_all()?;
        fs::rename(&self.partial, &self.path)?;
        self.path.parent().map_or(Ok(()), |dir| File::open(dir)?.sync_all())
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        // Fails after the file was renamed.
        let _ = fs::remove_file(&self.partial);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_older_backups_of_the_same_hub_are_deleted() {
        let name = |hub, day: u64| new_name(hub, UnixMs(day * 86_400_000), day == 2);
        assert_eq!(name("a-b.test", 2), "ironhub-a-b.test-19700103T000000Z.backup.age");
        let partial = name("a", 0) + PARTIAL;
        let mut names =
            vec![name("a", 3), name("a", 1), name("a", 4), name("a", 2), partial.clone()];
        names.extend(["ironhub-a-final.backup".to_owned(), "a.txt".to_owned()]);
        assert_eq!(find_newest(&names), [name("a", 4)]);
        names.push(name("a-1", 0));
        assert_eq!(find_newest(&names), [name("a", 4), name("a-1", 0)]);
        assert_eq!(find_old(&names, &name("a", 3), 2), [&partial, &name("a", 1)]);
        assert_eq!(find_old(&names, &name("a", 3), 3), [&partial]);
    }
}
