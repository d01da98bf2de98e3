//! The handle through which a session reaches the actor of its device.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use actix::dev::SendError;
use ironhub_api::session::{
    CloseReason, Control, OpenSession, ResumeSession, SessionRequest, SessionStart,
};
use ironhub_api::views::Credentials;
use ironhub_domain::HubError;
use ironhub_domain::ids::IdentityId;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::device::DeviceHandle;
use crate::leader::actor::device_actor::Call;
use crate::leader::actor::login::{GatewayKey, GatewayLogin};
use crate::leader::actor::reply::Reply;
use crate::leader::actor::sessions::{Admitted, ConnectAttempt, ConnectReply, SessionKey};
use crate::links::SessionPort;

/// Pauses between attempts to pass waiting requests to a busy actor. They double from the first to the second.
const PAUSES: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(100)];

/// Time after which the requests that wait for a busy actor, or for disk space, are refused. The MQTT frontend waits as long.
const WAIT_MAX: Duration = Duration::from_secs(300);
/// The same for the last requests of a session, because its end waits for them.
const END_WAIT_MAX: Duration = Duration::from_secs(2);

/// A session that was opened. Dropping it ends the session.
pub(crate) struct OpenedSession {
    pub(crate) session: SessionHandle,
    pub(crate) admitted: Admitted,
}

impl DeviceHandle {
    /// Authenticates a session and makes it the live session of its identity. `gateway_login` replaces the credentials
    /// of the identity.
    pub(crate) async fn connect(
        &self,
        request: Box<OpenSession>,
        port: Arc<dyn SessionPort>,
        gateway_login: Option<GatewayLogin>,
    ) -> Result<OpenedSession, HubError> {
        let gateway_login = gateway_login.map(Box::new);
        if let Err(busy) = self.check_session_share() {
            if gateway_login.is_some() {
                return Err(busy);
            }
            // A client without valid credentials must not learn whether the device exists.
            let module = request.identity.module;
            let credentials = request.credentials;
            return Err(self.authenticate(module, credentials).await.err().unwrap_or(busy));
        }
        if gateway_login.is_some() {
            self.note_gateway();
        }
        let handle = self.clone();
        let opened = self
            .call(|reply| {
                let reply = Box::new(WaitingClient {
                    handle,
                    port: port.clone(),
                    start: request.start,
                    reply,
                });
                Call::Connect(ConnectAttempt { request, port, gateway_login, reply })
            })
            .await?;
        // Only after the login: a client without credentials must not use up the share of the device.
        self.count_change(0);
        Ok(opened)
    }

    /// Attaches a live session again, or returns why it has ended.
    pub(crate) async fn resume(
        &self,
        request: Box<ResumeSession>,
        port: Arc<dyn SessionPort>,
    ) -> Result<Result<SessionHandle, CloseReason>, HubError> {
        if GatewayKey::of_session(request.credential, request.adapter).is_some() {
            self.note_gateway();
        }
        let actor_port = port.clone();
        let start = request.start;
        let resumed = self.execute(|actor, ctx| actor.resume(*request, actor_port, ctx));
        Ok(resumed.await?.map(|key| SessionHandle::new(self.clone(), key, port, start)))
    }
}

struct WaitingClient {
    /// Keeps the actor in memory, and becomes the handle of the session.
    handle: DeviceHandle,
    port: Arc<dyn SessionPort>,
    start: SessionStart,
    reply: Reply<OpenedSession>,
}

impl ConnectReply for WaitingClient {
    fn is_closed(&self) -> bool {
        self.reply.is_closed()
    }

    fn send(self: Box<Self>, result: Result<(SessionKey, Admitted), HubError>) {
        let Self { handle, port, start, reply } = *self;
        let _ = reply.send(result.map(|(key, admitted)| OpenedSession {
            session: SessionHandle::new(handle, key, port, start),
            admitted,
        }));
    }
}

/// Connects a session with the actor of its device. Dropping it ends the session.
pub(crate) struct SessionHandle {
    sender: Sender,
    /// Created when the actor is busy for the first time. While it is not empty, a task works on it. Sessions limit their
    /// requests without a reply, and adjacent controls are merged, so it is bounded.
    backlog: Option<Arc<Mutex<VecDeque<Waiting>>>>,
    has_ended: bool,
}

#[derive(Clone)]
struct Sender {
    handle: DeviceHandle,
    key: SessionKey,
    port: Arc<dyn SessionPort>,
    /// MQTT cannot refuse a message, so its telemetry waits for disk space.
    is_mqtt: bool,
}

enum Waiting {
    Request(u64, SessionRequest),
    Control(Box<Control>),
}

impl SessionHandle {
    fn new(
        handle: DeviceHandle,
        key: SessionKey,
        port: Arc<dyn SessionPort>,
        start: SessionStart,
    ) -> Self {
        let is_mqtt = start != SessionStart::None;
        Self { sender: Sender { handle, key, port, is_mqtt }, backlog: None, has_ended: false }
    }

    /// Sends a request, whose reply goes to the port of the session. Returns `Busy` or `StorageFull` if the actor cannot take
    /// it now.
    pub(crate) fn try_send(&self, number: u64, request: &SessionRequest) -> Result<(), HubError> {
        if self.has_backlog() {
            return Err(HubError::Busy);
        }
        self.sender.send_request(number, request)
    }

    /// Like [`Self::try_send`], but the request waits until the actor can take it. The port is never called from here.
    pub(crate) fn send(&mut self, number: u64, request: SessionRequest) {
        if self.try_send(number, &request).is_err() {
            self.enqueue(Waiting::Request(number, request));
        }
    }

    /// Sends a control after all earlier requests. It is never lost.
    pub(crate) fn control(&mut self, control: Control) {
        self.has_ended |= control.end;
        let control = Box::new(control);
        // The caller of a method must not wait for disk space.
        let may_pass = !control.answers.is_empty()
            && *control == Control { answers: control.answers.clone(), ..Control::default() };
        let refused = if !may_pass && self.has_backlog() {
            Some(control)
        } else {
            self.sender.send_control(control)
        };
        if let Some(control) = refused {
            self.enqueue(Waiting::Control(control));
        }
    }

    /// Renews the session with the result of `prepare`: the credentials, and the login if they are those of a gateway.
    pub(crate) fn renew_after<F>(
        &self,
        number: u64,
        prepare: impl FnOnce(IdentityId) -> F + Send + 'static,
    ) where
        F: Future<Output = Result<(Credentials, Option<GatewayLogin>), HubError>> + Send,
    {
        let Sender { handle, key, port, .. } = self.sender.clone();
        tokio::spawn(async move {
            let renewed = async {
                let module = key.module.clone();
                let identity =
                    handle.execute(move |actor, _| Ok(actor.identity(module.as_ref()))).await?;
                let (credentials, login) = prepare(identity).await?;
                handle
                    .execute(move |actor, _| actor.renew(&key, &credentials, login.as_ref()))
                    .await
            };
            port.reply(number, renewed.await);
        });
    }

    fn has_backlog(&self) -> bool {
        self.backlog.as_ref().is_some_and(|backlog| !backlog.lock().is_empty())
    }

    fn enqueue(&mut self, item: Waiting) {
        let backlog = self.backlog.get_or_insert_default();
        let mut waiting = backlog.lock();
        match (waiting.back_mut(), item) {
            (Some(Waiting::Control(last)), Waiting::Control(later)) => return last.merge(*later),
            (_, item) => waiting.push_back(item),
        }
        // There is no runtime only while the hub ends.
        if waiting.len() == 1
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(self.sender.clone().drain(backlog.clone()));
        }
    }
}

impl Drop for SessionHandle {
    fn drop(&mut self) {
        if !self.has_ended {
            self.control(Control { end: true, ..Control::default() });
        }
    }
}

impl Sender {
    fn send_request(&self, number: u64, request: &SessionRequest) -> Result<(), HubError> {
        self.handle.send_request(self.key.clone(), self.port.clone(), number, request.clone())
    }

    /// Returns the control if the mailbox is full. If the actor is gone, its sessions are gone, too.
    fn send_control(&self, control: Box<Control>) -> Option<Box<Control>> {
        match self.handle.try_send(Call::Control { session: self.key.clone(), control }) {
            Err(SendError::Full(Call::Control { control, .. })) => Some(control),
            _ => None,
        }
    }

    /// Passes the backlog to the actor, and returns when it is empty.
    async fn drain(self, backlog: Arc<Mutex<VecDeque<Waiting>>>) {
        let mut pause = PAUSES[0];
        let mut since = Instant::now();
        loop {
            sleep(pause).await;
            let mut refused = Vec::new();
            let [before, after] = {
                let mut waiting = backlog.lock();
                let before = waiting.len();
                self.pass(&mut waiting, since.elapsed(), &mut refused);
                [before, waiting.len()]
            };
            // Without the lock, because a session holds its own one when it takes it.
            refused.into_iter().for_each(|(number, error)| self.port.reply(number, Err(error)));
            match after {
                0 => return,
                _ if after < before => (pause, since) = (PAUSES[0], Instant::now()),
                _ => pause = (pause * 2).min(PAUSES[1]),
            }
        }
    }

    /// Sends as much as the actor takes. The other requests wait, unless they have `waited` too long.
    fn pass(
        &self,
        waiting: &mut VecDeque<Waiting>,
        waited: Duration,
        refused: &mut Vec<(u64, HubError)>,
    ) {
        let partition = self.handle.context().partition();
        let has_ended = matches!(waiting.back(), Some(Waiting::Control(last)) if last.end);
        while let Some(item) = waiting.pop_front() {
            // The last messages of a session would not get enough rounds before its end.
            if has_ended {
                self.handle.grant_turn();
            }
            match item {
                Waiting::Control(control) => {
                    if let Some(control) = self.send_control(control) {
                        return waiting.push_front(Waiting::Control(control));
                    }
                }
                Waiting::Request(number, request) => match self.send_request(number, &request) {
                    Ok(()) => {}
                    Err(_) if !partition.has_lead() => {
                        refused.push((number, partition.no_leader()))
                    }
                    Err(error) if waited < self.patience(&request, &error, has_ended) => {
                        return waiting.push_front(Waiting::Request(number, request));
                    }
                    Err(error) => refused.push((number, error)),
                },
            }
        }
        waiting.shrink_to_fit();
    }

    /// How long a request may wait after this error.
    fn patience(&self, request: &SessionRequest, error: &HubError, has_ended: bool) -> Duration {
        match (request, error) {
            (SessionRequest::PublishWill { .. }, HubError::Busy) => END_WAIT_MAX,
            (SessionRequest::PublishWill { .. }, _) => Duration::ZERO,
            // Nobody waits for the reply, but a newer session may wait for the end.
            (SessionRequest::SendD2c(_) | SessionRequest::PatchReported { .. }, HubError::Busy)
                if has_ended =>
            {
                END_WAIT_MAX
            }
            (_, HubError::Busy) => WAIT_MAX,
            (_, HubError::StorageFull) if self.is_mqtt && !has_ended => WAIT_MAX,
            _ => Duration::ZERO,
        }
    }
}
