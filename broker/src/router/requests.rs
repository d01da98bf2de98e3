//! The requests of a session that have no reply yet. If the leader moves, they are sent again, in order.

use std::collections::VecDeque;

use ironhub_api::session::{DeviceTwin, SessionReply, SessionRequest};
use ironhub_api::views::Connected;
use ironhub_domain::HubError;
use ironhub_domain::twin::PatchNumber;
use tokio::sync::oneshot::Sender;

use crate::defects::Defect;
use crate::leader::context::Admission;

/// Most requests of a session without a reply.
const REQUESTS_MAX: usize = 256;

/// Where the reply to a request goes.
pub(super) enum Recipient {
    Done(Sender<Result<(), HubError>>),
    Twin(Sender<Result<DeviceTwin, HubError>>),
    Version(Sender<Result<u64, HubError>>),
    Renewed(Sender<Result<Connected, HubError>>),
}

impl Recipient {
    /// Has no effect if the frontend no longer waits. A reply of another kind closes the channel.
    pub(super) fn send(self, reply: Result<SessionReply, HubError>) {
        match (self, reply) {
            (Self::Done(to), reply) => drop(to.send(reply.map(drop))),
            (Self::Twin(to), Ok(SessionReply::Twin(twin))) => drop(to.send(Ok(twin))),
            (Self::Version(to), Ok(SessionReply::Version(version))) => drop(to.send(Ok(version))),
            (Self::Renewed(to), Ok(SessionReply::Renewed(login))) => drop(to.send(Ok(*login))),
            (Self::Twin(to), Err(error)) => drop(to.send(Err(error))),
            (Self::Version(to), Err(error)) => drop(to.send(Err(error))),
            (Self::Renewed(to), Err(error)) => drop(to.send(Err(error))),
            (_, Ok(_)) => {}
        }
    }
}

/// A request without a reply.
pub(super) struct OpenRequest {
    number: u64,
    /// `None` for telemetry that is never sent again.
    pub(super) request: Option<SessionRequest>,
    pub(super) recipient: Recipient,
    /// A leader may be working on it.
    is_sent: bool,
    /// An earlier attempt may have taken effect.
    pub(super) is_repeated: bool,
    /// For telemetry that no leader on this node has admitted.
    _admission: Option<Admission>,
}

/// The open requests, by ascending number. Has no buffer while it is empty.
#[derive(Default)]
pub(super) struct Requests {
    open: VecDeque<OpenRequest>,
    last_number: u64,
}

impl Requests {
    /// Returns the number for a new request, or `Busy`. With the `epoch` of the session, a patch can be repeated.
    pub(super) fn assign_number(
        &mut self,
        request: &mut SessionRequest,
        epoch: Option<u64>,
    ) -> Result<u64, HubError> {
        if self.open.len() >= REQUESTS_MAX {
            return Err(HubError::Busy);
        }
        self.last_number += 1;
        if let (SessionRequest::PatchReported { number, .. }, Some(session)) = (request, epoch) {
            let unanswered = self.open.front().map_or(self.last_number, |oldest| oldest.number);
            *number = Some(PatchNumber { session, request: self.last_number, unanswered });
        }
        Ok(self.last_number)
    }

    /// Adds the request that has the newest number.
    pub(super) fn add(
        &mut self,
        request: Option<SessionRequest>,
        recipient: Recipient,
        is_sent: bool,
        admission: Option<Admission>,
    ) {
        if self.open.capacity() == 0 {
            self.open.reserve_exact(1);
        }
        let number = self.last_number;
        let open = OpenRequest {
            number,
            request,
            recipient,
            is_sent,
            is_repeated: false,
            _admission: admission,
        };
        self.open.push_back(open);
    }

    fn find(&self, number: u64) -> Option<usize> {
        self.open.binary_search_by_key(&number, |open| open.number).ok()
    }

    pub(super) fn remove(&mut self, number: u64) -> Option<OpenRequest> {
        let removed = self.open.remove(self.find(number)?);
        if self.open.is_empty() {
            self.open = VecDeque::new();
        }
        removed
    }

    /// Notes that a request must be sent again. Returns `false` if that is not possible, or not safe: a patch needs its number.
    pub(super) fn postpone(&mut self, number: u64, may_have_effect: bool) -> bool {
        let Some(at) = self.find(number) else { return true };
        let open = &mut self.open[at];
        open.is_sent = false;
        open.is_repeated |= may_have_effect;
        open.is_repeatable()
    }

    /// Whether there are requests, and all of them settle cloud-to-device messages.
    pub(super) fn are_settlements(&self) -> bool {
        let mut requests = self.open.iter().map(|open| &open.request).peekable();
        requests.peek().is_some()
            && requests.all(|request| matches!(request, Some(SessionRequest::SettleC2d { .. })))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Whether a leader may still reply.
    pub(super) fn are_sent(&self) -> bool {
        self.open.iter().any(|open| open.is_sent)
    }

    /// Passes all requests to a new leader.
    pub(super) fn send_all(&mut self, mut send: impl FnMut(u64, SessionRequest)) {
        for mut open in std::mem::take(&mut self.open) {
            open.is_repeated |= std::mem::replace(&mut open.is_sent, true);
            let (true, Some(request)) = (open.is_repeatable(), &mut open.request) else {
                open.recipient.send(Err(HubError::OutcomeUnknown));
                continue;
            };
            if let SessionRequest::PatchReported { is_repeated, number, .. } = request {
                *is_repeated = open.is_repeated;
                number.take_if(|_| Defect::PatchAppliedTwice.is_seeded());
            }
            send(open.number, request.clone());
            self.open.push_back(open);
        }
    }

    pub(super) fn fail_all(&mut self, error: &HubError) {
        for open in std::mem::take(&mut self.open) {
            open.recipient.send(Err(error.clone()));
        }
    }
}

impl OpenRequest {
    fn is_repeatable(&self) -> bool {
        match self.request {
            Some(SessionRequest::PatchReported { number: None, .. }) => !self.is_repeated,
            Some(_) => true,
            None => false,
        }
    }
}
