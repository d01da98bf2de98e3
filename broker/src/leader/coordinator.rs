//! The coordinator of [Kafka groups](ironhub_domain::kafka), which runs on the system leader.
//!
//! A request changes its group in memory, and is answered when the document of the group has this change or a later one. Requests
//! that arrive during a write share the next one. Each term loads the documents again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use ironhub_api::requests::kafka::GroupSummary;
use ironhub_domain::HubError;
use ironhub_domain::document::DocumentKind;
use ironhub_domain::kafka::limits::{
    ALL_GROUPS_BYTES_MAX, GROUP_BYTES_GUARANTEED, GROUP_BYTES_MAX, GROUPS_MAX,
};
use ironhub_domain::kafka::{
    Caller, Generation, Group, GroupError, GroupRecord, Join, LogPartition, MemberAssignment,
    MemberId, Moment, Offsets, check_name,
};
use ironhub_domain::partition::Stream;
use ironhub_domain::registry::{IfMatch, PutMode};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::sync::Notify;

use super::Leader;
use super::system::{SystemRecords, SystemScope, documents};
use crate::clock;
use crate::metrics::kafka_groups as meters;

/// Interval between two checks of the timeouts.
const TICK: Duration = Duration::from_millis(200);
/// The rate at which all large groups together are written, so that their commits cannot occupy the system partition.
const LARGE_BYTES_PER_SECOND: f64 = 8e6;

/// The inner error is the answer of the group, and the outer one a failure of the hub.
type GroupResult<T> = Result<Result<T, GroupError>, HubError>;
type Groups = BTreeMap<String, Arc<SharedGroup>>;

/// The groups in one term.
#[derive(Default)]
pub(super) struct GroupTable {
    /// `None` until they are loaded.
    groups: Mutex<Option<Groups>>,
    /// The sum of [`SharedGroup::bytes`].
    bytes: AtomicUsize,
    large_writes: tokio::sync::Mutex<()>,
}

struct SharedGroup {
    group: Mutex<Group>,
    /// The size of the record. Changes while `group` is locked.
    bytes: AtomicUsize,
    changed: Notify,
    /// Locked during a write.
    stored_revision: tokio::sync::Mutex<u64>,
}

impl SharedGroup {
    fn new(record: GroupRecord) -> Arc<Self> {
        Arc::new(Self {
            bytes: record.bytes().into(),
            group: Mutex::new(Group::new(record, now())),
            changed: Notify::new(),
            stored_revision: Default::default(),
        })
    }

    /// Whether the document is current, or `None` during a write.
    fn is_stored(&self) -> Option<bool> {
        Some(*self.stored_revision.try_lock().ok()? == self.group.lock().revision())
    }
}

fn now() -> Moment {
    Moment { time: clock::now(), ticks_ms: clock::running_ms() }
}

#[derive(Clone, Copy)]
pub(super) struct Coordinator<'a> {
    leader: &'a Leader,
    scope: &'a SystemScope,
}

impl Leader {
    pub(super) fn coordinator(&self) -> Result<Coordinator<'_>, HubError> {
        Ok(Coordinator { leader: self, scope: self.system()? })
    }
}

impl SystemRecords<'_> {
    /// The groups in the replica of this node.
    pub(super) fn kafka_groups(self) -> Result<Vec<GroupRecord>, HubError> {
        self.documents(DocumentKind::KafkaGroup)?.iter().map(documents::read).collect()
    }
}

impl<'a> Coordinator<'a> {
    pub(super) async fn join(self, name: &str, mut join: Join) -> GroupResult<Generation> {
        join.member.protocols.iter_mut().for_each(|(_, subscription)| detach(subscription));
        let caller = Caller {
            id: join.id.clone(),
            instance_id: join.member.instance_id.clone(),
            generation: None,
        };
        let mut join = Some(join);
        self.wait_for(self.open(name, true)?, |group, now| {
            join.take().map_or(Ok(()), |join| group.join(join, now))?;
            group.poll_join(&caller, now)
        })
        .await
    }

    pub(super) async fn sync(
        self,
        name: &str,
        caller: &Caller,
        mut assignments: BTreeMap<MemberId, MemberAssignment>,
    ) -> GroupResult<Bytes> {
        assignments.values_mut().for_each(|assignment| detach(&mut assignment.encoded));
        self.wait_for(self.open(name, false)?, |group, now| group.sync(caller, &assignments, now))
            .await
    }

    /// It grants nothing new, so it does not wait for the disk.
    pub(super) fn heartbeat(self, name: &str, caller: &Caller) -> GroupResult<()> {
        Ok(self
            .open(name, false)?
            .and_then(|shared| self.apply(&shared, |group, now| group.heartbeat(caller, now))))
    }

    pub(super) async fn leave(self, name: &str, caller: &Caller) -> GroupResult<()> {
        self.run(name, |group, now| group.leave(caller, now)).await
    }

    pub(super) async fn commit(
        self,
        name: &str,
        caller: &Caller,
        mut offsets: Offsets,
    ) -> GroupResult<()> {
        let logs = BTreeSet::from_iter(self.leader.facts().routes.load().all_streams());
        self.wait_for(self.open(name, true)?, |group, now| {
            // Frees the space of deleted logs. A higher number may be that of a log that this node has not loaded yet.
            group.delete_offsets(|key| !logs.contains(&key.log) && Some(&key.log) < logs.last());
            group.commit(caller, std::mem::take(&mut offsets), now).map(Some)
        })
        .await
    }

    pub(super) async fn offsets(self, name: &str) -> GroupResult<Offsets> {
        self.run(name, |group, _| Ok(group.record().offsets.clone())).await
    }

    pub(super) async fn delete_offsets(
        self,
        name: &str,
        partitions: Vec<LogPartition>,
    ) -> GroupResult<Vec<Stream>> {
        let partitions = BTreeSet::from_iter(partitions);
        self.run(name, |group, _| {
            group
                .record()
                .exists()
                .then(|| group.delete_offsets(|key| partitions.contains(key)))
                .ok_or(GroupError::NotFound)
        })
        .await
    }

    pub(super) async fn record(self, name: &str) -> GroupResult<GroupRecord> {
        self.run(name, |group, _| {
            Some(group.record().clone()).filter(GroupRecord::exists).ok_or(GroupError::NotFound)
        })
        .await
    }

    pub(super) async fn delete(self, name: &str) -> GroupResult<()> {
        self.run(name, |group, _| group.delete()).await
    }

    pub(super) fn list(self) -> Result<Vec<GroupSummary>, HubError> {
        let groups = self.lock_groups()?;
        let summaries = groups.values().filter_map(|shared| {
            let group = shared.group.lock();
            let record @ GroupRecord { name, protocol_type, phase, .. } = group.record();
            record.exists().then(|| GroupSummary {
                name: name.clone(),
                protocol_type: protocol_type.clone(),
                phase: *phase,
            })
        });
        Ok(summaries.collect())
    }

    /// Handles the timeouts and the expiry of all groups, until dropped.
    pub(super) async fn keep_time(self) {
        loop {
            clock::sleep_aligned(TICK).await;
            if let Err(error) = self.tick().await {
                tracing::debug!(%error, "failed to store Kafka groups; it will be retried");
            }
        }
    }

    async fn tick(self) -> Result<(), HubError> {
        let groups = {
            let mut groups = self.lock_groups()?;
            groups.retain(|_, shared| {
                let is_unused = Arc::strong_count(shared) == 1 && shared.group.lock().is_unused();
                !is_unused || shared.is_stored() != Some(true)
            });
            Vec::from_iter(groups.values().cloned())
        };
        for shared in &groups {
            self.apply(shared, |group, now| {
                group.tick(now);
                if has_expired(group.record(), now) && group.delete().is_ok() {
                    tracing::info!(
                        group = group.record().name,
                        "an unused Kafka group has expired"
                    );
                }
            });
        }
        let changed = groups.iter().filter(|shared| shared.is_stored() == Some(false));
        join_all(changed.map(|shared| self.store(shared))).await.into_iter().collect()
    }

    fn lock_groups(self) -> Result<MappedMutexGuard<'a, Groups>, HubError> {
        let table = &self.scope.kafka_groups;
        let mut groups = table.groups.lock();
        if groups.is_none() {
            let records = self.leader.system_records().kafka_groups()?;
            table.bytes.store(records.iter().map(GroupRecord::bytes).sum(), Relaxed);
            *groups = Some(
                records
                    .into_iter()
                    .map(|record| (record.name.clone(), SharedGroup::new(record)))
                    .collect(),
            );
        }
        Ok(MutexGuard::map(groups, Option::get_or_insert_default))
    }

    /// An unknown name gives an empty group, which is kept only with `may_create`.
    fn open(self, name: &str, may_create: bool) -> GroupResult<Arc<SharedGroup>> {
        let mut groups = self.lock_groups()?;
        Ok(check_name(name).and_then(|()| {
            if let Some(known) = groups.get(name) {
                return Ok(known.clone());
            }
            let new = SharedGroup::new(GroupRecord { name: name.into(), ..GroupRecord::default() });
            if may_create {
                if groups.len() >= GROUPS_MAX {
                    return Err(GroupError::Full);
                }
                groups.insert(name.into(), new.clone());
            }
            Ok(new)
        }))
    }

    /// Answers a request that neither creates its group nor waits for other members.
    async fn run<T>(
        self,
        name: &str,
        request: impl Fn(&mut Group, Moment) -> Result<T, GroupError>,
    ) -> GroupResult<T> {
        self.wait_for(self.open(name, false)?, |group, now| request(group, now).map(Some)).await
    }

    /// Calls `poll` after each change of the group until it has a result, and then stores the group.
    async fn wait_for<T>(
        self,
        shared: Result<Arc<SharedGroup>, GroupError>,
        mut poll: impl FnMut(&mut Group, Moment) -> Result<Option<T>, GroupError>,
    ) -> GroupResult<T> {
        let shared = match shared {
            Ok(shared) => shared,
            Err(error) => return Ok(Err(error)),
        };
        loop {
            let changed = shared.changed.notified();
            if let Some(result) = self.apply(&shared, &mut poll).transpose() {
                return self.store(&shared).await.map(|()| result);
            }
            tokio::select! {
                () = changed => {}
                () = self.scope.partition.wait_for_end() => return Err(self.scope.partition.no_leader()),
            }
        }
    }

    /// Changes a group in memory.
    fn apply<T>(self, shared: &SharedGroup, change: impl FnOnce(&mut Group, Moment) -> T) -> T {
        let total = &self.scope.kafka_groups.bytes;
        let mut group = shared.group.lock();
        let (now, revision, bytes) = (now(), group.revision(), shared.bytes.load(Relaxed));
        let last_rebalance = group.record().rebalances.last().map(|rebalance| rebalance.generation);
        let room = (ALL_GROUPS_BYTES_MAX + bytes).saturating_sub(total.load(Relaxed));
        group.set_bytes_max(room.clamp(GROUP_BYTES_GUARANTEED, GROUP_BYTES_MAX));
        group.set_partitions(self.leader.state.layout().visible(), now);
        let result = change(&mut group, now);
        if group.revision() != revision {
            let record = group.record();
            shared.bytes.store(record.bytes(), Relaxed);
            total.fetch_add(shared.bytes.load(Relaxed).wrapping_sub(bytes), Relaxed);
            if let Some(new) =
                record.rebalances.last().filter(|new| Some(new.generation) != last_rebalance)
            {
                meters::count_rebalance(new.cause);
                tracing::debug!(group = record.name, cause = new.cause.label(), member = ?new.member, "a Kafka group rebalances");
            }
            shared.changed.notify_waiters();
        }
        result
    }

    /// Returns when a quorum has the present state of the group. If a caller gives up, its command still precedes the next one.
    async fn store(self, shared: &SharedGroup) -> Result<(), HubError> {
        let wanted = shared.group.lock().revision();
        let mut stored = shared.stored_revision.lock().await;
        if *stored >= wanted {
            return Ok(());
        }
        let bytes = shared.bytes.load(Relaxed);
        if bytes > GROUP_BYTES_GUARANTEED {
            let _turn = self.scope.kafka_groups.large_writes.lock().await;
            tokio::time::sleep(Duration::from_secs_f64(bytes as f64 / LARGE_BYTES_PER_SECOND))
                .await;
        }
        let (record, revision) = {
            let group = shared.group.lock();
            (group.record().clone(), group.revision())
        };
        let (records, kind) = (self.leader.system_records(), DocumentKind::KafkaGroup);
        if record.exists() {
            records.put_body(&record, PutMode::CreateOrUpdate(IfMatch::Any)).await?;
        } else if let Err(error) = records.delete_document(kind, &record.name, IfMatch::Any).await
            && error != kind.not_found(&record.name)
        {
            return Err(error);
        }
        *stored = revision;
        Ok(())
    }
}

/// A clock that jumps ahead must not delete offsets.
fn has_expired(record: &GroupRecord, now: Moment) -> bool {
    record.expiry().is_some_and(|expiry| {
        expiry <= now.time && expiry <= clock::cautious_now(expiry.0 - record.last_active.0)
    })
}

/// Copies a part of a request that the group keeps, so that the rest can be freed.
fn detach(bytes: &mut Bytes) {
    *bytes = Bytes::copy_from_slice(bytes);
}
