//! A container of this hub. Its tokens are checked in the same way as those of clients.

use std::sync::Arc;

use ironhub_domain::blob::Conditions;
use ironhub_domain::time::UnixMs;

use super::url::ContainerUrl;
use crate::checksum::ExpectedChecksums;
use crate::containers::writing::NewBlob;
use crate::containers::{self, ContainerName};
use crate::error::BlobError;
use crate::name::BlobName;
use crate::query::Query;
use crate::reading::Download;
use crate::sas::{Grant, Permission, Resource, SasError};
use crate::service::BlobService;
use crate::sink::Sink;

/// Content type of blobs that the hub writes.
const CONTENT_TYPE: &str = "application/octet-stream";

pub(super) struct LocalContainer {
    service: Arc<BlobService>,
    name: ContainerName,
    token: Query,
}

impl LocalContainer {
    pub(super) fn open(
        service: &Arc<BlobService>,
        url: &ContainerUrl,
        now: UnixMs,
    ) -> Result<Self, BlobError> {
        let name = url.container.clone();
        let token = Query::parse(&url.query);
        let container = Self { service: service.clone(), name, token };
        // Check only the signature and the expiry here. Each operation checks its own permission.
        match container.grant(Permission::ReadContainer, now) {
            Ok(_) | Err(SasError::Permission) => Ok(container),
            Err(error) => Err(error.into()),
        }
    }

    fn grant(&self, needed: Permission, now: UnixMs) -> Result<Grant, SasError> {
        let resource = Resource::Container(&self.name);
        let (grant, _) = self
            .service
            .key
            .check(now, |key| key.check_query(&self.token, resource, needed, now))?;
        Ok(grant)
    }

    /// Returns the length of a blob, and its download.
    pub(super) async fn read(
        &self,
        name: &BlobName,
        now: UnixMs,
    ) -> Result<(u64, Download), BlobError> {
        self.grant(Permission::Read, now)?;
        let container = self.service.containers.get(&self.name).await?;
        let slot = self.service.slots.wait().await?;
        let (blob, content) = container.read(name).await?;
        Ok((blob.bytes, Download::new(&container, &content, 0..blob.bytes, slot)))
    }

    pub(super) async fn write(&self, name: &BlobName, now: UnixMs) -> Result<Writer, BlobError> {
        let grant = self.grant(Permission::Write, now)?;
        let container = match self.service.containers.get(&self.name).await {
            Err(BlobError::ContainerNotFound) => self.create(now).await?,
            found => found?,
        };
        let slot = self.service.slots.wait().await?;
        let sink = Sink::begin(&container, slot, None, ExpectedChecksums::default(), 0)?;
        Ok(Writer { name: name.clone(), sink: Box::new(sink), create_only: grant.create_only })
    }

    async fn create(&self, now: UnixMs) -> Result<containers::Container, BlobError> {
        if self.grant(Permission::CreateContainer, now).is_err() {
            return Err(BlobError::ContainerNotFound);
        }
        match self.service.containers.create(&self.name, Default::default(), now).await {
            // Another request may have created the container in the meantime.
            Ok(_) | Err(BlobError::ContainerExists) => {
                self.service.containers.get(&self.name).await
            }
            Err(error) => Err(error),
        }
    }
}

pub(super) struct Writer {
    name: BlobName,
    sink: Box<Sink>,
    create_only: bool,
}

impl Writer {
    pub(super) async fn write(&mut self, data: &[u8]) -> Result<(), BlobError> {
        self.sink.write(data).await
    }

    pub(super) async fn finish(self, now: UnixMs) -> Result<(), BlobError> {
        let conditions = Conditions::of_token(self.create_only);
        let headers = [("content-type".to_owned(), CONTENT_TYPE.to_owned())].into();
        let new = NewBlob { headers, md5: None, conditions };
        self.sink.store(&self.name, new, now).await?;
        Ok(())
    }
}
