//! Creates the Raft groups of a doubling. The system leader starts each as its only voter, and the [planner](super::planner) gives it
//! its replicas.
//!
//! The groups have no data until all of them are complete. So if one loses its only voter before, all begin again, in a higher term.

use std::time::{Duration, Instant};

use ironhub_cluster::partition::ORPHAN_TERM_GAP;
use ironhub_cluster::placement::REPLICAS;
use ironhub_domain::HubError;
use ironhub_domain::partition::{DoublingPhase, PartitionLayout};

use super::survey::{PartitionSurvey, Survey};
use super::table::PlacementTable;
use crate::node::cluster::Cluster;

/// Time for which a new partition may lack a leader, multiplied by the number of attempts.
const LEADER_TIME: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Founder {
    /// The number of new partitions without a leader, and the time since which it is the same.
    missing: Option<(usize, Instant)>,
}

impl Founder {
    /// Call it in each round of the system leader.
    pub(crate) async fn step(
        &mut self,
        cluster: &Cluster,
        survey: &Survey<'_>,
        table: &PlacementTable,
        layout: &PartitionLayout,
    ) -> anyhow::Result<()> {
        let (Some(DoublingPhase::Creating), Some(&term)) =
            (layout.phase(), layout.first_terms.last())
        else {
            return Ok(());
        };
        let new = &survey.partitions[1..][layout.active as usize..layout.total() as usize];
        let is_led = |partition: &PartitionSurvey<'_>| {
            partition.newest().is_some_and(|newest| newest.lead.is_some() && newest.term >= term)
        };
        let missing = new.iter().filter(|partition| !is_led(partition)).count();
        self.missing.take_if(|(known, _)| *known != missing);
        let (_, since) = *self.missing.get_or_insert((missing, Instant::now()));
        let attempts = term.div_ceil(ORPHAN_TERM_GAP);

        let mut next = layout.clone();
        if missing == 0 && new.iter().all(|partition| is_placed(survey, table, partition)) {
            next.doubling.iter_mut().for_each(|doubling| doubling.phase = DoublingPhase::Waiting);
            store(cluster, layout, next).await?;
        } else if missing > 0 && since.elapsed() >= LEADER_TIME * attempts as u32 {
            // The system partition was recovered from an older copy, and these partitions may have devices.
            let is_unknown = |partition: &PartitionSurvey<'_>| {
                partition.replicas.iter().any(|(_, replica)| !replica.empty)
            };
            anyhow::ensure!(
                attempts > 0 || !new.iter().any(is_unknown),
                "they exist already, but not all have a leader"
            );
            self.missing = None;
            let term = attempts * ORPHAN_TERM_GAP + 1;
            next.first_terms.pop();
            next.first_terms.push(term);
            store(cluster, layout, next).await?;
            let serial = cluster.members().assign_serial().await?;
            new.iter().try_for_each(|partition| {
                cluster.replicas().bootstrap(partition.id, serial, term)
            })?;
        }
        Ok(())
    }
}

fn is_placed(survey: &Survey<'_>, table: &PlacementTable, partition: &PartitionSurvey<'_>) -> bool {
    let wanted = table.wanted(partition.id);
    !survey.membership.is_replicated
        || wanted.len() == REPLICAS
            && partition.voters().iter().eq(wanted)
            && partition.lead().is_some_and(|(_, lead)| !lead.is_changing)
}

/// Fails if the layout has changed since the decision.
async fn store(
    cluster: &Cluster,
    before: &PartitionLayout,
    next: PartitionLayout,
) -> Result<(), HubError> {
    let leader = cluster.hub().link_entry.leader()?.as_system_leader().ok_or(HubError::Busy)?;
    let replace = |layout: &mut PartitionLayout| {
        if std::mem::replace(layout, next) == *before { Ok(()) } else { Err(HubError::Busy) }
    };
    leader.system_records().change_layout(replace).await
}
