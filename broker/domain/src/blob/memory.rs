//! Containers and small blobs in memory, for tests of this and of other crates.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use bytes::Bytes;

use super::apply::BlobRecords;
use super::record::{Blob, Container, ContainerId, Usage};
use crate::time::UnixMs;

#[derive(Debug, Default)]
pub struct MemoryBlobs {
    pub clock: UnixMs,
    /// The containers by name.
    pub containers: BTreeMap<String, Container>,
    /// Deleted containers that may have blobs.
    pub deleted: BTreeSet<ContainerId>,
    /// The size of each container.
    pub usage: BTreeMap<ContainerId, Usage>,
    /// The blobs with their content.
    pub blobs: BTreeMap<(ContainerId, String), (Blob, Bytes)>,
}

impl BlobRecords for MemoryBlobs {
    type Error = Infallible;

    fn lease_clock(&self) -> Result<UnixMs, Infallible> {
        Ok(self.clock)
    }
    fn put_lease_clock(&mut self, time: UnixMs) {
        self.clock = time;
    }
    fn container(&self, name: &str) -> Result<Option<Container>, Infallible> {
        Ok(self.containers.get(name).cloned())
    }
    fn put_container(&mut self, container: &Container) {
        self.containers.insert(container.id.name.clone(), container.clone());
    }
    fn delete_container(&mut self, id: &ContainerId) {
        self.containers.remove(&id.name);
        self.deleted.insert(id.clone());
    }
    fn clear_container(&mut self, id: &ContainerId, max: usize) -> Result<bool, Infallible> {
        let keys: Vec<_> =
            self.blobs.keys().filter(|key| key.0 == *id).take(max).cloned().collect();
        keys.iter().for_each(|key| drop(self.blobs.remove(key)));
        if keys.len() < max {
            self.deleted.remove(id);
            self.usage.remove(id);
        }
        Ok(keys.len() == max)
    }
    fn usage(&self, id: &ContainerId) -> Result<Usage, Infallible> {
        Ok(self.usage.get(id).copied().unwrap_or_default())
    }
    fn put_usage(&mut self, id: &ContainerId, usage: Usage) {
        self.usage.insert(id.clone(), usage);
    }
    fn blob(&self, container: &ContainerId, name: &str) -> Result<Option<Blob>, Infallible> {
        let stored = self.blobs.get(&(container.clone(), name.to_owned()));
        Ok(stored.map(|(blob, _)| blob.clone()))
    }
    fn put_blob(
        &mut self,
        container: &ContainerId,
        name: &str,
        blob: &Blob,
        content: Option<Bytes>,
    ) {
        let key = (container.clone(), name.to_owned());
        let content = content.or_else(|| Some(self.blobs.remove(&key)?.1)).unwrap_or_default();
        self.blobs.insert(key, (blob.clone(), content));
    }
    fn delete_blob(&mut self, container: &ContainerId, name: &str) {
        self.blobs.remove(&(container.clone(), name.to_owned()));
    }
}
