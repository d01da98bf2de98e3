//! Shared access signatures for the hub's own storage, and the key that signs them.
//!
//! The key is a file in the data directory, so these functions work only on the machine of the hub. The token fields are
//! those of Azure SAS tokens (service-protocols.md 6.4). The signature is an HMAC-SHA256 of the fields and the resource,
//! in a format that only Ironhub uses.
//!
//! ```text
//! ?sv=2024-11-04&sr=b&sp=rw&se=2026-11-23T02%3A00%3A00Z&sig={base64url}           one blob
//! ?sv=2024-11-04&sr=b&sp=rw&se=2026-11-23T02%3A00%3A00Z&si={hex}&sig={base64url}  the same, for a device's upload
//! ?sv=2024-11-04&sr=c&sp=rcwl&se=2026-11-23T02%3A00%3A00Z&sig={base64url}         one container
//! ?sv=2024-11-04&ss=b&srt=sco&sp=rwdlc&se=9999-12-31T00%3A00%3A00Z&sig={base64url} all containers
//! ```

use std::path::Path;
use std::{fs, io};

use anyhow::Context;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, Mac};
use ironhub_domain::time::UnixMs;
use rand::RngCore;
use sha2::Sha256;

use super::atomic_file::write_secret;
use super::container_name::ContainerName;
use super::percent;

/// Name of the key file in the data directory.
pub const KEY_FILE: &str = "blob.key";
/// Version of the storage protocol that defines the token fields.
pub const VERSION: &str = "2024-11-04";
/// All permissions, in the order that tokens require.
pub const ALL: &str = "rcwdl";
/// Field `sr` of a token for one blob.
pub const ONE_BLOB: &str = "b";
/// Field `sr` of a token for a container and its blobs.
pub const ONE_CONTAINER: &str = "c";
/// Fields `ss` and `srt` of a token for all containers. They replace `sr`.
pub const EVERYTHING: (&str, &str) = ("b", "sco");
/// Length of the key in bytes. This is the block size of SHA-256, so HMAC uses the key without hashing it.
const KEY_BYTES: usize = 64;

/// Resource of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource<'a> {
    /// All containers.
    Account,
    /// A container and the blobs in it.
    Container(&'a ContainerName),
    /// One blob, by its container and name.
    Blob(&'a ContainerName, &'a str),
}

/// The signed fields of a token, without the resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fields<'a> {
    /// Field `sv`.
    pub version: &'a str,
    /// Field `sp`.
    pub permissions: &'a str,
    /// Field `se`, see [`expiry`].
    pub expiry: &'a str,
    /// Field `si`; empty if the token has none.
    pub identifier: &'a str,
}

/// The key that signs tokens for the hub's own storage.
#[derive(PartialEq, Eq)]
pub struct StorageKey([u8; KEY_BYTES]);

impl StorageKey {
    /// Reads the key file, or creates one that only its owner can read.
    pub fn open(path: &Path) -> anyhow::Result<Self> {
        match fs::read(path) {
            Ok(bytes) => bytes.as_slice().try_into().map(Self).ok().with_context(|| {
                format!(
                    "{}: invalid key file; delete it to create a new key, which cancels active uploads",
                    path.display()
                )
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Self::renew(path),
            Err(error) => Err(error).with_context(|| format!("reading {}", path.display())),
        }
    }

    /// Replaces the key file. A running hub loads the new key; tokens signed with the old one are no longer valid.
    pub fn renew(path: &Path) -> anyhow::Result<Self> {
        let mut key = [0; KEY_BYTES];
        rand::rng().fill_bytes(&mut key);
        write_secret(path, &key)?;
        Ok(Self(key))
    }

    /// Reads the key file of an existing hub.
    pub fn read(path: &Path) -> io::Result<Self> {
        let bytes = fs::read(path)?;
        bytes
            .as_slice()
            .try_into()
            .map(Self)
            .map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "invalid key file"))
    }

    /// Returns a token for `resource` as a URL query with `?`. The same arguments always result in the same token.
    pub fn token(&self, resource: Resource<'_>, permissions: &str, expires: UnixMs) -> String {
        let expiry = expiry(expires);
        self.sign(
            resource,
            Fields { version: VERSION, permissions, expiry: &expiry, identifier: "" },
        )
    }

    /// Returns a token with these fields as a URL query with `?`.
    pub fn sign(&self, resource: Resource<'_>, fields: Fields<'_>) -> String {
        let kind = match resource {
            Resource::Account => format!("ss={}&srt={}", EVERYTHING.0, EVERYTHING.1),
            Resource::Container(_) => format!("sr={ONE_CONTAINER}"),
            Resource::Blob(..) => format!("sr={ONE_BLOB}"),
        };
        let signature = URL_SAFE_NO_PAD.encode(self.mac(resource, fields).finalize().into_bytes());
        let Fields { version, permissions, expiry, identifier } = fields;
        let identifier = match identifier {
            "" => String::new(),
            text => format!("&si={text}"),
        };
        let expiry = percent::encode(expiry);
        format!("?sv={version}&{kind}&sp={permissions}&se={expiry}{identifier}&sig={signature}")
    }

    /// Returns the HMAC of these fields, for signing or verification.
    pub fn mac(&self, resource: Resource<'_>, fields: Fields<'_>) -> Hmac<Sha256> {
        let (kind, container, blob) = match resource {
            Resource::Account => ("a", "", ""),
            Resource::Container(container) => (ONE_CONTAINER, container.as_str(), ""),
            Resource::Blob(container, blob) => (ONE_BLOB, container.as_str(), blob),
        };
        let Fields { version, permissions, expiry, identifier } = fields;
        let mut mac = <Hmac<Sha256> as Mac>::new((&self.0).into());
        // Valid parts never contain a line break, so different parts never result in the same text.
        for part in [version, kind, permissions, expiry, container, blob] {
            mac.update(part.as_bytes());
            mac.update(b"\n");
        }
        mac.update(identifier.as_bytes());
        mac
    }

    /// Returns the key, from which the hub derives other keys.
    pub fn bytes(&self) -> &[u8; KEY_BYTES] {
        &self.0
    }
}

impl From<[u8; KEY_BYTES]> for StorageKey {
    fn from(key: [u8; KEY_BYTES]) -> Self {
        Self(key)
    }
}

/// Formats the field `se` like Azure, in whole seconds, rounded up. The Java SDK for storage removes fractions of a
/// second, which would make the signature invalid.
pub fn expiry(expires: UnixMs) -> String {
    UnixMs(expires.0.div_ceil(1000).saturating_mul(1000)).iso8601().replace(".000Z", "Z")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn expiry_times_are_rounded_up_to_whole_seconds() {
        assert_eq!(expiry(UnixMs(1_767_323_105_001)), "2026-01-02T03:05:06Z");
        assert_eq!(expiry(UnixMs(1_767_323_106_000)), "2026-01-02T03:05:06Z");
        let container = ContainerName::new("uploads").unwrap();
        let token = StorageKey([7; KEY_BYTES]).token(
            Resource::Blob(&container, "d1/a b"),
            "rw",
            UnixMs(1_767_323_105_001),
        );
        assert!(token.starts_with("?sv=2024-11-04&sr=b&sp=rw&se=2026-01-02T03%3A05%3A06Z&sig="));
    }

    #[test]
    fn only_the_owner_can_read_the_key_and_invalid_keys_are_rejected() {
        let dir = std::env::temp_dir().join(format!("ironhub-blob-key-{}", std::process::id()));
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(&dir).unwrap();
        let path = dir.join(KEY_FILE);
        let first = StorageKey::open(&path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(StorageKey::open(&path).unwrap() == first);
        assert!(StorageKey::read(&path).unwrap() == first);
        fs::write(&path, b"short").unwrap();
        assert!(StorageKey::open(&path).is_err());
        assert!(StorageKey::read(&path).is_err());
        fs::remove_dir_all(dir).unwrap();
    }
}
