//! The direct methods that a session has received. With them, a call that is repeated for a new leader runs at most once.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ironhub_domain::limits::METHODS_IN_FLIGHT_MAX;
use ironhub_domain::method::MethodAnswer;

/// Most calls that a session remembers.
const CALLS_MAX: usize = 2 * METHODS_IN_FLIGHT_MAX;
/// The newest calls keep their responses.
const ANSWERS_MAX: usize = 8;
/// Largest response that is kept after it was sent to a leader.
const ANSWER_BYTES_MAX: usize = 1024;
/// Time after its response in which a call can be repeated. It is longer than the wait for a leader.
const REPEAT_TIME: Duration = Duration::from_secs(10);
/// A repeated call knows its age without the time that it spent between nodes. A link that is slower than this breaks.
const TRANSIT_TIME: Duration = Duration::from_secs(2);

/// The calls of one session, oldest first.
pub(super) struct MethodCalls {
    calls: VecDeque<Call>,
    last_id: u32,
    /// The session has every call that it has received after this time.
    complete_since: Instant,
}

struct Call {
    call: u64,
    /// The id that the client knows.
    id: u32,
    received: Instant,
    /// Afterwards nobody repeats the call.
    expires: Instant,
    is_answered: bool,
    answer: Option<MethodAnswer>,
}

/// The decision about an attempt of a call.
#[derive(Debug, PartialEq)]
pub(super) enum Arrival {
    /// Send it to the client with this id.
    New(u32),
    /// The client works on it.
    Running,
    /// Respond without the client. `None` if the response is unknown, or another session may have run the call.
    Answered(Option<MethodAnswer>),
}

impl MethodCalls {
    /// During the `absence` before this session, no other one can have received a call.
    pub(super) fn new(now: Instant, absence: Duration) -> Self {
        let complete_since = now.checked_sub(absence.min(TRANSIT_TIME)).unwrap_or(now);
        Self { calls: VecDeque::new(), last_id: 0, complete_since }
    }

    /// Decides about an attempt, and remembers a new call.
    pub(super) fn receive(
        &mut self,
        call: u64,
        repeated_after: Option<Duration>,
        timeout: Duration,
        now: Instant,
    ) -> Arrival {
        if let Some(known) = self.calls.iter().find(|known| known.call == call) {
            let answer = || Arrival::Answered(known.answer.clone());
            return if known.is_answered { answer() } else { Arrival::Running };
        }
        if repeated_after.is_some_and(|age| age + TRANSIT_TIME > now - self.complete_since) {
            return Arrival::Answered(None);
        }
        while let Some(at) = self.find_removable(now) {
            let removed = self.calls.remove(at).map(|call| call.received);
            self.complete_since = removed.unwrap_or(now).max(self.complete_since);
        }
        self.last_id = self.last_id.wrapping_add(1);
        let id = self.last_id;
        let expires = now + timeout + REPEAT_TIME;
        self.calls.reserve_exact(1);
        self.calls.push_back(Call {
            call,
            id,
            received: now,
            expires,
            is_answered: false,
            answer: None,
        });
        Arrival::New(id)
    }

    fn find_removable(&self, now: Instant) -> Option<usize> {
        let is_full = self.calls.len() >= CALLS_MAX;
        let expired = self.calls.iter().position(|call| call.expires <= now);
        expired.or_else(|| {
            is_full.then(|| self.calls.iter().position(|call| call.is_answered).unwrap_or(0))
        })
    }

    /// Notes the first response to the call with this id, and returns the call. A response that `is_sent` to a leader is
    /// rarely needed again.
    pub(super) fn answer(
        &mut self,
        id: u32,
        answer: &MethodAnswer,
        is_sent: bool,
        now: Instant,
    ) -> Option<u64> {
        let at = self.calls.iter().position(|call| call.id == id && !call.is_answered)?;
        let kept = self.calls.iter_mut().rev().filter(|call| call.answer.is_some());
        kept.skip(ANSWERS_MAX - 1).for_each(|call| call.answer = None);
        let call = &mut self.calls[at];
        call.is_answered = true;
        call.expires = now + REPEAT_TIME;
        if !is_sent || answer.payload.len() <= ANSWER_BYTES_MAX {
            // A copy, because the payload is a part of the connection's buffer.
            let payload = Bytes::copy_from_slice(&answer.payload);
            call.answer = Some(MethodAnswer { status: answer.status, payload });
        }
        Some(call.call)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn answer(bytes: usize) -> MethodAnswer {
        MethodAnswer { status: 200, payload: vec![b'1'; bytes].into() }
    }

    #[test]
    fn a_repeated_call_runs_only_if_no_session_can_have_received_it() {
        let opened = Instant::now();
        let now = opened + 5 * SECOND;
        let mut calls = MethodCalls::new(opened, Duration::ZERO);
        assert_eq!(calls.receive(1, None, SECOND, now), Arrival::New(1));
        assert_eq!(calls.receive(1, Some(SECOND), SECOND, now), Arrival::Running);
        assert_eq!(calls.answer(2, &answer(1), true, now), None);
        assert_eq!(calls.answer(1, &answer(1), true, now), Some(1));
        assert_eq!(calls.answer(1, &answer(2), true, now), None);
        let again = calls.receive(1, Some(SECOND), SECOND, now);
        assert_eq!(again, Arrival::Answered(Some(answer(1))));
        assert_eq!(calls.receive(2, Some(SECOND), SECOND, now), Arrival::New(2));
        let older_than_session = calls.receive(3, Some(6 * SECOND), SECOND, now);
        assert_eq!(older_than_session, Arrival::Answered(None));
    }

    #[test]
    fn a_call_right_after_the_login_is_repeated_unless_another_session_has_just_ended() {
        for (absence, arrival) in [(60, Arrival::New(1)), (0, Arrival::Answered(None))] {
            let opened = Instant::now();
            let mut calls = MethodCalls::new(opened, absence * SECOND);
            assert_eq!(calls.receive(1, Some(SECOND), SECOND, opened + 2 * SECOND), arrival);
        }
    }

    #[test]
    fn memory_is_bounded_and_a_forgotten_call_does_not_run_again() {
        let opened = Instant::now();
        let now = opened + 60 * SECOND;
        let mut calls = MethodCalls::new(opened, Duration::ZERO);
        for id in 1..3 * CALLS_MAX as u32 {
            assert_eq!(calls.receive(id.into(), None, SECOND, now), Arrival::New(id));
            calls.answer(id, &answer(ANSWER_BYTES_MAX + id as usize % 2), true, now);
        }
        assert_eq!(calls.calls.len(), CALLS_MAX);
        assert!(calls.calls.iter().filter(|call| call.answer.is_some()).count() <= ANSWERS_MAX);
        assert_eq!(calls.receive(1, Some(SECOND), SECOND, now + SECOND), Arrival::Answered(None));
        calls.receive(u64::MAX, None, SECOND, now + REPEAT_TIME);
        assert_eq!(calls.calls.len(), 1);
    }
}
