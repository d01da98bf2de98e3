//! Containers and blobs.

use ironhub_api::records::BlobContent;
use ironhub_cluster::storage::StorageError;
use ironhub_domain::blob::{
    Blob, BlobRecords, Container, ContainerId, Content, FileChange, FileId, FileRecord, Segment,
    StagedBlock, Staging, Usage,
};
use ironhub_domain::time::UnixMs;

use super::Transaction;
use crate::partition::keys::blobs as keys;
use crate::partition::record_source::{RecordSource, damage_error};

impl BlobRecords for Transaction<'_, '_> {
    type Error = StorageError;

    fn lease_clock(&self) -> Result<UnixMs, StorageError> {
        Ok(self.tx.read(&keys::lease_clock(self.partition))?.unwrap_or_default())
    }

    fn put_lease_clock(&mut self, time: UnixMs) {
        self.put(keys::lease_clock(self.partition), &time);
    }

    fn container(&self, name: &str) -> Result<Option<Container>, StorageError> {
        self.tx.read(&keys::container(self.partition, name))
    }

    fn put_container(&mut self, container: &Container) {
        let key = keys::container(self.partition, &container.id.name);
        self.put(key, container);
    }

    fn delete_container(&mut self, id: &ContainerId) {
        self.delete(keys::container(self.partition, &id.name));
        self.tx.put(keys::deleted_container(self.partition, id), Vec::new());
    }

    fn forget_container(&mut self, id: &ContainerId) {
        self.delete(keys::usage(self.partition, id));
        self.tx.delete(keys::deleted_container(self.partition, id));
    }

    fn names(&self, id: &ContainerId, max: usize) -> Result<Vec<String>, StorageError> {
        let mut names = Vec::new();
        for range in [keys::blobs(self.partition, id, ""), keys::stagings(self.partition, id, "")] {
            names.extend(self.tx.list(&range, max - names.len(), |key, _| {
                let name = keys::blob_name(id, key);
                Ok(Some(name.ok_or_else(|| damage_error("blob", "invalid key"))?.to_owned()))
            })?);
        }
        Ok(names)
    }

    fn usage(&self, id: &ContainerId) -> Result<Usage, StorageError> {
        Ok(self.tx.read(&keys::usage(self.partition, id))?.unwrap_or_default())
    }

    fn put_usage(&mut self, id: &ContainerId, usage: Usage) {
        self.put(keys::usage(self.partition, id), &usage);
    }

    fn blob(&self, container: &ContainerId, name: &str) -> Result<Option<Blob>, StorageError> {
        self.tx.read(&keys::blob(self.partition, container, name))
    }

    fn put_blob(
        &mut self,
        container: &ContainerId,
        name: &str,
        blob: &Blob,
        content: Option<Content>,
    ) {
        if let Some(Content { inline: content, segments }) = content {
            let key = keys::content(self.partition, container, name);
            if content.is_empty() && segments.is_empty() {
                self.delete(key);
            } else {
                self.put(key, &BlobContent { tag: blob.content_tag.clone(), content, segments });
            }
        }
        self.put(keys::blob(self.partition, container, name), blob);
    }

    fn delete_blob(&mut self, container: &ContainerId, name: &str) {
        self.delete(keys::blob(self.partition, container, name));
        self.delete(keys::content(self.partition, container, name));
    }

    fn segments(&self, container: &ContainerId, name: &str) -> Result<Vec<Segment>, StorageError> {
        let content = self.tx.read(&keys::content(self.partition, container, name))?;
        Ok(content.map(|content| content.segments).unwrap_or_default())
    }

    fn staging(
        &self,
        container: &ContainerId,
        name: &str,
    ) -> Result<Option<Staging>, StorageError> {
        self.tx.read(&keys::staging(self.partition, container, name))
    }

    fn set_staging(&mut self, container: &ContainerId, name: &str, staging: Option<Staging>) {
        let key = keys::staging(self.partition, container, name);
        match staging {
            Some(staging) => self.put(key, &staging),
            None => self.delete(key),
        }
    }

    fn block(
        &self,
        container: &ContainerId,
        name: &str,
        id: &[u8],
    ) -> Result<Option<StagedBlock>, StorageError> {
        self.tx.read(&keys::block(self.partition, container, name, id))
    }

    fn blocks(
        &self,
        container: &ContainerId,
        name: &str,
    ) -> Result<Vec<StagedBlock>, StorageError> {
        self.tx.read_all(&keys::blocks(self.partition, container, name))
    }

    fn put_block(&mut self, container: &ContainerId, name: &str, block: &StagedBlock) {
        self.put(keys::block(self.partition, container, name, &block.segment.block), block);
    }

    fn delete_block(&mut self, container: &ContainerId, name: &str, id: &[u8]) {
        self.delete(keys::block(self.partition, container, name, id));
    }

    fn put_file(&mut self, id: FileId, file: &FileRecord) {
        self.put(keys::file(self.partition, id), file);
        self.files.push(FileChange::Added(id));
    }

    fn release_file(&mut self, id: FileId) {
        self.delete(keys::file(self.partition, id));
        self.files.push(FileChange::Released(id));
    }
}
