//! State that the device actors share with each other and with the rest of the leader: [`NodeFacts`] for the whole node, and
//! a [`PartitionContext`] for each partition. Nothing here knows about actors.

mod append;
mod configurations;
mod configured_twins;
mod deferred_presences;
mod disk_share;
mod facts;
mod gateway_changes;
mod identity_with_twin;
mod in_flight;
mod lease;
mod partition;
mod provisioning;
mod recent_activity;
mod resumes;
mod rounds;
mod routes;
mod table_keys;
mod taps;
mod twin_turns;

pub(super) use append::EventContext;
pub(super) use configurations::Configurations;
pub(super) use configured_twins::to_twin_update;
pub(super) use deferred_presences::PresenceUpdate;
pub(crate) use disk_share::{CHANGE_BYTES, DiskShares, WrittenBytes};
pub(crate) use facts::{NodeCondition, NodeFacts};
pub(super) use gateway_changes::GatewayChange;
pub(crate) use in_flight::{Admission, Budget, counted_bytes};
pub(crate) use lease::LEASE_TIME;
pub(crate) use partition::PartitionContext;
pub(super) use partition::unexpected_outcome;
pub(super) use recent_activity::UnsavedActivity;
pub(crate) use rounds::UsedShare;
pub(super) use routes::Routes;
pub(crate) use table_keys::reserve_table_keys;
pub(super) use taps::{Activity, Note, Tap, Telemetry};
pub(super) use twin_turns::Turn;
