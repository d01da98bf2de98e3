//! Direct methods. A call is sent to the live session, and has at most one response (device-protocols.md 7.5).
//!
//! Calls are not replicated, and the actor has no timers for them: a caller that gives up drops its end of the channel.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use ironhub_api::session::{MethodRequest, SessionEvent};
use ironhub_domain::HubError;
use ironhub_domain::ids::ModuleId;
use ironhub_domain::limits::METHODS_IN_FLIGHT_MAX;
use ironhub_domain::method::{MethodAnswer, MethodCall};

use super::identities::Identities;
use super::per_identity::PerIdentity;
use super::reply::{Pending, Reply};
use super::sessions::{ActorSession, SlowSession};
use crate::metrics::device as meters;

/// The response to a call that was sent to the device. The channel closes if the session ends first.
pub(super) type PendingResponse = Pending<MethodAnswer>;

/// Time for which a call waits for a session that may still attach to this leader.
const RESUME_TIME: Duration = Duration::from_secs(4);

/// Time for which a call waits for a session behind a broken link. If only the link is cut, the leader moves within this time.
const REPAIR_TIME: Duration = Duration::from_secs(4);

/// Time for which a call waits for a subscription that may be on its way from another node.
const SUBSCRIPTION_TIME: Duration = Duration::from_millis(500);

/// One attempt of a call.
pub(crate) struct Invocation {
    pub(crate) call: MethodCall,
    /// The same in each attempt.
    pub(crate) id: u64,
    /// The time of the first attempt, if that may have reached the session.
    pub(crate) first_attempt: Option<Instant>,
    /// When this attempt has reached the leader.
    pub(crate) received: Instant,
}

/// The open calls of a device and its modules. Allocated at the first call.
#[derive(Default)]
pub(super) struct Methods(Option<Box<PerIdentity<Calls>>>);

#[derive(Default)]
struct Calls {
    /// Calls that the live session has not answered yet.
    sent: Vec<(u64, Reply<MethodAnswer>)>,
    /// Calls that wait for the identity to come online.
    waiting: VecDeque<(Invocation, Reply<PendingResponse>)>,
}

/// How long the caller must wait for a session that accepts methods. `is_awaited` is true if a session may still attach.
pub(super) fn patience(
    call: &MethodCall,
    session: Option<&ActorSession>,
    is_awaited: bool,
) -> Duration {
    match session {
        Some(session) if !session.is_reachable() => call.connect_timeout.max(REPAIR_TIME),
        _ if !call.connect_timeout.is_zero() => call.connect_timeout,
        Some(session) if session.is_finishing() => Duration::ZERO,
        Some(session) if session.awaits_features() => RESUME_TIME,
        Some(session) if session.is_remote() => SUBSCRIPTION_TIME,
        None if is_awaited => RESUME_TIME,
        Some(_) | None => Duration::ZERO,
    }
}

impl Methods {
    /// Sends a call to the session if it accepts methods. Otherwise the call waits for such a session until its caller
    /// gives up, if it `may_wait`.
    pub(super) fn invoke(
        &mut self,
        identities: &Identities,
        module: Option<&ModuleId>,
        session: Option<&ActorSession>,
        invocation: Invocation,
        may_wait: bool,
        reply: Reply<PendingResponse>,
    ) -> Result<(), SlowSession> {
        if let Err(error) = self.check_call(identities, module, &invocation.call) {
            let _ = reply.send(Err(error));
            return Ok(());
        }
        match session.filter(|session| session.features().methods && session.is_reachable()) {
            Some(session) => return self.calls_or_default(module).send(session, invocation, reply),
            None if may_wait => {
                self.calls_or_default(module).waiting.push_back((invocation, reply))
            }
            None => drop(reply.send(Err(HubError::NotOnline { waited_seconds: 0 }))),
        }
        Ok(())
    }

    /// Makes the callers of unanswered calls repeat them, because a broken link may have lost the call or its response.
    pub(super) fn on_resumed(&mut self, module: Option<&ModuleId>) {
        let sent = self.calls(module).map(|calls| std::mem::take(&mut calls.sent));
        for (_, reply) in sent.unwrap_or_default() {
            let _ = reply.send(Err(HubError::OutcomeUnknown));
        }
    }

    /// Sends the waiting calls. A call that the session cannot accept fails, and those after it wait for the next session.
    pub(super) fn on_subscribed(
        &mut self,
        identities: &Identities,
        session: &ActorSession,
    ) -> Result<(), SlowSession> {
        let Some(calls) = self.calls(session.module()) else { return Ok(()) };
        if let Err(error) = check_lead(identities) {
            calls.refuse_waiting(&error);
            return Ok(());
        }
        while let Some((call, reply)) = calls.waiting.pop_front() {
            calls.send(session, call, reply)?;
        }
        calls.waiting.shrink_to_fit();
        Ok(())
    }

    /// Passes the response of the live session to the caller, if it still waits.
    pub(super) fn on_response(
        &mut self,
        identities: &Identities,
        module: Option<&ModuleId>,
        id: u64,
        answer: Option<MethodAnswer>,
    ) {
        let Some(calls) = self.calls(module) else { return };
        let Some(index) = calls.sent.iter().position(|(sent, _)| *sent == id) else { return };
        let (_, reply) = calls.sent.swap_remove(index);
        let Some(answer) = answer else {
            // This is not the session that the first attempt may have reached.
            return drop(reply.send(Err(HubError::NotOnline { waited_seconds: 0 })));
        };
        let size = answer.payload.len();
        let max = payload_bytes_max(identities);
        let answer =
            if size > max { Err(HubError::MessageTooLarge { size, max }) } else { Ok(answer) };
        meters::method_answered();
        let _ = reply.send(answer);
    }

    /// Fails the calls that the session has not answered.
    pub(super) fn on_session_end(&mut self, module: Option<&ModuleId>) {
        if let Some(calls) = self.calls(module) {
            calls.sent = Vec::new();
        }
    }

    pub(super) fn on_device_deleted(&mut self, identities: &Identities) {
        for mut calls in self.0.take().into_iter().flat_map(|all| all.into_values()) {
            calls.refuse_waiting(&identities.not_found(None));
        }
    }

    pub(super) fn on_module_deleted(&mut self, identities: &Identities, module: &ModuleId) {
        if let Some(all) = &mut self.0 {
            all.take(Some(module)).refuse_waiting(&identities.not_found(Some(module)));
        }
    }

    fn check_call(
        &mut self,
        identities: &Identities,
        module: Option<&ModuleId>,
        call: &MethodCall,
    ) -> Result<(), HubError> {
        check_lead(identities)?;
        identities.check_registered(module)?;
        call.validate(payload_bytes_max(identities))?;
        if self.calls(module).map_or(0, Calls::count_open) >= METHODS_IN_FLIGHT_MAX {
            return Err(HubError::TooManyMethods { max: METHODS_IN_FLIGHT_MAX });
        }
        Ok(())
    }

    fn calls(&mut self, module: Option<&ModuleId>) -> Option<&mut Calls> {
        self.0.as_mut()?.get_mut(module)
    }

    fn calls_or_default(&mut self, module: Option<&ModuleId>) -> &mut Calls {
        self.0.get_or_insert_default().get_or_default(module)
    }
}

impl Calls {
    /// Removes the calls whose callers have given up, and counts the others.
    fn count_open(&mut self) -> usize {
        self.sent.retain(|(_, reply)| !reply.is_closed());
        self.waiting.retain(|(_, reply)| !reply.is_closed());
        self.sent.len() + self.waiting.len()
    }

    fn send(
        &mut self,
        session: &ActorSession,
        Invocation { call, id, first_attempt, received }: Invocation,
        reply: Reply<PendingResponse>,
    ) -> Result<(), SlowSession> {
        // After a pause of the process, the timer of the caller may not have fired yet.
        let waited = received.elapsed();
        if waited > call.connect_timeout.max(RESUME_TIME.max(REPAIR_TIME)) + call.response_timeout {
            let waited_seconds = u32::try_from(waited.as_secs()).unwrap_or(u32::MAX);
            let _ = reply.send(Err(HubError::MethodTimeout { waited_seconds }));
            return Ok(());
        }
        let (respond, response) = Reply::channel();
        // Checked before the call is sent, because a call whose caller has given up must not run.
        if reply.send(Ok(response)).is_err() {
            return Ok(());
        }
        self.sent.retain(|(sent, _)| *sent != id);
        self.sent.push((id, respond));
        meters::method_dispatched();
        let MethodCall { name, payload, response_timeout, .. } = call;
        let timeout_ms = u32::try_from(response_timeout.as_millis()).unwrap_or(u32::MAX);
        let request = MethodRequest { id: 0, name, payload, timeout_ms };
        let repeated_after = first_attempt.map(|at| at.elapsed());
        session.push(SessionEvent::Method { call: id, repeated_after, request })
    }

    fn refuse_waiting(&mut self, error: &HubError) {
        for (_, reply) in std::mem::take(&mut self.waiting) {
            let _ = reply.send(Err(error.clone()));
        }
    }
}

/// A node that was paused must not send calls whose callers may have asked the next leader.
fn check_lead(identities: &Identities) -> Result<(), HubError> {
    let partition = identities.context().partition();
    if !partition.is_led() {
        return Err(partition.no_leader());
    }
    Ok(())
}

fn payload_bytes_max(identities: &Identities) -> usize {
    identities.context().facts().settings.load().method_payload_bytes_max()
}
