//! Stores the errors of a running import on the disk of this node, one per line. An error is on disk before the
//! document of the job counts it. After a restart, the log therefore has no missing or duplicate lines.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use ironhub_domain::job::transfer::{CONFIGURATION_ERRORS_BLOB, ERRORS_BLOB};

use super::{Stop, blob_name, of_blob};
use crate::blob::SasContainer;
use crate::clock;

/// Maximum number of bytes that are read at a time when the log is written to its container.
const PIECE_BYTES: usize = 256 * 1024;
/// The beginning of the errors of configurations.
const OF_CONFIGURATION: &[u8] = b"{\"configurationId\"";

/// The error log of one import.
pub(super) struct ErrorLog {
    path: PathBuf,
    lines: u64,
}

impl ErrorLog {
    /// Opens the log with its first `lines` lines. Later lines were not counted and are deleted. Returns `None` if the
    /// log has fewer lines, because they are on another node.
    pub(super) async fn open(dir: &Path, id: &str, lines: u64) -> Result<Option<Self>, Stop> {
        let path = dir.join(format!("{id}.log"));
        let dir = dir.to_owned();
        let opened = path.clone();
        let found = blocking(move || {
            fs::create_dir_all(&dir)?;
            keep(&opened, lines)
        })
        .await
        .map_err(unusable)?;
        Ok((found == lines).then_some(Self { path, lines }))
    }

    /// The number of lines in the log.
    pub(super) fn lines(&self) -> u64 {
        self.lines
    }

    /// Appends errors and returns when they are on disk.
    pub(super) async fn append(&mut self, faults: &[String]) -> Result<(), Stop> {
        if faults.is_empty() {
            return Ok(());
        }
        let text = faults.join("\n") + "\n";
        let path = self.path.clone();
        blocking(move || {
            let mut file = OpenOptions::new().append(true).open(path)?;
            file.write_all(text.as_bytes())?;
            file.sync_data()
        })
        .await
        .map_err(unusable)?;
        self.lines += faults.len() as u64;
        Ok(())
    }

    /// Writes the log to the container as [`ERRORS_BLOB`] and [`CONFIGURATION_ERRORS_BLOB`]. Blobs of an earlier import
    /// are replaced, even if there are no errors.
    pub(super) async fn publish(&self, container: &SasContainer) -> Result<(), Stop> {
        self.publish_part(container, ERRORS_BLOB, false).await?;
        self.publish_part(container, CONFIGURATION_ERRORS_BLOB, true).await
    }

    async fn publish_part(
        &self,
        container: &SasContainer,
        blob: &str,
        of_configurations: bool,
    ) -> Result<(), Stop> {
        let name = blob_name(blob)?;
        let failed = of_blob(blob);
        let mut writer = container.write(&name, clock::now()).await.map_err(&failed)?;
        let mut read = 0;
        loop {
            let path = self.path.clone();
            let piece = blocking(move || piece(&path, read)).await.map_err(unusable)?;
            if piece.is_empty() {
                break;
            }
            read += piece.len() as u64;
            let lines = piece.split_inclusive(|byte| *byte == b'\n');
            let lines = lines.filter(|l| l.starts_with(OF_CONFIGURATION) == of_configurations);
            writer.write(&lines.collect::<Vec<_>>().concat()).await.map_err(&failed)?;
        }
        writer.finish(clock::now()).await.map_err(&failed)?;
        Ok(())
    }

    /// Deletes the logs of all imports, because at most one runs at a time.
    pub(super) async fn remove(dir: &Path, id: &str) {
        let dir = dir.to_owned();
        let removed = blocking(move || fs::remove_dir_all(dir)).await;
        if let Err(error) = removed {
            tracing::debug!(job = id, %error, "failed to delete the error log of an import");
        }
    }
}

/// Returns complete lines. A line is much shorter than the maximum.
fn piece(path: &Path, from: u64) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    file.seek(SeekFrom::Start(from))?;
    let mut piece = Vec::new();
    file.take(PIECE_BYTES as u64).read_to_end(&mut piece)?;
    piece.truncate(piece.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1));
    Ok(piece)
}

/// Truncates the file after its first `lines` complete lines and returns their number. Creates the file if it does not
/// exist.
fn keep(path: &Path, lines: u64) -> io::Result<u64> {
    let file = OpenOptions::new().create(true).truncate(false).read(true).write(true).open(path)?;
    let mut reader = BufReader::new(&file);
    let mut found = 0;
    let mut end = 0;
    while found < lines {
        let bytes = reader.skip_until(b'\n')?;
        if bytes == 0 {
            break;
        }
        end += bytes as u64;
        found += 1;
    }
    file.set_len(end)?;
    file.sync_all()?;
    Ok(found)
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}

fn unusable(error: io::Error) -> Stop {
    Stop::Failed(format!("failed to store the errors on disk: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fault(line: u64) -> String {
        format!("{{\"line\":{line}}}")
    }

    #[tokio::test]
    async fn uncounted_lines_are_deleted_and_missing_lines_are_detected() {
        let dir = std::env::temp_dir().join(format!("ironhub-errors-{:x}", rand::random::<u64>()));
        let mut log = ErrorLog::open(&dir, "j", 0).await.unwrap().unwrap();
        log.append(&[fault(1), fault(2)]).await.unwrap();
        log.append(&[fault(9)]).await.unwrap();
        assert_eq!(log.lines(), 3);
        let lines = |dir: &Path| {
            let text = fs::read_to_string(dir.join("j.log")).unwrap();
            text.lines()
                .filter_map(|line| line.split("\"line\":").nth(1))
                .map(|l| l[..1].to_owned())
                .collect::<String>()
        };
        assert_eq!(lines(&dir), "129");
        let log = ErrorLog::open(&dir, "j", 2).await.unwrap().unwrap();
        assert_eq!((log.lines(), lines(&dir).as_str()), (2, "12"));
        assert!(ErrorLog::open(&dir, "j", 3).await.unwrap().is_none(), "one line is missing");
        ErrorLog::remove(&dir, "j").await;
        assert!(!dir.exists());
    }
}
