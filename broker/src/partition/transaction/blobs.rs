//! Containers and small blobs.

use bytes::Bytes;
use ironhub_api::records::BlobContent;
use ironhub_cluster::storage::StorageError;
use ironhub_domain::blob::{Blob, BlobRecords, Container, ContainerId, Usage};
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

    fn clear_container(&mut self, id: &ContainerId, max: usize) -> Result<bool, StorageError> {
        let names = self.tx.list(&keys::blobs(self.group, id, ""), max, |key, _| {
            let name =
                keys::blob_name(id, key).ok_or_else(|| damage_error("blob", "invalid key"))?;
            Ok(Some(name.to_owned()))
        })?;
        let remaining = names.len() == max;
        names.iter().for_each(|name| self.delete_blob(id, name));
        if !remaining {
            self.delete(keys::usage(self.group, id));
            self.tx.delete(keys::deleted_container(self.group, id));
        }
        Ok(remaining)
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
        content: Option<Bytes>,
    ) {
        if let Some(content) = content {
            let key = keys::content(self.group, container, name);
            if content.is_empty() {
                self.delete(key);
            } else {
                self.put(key, &BlobContent { tag: blob.content_tag.clone(), content });
            }
        }
        self.put(keys::blob(self.group, container, name), blob);
    }

    fn delete_blob(&mut self, container: &ContainerId, name: &str) {
        self.delete(keys::blob(self.group, container, name));
        self.delete(keys::content(self.group, container, name));
    }
}
