//! Containers and small blobs of the hub's own storage.

use std::collections::BTreeMap;

use bytes::Bytes;
use ironhub_domain::blob::lease::{Action, Lease};
use ironhub_domain::blob::{
    Blob, BlobAction, BlobChange, BlobCommand, Block, Claim, Conditions, Container, ContainerId,
    HeaderChange, NewContent, Stamp, Usage,
};

use crate::wire::{Fields, Fixed32, Format, Inline, Malformed, Member, Required, Schema, Zigzag};

message!(ContainerId { 1 name, 2 number as Fixed32 });
message!(Container { 1 id as Inline, 3 etag, 4 modified, 5 metadata });
message!(Usage { 1 blobs, 2 bytes });
message!(Lease { 1 id, 2 seconds, 3 until, 4 broken });
message!(Block { 1 id, 2 bytes });
message!(Blob {
    1 etag, 2 created, 3 modified, 4 md5, 5 headers, 6 lease, 7 bytes, 8 content_tag, 9 blocks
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
    Place { blob: Box<Blob>, content: Bytes },
    Remove,
    SetBlobMetadata { etag: String, headers: Headers },
    SetBlobProperties { etag: String, headers: Headers, md5: Option<String> },
    Lease(Action),
    DeleteBlob,
}
choice!(Change {
    1 Create { 1 etag, 2 metadata },
    2 SetMetadata { 1 etag, 2 metadata },
    3 DeleteContainer,
    4 Clear,
    5 Write { 1 etag, 2 headers, 3 md5, 4 content },
    6 Place { 1 blob as Required, 2 content },
    7 Remove,
    8 SetBlobMetadata { 1 etag, 2 headers },
    9 SetBlobProperties { 1 etag, 2 headers, 3 md5 },
    10 Lease(..action),
    11 DeleteBlob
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
            (Some(conditions), Change::Write { etag, headers, md5, content })
        }
        BlobChange::Place { blob, content } => (None, Change::Place { blob, content }),
        BlobChange::Remove => (None, Change::Remove),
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
            let conditions = conditions?;
            BlobChange::Write(Box::new(NewContent { etag, headers, md5, content, conditions }))
        }
        Change::Place { blob, content } => BlobChange::Place { blob, content },
        Change::Remove => BlobChange::Remove,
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
