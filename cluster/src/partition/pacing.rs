//! Delays batches, log writes and commit messages a little, so that more commands share each of them.
//!
//! The *budget of batches* is a token bucket. It delays only new commands, and not the writes of followers: if each step
//! waited, the delays would add up. But those writes use it up, too.
//!
//! Busy nodes start their batches together, so that each needs one sync for its own entries and those of the others. A node
//! *joins* the batch of another one if its own is nearly due, and then *gathers* entries for a moment before it writes.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::limits::{
    BATCH_BURST, BATCH_INTERVAL, COMMIT_DELAY, COMMIT_HOLD, GATHER_TIME, JOIN_TIME,
};
use super::poll_schedule::ExpectedBatch;
use crate::machine::NodeId;

/// After this many batches in a row for which a single command has waited, the only client waits for each reply. The budget
/// would then limit its rate, and save nothing.
const SINGLE_BATCHES_MAX: u32 = 3;
/// The budget is then suspended for this time, or until commands arrive together.
const SUSPENSION: Duration = Duration::from_secs(5);
/// From this size on, commands arrive about once per millisecond.
const LARGE_BATCH_COMMANDS: usize = 4;
/// A batch that starts within this time after the budget permits it has waited for the budget.
const WAKEUP_TIME: Duration = Duration::from_micros(500);
/// The entries of a node are expected in each batch for this time after its last ones.
const EXPECTED_TIME: Duration = Duration::from_millis(100);

/// The deadlines of the engine thread, apart from its ticks.
#[derive(Debug)]
pub(super) struct Pacing {
    sync_interval: Duration,
    /// The earliest time for the next write if the node is busy.
    next_write: Option<Instant>,
    /// The last write had changes of several groups.
    was_shared: bool,
    is_holding: bool,
    announce_at: Option<Instant>,
    holds_commits_until: Instant,
    /// From this time on, the budget has a batch. Each further [`BATCH_INTERVAL`] adds another one.
    next_batch: Instant,
    single_batches: u32,
    suspended_until: Instant,
    /// The number of commands in the last batch, or 0 if one was urgent.
    waiting_commands: usize,
    /// The same for the batch before it, unless the last one was urgent.
    earlier_commands: usize,
    /// See [`Pacing::may_wait`].
    may_wait: bool,
    /// The last arrival of entries that may wait, for each node that has sent some recently.
    arrivals: BTreeMap<NodeId, Instant>,
    /// The commands of the last batch are not on disk yet.
    is_unwritten: bool,
    gathers_until: Option<Instant>,
}

impl Pacing {
    /// See [`NodeConfig::sync_interval`](super::NodeConfig::sync_interval).
    pub(super) fn new(sync_interval: Duration, now: Instant) -> Self {
        Self {
            sync_interval,
            next_write: None,
            was_shared: false,
            is_holding: false,
            announce_at: None,
            holds_commits_until: now,
            next_batch: now,
            single_batches: 0,
            suspended_until: now,
            waiting_commands: 0,
            earlier_commands: 0,
            may_wait: false,
            arrivals: BTreeMap::new(),
            is_unwritten: false,
            gathers_until: None,
        }
    }

    /// The time from which commands that may wait can start a batch.
    pub(super) fn next_batch(&self) -> Instant {
        self.next_batch
    }

    /// The next batch, if many commands have waited for one of the last two. Their sizes vary at the same rate.
    pub(super) fn expected_batch(&self, now: Instant) -> Option<ExpectedBatch> {
        let commands = self.waiting_commands.max(self.earlier_commands);
        let batch = ExpectedBatch { start: self.next_batch, commands };
        (batch.commands >= LARGE_BATCH_COMMANDS && now < batch.start).then_some(batch)
    }

    /// Notes that the first command of the next batch has arrived at this time. While batches are small, each further
    /// command saves much, so the first one waits a whole interval. Nodes that start their batches together keep their times.
    pub(super) fn on_first_command(&mut self, arrived: Instant) {
        let was_small = (2..LARGE_BATCH_COMMANDS).contains(&self.waiting_commands);
        if was_small && arrived < self.next_batch && self.arrivals.is_empty() {
            self.next_batch = self.next_batch.max(arrived + BATCH_INTERVAL);
        }
    }

    /// Whether other nodes may delay the entries of the last batch.
    pub(super) fn may_wait(&self) -> bool {
        self.may_wait
    }

    /// Notes that entries of another node have arrived. Returns whether they start a batch. `has_commands` tells whether
    /// commands wait for one here.
    pub(super) fn on_entries(
        &mut self,
        now: Instant,
        node: NodeId,
        may_wait: bool,
        has_commands: bool,
    ) -> bool {
        // A single client that waits for each reply cannot have commands on two nodes.
        if has_commands || self.is_unwritten {
            (self.single_batches, self.suspended_until) = (0, now);
        }
        if !may_wait {
            self.arrivals.clear();
            return false;
        }
        self.arrivals.insert(node, now);
        self.next_batch <= now + JOIN_TIME
    }

    /// Charges a batch of `commands` to the budget. An urgent one leaves no debt, so no command waits longer than one interval.
    pub(super) fn on_batch(&mut self, now: Instant, commands: usize, is_urgent: bool) {
        self.is_unwritten |= commands > 0;
        let has_waited = now < self.next_batch + WAKEUP_TIME;
        (self.earlier_commands, self.waiting_commands) =
            if is_urgent { (0, 0) } else { (self.waiting_commands, commands) };
        if commands > 1 {
            (self.single_batches, self.suspended_until) = (0, now);
        } else if commands == 1 && has_waited && !is_urgent {
            self.single_batches += 1;
        }
        if self.single_batches >= SINGLE_BATCHES_MAX {
            (self.single_batches, self.suspended_until) = (0, now + SUSPENSION);
        }
        let full = now.checked_sub(BATCH_INTERVAL * (BATCH_BURST - 1)).unwrap_or(now);
        self.next_batch = if now < self.suspended_until || self.sync_interval.is_zero() {
            full
        } else {
            self.next_batch.clamp(full, now) + BATCH_INTERVAL
        };
        if commands > 0 {
            self.may_wait = !is_urgent && now >= self.suspended_until;
        }
        self.arrivals.retain(|_, at| now < *at + EXPECTED_TIME);
        self.gathers_until = (!is_urgent && now < self.next_batch).then(|| now + GATHER_TIME);
    }

    /// The time until which the write of a batch waits for the entries of other nodes.
    pub(super) fn gathers_until(&self) -> Option<Instant> {
        self.gathers_until
    }

    /// Returns whether the write of a batch must still wait.
    pub(super) fn keep_gathering(&mut self, now: Instant) -> bool {
        // Entries from shortly before the start of the batch belong to it.
        let is_complete =
            |until| self.arrivals.values().all(|at| *at + JOIN_TIME + GATHER_TIME >= until);
        self.gathers_until =
            self.gathers_until.filter(|until| now < *until && !is_complete(*until));
        self.gathers_until.is_some()
    }

    pub(super) fn on_write_started(&mut self, now: Instant, groups: usize) {
        self.was_shared = groups > 1;
        self.next_write = Some(now + self.sync_interval);
    }

    /// Returns whether the next write must wait. It does if changes have arrived during this one (`is_busy`), or if several
    /// groups have shared it. A client that waits for each reply is therefore never delayed by its own writes.
    pub(super) fn on_write_finished(&mut self, now: Instant, is_busy: bool) -> bool {
        self.is_unwritten = false;
        self.is_holding = (is_busy || self.was_shared) && self.next_write > Some(now);
        self.is_holding
    }

    /// The time at which a write that must wait may start.
    pub(super) fn next_release(&self) -> Option<Instant> {
        self.next_write.filter(|_| self.is_holding)
    }

    /// Returns `true` once when a write that had to wait may start.
    pub(super) fn take_release(&mut self, now: Instant) -> bool {
        let is_due = self.is_holding && self.next_write <= Some(now);
        self.is_holding &= !is_due;
        is_due
    }

    /// Whether a hold of commits lasts at this time; see [`COMMIT_HOLD`].
    pub(super) fn holds_commits(&self, now: Instant) -> bool {
        now < self.holds_commits_until
    }

    /// Sets whether followers lack commit indexes. When they have all, a node without budget begins to hold the next ones.
    pub(super) fn set_unannounced(&mut self, now: Instant, has_unannounced: bool) {
        if !has_unannounced && now < self.next_batch && !self.holds_commits(now) {
            self.holds_commits_until = now + COMMIT_HOLD;
        }
        let due = now.max(self.holds_commits_until) + COMMIT_DELAY;
        self.announce_at = has_unannounced.then(|| self.announce_at.unwrap_or(due));
    }

    /// The time at which followers must be told of the commits.
    pub(super) fn next_announcement(&self) -> Option<Instant> {
        self.announce_at
    }

    /// Returns `true` once when followers must be told of the commits.
    pub(super) fn take_announcement(&mut self, now: Instant) -> bool {
        self.announce_at.take_if(|at| *at <= now).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_millis(4);
    const MICROSECOND: Duration = Duration::from_micros(1);

    /// Pacing that has been idle for a second, and the current time.
    fn idle() -> (Pacing, Instant) {
        let start = Instant::now();
        (Pacing::new(INTERVAL, start), start + Duration::from_secs(1))
    }

    /// Commands arrive at this rate for ten seconds. Returns the number of batches and the longest wait.
    fn run_at(per_second: u32) -> (u32, Duration) {
        let (mut pacing, start) = idle();
        let gap = Duration::from_secs(1) / per_second;
        let mut arrivals = (0..10 * per_second).map(|number| start + gap * number).peekable();
        let mut batches = 0;
        let mut longest = Duration::ZERO;
        while let Some(first) = arrivals.next() {
            let now = first.max(pacing.next_batch());
            let others = std::iter::from_fn(|| arrivals.next_if(|at| *at <= now)).count();
            pacing.on_batch(now, 1 + others, false);
            batches += 1;
            longest = longest.max(now - first);
        }
        (batches, longest)
    }

    #[test]
    fn a_quiet_node_adds_no_delay_and_a_busy_one_at_most_one_interval() {
        for quiet in [1, 100, 240] {
            assert_eq!(run_at(quiet), (10 * quiet, Duration::ZERO));
        }
        for busy in [500, 2_000, 50_000] {
            let (batches, longest) = run_at(busy);
            assert!((2_500..=2_515).contains(&batches), "{batches} batches at {busy}");
            assert!(longest <= BATCH_INTERVAL, "{longest:?} at {busy}");
        }
    }

    /// Pacing whose last batch has used up the budget, and has had entries of the nodes 2 and 3. Also returns its time.
    fn busy() -> (Pacing, Instant) {
        let (mut pacing, now) = idle();
        for node in [2, 3] {
            pacing.on_entries(now, NodeId(node), true, false);
        }
        (0..BATCH_BURST).for_each(|_| pacing.on_batch(now, 2, false));
        pacing.on_write_finished(now, false);
        (pacing, now)
    }

    #[test]
    fn after_a_small_batch_the_first_command_waits_a_whole_interval_unless_other_nodes_are_busy() {
        let late = BATCH_INTERVAL / 2;
        for (commands, has_others, after, delay) in [
            (2, false, late, late),
            (2, true, late, Duration::ZERO),
            (1, false, late, Duration::ZERO),
            (LARGE_BATCH_COMMANDS, false, late, Duration::ZERO),
            (2, false, BATCH_INTERVAL, Duration::ZERO),
        ] {
            let (mut pacing, _) = busy();
            let start = pacing.next_batch();
            pacing.on_entries(start, NodeId(2), has_others, false);
            pacing.on_batch(start, commands, false);
            pacing.on_first_command(start + after);
            assert_eq!(
                pacing.next_batch(),
                start + BATCH_INTERVAL + delay,
                "{commands}, {after:?}"
            );
        }
    }

    #[test]
    fn a_busy_node_joins_a_batch_only_if_its_own_is_nearly_due() {
        let (mut pacing, start) = busy();
        let due = start + BATCH_INTERVAL - JOIN_TIME;
        assert!(!pacing.on_entries(due - MICROSECOND, NodeId(2), true, true));
        assert!(pacing.on_entries(due, NodeId(2), true, true));
        assert!(!pacing.on_entries(due, NodeId(2), false, true));
    }

    #[test]
    fn a_write_waits_until_the_entries_of_all_busy_nodes_have_arrived() {
        let (mut pacing, start) = busy();
        let now = start + BATCH_INTERVAL;
        pacing.on_entries(now, NodeId(2), true, false);
        pacing.on_batch(now, 0, false);
        assert!(pacing.keep_gathering(now));
        pacing.on_entries(now + MICROSECOND, NodeId(3), true, false);
        assert!(!pacing.keep_gathering(now + MICROSECOND));

        let now = now + BATCH_INTERVAL;
        pacing.on_batch(now, 2, false);
        assert!(pacing.keep_gathering(now + GATHER_TIME - MICROSECOND));
        assert!(!pacing.keep_gathering(now + GATHER_TIME));
    }

    #[test]
    fn nothing_is_gathered_for_a_client_that_waits_or_on_a_quiet_node() {
        let (mut pacing, start) = busy();
        let now = start + BATCH_INTERVAL;
        pacing.on_batch(now, 2, true);
        assert!(!pacing.keep_gathering(now) && !pacing.may_wait());

        pacing.on_batch(now, 2, false);
        assert!(pacing.keep_gathering(now) && pacing.may_wait());
        pacing.on_entries(now, NodeId(2), false, false);
        assert!(!pacing.keep_gathering(now));

        let (mut pacing, start) = busy();
        let later = start + 3 * BATCH_INTERVAL;
        pacing.on_batch(later, 2, false);
        assert!(!pacing.keep_gathering(later));
    }

    #[test]
    fn single_commands_keep_waiting_if_other_nodes_have_commands_at_the_same_time() {
        for has_others in [false, true] {
            let (mut pacing, mut now) = busy();
            for _ in 0..SINGLE_BATCHES_MAX {
                now = pacing.next_batch();
                pacing.on_batch(now, 1, false);
                if has_others {
                    pacing.on_entries(now, NodeId(2), true, false);
                }
                pacing.on_write_finished(now, false);
            }
            assert_eq!((pacing.next_batch() > now, pacing.may_wait()), (has_others, has_others));
        }
    }

    #[test]
    fn urgent_batches_leave_no_debt() {
        let (mut pacing, now) = idle();
        (0..1_000).for_each(|_| pacing.on_batch(now, 2, true));
        assert_eq!(pacing.next_batch(), now + BATCH_INTERVAL);
    }

    #[test]
    fn a_client_that_waits_for_each_reply_keeps_its_rate() {
        for round_trip in [200, 1_000, 3_000].map(|micros| MICROSECOND * micros) {
            let (mut pacing, start) = idle();
            let mut now = start;
            for _ in 0..100_000 {
                now = now.max(pacing.next_batch());
                pacing.on_batch(now, 1, false);
                now += round_trip;
            }
            assert!(now - start < round_trip * 100_300, "{:?} with {round_trip:?}", now - start);
        }
    }

    #[test]
    fn only_a_busy_node_with_a_fast_disk_holds_its_next_write() {
        for (took, groups, is_busy, holds) in [
            (INTERVAL / 4, 1, true, true),
            (INTERVAL / 4, 2, false, true),
            (INTERVAL / 4, 1, false, false),
            (INTERVAL, 2, true, false),
        ] {
            let (mut pacing, start) = idle();
            pacing.on_write_started(start, groups);
            assert_eq!(pacing.on_write_finished(start + took, is_busy), holds);
            assert_eq!(pacing.next_release(), holds.then_some(start + INTERVAL));
            assert!(!pacing.take_release(start + INTERVAL / 2));
            assert_eq!(pacing.take_release(start + INTERVAL), holds);
            assert_eq!(pacing.next_release(), None);
        }
    }

    #[test]
    fn large_batches_are_expected_until_two_are_small_or_one_is_urgent() {
        let (mut pacing, now) = idle();
        (0..BATCH_BURST).for_each(|_| pacing.on_batch(now, 7, false));
        let batches = [(2, false), (2, false), (7, false), (7, true), (2, false)];
        let expected = batches.map(|(commands, is_urgent)| {
            pacing.on_batch(now, commands, is_urgent);
            pacing.expected_batch(now).map(|batch| batch.commands)
        });
        assert_eq!(expected, [Some(7), None, Some(7), None, None]);
    }

    #[test]
    fn only_a_node_without_budget_holds_commits_and_only_for_a_while() {
        let (mut pacing, start) = idle();
        pacing.on_batch(start, 2, false);
        pacing.set_unannounced(start, false);
        assert!(!pacing.holds_commits(start));
        (0..BATCH_BURST).for_each(|_| pacing.on_batch(start, 2, false));
        pacing.set_unannounced(start, false);
        pacing.set_unannounced(start + MICROSECOND, false);
        pacing.set_unannounced(start + MICROSECOND, true);
        let end = start + COMMIT_HOLD;
        assert!(pacing.holds_commits(end - MICROSECOND) && !pacing.holds_commits(end));
        assert_eq!(pacing.next_announcement(), Some(end + COMMIT_DELAY));
        // The next hold begins only when the followers know all commits.
        (0..BATCH_BURST).for_each(|_| pacing.on_batch(end, 2, false));
        pacing.set_unannounced(end, true);
        assert!(!pacing.holds_commits(end));
    }

    #[test]
    fn later_commits_do_not_postpone_the_announcement() {
        let (mut pacing, start) = idle();
        pacing.set_unannounced(start, true);
        pacing.set_unannounced(start + COMMIT_DELAY / 2, true);
        assert_eq!(pacing.next_announcement(), Some(start + COMMIT_DELAY));
        assert!(!pacing.take_announcement(start + COMMIT_DELAY / 2));
        assert!(pacing.take_announcement(start + COMMIT_DELAY));
        assert!(!pacing.take_announcement(start + 2 * COMMIT_DELAY));
    }
}
