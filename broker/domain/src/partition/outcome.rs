//! The outcomes of commands.

use crate::HubError;
use crate::auth::Authority;
use crate::blob::{BlobOutcome, BlobRefusal};
use crate::c2d::Delivery;
use crate::device::{DeviceIdentity, ModuleIdentity};
use crate::document::Document;
use crate::ids::IdentityId;
use crate::partition::event_log::BatchPosition;
use crate::twin::TwinChange;

#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The events were stored.
    Events(BatchPosition),
    Device(Box<DeviceIdentity>),
    /// The record was deleted.
    Deleted,
    Module(Box<ModuleIdentity>),
    DeviceWithTwin(Box<DeviceIdentity>, Box<TwinChange>),
    ModuleWithTwin(Box<ModuleIdentity>, Box<TwinChange>),
    Authority(Box<Authority>),
    Document(Document),
    Twin(Box<TwinChange>),
    /// The message is in the queue and has this sequence number.
    Enqueued(u64),
    /// The locked messages, the oldest first. There may be fewer than lock tokens.
    Locked(Vec<Delivery>),
    /// The number of changed or removed messages or rows.
    Affected(u32),
    /// Rows of a job were changed.
    JobRows {
        changed: u32,
        /// The last row that was processed; `None` if there are no more rows.
        last: Option<IdentityId>,
    },
    /// The result of a [`Command::Blob`](super::Command::Blob).
    Blob(Result<BlobOutcome, BlobRefusal>),
    /// Success without a result.
    Done,
    /// A rule refused the command. Nothing has changed.
    Refused(HubError),
}
