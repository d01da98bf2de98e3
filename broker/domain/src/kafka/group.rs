//! The state machine of a group.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::GroupPhase::{CompletingRebalance, Empty, PreparingRebalance, Stable};
use super::limits::{
    GROUP_BYTES_MAX, MEMBERS_MAX, NAME_CHARS_MAX, PROTOCOLS_MAX, REBALANCES_MAX, SESSION_TIMEOUT_MS,
};
use super::{
    Caller, CommittedOffset, Generation, GroupError, GroupPhase, GroupRecord, Join, LogPartition,
    Member, MemberAssignment, MemberId, Offsets, Rebalance, RebalanceCause,
};
use crate::partition::Stream;
use crate::time::UnixMs;

/// Time for which an empty group waits for further members, as in Kafka. They usually start together.
const FIRST_JOIN_MS: u64 = 3000;
/// Time in which members can find new partitions themselves. Some clients wait for 5 s in each fetch.
const REMINDER_MS: u64 = 6000;
/// Rebalances because of new partitions. They must end, because an assignment strategy may leave partitions out.
const REMINDERS: u32 = 3;

/// The current time. Timeouts use `ticks_ms`, which does not jump with the wall clock.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    pub time: UnixMs,
    pub ticks_ms: u64,
}

/// A group at its coordinator. All times in it are ticks.
#[derive(Debug)]
pub struct Group {
    record: GroupRecord,
    revision: u64,
    bytes_max: usize,
    /// The last request of each member.
    last_seen: BTreeMap<MemberId, u64>,
    /// Members whose join or sync waits for the end of the phase. They send no heartbeats.
    waiting: BTreeSet<MemberId>,
    /// Ids that clients have not confirmed yet, with their deadlines.
    unconfirmed: BTreeMap<MemberId, u64>,
    phase_start: u64,
    /// The joins do not end before this time.
    joins_until: u64,
    /// The id that the leader had before it restarted as a static member.
    former_leader: MemberId,
}

impl Group {
    /// Continues with a stored record. All timeouts begin again.
    pub fn new(record: GroupRecord, now: Moment) -> Self {
        Self {
            revision: 0,
            bytes_max: GROUP_BYTES_MAX,
            last_seen: record.members.keys().map(|id| (id.clone(), now.ticks_ms)).collect(),
            waiting: BTreeSet::new(),
            unconfirmed: BTreeMap::new(),
            phase_start: now.ticks_ms,
            joins_until: 0,
            former_leader: MemberId::default(),
            record,
        }
    }

    pub fn record(&self) -> &GroupRecord {
        &self.record
    }

    /// Grows with each change of the record.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Whether the coordinator can forget the group.
    pub fn is_unused(&self) -> bool {
        !self.record.exists() && self.unconfirmed.is_empty()
    }

    /// Sets the size above which requests cannot enlarge the record.
    pub fn set_bytes_max(&mut self, bytes: usize) {
        self.bytes_max = bytes;
    }

    /// Adds or updates a member. [`Self::poll_join`] returns the result.
    pub fn join(&mut self, join: Join, now: Moment) -> Result<(), GroupError> {
        let former = self.admit(&join, now)?;
        let Join { id, protocol_type, mut member, .. } = join;
        let before = former.as_ref().and_then(|former| self.remove(former));
        let is_restart = former.as_ref().is_some_and(|former| *former != id);
        let is_leader = former.as_ref() == Some(&self.record.leader);
        let is_unchanged =
            before.as_ref().is_some_and(|before| before.protocols == member.protocols);
        member.assignment = before.map(|before| before.assignment).unwrap_or_default();
        self.record.protocol_type = protocol_type;
        self.record.members.insert(id.clone(), member);
        self.unconfirmed.remove(&id);
        self.last_seen.insert(id.clone(), now.ticks_ms);
        self.note_activity(now);
        if is_leader && is_restart {
            self.former_leader = std::mem::replace(&mut self.record.leader, id.clone());
        }
        if self.record.phase == Empty || former.is_none() && now.ticks_ms < self.joins_until {
            self.joins_until = now.ticks_ms + FIRST_JOIN_MS;
        }
        let keeps_generation = match self.record.phase {
            Stable if is_restart => self.choose_protocol() == self.record.protocol,
            // The leader joins again when it has seen new partitions.
            Stable => is_unchanged && !is_leader,
            CompletingRebalance => is_unchanged && !is_restart,
            Empty | PreparingRebalance => false,
        };
        if !keeps_generation {
            let cause = former.map_or(RebalanceCause::Joined, |_| RebalanceCause::Rejoined);
            self.rebalance(cause, Some(id), now);
        }
        Ok(())
    }

    /// Checks a join, and returns the member that it replaces.
    fn admit(&mut self, join: &Join, now: Moment) -> Result<Option<MemberId>, GroupError> {
        let Join { id, member, .. } = join;
        if !SESSION_TIMEOUT_MS.contains(&member.session_timeout_ms) {
            return Err(GroupError::InvalidSessionTimeout);
        }
        let protocols = member.protocols.iter().map(|(name, _)| name);
        let mut names = protocols.chain(&member.instance_id).chain([&join.protocol_type]);
        if member.protocols.len() > PROTOCOLS_MAX || names.any(|name| name.len() > NAME_CHARS_MAX) {
            return Err(GroupError::InvalidRequest);
        }
        let is_confirmation = self.unconfirmed.contains_key(id);
        let former = if self.record.members.contains_key(id) || !join.is_new && !is_confirmation {
            self.check_member(id, &member.instance_id)?;
            Some(id.clone())
        } else {
            self.find_instance(&member.instance_id).cloned()
        };
        self.check_protocols(join, former.as_ref())?;
        let count = self.record.members.len() + self.unconfirmed.len();
        if former.is_none() && !is_confirmation && count >= MEMBERS_MAX {
            return Err(GroupError::Full);
        }
        let before = former.as_ref().and_then(|former| self.record.members.get(former));
        self.check_room(
            before.map_or(0, |old| old.bytes() - old.assignment.bytes()),
            member.bytes(),
        )?;
        if join.is_new && join.confirms_id && member.instance_id.is_none() {
            // The client answers at once, so even the shortest session timeout is enough.
            self.unconfirmed
                .insert(id.clone(), now.ticks_ms + u64::from(*SESSION_TIMEOUT_MS.start()));
            return Err(GroupError::MemberIdRequired);
        }
        Ok(former)
    }

    fn check_protocols(&self, join: &Join, former: Option<&MemberId>) -> Result<(), GroupError> {
        let mut others = self.record.members.iter().filter(|(id, _)| Some(*id) != former);
        let has_common =
            join.member.protocols.iter().any(|(name, _)| {
                others.clone().all(|(_, other)| other.subscription(name).is_some())
            });
        let has_same_type =
            others.next().is_none() || join.protocol_type == self.record.protocol_type;
        if has_common && has_same_type && !join.protocol_type.is_empty() {
            return Ok(());
        }
        Err(GroupError::InconsistentProtocol)
    }

    /// Returns the generation for a member that has joined, or `None` until the others have. A member that has not got its
    /// result before the next rebalance takes part in that one.
    pub fn poll_join(
        &mut self,
        caller: &Caller,
        now: Moment,
    ) -> Result<Option<Generation>, GroupError> {
        self.check_member(&caller.id, &caller.instance_id)?;
        if self.record.phase == PreparingRebalance && self.waiting.insert(caller.id.clone()) {
            self.try_next_generation(now);
        }
        let GroupRecord { generation, protocol, leader, members, .. } = &self.record;
        let (leader, members) = match self.record.phase {
            Empty | PreparingRebalance => return Ok(None),
            _ if *leader != caller.id => (leader, Vec::new()),
            // A restarted leader must not assign the partitions again.
            Stable => (&self.former_leader, Vec::new()),
            CompletingRebalance => {
                let subscriptions = members.iter().map(|(id, member)| {
                    let caller = Caller {
                        id: id.clone(),
                        instance_id: member.instance_id.clone(),
                        generation: None,
                    };
                    (caller, member.subscription(protocol).cloned().unwrap_or_default())
                });
                (leader, subscriptions.collect())
            }
        };
        Ok(Some(Generation {
            number: *generation,
            protocol: protocol.clone(),
            leader: leader.clone(),
            members,
        }))
    }

    /// Returns the assignment of a member, or `None` until the leader has sent them all. Only the first `assignments` of the leader count.
    pub fn sync(
        &mut self,
        caller: &Caller,
        assignments: &BTreeMap<MemberId, MemberAssignment>,
        now: Moment,
    ) -> Result<Option<Bytes>, GroupError> {
        self.heartbeat(caller, now)?;
        if self.record.phase == CompletingRebalance {
            if caller.id != self.record.leader {
                self.waiting.insert(caller.id.clone());
                return Ok(None);
            }
            self.assign(assignments, now)?;
        }
        Ok(self.record.members.get(&caller.id).map(|member| member.assignment.encoded.clone()))
    }

    fn assign(
        &mut self,
        assignments: &BTreeMap<MemberId, MemberAssignment>,
        now: Moment,
    ) -> Result<(), GroupError> {
        let mut assigned = BTreeSet::new();
        let mut partitions =
            assignments.values().flat_map(|assignment| BTreeSet::from_iter(&assignment.partitions));
        let is_disjoint = partitions.all(|partition| assigned.insert(partition));
        if !is_disjoint
            || self.check_room(0, assignments.values().map(MemberAssignment::bytes).sum()).is_err()
        {
            self.rebalance(
                RebalanceCause::InvalidAssignment,
                Some(self.record.leader.clone()),
                now,
            );
            return Err(GroupError::InvalidRequest);
        }
        for (id, member) in &mut self.record.members {
            member.assignment = assignments.get(id).cloned().unwrap_or_default();
        }
        self.enter(Stable, now);
        Ok(())
    }

    /// `Rebalancing` tells the member to join again.
    pub fn heartbeat(&mut self, caller: &Caller, now: Moment) -> Result<(), GroupError> {
        self.renew_session(caller, now)?;
        if self.record.phase == PreparingRebalance { Err(GroupError::Rebalancing) } else { Ok(()) }
    }

    /// Removes a member. Tools name a static member only by its instance id.
    pub fn leave(&mut self, caller: &Caller, now: Moment) -> Result<(), GroupError> {
        let by_instance =
            self.find_instance(&caller.instance_id).filter(|_| caller.id.0.is_empty());
        let id = by_instance.unwrap_or(&caller.id).clone();
        if self.unconfirmed.remove(&id).is_none() {
            self.check_member(&id, &caller.instance_id)?;
            self.evict(id, RebalanceCause::Left, now);
        }
        Ok(())
    }

    /// Stores offsets. A caller without a generation may commit only while the group has no members.
    pub fn commit(
        &mut self,
        caller: &Caller,
        offsets: Offsets,
        now: Moment,
    ) -> Result<(), GroupError> {
        match caller.generation {
            None if self.record.members.is_empty() => {}
            Some(_) if !self.record.exists() => return Err(GroupError::IllegalGeneration),
            _ => self.renew_session(caller, now)?,
        }
        if self.record.phase == CompletingRebalance {
            return Err(GroupError::Rebalancing);
        }
        let replaced = offsets.keys().filter_map(|partition| self.record.offsets.get(partition));
        self.check_room(
            replaced.map(CommittedOffset::bytes).sum(),
            offsets.values().map(CommittedOffset::bytes).sum(),
        )?;
        if !offsets.is_empty() {
            self.record.offsets.extend(offsets);
            self.note_activity(now);
        }
        Ok(())
    }

    /// Deletes the offsets that meet a condition, except in the logs that members may be reading. Returns these logs.
    pub fn delete_offsets(&mut self, is_selected: impl Fn(&LogPartition) -> bool) -> Vec<Stream> {
        let in_use = match self.record.phase {
            Empty | Stable => self.record.owners().map(|(partition, _)| partition.log).collect(),
            PreparingRebalance | CompletingRebalance => self.record.logs(),
        };
        let deleted = self.record.offsets.extract_if(.., |partition, _| {
            is_selected(partition) && !in_use.contains(&partition.log)
        });
        self.revision += deleted.count() as u64;
        Vec::from_iter(in_use)
    }

    /// Deletes a group without members.
    pub fn delete(&mut self) -> Result<(), GroupError> {
        if !self.record.exists() {
            return Err(GroupError::NotFound);
        }
        if !self.record.members.is_empty() {
            return Err(GroupError::NotEmpty);
        }
        let GroupRecord { name, partitions, .. } = std::mem::take(&mut self.record);
        self.record = GroupRecord { name, partitions, ..GroupRecord::default() };
        self.revision += 1;
        Ok(())
    }

    /// Sets the number of partitions of the hub. The group starts at the beginning of new ones: by default, clients would start
    /// at their end and skip events.
    pub fn set_partitions(&mut self, count: u32, now: Moment) {
        let new = self.record.partitions..count;
        self.record.partitions = count.max(new.start);
        if new.is_empty() || !self.record.exists() {
            return;
        }
        for log in BTreeSet::from_iter(self.record.offsets.keys().map(|partition| partition.log)) {
            for partition in new.clone() {
                self.record
                    .offsets
                    .entry(LogPartition { log, partition })
                    .or_insert(CommittedOffset::at(0));
            }
        }
        self.record.reminders = REMINDERS;
        self.phase_start = now.ticks_ms;
        self.revision += 1;
    }

    /// Handles timeouts. Call it several times a second.
    pub fn tick(&mut self, now: Moment) {
        self.unconfirmed.retain(|_, deadline| now.ticks_ms < *deadline);
        for id in self
            .list_absent(|member, seen| seen + u64::from(member.session_timeout_ms) <= now.ticks_ms)
        {
            self.evict(id, RebalanceCause::SessionTimeout, now);
        }
        match self.record.phase {
            PreparingRebalance => self.try_next_generation(now),
            CompletingRebalance if self.is_overdue(now) => {
                self.evict(self.record.leader.clone(), RebalanceCause::AssignmentTimeout, now);
            }
            Stable
                if self.record.reminders > 0 && self.phase_start + REMINDER_MS <= now.ticks_ms =>
            {
                self.remind(now)
            }
            Empty | CompletingRebalance | Stable => {}
        }
    }

    fn remind(&mut self, now: Moment) {
        let last = self.record.owners().map(|(assigned, _)| assigned.partition).max();
        self.revision += 1;
        if last.is_some_and(|last| last + 1 < self.record.partitions) {
            self.record.reminders -= 1;
            self.rebalance(RebalanceCause::NewPartitions, None, now);
        } else {
            self.record.reminders = 0;
        }
    }

    /// Starts a rebalance, unless the members are already joining.
    fn rebalance(&mut self, cause: RebalanceCause, member: Option<MemberId>, now: Moment) {
        if self.record.phase == PreparingRebalance {
            return;
        }
        let generation = self.next_generation();
        let rebalances = &mut self.record.rebalances;
        rebalances.push(Rebalance { time: now.time, generation, cause, member });
        rebalances.drain(..rebalances.len().saturating_sub(REBALANCES_MAX));
        self.enter(PreparingRebalance, now);
    }

    fn next_generation(&self) -> i32 {
        self.record.generation.checked_add(1).unwrap_or(1)
    }

    /// Ends the joins if all members have joined, or if their time is over.
    fn try_next_generation(&mut self, now: Moment) {
        if self.is_overdue(now) {
            // A static member stays until its session ends.
            for id in self.list_absent(|member, _| member.instance_id.is_none()) {
                self.remove(&id);
            }
        } else if self.waiting.len() < self.record.members.len() || now.ticks_ms < self.joins_until
        {
            return;
        }
        let (phase, leader) = match self.waiting.get(&self.record.leader).or(self.waiting.first()) {
            Some(leader) => (CompletingRebalance, leader.clone()),
            None if self.record.members.is_empty() => (Empty, MemberId::default()),
            None => return,
        };
        self.record.leader = leader;
        self.record.generation = self.next_generation();
        self.record.protocol = self.choose_protocol();
        for member in self.record.members.values_mut() {
            member.assignment = MemberAssignment::default();
        }
        self.enter(phase, now);
    }

    /// Returns the strategy that all members have, and that most of them prefer.
    fn choose_protocol(&self) -> String {
        let members = self.record.members.values();
        let offered =
            members.clone().take(1).flat_map(|first| &first.protocols).map(|(name, _)| name);
        let common = offered
            .filter(|name| members.clone().all(|member| member.subscription(name).is_some()));
        let mut votes = BTreeMap::from_iter(common.map(|name| (name, 0)));
        for member in members {
            if let Some((name, _)) =
                member.protocols.iter().find(|(name, _)| votes.contains_key(name))
            {
                *votes.entry(name).or_default() += 1;
            }
        }
        votes
            .into_iter()
            .max_by_key(|(_, count)| *count)
            .map(|(name, _)| name.clone())
            .unwrap_or_default()
    }

    fn enter(&mut self, phase: GroupPhase, now: Moment) {
        self.record.phase = phase;
        self.phase_start = now.ticks_ms;
        self.last_seen
            .extend(std::mem::take(&mut self.waiting).into_iter().map(|id| (id, now.ticks_ms)));
        self.note_activity(now);
    }

    fn is_overdue(&self, now: Moment) -> bool {
        let timeouts = self.record.members.values().map(|member| member.rebalance_timeout_ms);
        self.phase_start + u64::from(timeouts.max().unwrap_or(0)) <= now.ticks_ms
    }

    /// Lists the members that do not wait and meet a condition, which also gets the time of their last request.
    fn list_absent(&self, condition: impl Fn(&Member, u64) -> bool) -> Vec<MemberId> {
        let absent = self.last_seen.iter().filter(|(id, seen)| {
            !self.waiting.contains(id)
                && self.record.members.get(id).is_some_and(|member| condition(member, **seen))
        });
        absent.map(|(id, _)| id.clone()).collect()
    }

    fn evict(&mut self, id: MemberId, cause: RebalanceCause, now: Moment) {
        if self.remove(&id).is_some() {
            self.rebalance(cause, Some(id), now);
            self.try_next_generation(now);
        }
    }

    fn remove(&mut self, id: &MemberId) -> Option<Member> {
        self.last_seen.remove(id);
        self.waiting.remove(id);
        self.revision += 1;
        self.record.members.remove(id)
    }

    fn note_activity(&mut self, now: Moment) {
        if !self.record.exists() {
            self.record.created = now.time;
        }
        self.record.last_active = now.time;
        self.revision += 1;
    }

    fn find_instance(&self, instance_id: &Option<String>) -> Option<&MemberId> {
        instance_id.as_ref()?;
        self.record
            .members
            .iter()
            .find(|(_, member)| member.instance_id == *instance_id)
            .map(|(id, _)| id)
    }

    fn check_member(&self, id: &MemberId, instance_id: &Option<String>) -> Result<(), GroupError> {
        match self.record.members.get(id) {
            Some(member) if instance_id.is_none() || member.instance_id == *instance_id => Ok(()),
            _ if self.find_instance(instance_id).is_some() => Err(GroupError::Fenced),
            _ => Err(GroupError::UnknownMember),
        }
    }

    fn renew_session(&mut self, caller: &Caller, now: Moment) -> Result<(), GroupError> {
        self.check_member(&caller.id, &caller.instance_id)?;
        if caller.generation != Some(self.record.generation) {
            return Err(GroupError::IllegalGeneration);
        }
        self.last_seen.insert(caller.id.clone(), now.ticks_ms);
        Ok(())
    }

    /// Checks whether `old` bytes of the record can be replaced with `new` ones.
    fn check_room(&self, old: usize, new: usize) -> Result<(), GroupError> {
        if new > old && self.record.bytes() + new - old > self.bytes_max {
            Err(GroupError::Full)
        } else {
            Ok(())
        }
    }
}
