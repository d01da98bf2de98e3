//! Direct methods. A call is sent to the live session, and has at most one response (device-protocols.md 7.5).
//!
//! Calls are not replicated, and the actor has no timers for them: a caller that gives up drops its end of the channel.

use std::collections::VecDeque;
use std::time::Duration;

use ironhub_domain::HubError;
use ironhub_domain::ids::ModuleId;
use ironhub_domain::json;
use ironhub_domain::limits::METHODS_IN_FLIGHT_MAX;
use ironhub_domain::method::{MethodAnswer, MethodCall};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::call::Reply;
use super::device::{Ctx, DeviceActor};
use super::handle::DeviceHandle;
use super::session::ActiveSession;
use crate::metrics::device as meters;
use ironhub_api::session::{CloseReason, MethodRequest, Push};

/// The response to a call that was sent to the device. The channel closes if the session ends first.
pub(super) type PendingResponse = oneshot::Receiver<Result<MethodAnswer, HubError>>;

/// The calls of a session that have no response yet.
#[derive(Default)]
pub(super) struct PendingCalls {
    /// The id of the last call.
    last: u32,
    waiting: Vec<(u32, Reply<MethodAnswer>)>,
}

/// A call that waits for its identity to come online.
pub(super) struct Waiter {
    call: MethodCall,
    reply: Reply<PendingResponse>,
}

/// The calls that wait for an identity to come online.
pub(super) type Waiters = VecDeque<Waiter>;

impl Waiter {
    pub(super) fn refuse(self, error: HubError) {
        let _ = self.reply.send(Err(error));
    }
}

impl PendingCalls {
    /// The number of calls whose callers still wait.
    fn open(&mut self) -> usize {
        self.waiting.retain(|(_, reply)| !reply.is_closed());
        self.waiting.len()
    }
}

impl ActiveSession {
    /// Passes the response of the device to the caller, if it still waits.
    pub(super) fn answer(&mut self, id: u32, answer: MethodAnswer, payload_max: usize) {
        let Some(calls) = &mut self.calls else { return };
        let Some(place) = calls.waiting.iter().position(|(waiting, _)| *waiting == id) else {
            return;
        };
        let (_, reply) = calls.waiting.swap_remove(place);
        let size = answer.payload.len();
        let answer = match size > payload_max {
            true => Err(HubError::MessageTooLarge { size, max: payload_max }),
            false => Ok(MethodAnswer { payload: json::answer(&answer.payload), ..answer }),
        };
        meters::method_answered();
        let _ = reply.send(answer);
    }

    /// Sends a call to the device. Returns `false` if the session cannot accept it.
    fn dispatch(&mut self, call: MethodCall, reply: Reply<PendingResponse>) -> bool {
        let (answered, dispatched) = oneshot::channel();
        // Checked before the call is sent, because a call whose caller has given up must not run.
        if reply.send(Ok(dispatched)).is_err() {
            return true;
        }
        let calls = self.calls.get_or_insert_default();
        calls.last = calls.last.wrapping_add(1);
        calls.waiting.push((calls.last, answered));
        meters::method_dispatched();
        let MethodCall { name, payload, response_timeout, .. } = call;
        let timeout_ms = u32::try_from(response_timeout.as_millis()).unwrap_or(u32::MAX);
        self.sink.push(Push::Method(MethodRequest { id: calls.last, name, payload, timeout_ms }))
    }
}

impl DeviceActor {
    /// Sends a call to the session if it accepts methods. Otherwise the call waits for such a session until its caller
    /// gives up.
    pub(super) fn invoke(
        &mut self,
        module: Option<ModuleId>,
        call: MethodCall,
        reply: Reply<PendingResponse>,
        ctx: &mut Ctx,
    ) {
        let max = self.context.facts().settings.load().method_payload_bytes_max();
        let checked = self
            .check_lead()
            .and_then(|()| self.check_registered(module.as_ref()))
            .and_then(|()| call.validate(max))
            .and_then(|()| match self.count_open_calls(module.as_ref()) < METHODS_IN_FLIGHT_MAX {
                true => Ok(()),
                false => Err(HubError::TooManyMethods { max: METHODS_IN_FLIGHT_MAX }),
            });
        if let Err(error) = checked {
            let _ = reply.send(Err(error));
            return;
        }
        let online = self.sessions.current_mut(module.as_ref()).map(|(_, live)| live);
        match online.filter(|live| live.features.methods) {
            Some(live) => {
                if !live.dispatch(call, reply) {
                    self.close_session(module.as_ref(), CloseReason::Slow, ctx);
                }
            }
            None if call.connect_timeout.is_zero() => {
                let _ = reply.send(Err(HubError::NotOnline { waited_seconds: 0 }));
            }
            None => {
                let presence = self.presence_mut(module.as_ref());
                presence.waiters.get_or_insert_default().push_back(Waiter { call, reply });
            }
        }
    }

    /// A node that was paused must not send calls whose callers have given up or asked the next leader.
    fn check_lead(&self) -> Result<(), HubError> {
        let partition = self.context.partition();
        match partition.is_led() {
            true => Ok(()),
            false => Err(HubError::NoLeader { partition: partition.group().0 }),
        }
    }

    /// The number of calls of an identity that are running or waiting.
    fn count_open_calls(&mut self, module: Option<&ModuleId>) -> usize {
        let live = self.sessions.current_mut(module);
        let sent =
            live.and_then(|(_, live)| live.calls.as_deref_mut()).map_or(0, PendingCalls::open);
        let waiting = self.presence_mut(module).waiters.as_deref_mut().map_or(0, |waiters| {
            waiters.retain(|waiter| !waiter.reply.is_closed());
            waiters.len()
        });
        sent + waiting
    }

    /// Sends the waiting calls, because the identity now accepts methods.
    pub(super) fn dispatch_waiting(&mut self, module: Option<&ModuleId>, ctx: &mut Ctx) {
        if let Err(error) = self.check_lead() {
            return self.refuse_waiting(module, &error);
        }
        let Some(mut waiters) = self.presence_mut(module).waiters.take() else { return };
        let live = self.sessions.current_mut(module).map(|(_, live)| live);
        let all_taken = live.is_some_and(|live| {
            std::iter::from_fn(|| waiters.pop_front())
                .all(|waiter| live.dispatch(waiter.call, waiter.reply))
        });
        if all_taken {
            return;
        }
        // The call that the session could not accept fails. Those after it wait for the next session.
        if !waiters.is_empty() {
            self.presence_mut(module).waiters = Some(waiters);
        }
        self.close_session(module, CloseReason::Slow, ctx);
    }

    /// Fails the waiting calls of an identity that was deleted.
    pub(super) fn refuse_waiting(&mut self, module: Option<&ModuleId>, error: &HubError) {
        for waiter in self.presence_mut(module).waiters.take().into_iter().flat_map(|w| *w) {
            waiter.refuse(error.clone());
        }
    }
}

impl DeviceHandle {
    /// Calls a direct method. The response timeout starts when the connect timeout has ended (device-protocols.md 7.5).
    /// This function enforces both, so the actor needs no timer: it notices that the caller no longer waits.
    pub(crate) async fn invoke_method(
        &self,
        module: Option<ModuleId>,
        call: MethodCall,
    ) -> Result<MethodAnswer, HubError> {
        let connect = call.connect_timeout;
        let response = call.response_timeout;
        let answer = self.dispatched(module, call, connect).await?;
        match timeout(response, answer).await {
            Ok(Ok(answer)) => answer,
            // The session ended, and its pending calls with it.
            Ok(Err(_)) => Err(HubError::DeviceDisconnected),
            Err(_) => Err(HubError::MethodTimeout { waited_seconds: seconds(response) }),
        }
    }

    /// Waits until the call has been sent to the device.
    async fn dispatched(
        &self,
        module: Option<ModuleId>,
        call: MethodCall,
        connect: Duration,
    ) -> Result<PendingResponse, HubError> {
        let (reply, mut dispatched) = oneshot::channel();
        self.tell(move |actor, ctx| actor.invoke(module, call, reply, ctx)).await;
        let answer = match timeout(connect, &mut dispatched).await {
            Ok(answer) => answer.ok(),
            Err(_) => {
                // The call may have been sent at this very moment. Then the device executes it.
                dispatched.close();
                match dispatched.try_recv() {
                    Ok(answer) => Some(answer),
                    Err(_) => return Err(HubError::NotOnline { waited_seconds: seconds(connect) }),
                }
            }
        };
        answer.unwrap_or(Err(HubError::ShuttingDown))
    }
}

fn seconds(time: Duration) -> u32 {
    u32::try_from(time.as_secs()).unwrap_or(u32::MAX)
}
