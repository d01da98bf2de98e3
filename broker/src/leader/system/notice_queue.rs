//! The queue of one kind of notices for all partitions: available notices, and those that services have locked.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use ironhub_api::views::NoticeBatch;
use ironhub_domain::c2d::LockToken;
use ironhub_domain::hub_settings::NoticeSettings;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::limits::FEEDBACK_BATCH_MAX;
use ironhub_domain::notice::{Notice, NoticeKind};
use ironhub_domain::time::UnixMs;

/// Minimum time between two batches of feedback, unless a batch is full (device-protocols.md 6.2).
const FEEDBACK_WAIT: Duration = Duration::from_secs(15);
/// Maximum number of locked batches of one kind.
const LOCKED_MAX: usize = 10_000;

/// A notice in the queue.
#[derive(Clone, Debug)]
pub(in crate::leader) struct Item {
    pub(in crate::leader) partition: PartitionId,
    pub(in crate::leader) sequence: u64,
    pub(in crate::leader) deliveries: u32,
    pub(in crate::leader) notice: Notice,
}

/// A batch that a service has locked.
pub(in crate::leader) struct LockedBatch {
    pub(in crate::leader) until: UnixMs,
    pub(in crate::leader) items: Vec<Item>,
}

/// All notices of one kind, from all partitions.
pub(in crate::leader) struct Queue {
    pub(in crate::leader) kind: NoticeKind,
    pub(in crate::leader) settings: NoticeSettings,
    pub(in crate::leader) ready: VecDeque<Item>,
    /// For each partition, the sequence number of the first notice that was not read yet.
    pub(in crate::leader) cursors: Vec<(PartitionId, u64)>,
    pub(in crate::leader) held: HashMap<LockToken, LockedBatch>,
    /// Time of the last batch.
    pub(in crate::leader) flushed: UnixMs,
}

impl Queue {
    pub(in crate::leader) fn new(kind: NoticeKind, settings: NoticeSettings) -> Self {
        Self {
            kind,
            settings,
            ready: VecDeque::new(),
            cursors: Vec::new(),
            held: HashMap::new(),
            flushed: UnixMs::default(),
        }
    }

    /// Returns notices to the front of the queue. They can be delivered immediately, because they have already waited
    /// for other notices. Returns the notices that have reached the maximum number of deliveries.
    pub(in crate::leader) fn return_items(
        &mut self,
        mut items: Vec<Item>,
        counted: bool,
    ) -> Vec<Item> {
        items.iter_mut().for_each(|item| item.deliveries += u32::from(counted));
        let max = self.settings.deliveries_max;
        let (ended, items): (Vec<_>, Vec<_>) =
            items.into_iter().partition(|item| item.deliveries >= max);
        if !items.is_empty() {
            self.flushed = UnixMs::default();
        }
        items.into_iter().rev().for_each(|item| self.ready.push_front(item));
        ended
    }

    /// Releases expired locks. Removes and returns the notices that have expired or were delivered too often.
    /// `old_before` is the time up to which notices have expired.
    pub(in crate::leader) fn remove_expired(
        &mut self,
        now: UnixMs,
        old_before: UnixMs,
    ) -> Vec<Item> {
        let latest = now.0.saturating_add(self.settings.lock_seconds.saturating_mul(1000));
        // A lock that ends later was made before the clock was set back.
        let lapsed: Vec<_> =
            self.held.extract_if(|_, held| held.until <= now || held.until.0 > latest).collect();
        let mut ended = Vec::new();
        for (_, held) in lapsed {
            ended.extend(self.return_items(held.items, true));
        }
        let is_old = |item: &Item| item.notice.at() <= old_before;
        if self.ready.iter().any(is_old) {
            let (too_old, fresh): (VecDeque<_>, VecDeque<_>) =
                self.ready.drain(..).partition(is_old);
            self.ready = fresh;
            ended.extend(too_old);
        }
        ended
    }

    fn batch_size(&self) -> usize {
        match self.kind {
            NoticeKind::Feedback => FEEDBACK_BATCH_MAX,
            NoticeKind::FileUpload => 1,
        }
    }

    pub(in crate::leader) fn has_full_batch(&self) -> bool {
        self.ready.len() >= self.batch_size()
    }

    /// The notices of the next batch, if it is due.
    pub(in crate::leader) fn list_due(&self, now: UnixMs) -> impl Iterator<Item = &Item> {
        let has_waited = self.flushed.0.abs_diff(now.0) >= FEEDBACK_WAIT.as_millis() as u64;
        let is_due = (self.has_full_batch() || has_waited) && self.held.len() < LOCKED_MAX;
        self.ready.iter().take(if is_due { self.batch_size() } else { 0 })
    }

    /// Takes the next batch, if it is due.
    fn batch(&mut self, now: UnixMs) -> Option<Vec<Item>> {
        let count = self.list_due(now).count();
        (count > 0).then(|| self.ready.drain(..count).collect())
    }

    /// Locks and returns the next batch, if it is due.
    pub(in crate::leader) fn next(&mut self, lock: LockToken, now: UnixMs) -> Option<NoticeBatch> {
        let items = self.batch(now)?;
        Some(self.hold(items, lock, now))
    }

    fn hold(&mut self, items: Vec<Item>, lock: LockToken, now: UnixMs) -> NoticeBatch {
        let delivery_count = items.iter().map(|item| item.deliveries).max().unwrap_or_default();
        let notices = items.iter().map(|item| item.notice.clone()).collect();
        let lock_ms = self.settings.lock_seconds.saturating_mul(1000);
        let until = UnixMs(now.0.saturating_add(lock_ms));
        self.flushed = now;
        self.held.insert(lock, LockedBatch { until, items });
        NoticeBatch { lock, delivery_count, notices }
    }
}

#[cfg(test)]
mod tests {
    use ironhub_domain::ids::DeviceId;
    use ironhub_domain::notice::FeedbackStatus;

    use super::*;

    fn item(sequence: u64, at: u64) -> Item {
        let notice = Notice::Feedback {
            original_message_id: format!("m{sequence}"),
            identity: DeviceId::new("d").unwrap().into(),
            generation: "g".into(),
            status: FeedbackStatus::Success,
            at: UnixMs(at),
        };
        Item { partition: PartitionId::Device(0), sequence, deliveries: 0, notice }
    }

    fn queue(kind: NoticeKind, items: u64) -> Queue {
        let mut queue = Queue::new(kind, NoticeSettings::FEEDBACK);
        queue.ready = (0..items).map(|n| item(n, 1_000_000)).collect();
        queue
    }

    fn sequences<'a>(items: impl IntoIterator<Item = &'a Item>) -> Vec<u64> {
        items.into_iter().map(|item| item.sequence).collect()
    }

    #[test]
    fn feedback_is_delivered_immediately_and_then_in_batches_or_after_a_wait() {
        let mut queue = queue(NoticeKind::Feedback, 3);
        let now = UnixMs(1_000_000);
        let first = queue.batch(now).unwrap();
        assert_eq!(sequences(&first), [0, 1, 2]);
        queue.hold(first, LockToken([1; 16]), now);
        queue.ready.push_back(item(3, now.0));
        assert!(queue.batch(UnixMs(now.0 + 14_999)).is_none());
        let second = queue.batch(UnixMs(now.0 + 15_000)).unwrap();
        queue.hold(second.clone(), LockToken([2; 16]), now);
        assert!(queue.return_items(second, true).is_empty());
        assert_eq!(
            queue.batch(now).map(|items| items.len()),
            Some(1),
            "returned notices do not wait again"
        );
        queue.ready = (0..70).map(|n| item(n, now.0)).collect();
        assert_eq!(
            queue.batch(now).map(|items| items.len()),
            Some(64),
            "a full batch does not wait"
        );
    }

    #[test]
    fn file_upload_notifications_are_delivered_one_by_one() {
        let mut queue = queue(NoticeKind::FileUpload, 2);
        for expected in [[0], [1]] {
            let items = queue.batch(UnixMs(5)).unwrap();
            assert_eq!(sequences(&items), expected);
            queue.hold(items, LockToken([expected[0] as u8; 16]), UnixMs(5));
        }
        assert!(queue.batch(UnixMs(5)).is_none());
    }

    #[test]
    fn an_expired_lock_returns_its_notices_to_the_front_and_counts_the_delivery() {
        let mut queue = queue(NoticeKind::FileUpload, 2);
        let now = UnixMs(1_000_000);
        let lock = LockToken([1; 16]);
        let items = queue.batch(now).unwrap();
        queue.hold(items, lock, now);
        assert!(queue.remove_expired(UnixMs(now.0 + 59_999), UnixMs(0)).is_empty());
        assert_eq!(sequences(&queue.ready), [1]);
        assert!(queue.remove_expired(UnixMs(now.0 + 60_000), UnixMs(0)).is_empty());
        assert_eq!(sequences(&queue.ready), [0, 1]);
        assert_eq!(queue.ready[0].deliveries, 1);
        for _ in 1..10 {
            let items = queue.batch(now).unwrap();
            let ended = queue.return_items(items, true);
            if !ended.is_empty() {
                assert_eq!((sequences(&ended), sequences(&queue.ready)), (vec![0], vec![1]));
                return;
            }
        }
        panic!("the notice was returned more often than permitted");
    }

    #[test]
    fn expired_notices_are_removed() {
        let mut queue = queue(NoticeKind::Feedback, 2);
        queue.ready.push_back(item(2, 2_000_000));
        assert_eq!(sequences(&queue.remove_expired(UnixMs(1_000_001), UnixMs(1_000_000))), [0, 1]);
        assert_eq!(sequences(&queue.ready), [2]);
    }
}
