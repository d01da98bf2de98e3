//! Encodes a batch of commands as the data of one log entry.
//!
//! `format (1 byte) | command set version (u16 LE) | count (u32 LE) | count x { length (u32 LE) | command }`. An empty
//! entry, such as the first one of a new leader, has no commands.

use bytes::{Buf, Bytes};

const FORMAT: u8 = 2;
/// The format of development versions. It cannot be read any more.
const OBSOLETE_FORMAT: u8 = 1;
const HEAD_BYTES: usize = 7;
const LENGTH_BYTES: usize = 4;

/// Collects commands into the data of one entry.
pub(crate) struct BatchWriter {
    data: Vec<u8>,
    count: u32,
}

/// The commands of one entry. They share the entry's buffer.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Batch {
    /// Version of the command set.
    pub(crate) version: u16,
    pub(crate) commands: Vec<Bytes>,
}

impl BatchWriter {
    /// Allocates a batch for `commands` commands with a total size of `bytes`.
    pub(crate) fn with_capacity(version: u16, commands: usize, bytes: usize) -> Self {
        let mut data = Vec::with_capacity(HEAD_BYTES + commands * LENGTH_BYTES + bytes);
        data.push(FORMAT);
        data.extend_from_slice(&version.to_le_bytes());
        data.extend_from_slice(&[0; LENGTH_BYTES]);
        Self { data, count: 0 }
    }

    pub(crate) fn push(&mut self, command: &[u8]) {
        self.data.extend_from_slice(&(command.len() as u32).to_le_bytes());
        self.data.extend_from_slice(command);
        self.count += 1;
    }

    pub(crate) fn finish(mut self) -> Vec<u8> {
        self.data[HEAD_BYTES - LENGTH_BYTES..HEAD_BYTES].copy_from_slice(&self.count.to_le_bytes());
        self.data
    }
}

/// Whether a development version wrote the data of an entry, in a format that [`decode`] does not accept.
pub(crate) fn has_obsolete_format(data: &[u8]) -> bool {
    data.first() == Some(&OBSOLETE_FORMAT)
}

/// Splits the data of an entry into its commands. `None` if the data is malformed.
pub(crate) fn decode(mut data: Bytes) -> Option<Batch> {
    if data.is_empty() {
        return Some(Batch::default());
    }
    if data.len() < HEAD_BYTES || data.get_u8() != FORMAT {
        return None;
    }
    let version = data.get_u16_le();
    let count = data.get_u32_le() as usize;
    if data.len() < count.checked_mul(LENGTH_BYTES)? {
        return None;
    }
    let mut commands = Vec::with_capacity(count);
    for _ in 0..count {
        if data.len() < LENGTH_BYTES {
            return None;
        }
        let length = data.get_u32_le() as usize;
        if data.len() < length {
            return None;
        }
        commands.push(data.split_to(length));
    }
    data.is_empty().then_some(Batch { version, commands })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_round_trips_and_truncated_data_is_refused() {
        let written: [&[u8]; 3] = [b"one", b"", b"three"];
        let mut batch = BatchWriter::with_capacity(513, 3, 8);
        for command in written {
            batch.push(command);
        }
        let data = Bytes::from(batch.finish());
        let read = decode(data.clone()).expect("it was just written");
        assert_eq!(read.version, 513);
        assert_eq!(read.commands, written);
        for cut in 1..data.len() {
            assert_eq!(decode(data.slice(..cut)), None, "cut at {cut}");
        }
    }

    #[test]
    fn entry_without_bytes_holds_no_command() {
        assert_eq!(decode(Bytes::new()), Some(Batch::default()));
    }

    #[test]
    fn count_larger_than_the_data_is_refused_before_allocation() {
        let data = [2, 1, 0, 255, 255, 255, 255, 0, 0, 0, 0];
        assert_eq!(decode(Bytes::copy_from_slice(&data)), None);
    }
}
