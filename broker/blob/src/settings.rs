//! Settings of the storage.

use std::fmt;
use std::path::Path;

use ironhub_net::outbound::Outbound;

/// The settings with which a hub opens its storage.
#[derive(Clone, Copy, Debug)]
pub struct StorageSettings<'a> {
    /// Data directory of the node.
    pub data_dir: &'a Path,
    /// The hub's DNS name.
    pub hostname: &'a str,
    /// The destination of uploads.
    pub uploads: &'a UploadStorage,
    /// Rules for requests to external storage.
    pub outbound: &'a Outbound,
}

/// A key that never appears in logs.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// The destination of uploaded files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UploadStorage {
    /// The data directory. The hub's HTTPS listener serves the files.
    Local,
    /// A container of Azure Blob Storage or of a compatible service.
    Azure {
        /// Storage account.
        account: String,
        /// Container; must exist.
        container: String,
        /// Base URL of a service that has the account in the path, such as Azurite; `None` is Azure itself.
        endpoint: Option<String>,
        /// Account key, base64.
        key: Secret,
    },
    /// A bucket of S3 or of a compatible service.
    S3 {
        /// Bucket; must exist.
        bucket: String,
        /// Region that requests are signed for.
        region: String,
        /// Base URL of a service other than AWS.
        endpoint: Option<String>,
        /// Access key id.
        key_id: String,
        /// Secret access key.
        key: Secret,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_omits_the_key() {
        assert_eq!(format!("{:?}", Secret("k".into())), "***");
    }
}
