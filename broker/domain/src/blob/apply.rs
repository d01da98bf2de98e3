//! Applies the commands for containers and blobs.

use super::command::{BlobAction, BlobChange, BlobCommand, BlobOutcome, BlobRefusal, Stamp};
use super::conditions::{Conditions, Current};
use super::content::BlobEntry;
use super::file::{FileId, FileRecord};
use super::lease;
use super::record::{Blob, Container, ContainerId, Content, Segment, StagedBlock, Staging, Usage};
use crate::time::UnixMs;

/// Precision of the stored lease clock, in milliseconds. A leader change can prolong leases by this time, and the clock
/// is not written with every command.
const CLOCK_STEP_MS: u64 = 1000;
/// Most blobs that one command deletes from a deleted container, so that other commands do not wait long.
const CLEARED_MAX: usize = 500;
/// Such a command also ends after the blob with which it has released this many files.
const RELEASED_MAX: usize = 2000;

/// The records of containers and blobs in a partition, including the changes of the command that is being applied.
pub trait BlobRecords {
    /// The error if a record cannot be read. It stops the partition.
    type Error;

    /// The latest time of the lease clock that the partition has stored. Initially 0.
    fn lease_clock(&self) -> Result<UnixMs, Self::Error>;
    fn put_lease_clock(&mut self, time: UnixMs);

    fn container(&self, name: &str) -> Result<Option<Container>, Self::Error>;
    fn put_container(&mut self, container: &Container);
    /// Deletes a container, and remembers that it may still have blobs.
    fn delete_container(&mut self, id: &ContainerId);
    /// Deletes the last records of a deleted container.
    fn forget_container(&mut self, id: &ContainerId);
    /// Up to `max` names of a container that have a blob or uncommitted blocks. A name with both may appear twice.
    fn names(&self, id: &ContainerId, max: usize) -> Result<Vec<String>, Self::Error>;
    /// The size of a container's small blobs.
    fn usage(&self, id: &ContainerId) -> Result<Usage, Self::Error>;
    fn put_usage(&mut self, id: &ContainerId, usage: Usage);

    /// A blob without its content.
    fn blob(&self, container: &ContainerId, name: &str) -> Result<Option<Blob>, Self::Error>;
    /// Stores a blob. `content` is `None` if only its properties have changed.
    fn put_blob(
        &mut self,
        container: &ContainerId,
        name: &str,
        blob: &Blob,
        content: Option<Content>,
    );
    /// Deletes a blob with its content.
    fn delete_blob(&mut self, container: &ContainerId, name: &str);
    /// The [`Content::segments`] of a blob.
    fn segments(&self, container: &ContainerId, name: &str) -> Result<Vec<Segment>, Self::Error>;

    fn staging(&self, container: &ContainerId, name: &str) -> Result<Option<Staging>, Self::Error>;
    /// `None` deletes the record.
    fn set_staging(&mut self, container: &ContainerId, name: &str, staging: Option<Staging>);
    /// The uncommitted block of a blob with this id.
    fn block(
        &self,
        container: &ContainerId,
        name: &str,
        id: &[u8],
    ) -> Result<Option<StagedBlock>, Self::Error>;
    /// All uncommitted blocks of a blob.
    fn blocks(&self, container: &ContainerId, name: &str) -> Result<Vec<StagedBlock>, Self::Error>;
    fn put_block(&mut self, container: &ContainerId, name: &str, block: &StagedBlock);
    fn delete_block(&mut self, container: &ContainerId, name: &str, id: &[u8]);

    /// Makes the nodes of a file keep their copies, or fetch them.
    fn put_file(&mut self, id: FileId, file: &FileRecord);
    /// Makes all nodes delete their copies of a file.
    fn release_file(&mut self, id: FileId);
}

pub(super) type ApplyResult<E> = Result<Result<BlobOutcome, BlobRefusal>, E>;

pub fn apply<R: BlobRecords + ?Sized>(
    command: BlobCommand,
    records: &mut R,
) -> ApplyResult<R::Error> {
    let BlobCommand { container: id, mut stamp, action } = command;
    // The clock never runs backward, not even if a new leader starts with an earlier time.
    let clock = records.lease_clock()?;
    stamp.lease_clock = stamp.lease_clock.max(clock);
    if stamp.lease_clock.0 >= clock.0.saturating_add(CLOCK_STEP_MS) {
        records.put_lease_clock(stamp.lease_clock);
    }
    let existing = records.container(&id.name)?;
    // A container that was deleted and created again has the same name, but another id.
    let current = existing.as_ref().filter(|found| found.id == id);
    Ok(match action {
        BlobAction::Create { .. } if existing.is_some() => Err(BlobRefusal::ContainerExists),
        BlobAction::Create { etag, metadata } => {
            Ok(put_container(Container { id, etag, modified: stamp.now, metadata }, records))
        }
        BlobAction::SetMetadata { etag, metadata, conditions } => {
            check_container(current, &conditions, stamp).map(|()| {
                put_container(Container { id, etag, modified: stamp.now, metadata }, records)
            })
        }
        BlobAction::Delete(conditions) => {
            let lease = records.blob(&id, lease::CONTAINER_BLOB)?.and_then(|blob| blob.lease);
            let found = current.ok_or(BlobRefusal::ContainerNotFound).and_then(|container| {
                let current = Current { lease: lease.as_ref(), ..container.current() };
                conditions.check_write(Some(current), stamp.lease_clock)
            });
            found.map(|()| {
                records.delete_container(&id);
                BlobOutcome::Deleted
            })
        }
        BlobAction::Clear if current.is_some() => Err(BlobRefusal::ContainerExists),
        BlobAction::Clear => Ok(clear_container(&id, records)?),
        BlobAction::Blob { .. } if current.is_none() => Err(BlobRefusal::ContainerNotFound),
        BlobAction::Blob { name, change } => {
            let existing = records.blob(&id, &name)?;
            let entry = BlobEntry { records, container: &id, name: &name, existing };
            change_blob(entry, change, stamp)?
        }
    })
}

fn check_container(
    container: Option<&Container>,
    conditions: &Conditions,
    stamp: Stamp,
) -> Result<(), BlobRefusal> {
    let container = container.ok_or(BlobRefusal::ContainerNotFound)?;
    conditions.check_write(Some(container.current()), stamp.lease_clock)
}

fn put_container<R: BlobRecords + ?Sized>(container: Container, records: &mut R) -> BlobOutcome {
    records.put_container(&container);
    BlobOutcome::Container(container)
}

/// Deletes some blobs and uncommitted blocks of a deleted container.
fn clear_container<R: BlobRecords + ?Sized>(
    container: &ContainerId,
    records: &mut R,
) -> Result<BlobOutcome, R::Error> {
    let names = records.names(container, CLEARED_MAX)?;
    let mut released = 0;
    for name in &names {
        if released >= RELEASED_MAX {
            return Ok(BlobOutcome::Remaining);
        }
        let existing = records.blob(container, name)?;
        released += BlobEntry { records, container, name, existing }.delete()?;
    }
    if names.len() == CLEARED_MAX {
        return Ok(BlobOutcome::Remaining);
    }
    records.forget_container(container);
    Ok(BlobOutcome::Deleted)
}

fn change_blob<R: BlobRecords + ?Sized>(
    mut entry: BlobEntry<'_, R>,
    change: BlobChange,
    stamp: Stamp,
) -> ApplyResult<R::Error> {
    let existing = entry.existing.clone();
    let clock = stamp.lease_clock;
    if let Err(refusal) = check_change(&change, existing.as_ref(), clock) {
        return Ok(Err(refusal));
    }
    match (change, existing) {
        (BlobChange::Write(new), _) => entry.write(*new, stamp),
        (BlobChange::Stage { block, .. }, _) => entry.stage(block),
        (BlobChange::DropBlocks(expired), _) => {
            entry.drop_blocks(expired)?;
            Ok(Ok(BlobOutcome::Deleted))
        }
        (BlobChange::Describe { headers, etag, .. }, Some(mut blob)) => {
            headers.apply(&mut blob.headers, &mut blob.md5);
            blob.lease = lease::after_write(blob.lease.as_ref(), clock);
            entry.put(Blob { etag, modified: stamp.now, ..blob }, None)
        }
        (BlobChange::Lease { action, .. }, Some(blob)) => {
            match lease::act(blob.lease.clone(), action, clock) {
                Ok(lease) => entry.put(Blob { lease, ..blob }, None),
                Err(refusal) => Ok(Err(refusal.into())),
            }
        }
        (BlobChange::Delete(_), Some(_)) => {
            entry.update_usage(None, false)?;
            entry.delete()?;
            Ok(Ok(BlobOutcome::Deleted))
        }
        (BlobChange::Describe { .. } | BlobChange::Lease { .. } | BlobChange::Delete(_), None) => {
            Ok(Err(BlobRefusal::NotFound))
        }
    }
}

/// Checks the conditions of a change, and the deadlines of its files.
fn check_change(
    change: &BlobChange,
    existing: Option<&Blob>,
    clock: UnixMs,
) -> Result<(), BlobRefusal> {
    let current = existing.map(Blob::current);
    match change {
        BlobChange::Write(new) => new.conditions.check_write(current, clock)?,
        BlobChange::Stage { conditions, .. } => conditions.check_write(current, clock)?,
        BlobChange::Describe { conditions, .. }
        | BlobChange::Lease { conditions, .. }
        | BlobChange::Delete(conditions) => {
            conditions.check_write(Some(current.ok_or(BlobRefusal::NotFound)?), clock)?;
        }
        BlobChange::DropBlocks(_) => {}
    }
    if change.new_files().iter().any(|file| file.deadline() < clock) {
        return Err(BlobRefusal::DeadlinePassed);
    }
    Ok(())
}
