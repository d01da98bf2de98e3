//! Reads a blob line by line, such as an export of the identity registry.

use bytes::Buf;

use super::BlobReader;
use crate::error::BlobError;

/// Longest line in bytes. The largest possible device needs a tenth of it.
pub const LINE_BYTES_MAX: usize = 1 << 20;

/// The lines of a blob, starting with the first.
pub struct Lines {
    reader: BlobReader,
    /// Bytes that were read, but not returned yet.
    piece: bytes::Bytes,
    /// The beginning of a line whose end was not read yet.
    line_start: Vec<u8>,
}

impl Lines {
    pub(super) fn new(reader: BlobReader) -> Self {
        Self { reader, piece: bytes::Bytes::new(), line_start: Vec::new() }
    }

    /// Length of the whole blob in bytes.
    pub fn bytes(&self) -> u64 {
        self.reader.bytes()
    }

    /// Returns the next line without its line ending (`\n` or `\r\n`); `None` at the end of the blob. Also returns
    /// empty lines, and does not remove a byte-order mark from the first line.
    ///
    /// Errors: [`BlobError::Line`] if the line is longer than [`LINE_BYTES_MAX`] or not UTF-8. Do not call this again
    /// after an error.
    pub async fn next(&mut self) -> Result<Option<String>, BlobError> {
        loop {
            let end = self.piece.iter().position(|byte| *byte == b'\n');
            let part = end.unwrap_or(self.piece.len());
            if self.line_start.len() + part > LINE_BYTES_MAX {
                return Err(BlobError::Line { max: LINE_BYTES_MAX });
            }
            self.line_start.extend_from_slice(&self.piece[..part]);
            if end.is_some() {
                self.piece.advance(part + 1);
                return self.take().map(Some);
            }
            self.piece.clear();
            match self.reader.next().await? {
                Some(piece) => self.piece = piece,
                None if self.line_start.is_empty() => return Ok(None),
                None => return self.take().map(Some),
            }
        }
    }

    fn take(&mut self) -> Result<String, BlobError> {
        let mut line = std::mem::take(&mut self.line_start);
        if line.last() == Some(&b'\r') {
            line.pop();
        }
        String::from_utf8(line).map_err(|_| BlobError::Line { max: LINE_BYTES_MAX })
    }
}
