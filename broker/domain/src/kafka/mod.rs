//! Consumer groups of Kafka clients, with the classic protocol (docs/features/kafka.md).
//!
//! The hub counts members and generations. One member, the *leader*, assigns the partitions:
//!
//! ```text
//! Empty -> PreparingRebalance (all join) -> CompletingRebalance (the leader assigns) -> Stable -> PreparingRebalance …
//! ```
//!
//! A client may get a result only after the [`GroupRecord`] is stored. A new coordinator then continues with the same
//! generation and assignments, and each request can be repeated.

mod group;
pub mod limits;
mod record;
mod request;
#[cfg(test)]
mod tests;

pub use group::{Group, Moment};
pub use record::{
    CommittedOffset, GroupPhase, GroupRecord, LogPartition, Member, MemberAssignment, MemberId,
    Offsets, Rebalance, RebalanceCause,
};
pub use request::{Caller, Generation, GroupError, Join, check_name};
