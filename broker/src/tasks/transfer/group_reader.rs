//! Reads the lines of an imported blob in groups.

use ironhub_domain::json::memory::parsed_bytes;

use super::{Stop, blob_name, of_blob};
use crate::blob::{Lines, SasContainer};
use crate::clock;

/// Maximum number of lines of a group, and therefore of concurrent operations.
pub(super) const GROUP_LINES: u64 = 1024;
/// Maximum memory of the parsed lines of a group, apart from its last line. An import holds one group in memory.
const GROUP_BYTES: usize = 16 << 20;

/// A line with its number, starting at 1. Empty lines are omitted.
pub(super) type Numbered = (u64, String);

/// Reads a blob and counts its lines.
pub(super) struct GroupReader<'a> {
    blob: &'a str,
    lines: Lines,
    read: u64,
    number: u64,
}

impl<'a> GroupReader<'a> {
    pub(super) async fn open(container: &SasContainer, blob: &'a str) -> Result<Self, Stop> {
        let name = blob_name(blob)?;
        let lines = container.read_lines(&name, clock::now()).await.map_err(of_blob(blob))?;
        Ok(Self { blob, lines, read: 0, number: 0 })
    }

    /// The size of the blob in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.lines.bytes()
    }

    /// The number of bytes that were read.
    pub(super) fn read(&self) -> u64 {
        self.read
    }

    /// The number of lines that were read.
    pub(super) fn number(&self) -> u64 {
        self.number
    }

    async fn next(&mut self) -> Result<Option<String>, Stop> {
        let line = self.lines.next().await.map_err(|error| {
            Stop::Failed(format!("line {} of the blob {:?}: {error}", self.number + 1, self.blob))
        })?;
        if let Some(line) = &line {
            self.number += 1;
            self.read += line.len() as u64 + 1;
        }
        Ok(line)
    }

    /// Skips the first lines.
    pub(super) async fn skip(&mut self, lines: u64) -> Result<(), Stop> {
        while self.number < lines {
            if self.next().await?.is_none() {
                let why = format!(
                    "the blob {:?} has only {} lines, but {lines} were already imported",
                    self.blob, self.number
                );
                return Err(Stop::Failed(why));
            }
        }
        Ok(())
    }

    /// Returns the next lines, or `None` at the end. Empty lines are counted but not returned.
    pub(super) async fn group(&mut self) -> Result<Option<Vec<Numbered>>, Stop> {
        let mut group = Vec::new();
        let mut bytes = 0;
        let begin = self.number;
        while self.number - begin < GROUP_LINES && bytes < GROUP_BYTES {
            let Some(line) = self.next().await? else { break };
            bytes += parsed_bytes(line.as_bytes());
            // Some editors write a byte order mark.
            let text = if self.number == 1 { line.trim_start_matches('\u{feff}') } else { &line };
            if !text.trim().is_empty() {
                group.push((self.number, text.to_owned()));
            }
        }
        Ok((self.number > begin).then_some(group))
    }
}
