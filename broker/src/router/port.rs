//! Passes the replies and events of a device actor to its session.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ironhub_api::session::{CloseReason, Control, MethodRequest, Push, SessionEvent, SessionReply};
use ironhub_domain::HubError;
use ironhub_domain::c2d::LockToken;

use super::live_session::{Inner, LiveSession};
use super::method_calls::Arrival;
use crate::defects::Defect;
use crate::links::{SessionPort, Target};

/// Time without a lease after which direct methods from other nodes are dropped. A node that was paused finds calls in its
/// sockets whose callers have given up. A cut link is repaired sooner.
const STALE_TIME: Duration = Duration::from_secs(3);

/// A session in one of its attempts to attach.
pub(super) struct Port {
    session: Arc<LiveSession>,
    attempt: u32,
    is_over_link: bool,
}

/// The action for an event. It runs without the lock of the session.
enum Effect {
    Nothing,
    Push(Push),
    Control(Box<Control>),
    Finish(CloseReason),
    Close(CloseReason),
}

impl Port {
    /// Creates the port for the next attempt. From now on, the session ignores the events of earlier ones.
    pub(super) fn start_attempt(
        session: &Arc<LiveSession>,
        inner: &mut Inner,
        target: &Target,
    ) -> Arc<Self> {
        inner.attempt += 1;
        let is_over_link = target.link.is_some();
        Arc::new(Self { session: session.clone(), attempt: inner.attempt, is_over_link })
    }

    fn is_stale(&self, event: &SessionEvent) -> bool {
        matches!(event, SessionEvent::Method { .. })
            && self.is_over_link
            && self.session.table.leader.facts().condition.lease.overdue() >= STALE_TIME
    }

    /// An actor on another node does not see that the sink has refused an event.
    fn stop_unless(&self, is_accepted: bool, reason: CloseReason) -> bool {
        if !is_accepted && self.is_over_link {
            self.session.inner.lock().closed.get_or_insert(reason);
            self.session.sink.close(reason);
            self.session.control(Control { stop: Some(reason), ..Control::default() });
        }
        is_accepted
    }
}

impl SessionPort for Port {
    fn send(&self, event: SessionEvent) -> bool {
        if self.is_stale(&event) {
            return true;
        }
        let mut inner = self.session.inner.lock();
        // After a refused message, later ones would leave a gap.
        let is_refused = inner.closed == Some(CloseReason::Slow);
        if inner.attempt != self.attempt && !Defect::OldAttachmentAccepted.is_seeded() || is_refused
        {
            return !matches!(event, SessionEvent::Finish(_));
        }
        let effect = apply(&mut inner, event);
        drop(inner);
        let sink = &self.session.sink;
        match effect {
            Effect::Nothing => {}
            Effect::Push(push) => return self.stop_unless(sink.push(push), CloseReason::Slow),
            Effect::Finish(reason) => return self.stop_unless(sink.finish(reason), reason),
            Effect::Control(control) => self.session.control(*control),
            Effect::Close(reason) => sink.close(reason.for_client()),
        }
        true
    }

    fn reply(&self, number: u64, reply: Result<SessionReply, HubError>) {
        let mut inner = self.session.inner.lock();
        match &reply {
            // The request goes to the leader of a later attempt.
            Err(_) | Ok(SessionReply::Renewed(_)) if inner.attempt != self.attempt => return,
            Err(
                error @ (HubError::NoLeader { .. }
                | HubError::OutcomeUnknown
                | HubError::ShuttingDown),
            ) if self.session.table.may_move() => {
                let may_have_effect = !matches!(error, HubError::NoLeader { .. });
                if inner.requests.postpone(number, may_have_effect) {
                    // Later requests must not pass this one.
                    inner.target = None;
                    return self.session.route().wake();
                }
            }
            _ => {}
        }
        let Some(open) = inner.requests.remove(number) else { return };
        let reply = match &mut inner.state {
            Some(state) => state.on_reply(&open, reply),
            None => reply,
        };
        let end = inner.take_end();
        drop(inner);
        open.recipient.send(reply);
        if let Some(end) = end {
            self.session.control(*end);
        }
    }

    fn unsent_c2d(&self) -> Vec<LockToken> {
        self.session.sink.unsent_c2d()
    }
}

fn apply(inner: &mut Inner, event: SessionEvent) -> Effect {
    match (event, &mut inner.state) {
        (SessionEvent::Finish(reason), _) => Effect::Finish(reason),
        (SessionEvent::Close(reason), _) => {
            inner.closed.get_or_insert(reason);
            Effect::Close(reason)
        }
        // Nobody can subscribe before the login.
        (_, None) => Effect::Nothing,
        (SessionEvent::C2d(deliveries), Some(state)) => {
            state.on_c2d(&deliveries);
            Effect::Push(Push::C2d(deliveries))
        }
        (SessionEvent::Desired(notice), Some(state)) => {
            state.on_desired(notice.version);
            Effect::Push(Push::Desired(notice))
        }
        (SessionEvent::DesiredAfter(version), Some(state)) => {
            state.on_desired(version);
            Effect::Nothing
        }
        (SessionEvent::Method { call, repeated_after, request }, _) => {
            let timeout = Duration::from_millis(request.timeout_ms.into());
            match inner.methods.receive(call, repeated_after, timeout, Instant::now()) {
                Arrival::New(id) => Effect::Push(Push::Method(MethodRequest { id, ..request })),
                Arrival::Running if Defect::MethodRunTwice.is_seeded() => {
                    Effect::Push(Push::Method(request))
                }
                Arrival::Running => Effect::Nothing,
                Arrival::Answered(answer) => {
                    let answers = vec![(call, answer)];
                    Effect::Control(Box::new(Control { answers, ..Control::default() }))
                }
            }
        }
    }
}
