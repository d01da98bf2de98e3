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
        Ok(self.tx.read(&keys::lease_clock(self.group))?.unwrap_or_default())
    }

    fn put_lease_clock(&mut self, time: UnixMs) {
        self.put(keys::lease_clock(self.group), &time);
    }

    fn container(&self, name: &str) -> Result<Option<Container>, StorageError> {
        self.tx.read(&keys::container(self.group, name))
    }

    fn put_container(&mut self, container: &Container) {
        let key = keys::container(self.group, &container.id.name);
        self.put(key, container);
    }

    fn delete_container(&mut self, id: &ContainerId) {
        self.delete(keys::container(self.group, &id.name));
        self.tx.put(keys::deleted_container(self.group, id), Vec::new());
    }

    fn forget_container(&mut self, id: &ContainerId) {
        self.delete(keys::usage(self.group, id));
        self.tx.delete(keys::deleted_container(self.group, id));
    }

    fn names(&self, id: &ContainerId, max: usize) -> Result<Vec<String>, StorageError> {
        let mut names = Vec::new();
        for range in [keys::blobs(self.group, id, ""), keys::stagings(self.group, id, "")] {
            names.extend(self.tx.list(&range, max - names.len(), |key, _| {
                let name = keys::blob_name(id, key);
                Ok(Some(name.ok_or_else(|| damage_error("blob", "invalid key"))?.to_owned()))
            })?);
        }
        Ok(names)
    }

    fn usage(&self, id: &ContainerId) -> Result<Usage, StorageError> {
        Ok(self.tx.read(&keys::usage(self.group, id))?.unwrap_or_default())
    }

    fn put_usage(&mut self, id: &ContainerId, usage: Usage) {
        self.put(keys::usage(self.group, id), &usage);
    }

    fn blob(&self, container: &ContainerId, name: &str) -> Result<Option<Blob>, StorageError> {
        self.tx.read(&keys::blob(self.group, container, name))
    }

    fn put_blob(
        &mut self,
        container: &ContainerId,
        name: &str,
        blob: &Blob,
        content: Option<Content>,
    ) {
        if let Some(Content { inline: content, segments }) = content {
            let key = keys::content(self.group, container, name);
            if content.is_empty() && segments.is_empty() {
                self.delete(key);
            } else {
                self.put(key, &BlobContent { tag: blob.content_tag.clone(), content, segments });
            }
        }
        self.put(keys::blob(self.group, container, name), blob);
    }

    fn delete_blob(&mut self, container: &ContainerId, name: &str) {
        self.delete(keys::blob(self.group, container, name));
        self.delete(keys::content(self.group, container, name));
    }

    fn segments(&self, container: &ContainerId, name: &str) -> Result<Vec<Segment>, StorageError> {
        let content = self.tx.read(&keys::content(self.group, container, name))?;
        Ok(content.map(|content| content.segments).unwrap_or_default())
    }

    fn staging(
        &self,
        container: &ContainerId,
        name: &str,
    ) -> Result<Option<Staging>, StorageError> {
        self.tx.read(&keys::staging(self.group, container, name))
    }

    fn set_staging(&mut self, container: &ContainerId, name: &str, staging: Option<Staging>) {
        let key = keys::staging(self.group, container, name);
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
        self.tx.read(&keys::block(self.group, container, name, id))
    }

    fn blocks(
        &self,
        container: &ContainerId,
        name: &str,
    ) -> Result<Vec<StagedBlock>, StorageError> {
        self.tx.read_all(&keys::blocks(self.group, container, name))
    }

    fn put_block(&mut self, container: &ContainerId, name: &str, block: &StagedBlock) {
        self.put(keys::block(self.group, container, name, &block.segment.block), block);
    }

    fn delete_block(&mut self, container: &ContainerId, name: &str, id: &[u8]) {
        self.delete(keys::block(self.group, container, name, id));
    }

    fn put_file(&mut self, id: FileId, file: &FileRecord) {
        self.put(keys::file(self.group, id), file);
        self.files.push(FileChange::Added(id));
    }

    fn release_file(&mut self, id: FileId) {
        self.delete(keys::file(self.group, id));
        self.files.push(FileChange::Released(id));
    }
}
