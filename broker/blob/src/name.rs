//! Names of blobs: `{deviceId}/{name}` (device-protocols.md 5.1).
//!
//! A name is only part of a key in the replicated state, never of a path.

use std::fmt;

use ironhub_client::percent;

/// Most characters of a name, including the device id and the slash (Azure Blob Storage naming rules).
pub const NAME_CHARS_MAX: usize = 1024;

/// Why a blob name is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The name is empty.
    #[error("blob name must not be empty")]
    Empty,
    /// The name is longer than [`NAME_CHARS_MAX`].
    #[error("blob name too long, the maximum is {NAME_CHARS_MAX} characters")]
    TooLong,
    /// URL parsers remove the segments `.` and `..`, so the hub would receive another name.
    #[error("blob name must not contain the path segments '.' and '..'")]
    DotSegment,
    /// Control characters are not permitted. Neither are backslashes, because some URL parsers treat them as slashes.
    #[error("blob name must not contain backslashes or control characters")]
    BadCharacter,
    /// `%` without two digits, or bytes that are not UTF-8.
    #[error("invalid percent-encoding in the blob name")]
    Encoding,
}

/// A valid blob name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BlobName(String);

impl BlobName {
    /// The name of a device's blob: `{device_id}/{name}`.
    pub fn of_device(device_id: &str, name: &str) -> Result<Self, NameError> {
        if name.is_empty() {
            return Err(NameError::Empty);
        }
        Self::new(format!("{device_id}/{name}"))
    }

    /// Checks a whole, decoded name.
    pub fn new(name: String) -> Result<Self, NameError> {
        if name.chars().nth(NAME_CHARS_MAX).is_some() {
            return Err(NameError::TooLong);
        }
        if name.chars().any(|c| c.is_control() || c == '\\') {
            return Err(NameError::BadCharacter);
        }
        if name.is_empty() {
            return Err(NameError::Empty);
        }
        if name.split('/').any(|part| matches!(part, "." | "..")) {
            return Err(NameError::DotSegment);
        }
        Ok(Self(name))
    }

    /// Parses the name in a URL's path. Decodes it exactly once, so `d%2Fa` and `d/a` are the same blob.
    pub fn from_url(path: &str) -> Result<Self, NameError> {
        Self::new(percent::decode(path).ok_or(NameError::Encoding)?)
    }

    /// The name without empty segments.
    pub fn without_empty_parts(&self) -> Result<Self, NameError> {
        let parts: Vec<&str> = self.0.split('/').filter(|part| !part.is_empty()).collect();
        // The first segment is the device id, so at least one more is needed.
        if parts.len() < 2 { Err(NameError::Empty) } else { Self::new(parts.join("/")) }
    }

    /// The decoded name.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The device that uploaded the blob. Only valid for uploads.
    pub fn device(&self) -> &str {
        self.0.split('/').next().unwrap_or_default()
    }

    /// The name in a URL: percent-encoded, except for slashes.
    pub fn url_path(&self) -> String {
        let parts: Vec<String> = self.0.split('/').map(percent::encode).collect();
        parts.join("/")
    }
}

impl fmt::Display for BlobName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(path: &str, expected: Result<&str, NameError>) {
        let name = BlobName::from_url(path).map(|name| name.0);
        assert_eq!(name, expected.map(str::to_owned), "{path}");
    }

    #[test]
    fn name_is_decoded_exactly_once() {
        check("d1/my%20file.txt", Ok("d1/my file.txt"));
        check("d1%2Fmy%20file.txt", Ok("d1/my file.txt"));
        check("d1%2fa%2Fb", Ok("d1/a/b"));
        check("d1/a%252Fb", Ok("d1/a%2Fb"));
        check("d1/a+b", Ok("d1/a+b"));
        check("d1//tmp/a.txt", Ok("d1//tmp/a.txt"));
        check("d1/folder/", Ok("d1/folder/"));
        check("D1/%F0%9F%90%9D", Ok("D1/🐝"));
    }

    #[test]
    fn name_can_be_a_path_but_not_empty() {
        let name = BlobName::of_device("d1", "/tmp/a.txt").unwrap();
        assert_eq!((name.as_str(), name.device()), ("d1//tmp/a.txt", "d1"));
        assert_eq!(name.without_empty_parts().unwrap().as_str(), "d1/tmp/a.txt");
        assert_eq!(BlobName::of_device("d1", ""), Err(NameError::Empty));
        let slash = BlobName::of_device("d1", "/").unwrap();
        assert_eq!(slash.without_empty_parts(), Err(NameError::Empty));
    }

    #[test]
    fn path_traversal_is_refused() {
        use NameError::{BadCharacter, DotSegment, Empty, Encoding, TooLong};
        for (path, error) in [
            ("", Empty),
            ("d1/..", DotSegment),
            ("d1/../d2/a", DotSegment),
            ("d1/%2e%2e/d2/a", DotSegment),
            ("d1%2F..%2Fd2/a", DotSegment),
            ("d1/./a", DotSegment),
            ("..", DotSegment),
            ("d1\\..\\a", BadCharacter),
            ("d1/..%5Ca", BadCharacter),
            ("d1/a%00.txt", BadCharacter),
            ("d1/a%0D%0Ab", BadCharacter),
            ("d1/a%7F", BadCharacter),
            ("d1/a%C2%85", BadCharacter),
            ("d1/%", Encoding),
            ("d1/%2", Encoding),
            ("d1/%zz", Encoding),
            ("d1/%ff", Encoding),
            ("d1/%C0%AF", Encoding),
        ] {
            check(path, Err(error));
        }
        check(&"a".repeat(NAME_CHARS_MAX + 1), Err(TooLong));
        let longest = "é".repeat(NAME_CHARS_MAX);
        check(&longest, Ok(&longest));
    }

    #[test]
    fn name_survives_url_encoding() {
        for name in ["d1/my file.txt", "d#1/a?b&c=%2F+é", "d1/x/y"] {
            let name = BlobName::new(name.into()).unwrap();
            assert_eq!(BlobName::from_url(&name.url_path()), Ok(name));
        }
    }
}
