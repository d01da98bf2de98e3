//! Describes the moves of replicas for the operator.

use std::collections::BTreeMap;

use ironhub_api::replies::cluster::{MoveCause, MoveState, MoveStatus, Moves};
use ironhub_cluster::placement::{self, Obstacle, ReplicaMove};

use crate::node::replicas::placement::find_successor;
use crate::node::replicas::survey::Survey;

/// The time of a move apart from the copy of its data, in milliseconds. Several small moves run at the same time.
const STEPS_MS: u64 = 500;

pub(crate) fn describe(
    survey: &Survey<'_>,
    planned: &[ReplicaMove],
    bytes_per_second: u64,
) -> Moves {
    let replicas = Vec::from_iter(planned.iter().map(|planned| describe_move(survey, planned)));
    let mut milliseconds: BTreeMap<_, u64> = BTreeMap::new();
    for MoveStatus { to, bytes, copied_bytes, .. } in &replicas {
        *milliseconds.entry(*to).or_default() +=
            STEPS_MS + (bytes - copied_bytes) / (bytes_per_second / 1000).max(1);
    }
    let remaining_seconds = milliseconds.into_values().max().unwrap_or(0).div_ceil(1000);
    Moves { paused: survey.membership.are_moves_paused, remaining_seconds, replicas }
}

fn describe_move(survey: &Survey<'_>, planned: &ReplicaMove) -> MoveStatus {
    let partition = &survey.partitions[planned.partition + 1];
    let bytes = partition.lead().map_or(0, |(_, lead)| lead.bytes);
    let target = planned.to.and_then(|to| partition.replicas.get(&to));
    // The leader cannot remove itself. This matters only when the copy is complete.
    let staying =
        Vec::from_iter(partition.voters().into_iter().filter(|node| *node != planned.from));
    let lacks_successor = partition.leader() == Some(planned.from)
        && target.is_some_and(|replica| replica.applied > 0)
        && find_successor(survey, partition, &staying).is_none();
    let obstacle = planned.obstacle.or(lacks_successor.then_some(Obstacle::NoSuccessor));
    MoveStatus {
        partition: partition.id,
        from: planned.from,
        to: planned.to,
        cause: match planned.cause {
            placement::MoveCause::Repair => MoveCause::Repair,
            placement::MoveCause::Removal => MoveCause::Removal,
            placement::MoveCause::Spread => MoveCause::Spread,
            placement::MoveCause::Balance => MoveCause::Balance,
        },
        state: match obstacle {
            None => MoveState::Running,
            Some(Obstacle::Queued | Obstacle::Settling) => MoveState::Queued,
            Some(
                Obstacle::NoTarget
                | Obstacle::NoLeader
                | Obstacle::NoSuccessor
                | Obstacle::NodeDown(_)
                | Obstacle::Paused,
            ) => MoveState::Blocked,
        },
        reason: obstacle.map(|obstacle| obstacle.to_string()).unwrap_or_default(),
        bytes,
        copied_bytes: target.map_or(0, |replica| replica.fetched_bytes.min(bytes)),
    }
}
