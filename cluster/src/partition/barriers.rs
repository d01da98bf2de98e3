//! Linearizable reads with Raft's ReadIndex. A read barrier completes when a quorum has confirmed that this node was
//! still the leader after the request, and this node has applied everything that was committed at that time.

use std::collections::VecDeque;

use super::error::ProposeError;
use super::limits::GROUP_BARRIERS_MAX;

/// The read barriers of one group.
///
/// Only one ReadIndex request is in flight at a time. Barriers that arrive meanwhile share the next one.
pub(crate) struct Barriers<D> {
    waiting: Vec<D>,
    /// Id of the ReadIndex request in flight, and its barriers.
    in_flight: Option<(u64, Vec<D>)>,
    /// Barriers that the quorum has confirmed, with the index that must be applied before they complete.
    confirmed: VecDeque<(u64, Vec<D>)>,
    next_request: u64,
    open: usize,
}

impl<D> Default for Barriers<D> {
    fn default() -> Self {
        Self {
            waiting: Vec::new(),
            in_flight: None,
            confirmed: VecDeque::new(),
            next_request: 1,
            open: 0,
        }
    }
}

impl<D> Barriers<D> {
    pub(crate) fn push(&mut self, reply: D) -> Result<(), (D, ProposeError)> {
        if self.open >= GROUP_BARRIERS_MAX {
            return Err((reply, ProposeError::Busy));
        }
        self.open += 1;
        self.waiting.push(reply);
        Ok(())
    }

    /// Whether a ReadIndex request should be sent now.
    pub(crate) fn needs_request(&self) -> bool {
        !self.waiting.is_empty() && self.in_flight.is_none()
    }

    /// Starts a ReadIndex request for all waiting barriers. Returns its id, which Raft passes to `confirm`.
    pub(crate) fn start_request(&mut self) -> Vec<u8> {
        let request = self.next_request;
        self.next_request += 1;
        self.in_flight = Some((request, std::mem::take(&mut self.waiting)));
        request.to_be_bytes().to_vec()
    }

    /// Records that the quorum has confirmed a ReadIndex request at this commit index.
    pub(crate) fn confirm(&mut self, request: &[u8], index: u64) {
        if let Some((id, replies)) = self.in_flight.take() {
            if id.to_be_bytes() == request {
                self.confirmed.push_back((index, replies));
            } else {
                self.in_flight = Some((id, replies));
            }
        }
    }

    /// Completes the barriers that wait for entries up to `index`.
    pub(crate) fn on_applied(&mut self, index: u64, mut complete: impl FnMut(D)) {
        while self.confirmed.front().is_some_and(|(needed, _)| *needed <= index) {
            if let Some((_, replies)) = self.confirmed.pop_front() {
                self.open -= replies.len();
                replies.into_iter().for_each(&mut complete);
            }
        }
    }

    /// Fails all barriers, because this node no longer leads.
    pub(crate) fn refuse_all(&mut self, mut answer: impl FnMut(D)) {
        self.open = 0;
        self.waiting.drain(..).for_each(&mut answer);
        if let Some((_, replies)) = self.in_flight.take() {
            replies.into_iter().for_each(&mut answer);
        }
        for (_, replies) in self.confirmed.drain(..) {
            replies.into_iter().for_each(&mut answer);
        }
    }
}
