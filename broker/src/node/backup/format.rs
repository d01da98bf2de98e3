//! The format of a backup before compression and encryption.
//!
//! ```text
//! backup = "ironhub backup 2\n" frame*
//! frame  = length (4, big-endian) entry (length) checksum (32)
//! ```
//!
//! The checksum is the SHA-256 of the previous checksum and the entry, so a reader notices damaged, missing and reordered
//! frames before it uses them. The first entry is a [`Header`], and the last one [`BackupEntry::End`].

use std::io::{self, ErrorKind, Read};

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use ironhub_api::{choice, message, wire};
use ironhub_domain::blob::FileId;
use ring::digest::{self, SHA256, SHA256_OUTPUT_LEN};

use crate::partition::format_2::{self, RecordConverter};

const MAGIC: &[u8; 17] = b"ironhub backup 2\n";
/// A backup of the data format 2. It has the same frames and entries, but its content needs [`format_2`].
const FORMAT_2_MAGIC: &[u8; 17] = b"ironhub backup 1\n";
/// Size at which a writer ends an entry with rows or files.
pub(super) const ENTRY_BYTES: usize = 1 << 20;
/// Maximum size of an entry. It is much larger than [`ENTRY_BYTES`] and the largest event row together.
pub const ENTRY_BYTES_MAX: usize = 64 << 20;

/// A part of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupEntry {
    Header(Header),
    Files {
        parts: Vec<FilePart>,
    },
    Missing(Missing),
    /// Keys and values of the state store.
    Records {
        rows: Vec<(Bytes, Bytes)>,
    },
    Events {
        rows: Vec<(Bytes, Bytes)>,
    },
    End,
}

/// The hub at the start of the backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Header {
    /// Version of the program.
    pub version: String,
    /// A program that knows only an earlier version of the commands would drop fields of the records.
    pub commands_version: u32,
    pub hostname: String,
    /// Milliseconds since 1970.
    pub created: u64,
    /// Number of device partitions.
    pub partitions: u32,
    pub devices: u64,
    pub events: u64,
    /// Estimated size of records, events and files, for progress bars.
    pub bytes: u64,
    /// The history of the hub's clock as JSON, which keeps events from expiring early.
    pub clock: String,
    /// Blobs that consist of files.
    pub large_blobs: u64,
}

/// The next bytes of a file, whose checksums follow its content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilePart {
    pub id: FileId,
    pub content: Bytes,
}

/// A large file that is not in the backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Missing {
    /// Container and name.
    pub file: String,
    pub reason: String,
}

choice!(BackupEntry {
    1 Header(header),
    4 Missing(missing),
    5 Records { 1 rows },
    6 Events { 1 rows },
    7 End,
    8 Files { 1 parts }
});
message!(Header {
    1 version, 2 commands_version, 3 hostname, 4 created, 5 partitions, 6 devices, 7 events, 8 bytes, 9 clock,
    10 large_blobs
});
message!(FilePart { 1 id, 2 content });
message!(Missing {  2 file, 3 reason });

/// The checksum of the previous frame, or the first line of the backup.
struct Chain(Vec<u8>);

impl Default for Chain {
    fn default() -> Self {
        Self(MAGIC.into())
    }
}

impl Chain {
    fn advance(&mut self, entry: &[u8]) -> &[u8] {
        let mut context = digest::Context::new(&SHA256);
        context.update(&self.0);
        context.update(entry);
        self.0 = context.finish().as_ref().into();
        &self.0
    }
}

/// Turns entries into the bytes of a backup.
#[derive(Default)]
pub(super) struct Encoder(Chain);

impl Encoder {
    pub(super) fn encode(&mut self, entry: &BackupEntry) -> Bytes {
        let magic: &[u8] = if self.0.0 == MAGIC { MAGIC } else { &[] };
        let entry = wire::encode(entry);
        let length = (entry.len() as u32).to_be_bytes();
        [magic, &length, &entry, self.0.advance(&entry)].concat().into()
    }
}

/// Reads and verifies the entries of a backup.
pub struct Decoder<R> {
    source: R,
    chain: Chain,
    converter: Option<RecordConverter>,
}

impl<R: Read> Decoder<R> {
    pub fn new(mut source: R) -> anyhow::Result<Self> {
        let mut magic = [0; MAGIC.len()];
        source.read_exact(&mut magic).map_err(explain)?;
        let converter = (magic == *FORMAT_2_MAGIC).then(RecordConverter::default);
        ensure!(
            magic == *MAGIC || converter.is_some(),
            "this is not a backup of Ironhub, or a newer version made it"
        );
        Ok(Self { source, chain: Chain(magic.into()), converter })
    }

    /// Returns `None` instead of [`BackupEntry::End`], after it has checked that nothing follows.
    pub fn read(&mut self) -> anyhow::Result<Option<BackupEntry>> {
        let mut length = [0; 4];
        self.source.read_exact(&mut length).map_err(explain)?;
        let length = u32::from_be_bytes(length) as usize;
        ensure!(length <= ENTRY_BYTES_MAX, "the backup is damaged: an entry is too long");
        let mut frame = vec![0; length + SHA256_OUTPUT_LEN];
        self.source.read_exact(&mut frame).map_err(explain)?;
        let checksum = frame.split_off(length);
        ensure!(self.chain.advance(&frame) == checksum, "the backup is damaged: wrong checksum");
        match wire::decode(frame.into()).context("the backup needs a newer version of ironhub")? {
            BackupEntry::End if self.source.read(&mut [0]).map_err(explain)? == 0 => Ok(None),
            BackupEntry::End => bail!("the backup is damaged: data follows its end"),
            entry => self.convert(entry).context("the backup is damaged").map(Some),
        }
    }

    fn convert(&mut self, mut entry: BackupEntry) -> anyhow::Result<BackupEntry> {
        match (&mut self.converter, &mut entry) {
            (Some(_), BackupEntry::Header(Header { clock, created, .. })) => {
                *clock = format_2::convert_clock(clock, *created)?;
            }
            (Some(converter), BackupEntry::Records { rows }) => converter.convert(rows)?,
            _ => {}
        }
        Ok(entry)
    }
}

/// Decompression and decryption report damage as invalid data.
fn explain(error: io::Error) -> anyhow::Error {
    match error.kind() {
        ErrorKind::UnexpectedEof => {
            anyhow::anyhow!("the backup is not complete: it ends too early")
        }
        ErrorKind::InvalidData => anyhow::anyhow!("the backup is damaged: {error}"),
        _ => error.into(),
    }
}

/// The parts that a function fetches one after the other, as one stream. The function gets the number of a part, and
/// returns `None` after the last one. Parts may be empty.
pub struct PartReader<F> {
    fetch: F,
    number: u64,
    rest: Bytes,
}

impl<F: FnMut(u64) -> anyhow::Result<Option<Bytes>>> PartReader<F> {
    pub fn new(fetch: F) -> Self {
        Self { fetch, number: 0, rest: Bytes::new() }
    }
}

impl<F: FnMut(u64) -> anyhow::Result<Option<Bytes>>> Read for PartReader<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            let fetched = (self.fetch)(self.number);
            let Some(part) = fetched.map_err(|error| io::Error::other(format!("{error:#}")))?
            else {
                return Ok(0);
            };
            self.number += 1;
            self.rest = part;
        }
        let length = buffer.len().min(self.rest.len());
        buffer[..length].copy_from_slice(&self.rest.split_to(length));
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(bytes: &[u8]) -> anyhow::Result<Vec<BackupEntry>> {
        let mut decoder = Decoder::new(bytes)?;
        std::iter::from_fn(|| decoder.read().transpose()).collect()
    }

    #[test]
    fn every_change_of_a_backup_is_noticed() {
        let entries = [
            BackupEntry::Header(Header { partitions: 4, ..Header::default() }),
            BackupEntry::Records { rows: vec![("key".into(), Bytes::new())] },
            BackupEntry::Events { rows: vec![("key".into(), "value".into())] },
            BackupEntry::End,
        ];
        let mut encoder = Encoder::default();
        let frames = entries.each_ref().map(|entry| encoder.encode(entry));
        let whole = frames.concat();
        assert_eq!(decode(&whole).unwrap(), entries[..3]);
        for at in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 1;
            assert!(decode(&damaged).is_err(), "bit flipped at {at}");
            assert!(decode(&whole[..at]).is_err(), "cut at {at}");
        }
        for order in [&[0, 2, 3][..], &[0, 2, 1, 3], &[0, 1, 1, 2, 3], &[0, 1, 2, 3, 3]] {
            let changed: Vec<Bytes> = order.iter().map(|frame| frames[*frame].clone()).collect();
            assert!(decode(&changed.concat()).is_err(), "frames {order:?}");
        }
    }

    /// Anybody can compute the checksums, so the entries behind them are input, too.
    #[test]
    fn fuzz_entries() {
        let rows = || vec![("key".into(), "value".into()), ("other".into(), Bytes::new())];
        let samples = [
            BackupEntry::Header(Header { partitions: 4, version: "1".into(), ..Header::default() }),
            BackupEntry::Records { rows: rows() },
            BackupEntry::Events { rows: rows() },
            BackupEntry::End,
        ];
        fuzzer::fuzz(&samples.map(|entry| wire::encode(&entry)), 5000, |entry| {
            let length = (entry.len() as u32).to_be_bytes();
            let mut chain = Chain::default();
            let backup = [MAGIC.as_slice(), &length, entry, chain.advance(entry)].concat();
            assert!(
                decode(&backup).is_err() || decode(&backup).unwrap().is_empty(),
                "it has no end"
            );
            let _ = decode(&[MAGIC.as_slice(), entry].concat());
        });
    }
}
