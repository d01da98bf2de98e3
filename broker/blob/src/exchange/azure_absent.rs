//! Replaces `azure.rs` in builds without the feature `cloud-storage`.

use bytes::Bytes;
use ironhub_net::outbound::Outbound;

use super::url::ContainerUrl;
use crate::error::BlobError;
use crate::name::BlobName;

/// An external container. It cannot exist in this build.
pub(super) enum AzureContainer {}

impl AzureContainer {
    pub(super) fn open(_: &ContainerUrl, _: &Outbound) -> Result<Self, BlobError> {
        Err(BlobError::Remote(
            "other containers than the hub's own need a build with --features cloud-storage".into(),
        ))
    }

    pub(super) async fn read(&self, _: &BlobName) -> Result<(u64, Reader), BlobError> {
        match *self {}
    }

    pub(super) fn write(&self, _: &BlobName) -> Result<Writer, BlobError> {
        match *self {}
    }
}

pub(super) enum Reader {}

impl Reader {
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, BlobError> {
        match *self {}
    }
}

pub(super) enum Writer {}

impl Writer {
    pub(super) async fn write(&mut self, _: &[u8]) -> Result<(), BlobError> {
        match *self {}
    }

    pub(super) async fn finish(self) -> Result<(), BlobError> {
        match self {}
    }
}
