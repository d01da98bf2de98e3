//! Checksums of streamed bodies: MD5, and the CRC-64 that newer storage clients send.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use crc_fast::CrcAlgorithm;
use md5::{Digest, Md5};

/// The CRC-64 of the bytes so far. Catalogues list that of Azure Storage as CRC-64/NVME.
#[derive(Clone, Copy, Debug)]
pub struct Crc64(crc_fast::Digest);

impl Default for Crc64 {
    fn default() -> Self {
        Self(crc_fast::Digest::new(CrcAlgorithm::Crc64Nvme))
    }
}

impl Crc64 {
    /// Adds the next bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// The checksum.
    pub fn value(self) -> u64 {
        self.0.finalize()
    }
}

/// The checksums that a client announced for a body, in base64 as in the request headers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpectedChecksums {
    /// `Content-MD5`.
    pub md5: Option<String>,
    /// `x-ms-content-crc64`, least significant byte first.
    pub crc64: Option<String>,
}

/// The body does not match an announced checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Mismatch {
    /// The MD5 differs.
    #[error("the body does not match the MD5 in the request header")]
    Md5,
    /// The CRC-64 differs.
    #[error("the body does not match its CRC64")]
    Crc64,
    /// The structured message is invalid or incomplete.
    #[error("the body is not a valid structured message")]
    Structure,
}

/// The checksums of a whole body, in base64 like [`ExpectedChecksums`].
pub struct Sums {
    pub md5: String,
    pub crc64: String,
}

/// Checksums of the bytes received so far.
pub struct Checksums {
    md5: Md5,
    crc64: Crc64,
    expected: ExpectedChecksums,
}

impl Checksums {
    /// The checksums of an empty body.
    pub fn new(expected: ExpectedChecksums) -> Self {
        Self { md5: Md5::new(), crc64: Crc64::default(), expected }
    }

    /// Adds the next bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        self.md5.update(bytes);
        self.crc64.update(bytes);
    }

    /// Returns the checksums if all announced ones match.
    pub fn finish(self) -> Result<Sums, Mismatch> {
        let md5 = STANDARD.encode(self.md5.finalize());
        if self.expected.md5.is_some_and(|expected| expected != md5) {
            return Err(Mismatch::Md5);
        }
        let crc64 = STANDARD.encode(self.crc64.value().to_le_bytes());
        if self.expected.crc64.is_some_and(|expected| expected != crc64) {
            return Err(Mismatch::Crc64);
        }
        Ok(Sums { md5, crc64 })
    }
}

/// The MD5 of bytes in memory, in base64.
#[cfg(test)]
pub fn md5_of(bytes: &[u8]) -> String {
    STANDARD.encode(Md5::digest(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(md5: Option<&str>, crc64: Option<&str>, expected: Result<(), Mismatch>) {
        let owned = |text: Option<&str>| text.map(str::to_owned);
        let mut sums = Checksums::new(ExpectedChecksums { md5: owned(md5), crc64: owned(crc64) });
        for piece in ["1234", "", "56789"] {
            sums.update(piece.as_bytes());
        }
        assert_eq!(sums.finish().map(|_| ()), expected, "{md5:?} {crc64:?}");
    }

    #[test]
    fn checksums_match_the_reference_values() {
        // "123456789": MD5 25f9e794323b453885f5181f1b624d0b, CRC-64/NVME ae8b14860a799888.
        let md5 = "JfnnlDI7RTiF9RgfG2JNCw==";
        let crc64 = STANDARD.encode(0xAE8B_1486_0A79_9888_u64.to_le_bytes());
        check(None, None, Ok(()));
        check(Some(md5), Some(&crc64), Ok(()));
        check(Some("JfnnlDI7RTiF9RgfG2JNCg=="), None, Err(Mismatch::Md5));
        check(Some("nonsense"), None, Err(Mismatch::Md5));
        check(None, Some("AAAAAAAAAAA="), Err(Mismatch::Crc64));
        assert_eq!(md5_of(b"123456789"), md5);
    }
}
