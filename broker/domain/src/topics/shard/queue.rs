//! The messages of one session, in the order of their serials: first those in flight, and then those that wait.

use std::collections::VecDeque;

use super::messages::Entry;
use crate::topics::connection::shrink_if_empty;
use crate::topics::{InFlightRecord, Serial};

/// The messages in flight. The node of the client holds them, and sends them within its Receive Maximum.
const WINDOW_MESSAGES: usize = 4096;
const WINDOW_BYTES: usize = 1 << 20;

pub(super) struct InFlight {
    pub(super) record: InFlightRecord,
    pub(super) entry: Entry,
}

#[derive(Default)]
pub(super) struct Queue {
    in_flight: VecDeque<InFlight>,
    in_flight_bytes: usize,
    waiting: VecDeque<Entry>,
    waiting_bytes: usize,
}

impl Queue {
    pub(super) fn len(&self) -> usize {
        self.in_flight.len() + self.waiting.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.in_flight.iter().map(|sent| &sent.entry).chain(&self.waiting)
    }

    pub(super) fn get(&self, message: Serial) -> Option<&Entry> {
        if let Some(at) = self.find(message) {
            return Some(&self.in_flight[at].entry);
        }
        self.waiting
            .get(self.waiting.binary_search_by_key(&message, |entry| entry.message.serial).ok()?)
    }

    pub(super) fn waiting(&self) -> &VecDeque<Entry> {
        &self.waiting
    }

    pub(super) fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    pub(super) fn push(&mut self, entry: Entry) {
        self.waiting_bytes += entry.message.size;
        self.waiting.push_back(entry);
    }

    pub(super) fn pop(&mut self) -> Option<Entry> {
        let entry = self.waiting.pop_front()?;
        self.waiting_bytes -= entry.message.size;
        shrink(&mut self.waiting);
        Some(entry)
    }

    pub(super) fn extract_waiting(&mut self, select: impl Fn(&Entry) -> bool) -> VecDeque<Entry> {
        let selected: VecDeque<_>;
        (selected, self.waiting) = std::mem::take(&mut self.waiting).into_iter().partition(select);
        self.waiting_bytes -= selected.iter().map(|entry| entry.message.size).sum::<usize>();
        selected
    }

    /// Whether a further message may be in flight to a client.
    pub(super) fn has_window(&self) -> bool {
        self.in_flight.len() < WINDOW_MESSAGES && self.in_flight_bytes < WINDOW_BYTES
    }

    pub(super) fn in_flight(&self) -> &VecDeque<InFlight> {
        &self.in_flight
    }

    pub(super) fn in_flight_bytes(&self) -> usize {
        self.in_flight_bytes
    }

    pub(super) fn send(&mut self, entry: Entry, record: InFlightRecord) {
        self.in_flight_bytes += entry.message.size;
        self.in_flight.push_back(InFlight {
            record: InFlightRecord { message: entry.message.serial, ..record },
            entry,
        });
    }

    fn find(&self, message: Serial) -> Option<usize> {
        if self.in_flight.front()?.record.message == message {
            return Some(0);
        }
        self.in_flight.binary_search_by_key(&message, |sent| sent.record.message).ok()
    }

    /// The number of others that the removal of a message in flight moves.
    pub(super) fn count_moves(&self, message: Serial) -> usize {
        self.find(message).map_or(0, |at| at.min(self.in_flight.len() - at))
    }

    pub(super) fn get_mut(&mut self, message: Serial) -> Option<&mut InFlight> {
        self.find(message).map(|at| &mut self.in_flight[at])
    }

    /// The serials of the messages in flight that meet a condition.
    pub(super) fn select(&self, condition: impl Fn(&InFlight) -> bool) -> Vec<Serial> {
        self.in_flight
            .iter()
            .filter(|sent| condition(sent))
            .map(|sent| sent.record.message)
            .collect()
    }

    pub(super) fn remove(&mut self, message: Serial) -> Option<InFlight> {
        let sent = self.in_flight.remove(self.find(message)?)?;
        self.in_flight_bytes -= sent.entry.message.size;
        shrink(&mut self.in_flight);
        Some(sent)
    }

    pub(super) fn into_entries(self) -> impl Iterator<Item = Entry> {
        self.in_flight.into_iter().map(|sent| sent.entry).chain(self.waiting)
    }
}

/// The limits count entries, not capacity.
fn shrink<T>(queue: &mut VecDeque<T>) {
    shrink_if_empty(queue);
    if queue.capacity() > 4 * queue.len().max(4) {
        queue.shrink_to_fit();
    }
}
