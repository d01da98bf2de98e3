//! Containers and blobs in memory, for tests of this and of other crates.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use super::apply::BlobRecords;
use super::file::{FileId, FileRecord};
use super::record::{Blob, Container, ContainerId, Content, Segment, StagedBlock, Staging, Usage};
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
    pub blobs: BTreeMap<(ContainerId, String), (Blob, Content)>,
    pub stagings: BTreeMap<(ContainerId, String), Staging>,
    /// The uncommitted blocks of each blob, by their ids.
    pub blocks: BTreeMap<(ContainerId, String), BTreeMap<Vec<u8>, StagedBlock>>,
    pub files: BTreeMap<FileId, FileRecord>,
}

fn key(container: &ContainerId, name: &str) -> (ContainerId, String) {
    (container.clone(), name.to_owned())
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
    fn forget_container(&mut self, id: &ContainerId) {
        self.deleted.remove(id);
        self.usage.remove(id);
    }
    fn names(&self, id: &ContainerId, max: usize) -> Result<Vec<String>, Infallible> {
        let keys = self.blobs.keys().chain(self.stagings.keys());
        Ok(keys.filter(|key| key.0 == *id).take(max).map(|key| key.1.clone()).collect())
    }
    fn usage(&self, id: &ContainerId) -> Result<Usage, Infallible> {
        Ok(self.usage.get(id).copied().unwrap_or_default())
    }
    fn put_usage(&mut self, id: &ContainerId, usage: Usage) {
        self.usage.insert(id.clone(), usage);
    }
    fn blob(&self, container: &ContainerId, name: &str) -> Result<Option<Blob>, Infallible> {
        let stored = self.blobs.get(&key(container, name));
        Ok(stored.map(|(blob, _)| blob.clone()))
    }
    fn put_blob(
        &mut self,
        container: &ContainerId,
        name: &str,
        blob: &Blob,
        content: Option<Content>,
    ) {
        let key = key(container, name);
        let content = content.or_else(|| Some(self.blobs.remove(&key)?.1)).unwrap_or_default();
        self.blobs.insert(key, (blob.clone(), content));
    }
    fn delete_blob(&mut self, container: &ContainerId, name: &str) {
        self.blobs.remove(&key(container, name));
    }
    fn segments(&self, container: &ContainerId, name: &str) -> Result<Vec<Segment>, Infallible> {
        let stored = self.blobs.get(&key(container, name));
        Ok(stored.map(|(_, content)| content.segments.clone()).unwrap_or_default())
    }
    fn staging(&self, container: &ContainerId, name: &str) -> Result<Option<Staging>, Infallible> {
        Ok(self.stagings.get(&key(container, name)).copied())
    }
    fn set_staging(&mut self, container: &ContainerId, name: &str, staging: Option<Staging>) {
        self.stagings.remove(&key(container, name));
        self.stagings.extend(staging.map(|staging| (key(container, name), staging)));
    }
    fn block(
        &self,
        container: &ContainerId,
        name: &str,
        id: &[u8],
    ) -> Result<Option<StagedBlock>, Infallible> {
        Ok(self.blocks.get(&key(container, name)).and_then(|blocks| blocks.get(id)).cloned())
    }
    fn blocks(&self, container: &ContainerId, name: &str) -> Result<Vec<StagedBlock>, Infallible> {
        let blocks = self.blocks.get(&key(container, name));
        Ok(blocks.into_iter().flat_map(BTreeMap::values).cloned().collect())
    }
    fn put_block(&mut self, container: &ContainerId, name: &str, block: &StagedBlock) {
        let blocks = self.blocks.entry(key(container, name)).or_default();
        blocks.insert(block.segment.block.to_vec(), block.clone());
    }
    fn delete_block(&mut self, container: &ContainerId, name: &str, id: &[u8]) {
        self.blocks.entry(key(container, name)).or_default().remove(id);
    }
    fn put_file(&mut self, id: FileId, file: &FileRecord) {
        self.files.insert(id, file.clone());
    }
    fn release_file(&mut self, id: FileId) {
        self.files.remove(&id);
    }
}
