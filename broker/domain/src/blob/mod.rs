//! Containers and blobs of the hub's own storage, which are replicated.
//!
//! A container and its blobs belong to one partition. [`apply()`] decides there whether a change meets its
//! [`Conditions`] and the [`lease`] of the blob. The content of a small blob, such as the checkpoint of an event processor,
//! is part of the state. A larger blob is a list of [`file`]s.

pub mod apply;
pub mod command;
pub mod conditions;
mod content;
pub mod file;
pub mod lease;
pub mod memory;
pub mod record;
#[cfg(test)]
mod tests;

pub use apply::{BlobRecords, apply};
pub use command::{
    BlobAction, BlobChange, BlobCommand, BlobOutcome, BlobRefusal, BlockOrigin, ContentSource,
    NewContent, Stamp,
};
pub use conditions::{Claim, Conditions, Current};
pub use file::{FileChange, FileId, FileRecord};
pub use record::{
    Blob, Container, ContainerId, Content, HeaderChange, Segment, StagedBlock, Staging, Usage,
};
