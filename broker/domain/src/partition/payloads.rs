//! The data of the commands that are too large for a variant of [`Command`](super::Command).

use crate::c2d::C2dMessage;
use crate::configuration::Assignments;
use crate::ids::IdentityId;
use crate::limits::TwinLimits;
use crate::registry::{IfMatch, PutDevice, PutModule, TwinImport};
use crate::time::{HubTime, UnixMs};
use crate::twin::{Object, PatchNumber, TwinUpdate};

/// Creates or updates an identity and its twin.
#[derive(Clone, Debug, PartialEq)]
pub struct PutWithTwin {
    pub identity: IdentityPut,
    /// The new twin. Its precondition applies only if the identity existed before.
    pub twin: TwinImport,
    pub limits: TwinLimits,
}

/// Creates or updates a device or a module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IdentityPut {
    Device(PutDevice),
    Module(PutModule),
}

/// A change of the tags or desired properties.
#[derive(Clone, Debug, PartialEq)]
pub struct UpdateTwin {
    pub identity: IdentityId,
    pub update: TwinUpdate,
    /// The new state of all configurations. Only if configurations cause this change.
    pub assigned: Option<Assignments>,
    pub precondition: IfMatch,
    pub limits: TwinLimits,
    pub now: UnixMs,
}

#[derive(Clone, Debug, PartialEq)]
pub struct PatchReported {
    pub identity: IdentityId,
    /// A JSON merge patch.
    pub patch: Object,
    /// The required `$version` of the reported properties.
    pub if_version: Option<u64>,
    /// Set if the session may send the patch again, to another leader.
    pub number: Option<PatchNumber>,
    pub limits: TwinLimits,
    pub now: UnixMs,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EnqueueC2d {
    /// The receiver.
    pub identity: IdentityId,
    pub message: C2dMessage,
    /// The time at which the message expires: set by the sender, or the default TTL.
    pub expires: UnixMs,
    pub now: HubTime,
}
