//! Reads the large blobs of a node for a backup, and writes them to a new data directory.
//!
//! A blob is named by its *folder*, the path of its files below `DIR/blobs`. All functions block. They work without the
//! storage of a running hub, because a node keeps its files when it no longer leads.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::path::{Component, Path, PathBuf};

use crate::filesystem::manifest::{FILE, Manifest};
use crate::filesystem::{names_in, remove_dir};
use crate::service::{BLOBS_DIR, CONTAINER};

/// The file that completes a blob.
pub const MANIFEST: &str = FILE;

/// Attempts to pin a blob that is replaced again and again.
const PIN_ATTEMPTS: usize = 20;

/// The large blobs in a data directory.
pub struct BlobFiles {
    dir: PathBuf,
}

impl BlobFiles {
    /// The blobs of this data directory. There may be none.
    pub fn new(data_dir: &Path) -> Self {
        Self { dir: data_dir.join(BLOBS_DIR) }
    }

    /// Calls `visit` with the folder of each blob, until it fails. Blobs that are created meanwhile may be missing.
    pub fn visit_folders<E: From<io::Error>>(
        &self,
        mut visit: impl FnMut(&str) -> Result<(), E>,
    ) -> Result<(), E> {
        let containers = names_in(&self.dir.join("containers"))?;
        let stores = containers.iter().map(|name| format!("containers/{name}/stored"));
        for store in stores.chain(["stored".to_owned()]) {
            for bits in names_in(&self.dir.join(&store))? {
                for digest in names_in(&self.dir.join(&store).join(&bits))? {
                    visit(&format!("{store}/{bits}/{digest}"))?;
                }
            }
        }
        Ok(())
    }

    /// The size of all blobs in bytes, without those that cannot be read.
    pub fn measure(&self) -> io::Result<u64> {
        let mut bytes = 0;
        self.visit_folders::<io::Error>(|folder| {
            bytes += self.manifest(folder).map_or(0, |blob| blob.counted_bytes());
            Ok(())
        })?;
        Ok(bytes)
    }

    /// The container and the name of a blob, for people. Returns the folder if the name cannot be read.
    pub fn describe(&self, folder: &str) -> String {
        let container = folder.strip_prefix("containers/").and_then(|rest| rest.split('.').next());
        match self.manifest(folder) {
            Some(blob) => format!("{}/{}", container.unwrap_or(CONTAINER), blob.name),
            None => format!("{BLOBS_DIR}/{folder}"),
        }
    }

    fn manifest(&self, folder: &str) -> Option<Manifest> {
        Manifest::read_properties(&self.dir.join(folder)).ok().flatten()
    }

    /// Keeps the current version of a blob readable, even if it is replaced. `None` if the blob was deleted.
    pub fn pin(&self, folder: &str) -> io::Result<Option<PinnedBlob>> {
        let source = self.dir.join(folder);
        let mut attempts = 1..PIN_ATTEMPTS;
        loop {
            // The storage empties `incoming` when it starts, so that a crash leaves nothing behind.
            let name = format!("incoming/{:032x}.backup", rand::random::<u128>());
            let mut pinned = PinnedBlob { dir: self.dir.join(name), files: Vec::new() };
            fs::create_dir(&pinned.dir)?;
            match pinned.link_files(&source) {
                Ok(()) => return Ok(Some(pinned)),
                Err(_) if !source.join(MANIFEST).try_exists()? => return Ok(None),
                Err(error) if error.kind() == ErrorKind::NotFound && attempts.next().is_some() => {}
                Err(error) => return Err(error),
            }
        }
    }
}

/// Hard links to the files of one version of a blob. They are removed with this value.
pub struct PinnedBlob {
    dir: PathBuf,
    files: Vec<String>,
}

impl PinnedBlob {
    fn link_files(&mut self, source: &Path) -> io::Result<()> {
        self.link(source, MANIFEST.to_owned())?;
        let properties = Manifest::read_properties(&self.dir)?.ok_or(ErrorKind::NotFound)?;
        if let Some(list) = properties.segment_file {
            self.link(source, list)?;
        }
        let manifest = Manifest::read(&self.dir)?.ok_or(ErrorKind::NotFound)?;
        let segments: BTreeSet<String> = manifest.segments.into_iter().map(|it| it.file).collect();
        segments.into_iter().try_for_each(|file| self.link(source, file))
    }

    fn link(&mut self, source: &Path, file: String) -> io::Result<()> {
        fs::hard_link(source.join(&file), self.dir.join(&file))?;
        self.files.push(file);
        Ok(())
    }

    /// The names and paths of the files. The [`MANIFEST`] is the last one.
    pub fn files(&self) -> impl Iterator<Item = (&str, PathBuf)> {
        self.files.iter().rev().map(|file| (file.as_str(), self.dir.join(file)))
    }
}

impl Drop for PinnedBlob {
    fn drop(&mut self) {
        // Otherwise the next start of the storage removes it.
        let _ = remove_dir(&self.dir);
    }
}

/// Writes blobs to a data directory that no hub uses. The caller must sync the file system afterwards.
pub struct BlobRestorer {
    files: BlobFiles,
    /// The folder of the blob whose files are arriving.
    current: String,
}

impl BlobRestorer {
    /// Writes to this data directory.
    pub fn new(data_dir: &Path) -> Self {
        Self { files: BlobFiles::new(data_dir), current: String::new() }
    }

    /// Appends to a file of a blob. The [`MANIFEST`] must arrive last and in one piece. If several nodes had the blob,
    /// the version that was written last remains.
    pub fn append(&mut self, folder: &str, file: &str, content: &[u8]) -> io::Result<()> {
        if !is_below(folder) {
            return Err(io::Error::other(format!("{folder:?} is not the folder of a blob")));
        }
        check_name(file)?;
        let partial = self.partial_dir();
        if self.current != folder {
            self.discard_partial()?;
            fs::create_dir_all(&partial)?;
            folder.clone_into(&mut self.current);
        }
        OpenOptions::new()
            .create(true)
            .append(true)
            .open(partial.join(file))?
            .write_all(content)?;
        if file != MANIFEST {
            return Ok(());
        }
        // A forged manifest must not make the hub serve other files of this machine.
        let properties = Manifest::read_properties(&partial)?.ok_or(ErrorKind::NotFound)?;
        properties.segment_file.iter().try_for_each(|list| check_name(list))?;
        let new = Manifest::read(&partial)?.ok_or(ErrorKind::NotFound)?;
        new.segments.iter().try_for_each(|segment| check_name(&segment.file))?;
        if self.files.manifest(folder).is_none_or(|known| known.modified < new.modified) {
            let target = self.files.dir.join(folder);
            remove_dir(&target)?;
            fs::create_dir_all(&target)?;
            fs::rename(&partial, &target)?;
        }
        self.discard_partial()
    }

    /// Deletes the files of a blob whose manifest has not arrived.
    pub fn discard_partial(&mut self) -> io::Result<()> {
        self.current.clear();
        remove_dir(&self.partial_dir())
    }

    fn partial_dir(&self) -> PathBuf {
        self.files.dir.join("incoming/restoring")
    }
}

fn check_name(file: &str) -> io::Result<()> {
    if is_below(file) && !file.contains('/') {
        return Ok(());
    }
    Err(io::Error::other(format!("{file:?} is not a file of a blob")))
}

/// Whether a path stays below the directory to which it is joined.
fn is_below(path: &str) -> bool {
    !path.is_empty() && Path::new(path).components().all(|it| matches!(it, Component::Normal(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOLDER: &str = "stored/ab/abcd";

    fn manifest(modified: u64, segment: &str) -> Vec<u8> {
        let blob = serde_json::json!({
            "name": "a.bin", "etag": "e", "bytes": 6, "created": 1, "modified": modified, "md5": null, "headers": {},
            "segments": [{ "file": segment, "bytes": 3 }, { "file": segment, "bytes": 3 }],
        });
        blob.to_string().into_bytes()
    }

    fn write_blob(restorer: &mut BlobRestorer, modified: u64, content: &str) {
        restorer.append(FOLDER, content, content.as_bytes()).unwrap();
        restorer.append(FOLDER, MANIFEST, &manifest(modified, content)).unwrap();
    }

    fn read_segments(blob: &PinnedBlob) -> Vec<String> {
        let segments = blob.files().filter(|(name, _)| *name != MANIFEST);
        segments.map(|(_, path)| fs::read_to_string(path).unwrap()).collect()
    }

    #[test]
    fn the_newest_complete_version_remains_and_a_pinned_one_stays_readable() {
        let dir = std::env::temp_dir().join(format!("ironhub-blob-backup-{}", std::process::id()));
        let mut restorer = BlobRestorer::new(&dir);
        let files = BlobFiles::new(&dir);
        write_blob(&mut restorer, 5, "one");
        let first = files.pin(FOLDER).unwrap().unwrap();
        write_blob(&mut restorer, 7, "two");
        write_blob(&mut restorer, 6, "old");
        restorer.append(FOLDER, "cut", b"cut").unwrap();
        restorer.discard_partial().unwrap();
        assert_eq!(read_segments(&first), ["one"]);
        assert_eq!(read_segments(&files.pin(FOLDER).unwrap().unwrap()), ["two"]);
        assert_eq!(files.measure().unwrap(), 6);
        assert!(files.pin("stored/ab/deleted").unwrap().is_none());
        fs::remove_file(dir.join(BLOBS_DIR).join(FOLDER).join("two")).unwrap();
        assert!(files.pin(FOLDER).is_err(), "a lost segment is an error");
        drop(first);
        assert!(names_in(&dir.join("blobs/incoming")).unwrap().is_empty());
        for (folder, file) in
            [("../x", "a"), ("/tmp", "a"), (FOLDER, "../a"), (FOLDER, "a/b"), ("", "a")]
        {
            assert!(restorer.append(folder, file, b"").is_err(), "{folder} {file}");
        }
        assert!(restorer.append(FOLDER, MANIFEST, &manifest(9, "/etc/passwd")).is_err());
        fs::remove_dir_all(dir).unwrap();
    }
}
