//! Applies the commands for containers and small blobs.

use bytes::Bytes;

use super::command::{
    BlobAction, BlobChange, BlobCommand, BlobOutcome, BlobRefusal, NewContent, Stamp,
};
use super::conditions::Conditions;
use super::lease;
use super::record::{Blob, Container, ContainerId, SMALL_BLOBS_BYTES_MAX, SMALL_BLOBS_MAX, Usage};
use crate::time::UnixMs;

/// Precision of the stored lease clock, in milliseconds. A leader change can prolong leases by this time, and the clock
/// is not written with every command.
const CLOCK_STEP_MS: u64 = 1000;
/// Most blobs that one command deletes from a deleted container, so that other commands do not wait long.
const CLEARED_MAX: usize = 500;

/// The records of containers and small blobs in a partition, including the changes of the command that is being applied.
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
    /// Deletes up to `max` blobs of a deleted container. Returns false when there are no more, and then forgets the
    /// container.
    fn clear_container(&mut self, id: &ContainerId, max: usize) -> Result<bool, Self::Error>;
    /// The size of a container's blobs.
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
        content: Option<Bytes>,
    );
    /// Deletes a blob with its content.
    fn delete_blob(&mut self, container: &ContainerId, name: &str);
}

type ApplyResult<E> = Result<Result<BlobOutcome, BlobRefusal>, E>;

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
        BlobAction::Delete(conditions) => check_container(current, &conditions, stamp).map(|()| {
            records.delete_container(&id);
            BlobOutcome::Deleted
        }),
        BlobAction::Clear if current.is_some() => Err(BlobRefusal::ContainerExists),
        BlobAction::Clear => {
            let has_more = records.clear_container(&id, CLEARED_MAX)?;
            Ok(if has_more { BlobOutcome::Remaining } else { BlobOutcome::Deleted })
        }
        BlobAction::Blob { name, change } => {
            match check_container(current, &Conditions::default(), stamp) {
                Ok(()) => return change_blob(&id, &name, change, stamp, records),
                Err(refusal) => Err(refusal),
            }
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

fn change_blob<R: BlobRecords + ?Sized>(
    id: &ContainerId,
    name: &str,
    change: BlobChange,
    stamp: Stamp,
    records: &mut R,
) -> ApplyResult<R::Error> {
    let existing = records.blob(id, name)?;
    let current = existing.as_ref().map(Blob::current);
    let clock = stamp.lease_clock;
    let conditions = match &change {
        BlobChange::Write(new) => Some(&new.conditions),
        BlobChange::Describe { conditions, .. }
        | BlobChange::Lease { conditions, .. }
        | BlobChange::Delete(conditions) => {
            if existing.is_none() {
                return Ok(Err(BlobRefusal::NotFound));
            }
            Some(conditions)
        }
        BlobChange::Place { .. } | BlobChange::Remove => None,
    };
    if let Some(Err(refusal)) = conditions.map(|conditions| conditions.check_write(current, clock))
    {
        return Ok(Err(refusal));
    }
    let (blob, content) = match (change, &existing) {
        (BlobChange::Write(new), _) => {
            let (blob, content) = write_blob(*new, existing.as_ref(), stamp);
            (blob, Some(content))
        }
        (BlobChange::Place { blob, content }, _) => (*blob, Some(content)),
        (BlobChange::Describe { headers, etag, .. }, Some(existing)) => {
            let mut blob = existing.clone();
            headers.apply(&mut blob.headers, &mut blob.md5);
            blob.lease = lease::after_write(blob.lease.as_ref(), clock);
            (Blob { etag, modified: stamp.now, ..blob }, None)
        }
        (BlobChange::Lease { action, .. }, Some(existing)) => {
            match lease::act(existing.lease.clone(), action, clock) {
                Ok(lease) => (Blob { lease, ..existing.clone() }, None),
                Err(refusal) => return Ok(Err(refusal.into())),
            }
        }
        (_, Some(existing)) => {
            let usage = update_usage(records.usage(id)?, Some(existing), None, name);
            records.put_usage(id, usage);
            records.delete_blob(id, name);
            return Ok(Ok(BlobOutcome::Deleted));
        }
        (_, None) => return Ok(Ok(BlobOutcome::Deleted)),
    };
    let before = records.usage(id)?;
    let usage = update_usage(before, existing.as_ref(), Some(&blob), name);
    let too_many = usage.blobs > SMALL_BLOBS_MAX && usage.blobs > before.blobs;
    let too_large = usage.bytes > SMALL_BLOBS_BYTES_MAX && usage.bytes > before.bytes;
    // Headers are always accepted: the blob has its place already, and they are short.
    if content.is_some() && (too_many || too_large) {
        return Ok(Err(BlobRefusal::NoRoom));
    }
    if usage != before {
        records.put_usage(id, usage);
    }
    records.put_blob(id, name, &blob, content);
    Ok(Ok(BlobOutcome::Blob(Box::new(blob))))
}

/// The blob after a write. It keeps the creation time and an active lease.
fn write_blob(new: NewContent, existing: Option<&Blob>, stamp: Stamp) -> (Blob, Bytes) {
    let lease = existing.and_then(|existing| existing.lease.as_ref());
    let blob = Blob {
        created: existing.map_or(stamp.now, |existing| existing.created),
        modified: stamp.now,
        md5: new.md5,
        headers: new.headers,
        lease: lease::after_write(lease, stamp.lease_clock),
        // Proposers limit the content to far less than 4 GiB.
        bytes: new.content.len() as u32,
        content_tag: new.etag.clone(),
        etag: new.etag,
        blocks: Vec::new(),
    };
    (blob, new.content)
}

/// The usage after `old` was replaced by `new`.
fn update_usage(mut usage: Usage, old: Option<&Blob>, new: Option<&Blob>, name: &str) -> Usage {
    if let Some(new) = new {
        usage.blobs += 1;
        usage.bytes += new.size(name);
    }
    if let Some(old) = old {
        usage.blobs = usage.blobs.saturating_sub(1);
        usage.bytes = usage.bytes.saturating_sub(old.size(name));
    }
    usage
}
