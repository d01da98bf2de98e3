//! Changes the content and the uncommitted blocks of a blob. Afterwards, exactly the files that they use have a record.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;

use super::apply::{ApplyResult, BlobRecords};
use super::command::{BlobOutcome, BlobRefusal, BlockOrigin, ContentSource, NewContent, Stamp};
use super::file::{FileId, FileRecord};
use super::lease;
use super::record::{
    BLOCKS_MAX, Blob, ContainerId, Content, SMALL_BLOBS_BYTES_MAX, SMALL_BLOBS_MAX, Segment,
    StagedBlock, Staging,
};
use crate::time::UnixMs;

/// The records of one name in a container, for one change.
pub(super) struct BlobEntry<'a, R: ?Sized> {
    pub(super) records: &'a mut R,
    pub(super) container: &'a ContainerId,
    pub(super) name: &'a str,
    /// The blob before the change.
    pub(super) existing: Option<Blob>,
}

impl<R: BlobRecords + ?Sized> BlobEntry<'_, R> {
    /// Replaces the content. The blob keeps its creation time and an active lease.
    pub(super) fn write(&mut self, new: NewContent, stamp: Stamp) -> ApplyResult<R::Error> {
        let committed = self.read_segments()?;
        let staged = self.read_blocks()?;
        let mut content = Content::default();
        match new.content {
            ContentSource::Inline(inline) => content.inline = inline,
            ContentSource::Files(segments) => {
                self.add_files(&segments);
                content.segments = segments;
            }
            ContentSource::Blocks(list) => match find_blocks(&list, &committed, &staged) {
                Some(segments) => content.segments = segments,
                None => return Ok(Err(BlobRefusal::UnknownBlock)),
            },
        }
        let existing = self.existing.as_ref();
        let sizes = content.segments.iter().map(|segment| segment.bytes);
        let blob = Blob {
            created: existing.map_or(stamp.now, |existing| existing.created),
            modified: stamp.now,
            md5: new.md5,
            headers: new.headers,
            lease: lease::after_write(
                existing.and_then(|blob| blob.lease.as_ref()),
                stamp.lease_clock,
            ),
            bytes: content.inline.len() as u64 + sizes.sum::<u64>(),
            content_tag: new.etag.clone(),
            etag: new.etag,
            segments: content.segments.len() as u32,
        };
        let kept = file_ids(&content.segments);
        let outcome = self.put(blob, Some(content))?;
        if outcome.is_ok() {
            self.release(&committed, &staged, &kept);
        }
        Ok(outcome)
    }

    /// Stores the records of the blob. `content` is `None` if only its properties change.
    pub(super) fn put(&mut self, blob: Blob, content: Option<Content>) -> ApplyResult<R::Error> {
        // Headers are always accepted: the blob has its place already, and they are short.
        if !self.update_usage(Some(&blob), content.is_some())? {
            return Ok(Err(BlobRefusal::NoRoom));
        }
        self.records.put_blob(self.container, self.name, &blob, content);
        Ok(Ok(BlobOutcome::Blob(Box::new(blob))))
    }

    /// Counts `new` instead of the existing blob. With `is_limited`, returns false instead of exceeding a limit.
    pub(super) fn update_usage(
        &mut self,
        new: Option<&Blob>,
        is_limited: bool,
    ) -> Result<bool, R::Error> {
        let before = self.records.usage(self.container)?;
        let mut usage = before;
        if let Some(new) = new.filter(|new| new.is_small()) {
            usage.blobs += 1;
            usage.bytes += new.size(self.name);
        }
        if let Some(old) = self.existing.as_ref().filter(|old| old.is_small()) {
            usage.blobs = usage.blobs.saturating_sub(1);
            usage.bytes = usage.bytes.saturating_sub(old.size(self.name));
        }
        let too_many = usage.blobs > SMALL_BLOBS_MAX && usage.blobs > before.blobs;
        let too_large = usage.bytes > SMALL_BLOBS_BYTES_MAX && usage.bytes > before.bytes;
        if is_limited && (too_many || too_large) {
            return Ok(false);
        }
        if usage != before {
            self.records.put_usage(self.container, usage);
        }
        Ok(true)
    }

    /// Deletes the blob and its uncommitted blocks. Returns the number of their files.
    pub(super) fn delete(&mut self) -> Result<usize, R::Error> {
        let committed = self.read_segments()?;
        let staged = self.read_blocks()?;
        self.release(&committed, &staged, &BTreeSet::new());
        self.records.delete_blob(self.container, self.name);
        Ok(committed.len() + staged.len())
    }

    /// See [`BlobChange::Stage`](super::BlobChange::Stage).
    pub(super) fn stage(&mut self, block: StagedBlock) -> ApplyResult<R::Error> {
        let id = &block.segment.block;
        let before = self.records.staging(self.container, self.name)?;
        if before.is_some_and(|staging| staging.id_bytes != id.len()) {
            return Ok(Err(BlobRefusal::BlockIdLength));
        }
        let mut staging = add_block(before, &block);
        if let Some(replaced) = self.records.block(self.container, self.name, id)? {
            staging.blocks -= 1;
            staging.bytes -= replaced.segment.bytes;
            self.records.release_file(replaced.segment.file);
        } else if staging.blocks as usize > BLOCKS_MAX {
            return Ok(Err(BlobRefusal::TooManyBlocks));
        }
        self.add_files(std::slice::from_ref(&block.segment));
        self.records.put_block(self.container, self.name, &block);
        self.records.set_staging(self.container, self.name, Some(staging));
        Ok(Ok(BlobOutcome::Staged))
    }

    /// See [`BlobChange::DropBlocks`](super::BlobChange::DropBlocks).
    pub(super) fn drop_blocks(&mut self, expired: UnixMs) -> Result<(), R::Error> {
        let mut remaining = None;
        let mut dropped = BTreeSet::new();
        for block in self.read_blocks()? {
            if block.expires <= expired {
                self.records.delete_block(self.container, self.name, &block.segment.block);
                self.records.release_file(block.segment.file);
                dropped.insert(block.segment.block);
            } else {
                remaining = Some(add_block(remaining, &block));
            }
        }
        self.records.set_staging(self.container, self.name, remaining);
        let mut segments = self.read_segments()?;
        if let Some(blob) = &self.existing
            && segments.iter().any(|segment| dropped.contains(&segment.block))
        {
            segments
                .iter_mut()
                .for_each(|segment| segment.is_superseded |= dropped.contains(&segment.block));
            let content = Content { inline: Bytes::new(), segments };
            self.records.put_blob(self.container, self.name, blob, Some(content));
        }
        Ok(())
    }

    fn add_files(&mut self, segments: &[Segment]) {
        let owner = format!("{}/{}", self.container.name, self.name);
        for Segment { file, bytes, .. } in segments {
            self.records.put_file(*file, &FileRecord { bytes: *bytes, owner: owner.clone() });
        }
    }

    /// Deletes the uncommitted blocks `staged`. Releases their files and those of `committed`, unless they are `kept`.
    fn release(&mut self, committed: &[Segment], staged: &[StagedBlock], kept: &BTreeSet<FileId>) {
        let mut files = file_ids(committed);
        for block in staged {
            self.records.delete_block(self.container, self.name, &block.segment.block);
            files.insert(block.segment.file);
        }
        if !staged.is_empty() {
            self.records.set_staging(self.container, self.name, None);
        }
        files.difference(kept).for_each(|file| self.records.release_file(*file));
    }

    fn read_segments(&self) -> Result<Vec<Segment>, R::Error> {
        if self.existing.as_ref().is_none_or(Blob::is_small) {
            return Ok(Vec::new());
        }
        self.records.segments(self.container, self.name)
    }

    fn read_blocks(&self) -> Result<Vec<StagedBlock>, R::Error> {
        // Cheaper than a scan, and most blobs have no blocks.
        match self.records.staging(self.container, self.name)? {
            Some(_) => self.records.blocks(self.container, self.name),
            None => Ok(Vec::new()),
        }
    }
}

fn file_ids(segments: &[Segment]) -> BTreeSet<FileId> {
    segments.iter().map(|segment| segment.file).collect()
}

fn add_block(staging: Option<Staging>, block: &StagedBlock) -> Staging {
    let id_bytes = block.segment.block.len();
    let sums = staging.unwrap_or(Staging { blocks: 0, bytes: 0, id_bytes, expires: block.expires });
    Staging {
        blocks: sums.blocks + 1,
        bytes: sums.bytes + block.segment.bytes,
        id_bytes,
        expires: sums.expires.min(block.expires),
    }
}

/// The segments for a block list. `None` if a block does not exist.
fn find_blocks(
    list: &[(BlockOrigin, Bytes)],
    committed: &[Segment],
    staged: &[StagedBlock],
) -> Option<Vec<Segment>> {
    let committed: HashMap<_, _> =
        committed.iter().map(|segment| (&segment.block, segment)).collect();
    let staged: HashMap<_, _> =
        staged.iter().map(|staged| (&staged.segment.block, &staged.segment)).collect();
    let found = list.iter().map(|(origin, id)| match origin {
        BlockOrigin::Latest => {
            staged.get(id).or_else(|| committed.get(id).filter(|segment| !segment.is_superseded))
        }
        BlockOrigin::Uncommitted => staged.get(id),
        BlockOrigin::Committed => committed.get(id),
    });
    found
        .map(|found| found.map(|segment| Segment { is_superseded: false, ..(*segment).clone() }))
        .collect()
}
