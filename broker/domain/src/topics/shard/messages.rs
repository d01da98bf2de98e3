//! The messages that wait for sessions. Each is stored once, however many sessions wait for it.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::{self, Rc};
use std::sync::{Arc, Weak};

use super::changes::Changes;
use super::{Host, RECEIVER_COST};
use crate::HubError;
use crate::time::RunningMs;
use crate::topics::{
    GroupLock, Qos, Receiver, ReceiverDetails, Receivers, Serial, TopicMessage, TopicRow,
};

/// Time for the receivers of a message before it gets rows of its own, in milliseconds.
const JOURNAL_MS: u64 = 1000;
/// The size of the journal above which this happens earlier.
const JOURNAL_BYTES_MAX: usize = 8 << 20;
/// On a small node with many partitions, the journals must fit the memory together. Each gets this part of that of its shard.
const JOURNAL_MEMORY_PART: usize = 16;

/// The weight of a stored list of receivers that is never worth shortening.
const SHORT_LIST_WEIGHT: usize = 32;

/// The cost of searching the queue of a session for a message.
const SEARCH_COST: usize = 4 * RECEIVER_COST;

pub(super) struct StoredMessage {
    pub(super) serial: Serial,
    pub(super) size: usize,
    /// Also set if the body was on disk when the shard was loaded.
    pub(super) may_be_retained: bool,
    body: RefCell<Weak<TopicMessage>>,
    /// Of its entries; see [`weigh`].
    weight: Cell<usize>,
    long_list: RefCell<Option<Box<LongList>>>,
}

/// The receivers in the row of a message. No limit counts those that have left, so the row is written again when they are the majority.
struct LongList {
    sessions: Vec<Serial>,
    weight: usize,
}

/// Counts a receiver and its identifiers.
fn weigh(details: Option<&ReceiverDetails>) -> usize {
    1 + details.map_or(0, |details| details.identifiers.len())
}

fn weigh_list(receivers: &Receivers) -> usize {
    receivers.list.iter().map(|receiver| weigh(receiver.details.as_deref())).sum()
}

impl StoredMessage {
    fn new(receivers: &Receivers, body: Weak<TopicMessage>) -> Rc<Self> {
        let may_be_retained = body.upgrade().is_none_or(|body| body.retain);
        Rc::new(Self {
            serial: receivers.message,
            size: receivers.size,
            may_be_retained,
            body: body.into(),
            weight: Cell::new(0),
            long_list: RefCell::new(None),
        })
    }

    fn note_row(&self, receivers: &Receivers) {
        let (weight, sessions) =
            (weigh_list(receivers), receivers.list.iter().map(|it| it.session));
        self.long_list.replace(
            (weight > SHORT_LIST_WEIGHT)
                .then(|| Box::new(LongList { sessions: sessions.collect(), weight })),
        );
    }

    fn write_row(&self, receivers: Receivers, changes: &mut Changes) {
        self.note_row(&receivers);
        let cost = RECEIVER_COST * (4 + weigh_list(&receivers));
        changes.put(self.serial, TopicRow::Message(receivers), cost);
    }

    /// Returns those of the sessions that still have it.
    fn find_remaining<'a>(
        &self,
        sessions: impl Iterator<Item = Serial>,
        find: impl Fn(Serial, Serial) -> Option<&'a Entry>,
        cost: &mut usize,
    ) -> Receivers {
        let list = sessions.filter_map(|session| {
            *cost += SEARCH_COST;
            let Entry { qos, retain, details, .. } = find(session, self.serial)?;
            Some(Receiver { session, qos: *qos, retain: *retain, details: details.clone() })
        });
        Receivers { message: self.serial, size: self.size, list: list.collect() }
    }

    /// Reads from the disk unless somebody has the body in memory.
    pub(super) fn load(
        &self,
        host: &dyn Host,
        cost: &mut usize,
    ) -> Result<Arc<TopicMessage>, HubError> {
        if let Some(body) = self.body.borrow().upgrade() {
            return Ok(body);
        }
        let body = Arc::new(host.load_body(self.serial)?);
        self.body.replace(Arc::downgrade(&body));
        *cost += self.size;
        Ok(body)
    }
}

/// A message in the queue of a session. It must end with [`MessageStore::release`].
pub(super) struct Entry {
    pub(super) message: Rc<StoredMessage>,
    pub(super) qos: Qos,
    pub(super) retain: bool,
    pub(super) details: Option<Arc<ReceiverDetails>>,
}

impl Entry {
    pub(super) fn lock(&self) -> Option<GroupLock> {
        self.details.as_ref()?.lock
    }

    /// Its share of the stored bytes.
    pub(super) fn disk_share(&self) -> usize {
        self.message.size.div_ceil(Rc::strong_count(&self.message))
    }

    pub(super) fn memory_share(&self) -> usize {
        self.memory() + MESSAGE_MEMORY / Rc::strong_count(&self.message)
    }

    /// Includes spare room in the queue.
    fn memory(&self) -> usize {
        2 * size_of::<Self>()
            + self.details.as_ref().map_or(0, |details| 96 + size_of_val(&details.identifiers[..]))
    }
}

/// The memory of a [`StoredMessage`] whose body is on disk.
const MESSAGE_MEMORY: usize = 200;

struct JournalEntry {
    stored: Rc<StoredMessage>,
    body: Arc<TopicMessage>,
    receivers: Arc<Receivers>,
}

struct JournalRow {
    key: Serial,
    due: RunningMs,
    entries: Vec<JournalEntry>,
}

#[derive(Default)]
pub(super) struct MessageStore {
    /// For the next commit.
    new: Vec<JournalEntry>,
    journal: VecDeque<JournalRow>,
    journal_bytes: usize,
    journal_bytes_max: usize,
    /// The messages up to this one have left the journal.
    spilled_through: Serial,
    /// Of the messages outside the journal.
    disk_bytes: usize,
    memory: usize,
    entries: usize,
    /// The messages whose rows must be shortened, with the sessions in them.
    overlong: VecDeque<(rc::Weak<StoredMessage>, Vec<Serial>)>,
}

impl MessageStore {
    pub(super) fn disk_bytes(&self) -> usize {
        self.disk_bytes
    }

    pub(super) fn memory(&self) -> usize {
        self.memory
    }

    pub(super) fn entries(&self) -> usize {
        self.entries
    }

    pub(super) fn add(
        &mut self,
        body: Arc<TopicMessage>,
        receivers: Arc<Receivers>,
    ) -> Rc<StoredMessage> {
        let stored = StoredMessage::new(&receivers, Arc::downgrade(&body));
        self.journal_bytes += cost_of(&receivers);
        self.new.push(JournalEntry { stored: stored.clone(), body, receivers });
        stored
    }

    /// Adds a message that has rows of its own. The result must end with [`Self::release_message`].
    pub(super) fn add_spilled(&mut self, receivers: &Receivers) -> Rc<StoredMessage> {
        self.count_spilled(receivers);
        let stored = StoredMessage::new(receivers, Weak::new());
        stored.note_row(receivers);
        stored
    }

    fn count_spilled(&mut self, receivers: &Receivers) {
        self.spilled_through = receivers.message;
        self.disk_bytes += receivers.size;
        self.memory += MESSAGE_MEMORY;
    }

    pub(super) fn create_entry(
        &mut self,
        message: &Rc<StoredMessage>,
        receiver: &Receiver,
    ) -> Entry {
        let entry = Entry {
            message: message.clone(),
            qos: receiver.qos,
            retain: receiver.retain,
            details: receiver.details.clone(),
        };
        self.entries += 1;
        message.weight.update(|weight| weight + weigh(entry.details.as_deref()));
        self.memory += entry.memory();
        entry
    }

    pub(super) fn is_spilled(&self, entry: &Entry) -> bool {
        entry.message.serial <= self.spilled_through
    }

    /// Returns whether a row keeps the session as a receiver, so that only its own record can show its progress.
    pub(super) fn release(&mut self, entry: Entry, changes: &mut Changes) -> bool {
        let is_spilled = self.is_spilled(&entry);
        self.entries -= 1;
        entry.message.weight.update(|weight| weight - weigh(entry.details.as_deref()));
        self.memory -= entry.memory();
        self.release_message(entry.message, changes);
        is_spilled
    }

    pub(super) fn release_message(&mut self, message: Rc<StoredMessage>, changes: &mut Changes) {
        let list =
            message.long_list.borrow_mut().take_if(|list| list.weight > 3 * message.weight.get());
        self.overlong.extend(list.map(|list| (Rc::downgrade(&message), list.sessions)));
        // The journal has a reference of its own.
        if let Some(unused) = Rc::into_inner(message) {
            self.disk_bytes -= unused.size;
            self.memory -= MESSAGE_MEMORY;
            changes.discard(unused.serial, true);
        }
    }

    /// Stores the new messages as one row.
    pub(super) fn write_journal(&mut self, now: RunningMs, changes: &mut Changes) {
        if !self.new.is_empty() {
            let key = changes.next_serial();
            changes.put(
                key,
                TopicRow::Journal(
                    self.new
                        .iter()
                        .map(|entry| (entry.body.clone(), entry.receivers.clone()))
                        .collect(),
                ),
                0,
            );
            self.end_journal_row(key, now);
        }
    }

    pub(super) fn end_journal_row(&mut self, key: Serial, now: RunningMs) {
        self.journal.push_back(JournalRow {
            key,
            due: RunningMs(now.0 + JOURNAL_MS),
            entries: std::mem::take(&mut self.new),
        });
    }

    /// `memory_max` is that of the shard.
    pub(super) fn limit_journal(&mut self, memory_max: usize) {
        self.journal_bytes_max = JOURNAL_BYTES_MAX.min(memory_max / JOURNAL_MEMORY_PART);
    }

    pub(super) fn is_journal_full(&self) -> bool {
        self.journal_bytes > self.journal_bytes_max
    }

    /// Time slices compact the journal before it is full, so that the commits between them need not.
    fn is_journal_large(&self) -> bool {
        self.journal_bytes > self.journal_bytes_max / 4 * 3
    }

    pub(super) fn due(&self) -> Option<RunningMs> {
        if self.is_journal_large() || !self.overlong.is_empty() {
            return Some(RunningMs(0));
        }
        self.journal.front().map(|row| row.due)
    }

    /// Deletes the oldest rows of the journal as far as all their messages are delivered.
    pub(super) fn trim(&mut self, changes: &mut Changes) {
        while self.journal.front().is_some_and(|row| {
            row.entries.iter().rev().all(|entry| Rc::strong_count(&entry.stored) == 1)
        }) {
            self.spill(changes, |_, _| None);
        }
    }

    /// Does one step of the work that is [due](Self::due). `find` takes a session and a message.
    pub(super) fn compact<'a>(
        &mut self,
        changes: &mut Changes,
        find: impl Fn(Serial, Serial) -> Option<&'a Entry>,
    ) {
        let is_large = self.is_journal_large();
        let Some((message, sessions)) = self.overlong.pop_front_if(|_| !is_large) else {
            return self.spill(changes, find);
        };
        if let Some(message) = message.upgrade() {
            let remaining = message.find_remaining(sessions.into_iter(), find, &mut changes.cost);
            message.write_row(remaining, changes);
        }
    }

    /// Deletes the oldest row of the journal, and writes rows for the messages that a session still has.
    fn spill<'a>(
        &mut self,
        changes: &mut Changes,
        find: impl Fn(Serial, Serial) -> Option<&'a Entry>,
    ) {
        let Some(row) = self.journal.pop_front() else { return };
        changes.delete(row.key);
        for JournalEntry { stored, body, receivers } in row.entries {
            self.journal_bytes -= cost_of(&receivers);
            if Rc::strong_count(&stored) > 1 {
                self.count_spilled(&receivers);
                // Offline sessions all keep their messages, and a search of their queues would take most of the time.
                let remaining = if stored.weight.get() == weigh_list(&receivers) {
                    Arc::unwrap_or_clone(receivers)
                } else {
                    let sessions = receivers.list.iter().map(|it| it.session);
                    stored.find_remaining(sessions, &find, &mut changes.cost)
                };
                stored.write_row(remaining, changes);
                changes.cost += stored.size;
                changes.commit.bodies.insert(stored.serial, Some(body));
            }
        }
    }
}

pub(super) fn cost_of(receivers: &Receivers) -> usize {
    receivers.size + weigh_list(receivers) * RECEIVER_COST
}
