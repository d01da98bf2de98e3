//! Leads a doubling through its phases. Its whole state is the layout, so the next system leader continues it.
//!
//! `node/replicas/founder.rs` creates the new partitions, and `leader/dispatch/splits.rs` moves the devices.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ironhub_api::requests::inspection::GetPositions;
use ironhub_api::requests::splits::{AwaitSessions, BeginSplit};
use ironhub_api::wire;
use ironhub_domain::HubError;
use ironhub_domain::document::DocumentKind;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::{
    Doubling, DoublingPhase, PartitionLayout, Split, UnreadPartitions,
};
use ironhub_domain::registry::{IfMatch, PutMode};
use ironhub_domain::version::ClusterVersion;
use tokio::time::{sleep, timeout};

use super::{SystemRecords, stored_settings};
use crate::partition::reader::hub_error;
use crate::partition::records;

/// Interval between two looks at the consumers.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// Time for which all consumer groups must be complete.
const STEADY_TIME: Duration = Duration::from_secs(1);
/// The same if a node is down, this one has just begun to lead, or a group has left. Consumers may then be between two connections.
const RECONNECT_TIME: Duration = Duration::from_secs(15);
/// Time for which a doubling waits for a consumer group without receivers. Some SDKs find new partitions only at their start.
const RESTART_TIME: Duration = Duration::from_secs(60);
/// Longest pause after a failed attempt, each of which interrupts the parent.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(60);

impl SystemRecords<'_> {
    /// Changes the layout. It is in force on all nodes when this function returns, also if it was changed before.
    pub(crate) async fn change_layout(
        self,
        change: impl FnOnce(&mut PartitionLayout) -> Result<(), HubError>,
    ) -> Result<(), HubError> {
        let _turn = self.leader.system()?.layout.lock().await;
        let (before, etag) =
            records::layout(self.leader.state.store()).map_err(hub_error)?.ok_or(HubError::Busy)?;
        let mut layout = before.clone();
        change(&mut layout)?;
        if layout == before {
            return self.leader.spread_facts().await;
        }
        let mode = etag.map_or(PutMode::Create, |etag| PutMode::Update(IfMatch::Tags(vec![etag])));
        self.put_document(
            DocumentKind::Layout,
            records::LAYOUT_ID,
            wire::encode(&layout).into(),
            mode,
        )
        .await?;
        if layout.phase() != before.phase() {
            let partitions = layout.total();
            match layout.phase() {
                Some(phase) => tracing::info!(partitions, ?phase, "doubling the partitions"),
                None => tracing::info!(partitions, "the partitions are doubled"),
            }
        }
        Ok(())
    }

    async fn change_doubling(self, change: impl FnOnce(&mut Doubling)) -> Result<(), HubError> {
        self.change_layout(|layout| layout.doubling.as_mut().map(change).ok_or(HubError::Busy))
            .await
    }

    pub(in crate::leader) async fn end_split(
        self,
        split: Split,
        failure: Option<String>,
    ) -> Result<(), HubError> {
        self.change_layout(|layout| {
            if layout.next_split() == Some(split) && let Some(doubling) = &mut layout.doubling {
                layout.active += u32::from(failure.is_none());
                doubling.failure = failure.unwrap_or_default();
            } else if !layout.includes(split) {
                return Err(HubError::InvalidArgument(format!(
                    "the system partition was recovered from an older copy; run `ironhub partition double --force --to {}`",
                    split.modulus
                )));
            }
            Ok(())
        })
        .await
    }

    /// Carries out each doubling, until dropped.
    pub(in crate::leader) async fn follow_doublings(self) {
        let state = &self.leader.state;
        let mut is_interrupted = state.layout().doubling.is_some();
        let mut pause = CHECK_EVERY;
        loop {
            state.wait_for_layout(|layout| layout.doubling.is_some()).await;
            let layout = state.facts().layout.load_full();
            let result = match (layout.phase(), layout.next_split()) {
                (_, Some(split)) => self.split(split).await,
                (Some(DoublingPhase::Splitting), None) => self.finish(layout.total()).await,
                _ => self.wait_for_consumers(is_interrupted).await,
            };
            is_interrupted = result.is_err();
            pause = match &result {
                Err(HubError::OutcomeUnknown) => (2 * pause).min(RETRY_PAUSE_MAX),
                _ => CHECK_EVERY,
            };
            if let Err(error) = result {
                tracing::debug!(%error, "a step of the doubling has failed; it will be retried");
                sleep(pause).await;
            }
        }
    }

    /// Begins while the partitions are created, so that it knows the consumers that the operator restarts early.
    async fn wait_for_consumers(self, is_interrupted: bool) -> Result<(), HubError> {
        let mut consumers = Consumers::default();
        let mut complete_since = Instant::now();
        loop {
            let layout = self.leader.facts().layout.load_full();
            let Some(doubling) = layout
                .doubling
                .as_ref()
                .filter(|doubling| doubling.phase != DoublingPhase::Splitting)
            else {
                return Ok(());
            };
            let (reading, is_certain) = self.list_readers().await?;
            let mut unread =
                consumers.find_unread(&doubling.unread, &reading, layout.active, Instant::now());
            if self.leader.cluster_version() < ClusterVersion::V0_3 {
                unread.iter_mut().for_each(|unread| unread.receivers.clear());
            }
            if !unread.is_empty() {
                complete_since = Instant::now();
            }
            let patience = if is_certain && !is_interrupted { STEADY_TIME } else { RECONNECT_TIME };
            if doubling.phase == DoublingPhase::Waiting
                && (doubling.is_forced || complete_since.elapsed() >= patience)
            {
                return self
                    .change_doubling(|doubling| {
                        (doubling.phase, doubling.unread) = (DoublingPhase::Splitting, Vec::new())
                    })
                    .await;
            } else if unread != doubling.unread {
                self.change_doubling(|doubling| doubling.unread = unread).await?;
            }
            sleep(CHECK_EVERY).await;
        }
    }

    /// Also returns whether all nodes have answered, and each group that they remember has a receiver.
    async fn list_readers(self) -> Result<(Readers, bool), HubError> {
        let endpoints = self.leader.inspector().list_endpoints();
        let nodes = self
            .leader
            .call_nodes(|node| GetPositions { node, partition: None, is_brief: true })
            .await;
        let mut reading = Readers::new();
        // The hub's own deliveries have no group, and find new partitions themselves.
        for position in
            nodes.replies.into_values().flatten().filter(|position| !position.group.is_empty())
        {
            if let Some((endpoint, ..)) =
                endpoints.iter().find(|(_, stream, _)| *stream == position.stream)
            {
                let partitions = reading.entry((endpoint.clone(), position.group)).or_default();
                if position.readers > 0 {
                    *partitions.entry(position.partition).or_default() += position.readers;
                }
            }
        }
        for group in self.kafka_groups()? {
            for (assigned, _) in group.owners() {
                if let Some((endpoint, ..)) =
                    endpoints.iter().find(|(_, stream, _)| *stream == assigned.log)
                {
                    let key = (endpoint.clone(), format!("{} (Kafka)", group.name));
                    reading
                        .entry(key)
                        .or_default()
                        .insert(PartitionId::Device(assigned.partition), 1);
                }
            }
        }
        let known = reading.len();
        reading.retain(|_, partitions| !partitions.is_empty());
        let is_certain = nodes.missing.is_empty() && reading.len() == known;
        Ok((reading, is_certain))
    }

    /// One attempt. Returns when the sessions of both partitions work again, so that only one partition waits at a time. The error is
    /// `OutcomeUnknown` if the parent was interrupted in vain.
    async fn split(self, split: Split) -> Result<(), HubError> {
        let state = &self.leader.state;
        self.wait_for_sessions(split).await?;
        let before = state.links.leaders.get(split.parent).map(|target| target.term);
        let began = Instant::now();
        self.leader.call(BeginSplit { split }).await?;
        let is_back = state
            .links
            .leaders
            .wait_for(split.parent, |target| target.map(|target| target.term) > before);
        let _ = timeout(RETRY_PAUSE_MAX, is_back).await;
        if !state.layout().includes(split) {
            return Err(HubError::OutcomeUnknown);
        }
        let interruption = began.elapsed();
        self.wait_for_sessions(split).await?;
        // The replicas still write the records to their disks, which would prolong the next interruption.
        sleep(interruption).await;
        Ok(())
    }

    async fn wait_for_sessions(self, split: Split) -> Result<(), HubError> {
        self.leader.call(AwaitSessions { partition: split.parent }).await?;
        self.leader.call(AwaitSessions { partition: split.child() }).await
    }

    async fn finish(self, count: u32) -> Result<(), HubError> {
        // A parent answers only after its deletion, and backups rely on that.
        self.leader.call_partitions(|partition| AwaitSessions { partition }).await?;
        let (mut settings, etag) = self.settings()?;
        settings.partitions = count;
        let mode = PutMode::Update(IfMatch::Tags(vec![etag]));
        self.put_document(
            DocumentKind::Settings,
            stored_settings::ID,
            settings.to_json().to_string().into(),
            mode,
        )
        .await?;
        self.change_layout(|layout| {
            layout.doubling = None;
            Ok(())
        })
        .await
    }
}

/// The name of an event log, and a consumer group.
type ReaderKey = (String, String);
/// The number of receivers of each partition that has any.
type Readers = BTreeMap<ReaderKey, BTreeMap<PartitionId, u32>>;

/// The new partitions that each consumer group must read, and the last time at which it had any receiver.
#[derive(Default)]
struct Consumers(BTreeMap<ReaderKey, (BTreeMap<PartitionId, Need>, Instant)>);

/// A new partition needs as many receivers as its parent. Several programs can share a group, and `ironhub events` must not stand
/// in for a back end.
struct Need {
    receivers: u32,
    /// The last time at which the parent had this many.
    seen: Instant,
}

impl Need {
    fn receivers(&self, now: Instant) -> u32 {
        if now - self.seen < RESTART_TIME { self.receivers } else { 1 }
    }
}

impl Consumers {
    /// `stored` is the last result, which may be from another node. `parents` is the number of partitions before the doubling.
    fn find_unread(
        &mut self,
        stored: &[UnreadPartitions],
        reading: &Readers,
        parents: u32,
        now: Instant,
    ) -> Vec<UnreadPartitions> {
        for UnreadPartitions { endpoint, consumer_group, partitions, receivers } in
            stored.iter().cloned()
        {
            let counts = receivers.into_iter().chain(std::iter::repeat(1));
            let needed =
                partitions.into_iter().zip(counts.map(|receivers| Need { receivers, seen: now }));
            self.0.entry((endpoint, consumer_group)).or_insert((needed.collect(), now));
        }
        for (key, partitions) in reading {
            let (needed, seen) = self.0.entry(key.clone()).or_insert((BTreeMap::new(), now));
            for (&parent, &receivers) in partitions.iter().filter(|(id, _)| id.exists(parents)) {
                let child = Split { parent, modulus: 2 * parents }.child();
                if needed.get(&child).is_none_or(|need| need.receivers(now) <= receivers) {
                    needed.insert(child, Need { receivers, seen: now });
                }
            }
            *seen = now;
        }
        self.0.retain(|_, (_, seen)| now - *seen < RESTART_TIME);
        let all = self.0.iter().map(|(key, (needed, _))| {
            let unread = needed.iter().filter(|(child, need)| {
                reading.get(key).and_then(|read| read.get(child)) < Some(&need.receivers(now))
            });
            let (partitions, receivers) =
                unread.map(|(child, need)| (*child, need.receivers(now))).unzip();
            UnreadPartitions {
                endpoint: key.0.clone(),
                consumer_group: key.1.clone(),
                partitions,
                receivers,
            }
        });
        all.filter(|unread| !unread.partitions.is_empty()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each step has the second, the partitions that one group reads of 4 → 8, and those for which the doubling then waits.
    fn check(steps: &[(u64, &[u32], &[u32])]) {
        let (mut consumers, mut stored, start) = (Consumers::default(), Vec::new(), Instant::now());
        for (second, read, expected) in steps {
            let read = BTreeMap::from_iter(
                read.chunk_by(u32::eq)
                    .map(|same| (PartitionId::Device(same[0]), same.len() as u32)),
            );
            let reading =
                Readers::from_iter((!read.is_empty()).then(|| (ReaderKey::default(), read)));
            stored =
                consumers.find_unread(&stored, &reading, 4, start + Duration::from_secs(*second));
            let unread =
                stored.iter().flat_map(|unread| &unread.partitions).flat_map(|id| id.number());
            assert_eq!(Vec::from_iter(unread), *expected, "at {second} s");
        }
    }

    #[test]
    fn a_group_must_read_the_children_of_its_partitions_also_after_a_restart() {
        check(&[
            (0, &[0, 2], &[4, 6]),
            (50, &[], &[4, 6]),
            (55, &[4], &[6]),
            (200, &[4], &[6]),
            (201, &[4, 6], &[]),
        ]);
    }

    #[test]
    fn one_program_of_a_group_does_not_stand_in_for_another() {
        check(&[
            (0, &[0], &[4]),
            (1, &[0, 0, 4], &[4]),
            (9, &[0, 4], &[4]),
            (10, &[0, 0, 4, 4], &[]),
        ]);
        check(&[(0, &[0, 0, 4], &[4]), (59, &[0, 4], &[4]), (60, &[0, 4], &[])]);
    }

    #[test]
    fn the_next_system_leader_also_waits_for_a_program_that_restarts() {
        let find_unread = |stored: &[UnreadPartitions], of_parent, of_child| {
            let read = [(PartitionId::Device(0), of_parent), (PartitionId::Device(4), of_child)];
            let reading = Readers::from([(ReaderKey::default(), read.into())]);
            Consumers::default().find_unread(stored, &reading, 4, Instant::now())
        };
        let stored = find_unread(&[], 2, 1);
        assert_eq!(stored[0].partitions, [PartitionId::Device(4)]);
        assert_eq!(find_unread(&stored, 1, 1), stored);
        assert_eq!(find_unread(&stored, 2, 2), []);
    }

    #[test]
    fn a_group_that_has_stopped_is_forgotten() {
        check(&[(0, &[1], &[5]), (59, &[], &[5]), (60, &[], &[]), (61, &[], &[])]);
    }
}
