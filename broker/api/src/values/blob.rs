//! Containers and blobs of the hub's own storage.

use std::collections::BTreeMap;

use bytes::Bytes;
use ironhub_domain::blob::lease::{Action, Lease, LeaseError};
use ironhub_domain::blob::{
    Blob, BlobAction, BlobChange, BlobCommand, BlobOutcome, BlobRefusal, BlockOrigin, Claim,
    Conditions, Container, ContainerId, Content, ContentSource, FileChange, FileId, FileRecord,
    HeaderChange, NewContent, Segment, StagedBlock, Staging, Stamp, Usage,
};
use ironhub_domain::time::UnixMs;

use crate::wire::{Fields, Fixed32, Format, Inline, Malformed, Member, Required, Schema, Zigzag};

message!(ContainerId { 1 name, 2 number as Fixed32 });
message!(Container { 1 id as Inline, 3 etag, 4 modified, 5 metadata });
message!(Usage { 1 blobs, 2 bytes });
message!(Lease { 1 id, 2 seconds, 3 until, 4 broken });
message!(Blob {
    1 etag, 2 created, 3 modified, 4 md5, 5 headers, 6 lease, 7 bytes, 8 content_tag,
    10 segments
});
through!(FileId, [u8; 20], |id| id.0, |bytes| Ok(FileId(bytes)));
message!(FileRecord { 1 bytes, 2 owner });
message!(Content { 1 inline, 2 segments });
choice!(FileChange { 1 Added(id), 2 Released(id) });
message!(Segment { 1 file, 2 bytes, 3 block, 4 is_superseded });
message!(StagedBlock { 1 segment as Required, 2 expires });
message!(Staging { 1 blocks, 2 bytes, 3 id_bytes, 4 expires });
names!(BlockOrigin { 0 Latest, 1 Uncommitted, 2 Committed });

choice!(BlobOutcome { 1 Container(container), 2 Blob(blob), 3 Staged, 4 Deleted, 5 Remaining });
choice!(BlobRefusal {
    1 ContainerNotFound, 2 ContainerExists, 3 NotFound, 4 AlreadyExists, 5 ConditionNotMet,
    6 NotModified, 7 Lease(error), 8 NoRoom, 9 UnknownBlock, 10 BlockIdLength, 11 TooManyBlocks,
    12 DeadlinePassed
});
names!(LeaseError {
    1 Present, 2 Mismatch, 3 Absent, 4 Broken, 5 IdMissing, 6 IdMismatch, 7 NotLeased, 8 Lost
});

message!(Stamp { 1 now, 2 lease_clock });
message!(BlobCommand { 1 container as Inline, 3 stamp as Inline, 5 action as Inline });
choice!(Action {
    1 Acquire(1 id, 2 seconds), 2 Renew(..id), 3 Change(1 id, 2 new_id), 4 Release(..id),
    5 Break(seconds)
});
message!(Conditions {
    1 matches, 2 none_matches, 3 modified_since as Zigzag, 4 unmodified_since as Zigzag,
    5 must_be_new, 6 claim as FlagAndId
});

/// Two fields: whether the lease is checked, and the lease id of the request.
struct FlagAndId;

impl Format<Option<Claim>> for FlagAndId {
    fn put(claim: &Option<Claim>, number: u32, out: &mut Vec<u8>) {
        if let Some(Claim(id)) = claim {
            true.put(number, out);
            id.put(number + 1, out);
        }
    }

    fn take(number: u32, fields: &Fields) -> Result<Option<Claim>, Malformed> {
        let id = Member::take(number + 1, fields)?;
        Ok(<bool as Member>::take(number, fields)?.then_some(Claim(id)))
    }

    fn describe(number: u32, name: &str, schema: &mut Schema) {
        schema.add_field("bool", name, number);
        schema.add_field("optional string", "lease_id", number + 1);
    }
}

type Headers = BTreeMap<String, String>;

/// A [`BlobAction`] with the blob and the conditions beside the change, not in its variants.
struct FlatAction {
    blob: String,
    conditions: Option<Conditions>,
    change: Change,
}
message!(FlatAction { 1 blob, 2 conditions, 3 change as Inline });
through!(message BlobAction, FlatAction, flatten, unflatten);

enum Change {
    Create { etag: String, metadata: Headers },
    SetMetadata { etag: String, metadata: Headers },
    DeleteContainer,
    Clear,
    Write { etag: String, headers: Headers, md5: Option<String>, content: Bytes },
    SetBlobMetadata { etag: String, headers: Headers },
    SetBlobProperties { etag: String, headers: Headers, md5: Option<String> },
    Lease(Action),
    DeleteBlob,
    WriteFiles { etag: String, headers: Headers, md5: Option<String>, segments: Vec<Segment> },
    Commit { etag: String, headers: Headers, md5: Option<String>, list: Vec<(BlockOrigin, Bytes)> },
    Stage(StagedBlock),
    DropBlocks(UnixMs),
}
choice!(Change {
    1 Create { 1 etag, 2 metadata },
    2 SetMetadata { 1 etag, 2 metadata },
    3 DeleteContainer,
    4 Clear,
    5 Write { 1 etag, 2 headers, 3 md5, 4 content },
    8 SetBlobMetadata { 1 etag, 2 headers },
    9 SetBlobProperties { 1 etag, 2 headers, 3 md5 },
    10 Lease(..action),
    11 DeleteBlob,
    12 WriteFiles { 1 etag, 2 headers, 3 md5, 4 segments },
    13 Commit { 1 etag, 2 headers, 3 md5, 4 list },
    14 Stage(..block),
    15 DropBlocks(expired)
});

fn flatten(action: &BlobAction) -> FlatAction {
    let mut blob = String::new();
    let (conditions, change) = match action.clone() {
        BlobAction::Create { etag, metadata } => (None, Change::Create { etag, metadata }),
        BlobAction::SetMetadata { etag, metadata, conditions } => {
            (Some(conditions), Change::SetMetadata { etag, metadata })
        }
        BlobAction::Delete(conditions) => (Some(conditions), Change::DeleteContainer),
        BlobAction::Clear => (None, Change::Clear),
        BlobAction::Blob { name, change } => {
            blob = name;
            flatten_change(change)
        }
    };
    FlatAction { blob, conditions, change }
}

fn flatten_change(change: BlobChange) -> (Option<Conditions>, Change) {
    match change {
        BlobChange::Write(new) => {
            let NewContent { etag, headers, md5, content, conditions } = *new;
            let change = match content {
                ContentSource::Inline(content) => Change::Write { etag, headers, md5, content },
                ContentSource::Files(segments) => {
                    Change::WriteFiles { etag, headers, md5, segments }
                }
                ContentSource::Blocks(list) => Change::Commit { etag, headers, md5, list },
            };
            (Some(conditions), change)
        }
        BlobChange::Stage { block, conditions } => (Some(conditions), Change::Stage(block)),
        BlobChange::DropBlocks(expired) => (None, Change::DropBlocks(expired)),
        BlobChange::Describe { headers: HeaderChange::Metadata(headers), etag, conditions } => {
            (Some(conditions), Change::SetBlobMetadata { etag, headers })
        }
        BlobChange::Describe {
            headers: HeaderChange::Properties(headers, md5),
            etag,
            conditions,
        } => (Some(conditions), Change::SetBlobProperties { etag, headers, md5 }),
        BlobChange::Lease { action, conditions } => (Some(conditions), Change::Lease(action)),
        BlobChange::Delete(conditions) => (Some(conditions), Change::DeleteBlob),
    }
}

fn unflatten(action: FlatAction) -> Result<BlobAction, Malformed> {
    let conditions = action.conditions.ok_or_else(|| Malformed::new("no conditions"));
    let change = match action.change {
        Change::Create { etag, metadata } => return Ok(BlobAction::Create { etag, metadata }),
        Change::SetMetadata { etag, metadata } => {
            return Ok(BlobAction::SetMetadata { etag, metadata, conditions: conditions? });
        }
        Change::DeleteContainer => return conditions.map(BlobAction::Delete),
        Change::Clear => return Ok(BlobAction::Clear),
        Change::Write { etag, headers, md5, content } => {
            to_write(etag, headers, md5, ContentSource::Inline(content), conditions?)
        }
        Change::WriteFiles { etag, headers, md5, segments } => {
            to_write(etag, headers, md5, ContentSource::Files(segments), conditions?)
        }
        Change::Commit { etag, headers, md5, list } => {
            to_write(etag, headers, md5, ContentSource::Blocks(list), conditions?)
        }
        Change::Stage(block) => BlobChange::Stage { block, conditions: conditions? },
        Change::DropBlocks(expired) => BlobChange::DropBlocks(expired),
        Change::SetBlobMetadata { etag, headers } => {
            let headers = HeaderChange::Metadata(headers);
            BlobChange::Describe { headers, etag, conditions: conditions? }
        }
        Change::SetBlobProperties { etag, headers, md5 } => {
            let headers = HeaderChange::Properties(headers, md5);
            BlobChange::Describe { headers, etag, conditions: conditions? }
        }
        Change::Lease(action) => BlobChange::Lease { action, conditions: conditions? },
        Change::DeleteBlob => BlobChange::Delete(conditions?),
    };
    Ok(BlobAction::Blob { name: action.blob, change })
}

fn to_write(
    etag: String,
    headers: Headers,
    md5: Option<String>,
    content: ContentSource,
    conditions: Conditions,
) -> BlobChange {
    BlobChange::Write(Box::new(NewContent { etag, headers, md5, content, conditions }))
}
