//! The split of a partition, which its leader carries out between the start of a term and the start of its scope. Nothing else can
//! change the records then, and for clients it is only a slow move of the leader.
//!
//! 1. It copies the records of the moving devices to the child. If that fails, or the term ends, the parent continues as it was.
//! 2. It commits the split in the parent. From here on, every leader of the parent completes it.
//! 3. The system leader changes the layout on all nodes. The moved devices continue in the child.
//! 4. It deletes their records in the parent. The other devices continue.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ironhub_api::commands::{RecordCopy, SplitStep};
use ironhub_api::requests::splits::{CopyRecords, EndSplit};
use ironhub_domain::HubError;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::Split;
use ironhub_domain::version::ClusterVersion;
use tokio::time::{Instant, sleep, timeout};

use super::calls::{LEADER_TIME, RETRY_PAUSE};
use crate::leader::context::PartitionContext;
use crate::leader::{Leader, run_blocking};
use crate::partition::reader::hub_error;
use crate::partition::split::{Chunk, RecordScan, inherit_gap, load_state};
use crate::partition::{Partition, records};

/// Steps that wait for their commit at the same time.
const STEPS_AT_ONCE: usize = 4;
/// Longest pause between two attempts to complete a split.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Copy)]
pub(in crate::leader) struct Splits<'a> {
    leader: &'a Leader,
}

impl Leader {
    pub(in crate::leader) fn splits(&self) -> Splits<'_> {
        Splits { leader: self }
    }
}

impl Splits<'_> {
    /// Ends the term of the parent, and plans the split for the next one.
    pub(super) fn begin(self, split: Split) -> Result<(), HubError> {
        let state = &self.leader.state;
        if state.layout().next_split() == Some(split) {
            let mut planned = state.planned_split.lock();
            *planned = Some((split, state.context_at(split.parent)?.partition().end_term()? + 1));
        }
        Ok(())
    }

    /// Returns when a partition has exactly the records that the layout gives it. The caller drops it at the end of the term.
    pub(super) async fn prepare_term(self, parent: &Partition, term: u64) {
        let began = Instant::now();
        let planned = self
            .leader
            .state
            .planned_split
            .lock()
            .take_if(|(split, _)| split.parent == parent.id());
        let mut copied = None;
        if let Some((split, _)) = planned.filter(|(_, planned)| *planned == term) {
            match self.copy(split, term).await {
                Ok(()) => copied = Some(split),
                Err(error) => self.report_failure(split, &error),
            }
        }
        while let Err(error) = self.complete(parent, copied).await {
            if began.elapsed() > LEADER_TIME {
                tracing::error!(partition = %parent.id(), %error, "the devices of this partition wait for the end of its split");
            }
            sleep((began.elapsed() / 10).clamp(RETRY_PAUSE, RETRY_PAUSE_MAX)).await;
        }
        if let Some(split) = copied {
            let milliseconds = began.elapsed().as_millis() as u64;
            tracing::info!(partition = %split.parent, new = %split.child(), milliseconds, "partition split");
        }
    }

    fn report_failure(self, split: Split, error: &HubError) {
        tracing::warn!(partition = %split.parent, %error, "failed to split a partition; it will be retried");
        let (leader, failure) = (self.leader.clone(), Some(error.to_string()));
        // Only the status needs it, so the devices do not wait.
        tokio::spawn(async move { leader.call(EndSplit { split, failure }).await });
    }

    async fn copy(self, split: Split, term: u64) -> Result<(), HubError> {
        let child = split.child();
        let send = |chunk: Chunk| self.send(child, chunk.into_copy(child, term));
        let scan = self.for_each_chunk(RecordScan::new(split, child), send).await?;
        let mut rows = scan.into_counters();
        let state = &self.leader.state;
        if state.partition(split.parent).cluster_version() >= ClusterVersion::V0_3 {
            rows.extend(inherit_gap(state.store(), split).map_err(hub_error)?);
        }
        self.send(child, RecordCopy { term, range: None, rows }).await
    }

    async fn send(self, child: PartitionId, copy: RecordCopy) -> Result<(), HubError> {
        let attempts = async {
            loop {
                match self.leader.call(CopyRecords { child, copy: copy.clone() }).await {
                    Err(HubError::Busy | HubError::OutcomeUnknown) => sleep(RETRY_PAUSE).await,
                    result => return result,
                }
            }
        };
        timeout(LEADER_TIME / 2, attempts)
            .await
            .unwrap_or(Err(HubError::NoLeader { partition: child }))
    }

    pub(super) async fn store_copy(
        self,
        child: PartitionId,
        copy: RecordCopy,
    ) -> Result<(), HubError> {
        let context = self.leader.state.context_at(child)?;
        // An active partition takes records only if it was recovered without any.
        if child.exists(self.leader.partition_count())
            && (context.read(load_state)?.is_copied || context.read(records::counts)?.devices > 0)
        {
            return Ok(());
        }
        commit(context.partition(), SplitStep::Copy(copy)).await
    }

    /// Steps 2 to 4, as far as they are due.
    async fn complete(self, parent: &Partition, copied: Option<Split>) -> Result<(), HubError> {
        let state = &self.leader.state;
        let layout = state.facts().layout.load_full();
        let load = || load_state(state.store(), parent.id()).map_err(hub_error);
        // The layout is ahead if the parent was recovered from an old copy.
        let due = copied
            .or(layout.splits_of(parent.id()).take_while(|split| layout.includes(*split)).last());
        if let Some(split @ Split { modulus, .. }) = due
            && load()?.modulus < modulus
        {
            if copied.is_none() {
                // The child may be as old, and then these are the only records.
                self.copy(split, parent.led_term().ok_or_else(|| parent.no_leader())?).await?;
            }
            commit(parent, SplitStep::Commit { modulus }).await?;
        }
        let stored = load()?;
        let split = Split { parent: parent.id(), modulus: stored.modulus };
        if stored.is_deleting || stored.modulus > 0 && !layout.includes(split) {
            self.leader.call(EndSplit { split, failure: None }).await?;
            state.wait_for_layout(|layout| layout.includes(split)).await;
        }
        if stored.is_deleting {
            let delete = |Chunk { others: keys, .. }| async {
                if keys.is_empty() {
                    Ok(())
                } else {
                    commit(parent, SplitStep::Delete { keys }).await
                }
            };
            let scan = self.for_each_chunk(RecordScan::new(split, split.parent), delete).await?;
            commit(parent, SplitStep::Finish { counters: scan.into_counters() }).await?;
        }
        Ok(())
    }

    async fn for_each_chunk<F: Future<Output = Result<(), HubError>>>(
        self,
        mut scan: RecordScan,
        step: impl Fn(Chunk) -> F,
    ) -> Result<RecordScan, HubError> {
        let mut running = FuturesUnordered::<F>::new();
        loop {
            let store = self.leader.state.shared_store();
            let chunk;
            let mut reading = std::pin::pin!(run_blocking(move || (scan.read(&*store), scan)));
            (chunk, scan) = loop {
                tokio::select! {
                    read = &mut reading => break read?,
                    Some(result) = running.next() => result?,
                }
            };
            let Some(chunk) = chunk.map_err(hub_error)? else { break };
            running.push(step(chunk));
            if running.len() == STEPS_AT_ONCE {
                running.next().await.transpose()?;
            }
        }
        while running.next().await.transpose()?.is_some() {}
        Ok(scan)
    }

    /// A partition that was recovered from an old copy may have begun its term before this node had the current layout.
    pub(super) async fn end_outdated_term(self, context: &PartitionContext) {
        self.leader.state.wait_for_layout(|_| context.is_outdated()).await;
        while context.partition().end_term() == Err(HubError::Busy) {
            sleep(RETRY_PAUSE).await;
        }
    }
}

async fn commit(partition: &Partition, step: SplitStep) -> Result<(), HubError> {
    partition.commit(step.encode()).await.map(drop)
}
