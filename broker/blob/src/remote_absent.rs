//! Replaces `remote.rs` in builds without the feature `cloud-storage`.

use ironhub_domain::time::UnixMs;
use ironhub_net::outbound::Outbound;

use super::error::BlobError;
use super::name::BlobName;
use super::storage::{BlobFacts, UploadTarget};
use crate::UploadStorage;

/// An external storage account. It cannot exist in this build.
#[derive(Debug)]
pub enum RemoteStorage {}

impl RemoteStorage {
    /// Returns `None` if uploads go to this node, and an error otherwise.
    pub fn open(setting: &UploadStorage, _: &Outbound) -> anyhow::Result<Option<Self>> {
        match setting {
            UploadStorage::Local => Ok(None),
            UploadStorage::Azure { .. } | UploadStorage::S3 { .. } => anyhow::bail!(
                "upload.storage: this program keeps uploads in its data directory only; \
                 build it with --features cloud-storage for azure:// and s3://"
            ),
        }
    }

    /// See [`super::Storage::upload_target`].
    pub async fn upload_target(
        &self,
        _: &BlobName,
        _: UnixMs,
        _: UnixMs,
    ) -> Result<UploadTarget, BlobError> {
        match *self {}
    }

    /// See [`super::Storage::stat`].
    pub async fn stat(&self, _: &BlobName) -> Result<Option<BlobFacts>, BlobError> {
        match *self {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn external_storage_is_refused_without_the_feature() {
        let setting = UploadStorage::S3 {
            bucket: "files".into(),
            region: "r".into(),
            endpoint: None,
            key_id: "id".into(),
            key: crate::Secret("k".into()),
        };
        let error = RemoteStorage::open(&setting, &Outbound::default()).unwrap_err().to_string();
        assert!(error.starts_with("upload.storage:"), "{error}");
    }
}
