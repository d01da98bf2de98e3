//! The handle through which a session reaches the actor of its device.

use std::sync::{Arc, OnceLock};

use actix::dev::SendError;
use bytes::Bytes;
use ironhub_api::session::{Control, DeviceTwin};
use ironhub_api::views::{Connected, Credentials};
use ironhub_domain::HubError;
use ironhub_domain::c2d::{LockToken, Settlement};
use ironhub_domain::device::StoredSession;
use ironhub_domain::event::{AuthMethod, D2cMessage};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::device::DeviceHandle;
use crate::leader::actor::device_actor::{Backlog, Call, SessionCall};
use crate::leader::actor::login::GatewayLogin;
use crate::leader::actor::reply::{D2cReply, Pending, Reply};
use crate::leader::actor::sessions::{ConnectAttempt, ConnectReply, ConnectRequest, SessionKey};

/// A session that was opened. Dropping it ends the session.
pub(crate) struct OpenedSession {
    pub(crate) session: SessionHandle,
    pub(crate) connected: Connected,
}

impl DeviceHandle {
    /// Authenticates a session and makes it the live session of its identity. `gateway_login` replaces the credentials
    /// of the identity.
    pub(crate) async fn connect(
        &self,
        request: ConnectRequest,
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
        let request = Box::new(request);
        let handle = self.clone();
        let opened = self
            .call(|reply| {
                let reply = Box::new(WaitingClient { handle, reply });
                Call::Connect(ConnectAttempt { request, gateway_login, reply })
            })
            .await?;
        // Only after the login: a client without credentials must not use up the share of the device.
        self.count_change(0);
        Ok(opened)
    }
}

struct WaitingClient {
    /// Keeps the actor in memory, and becomes the handle of the session.
    handle: DeviceHandle,
    reply: Reply<OpenedSession>,
}

impl ConnectReply for WaitingClient {
    fn is_closed(&self) -> bool {
        self.reply.is_closed()
    }

    fn send(self: Box<Self>, result: Result<(SessionKey, Connected), HubError>) {
        let Self { handle, reply } = *self;
        let _ = reply.send(result.map(|(session, connected)| {
            let session = SessionHandle { handle, session, backlog: OnceLock::new() };
            OpenedSession { session, connected }
        }));
    }
}

/// Connects a session with the actor of its device. Dropping it ends the session.
pub(crate) struct SessionHandle {
    handle: DeviceHandle,
    session: SessionKey,
    /// Created when the mailbox is full for the first time.
    backlog: OnceLock<Arc<Backlog>>,
}

impl SessionHandle {
    /// Sends a batch to the actor without waiting. Returns `Busy` if the mailbox is full or the partition has too much
    /// unfinished telemetry.
    pub(crate) fn send_d2c(
        &self,
        messages: Vec<D2cMessage>,
    ) -> Result<oneshot::Receiver<D2cReply>, (HubError, Vec<D2cMessage>)> {
        self.handle.send_d2c(self.session.clone(), messages)
    }

    /// Stores the will message of the session, even if a newer session has taken over.
    pub(crate) async fn will(
        &self,
        auth: AuthMethod,
        model_id: Option<String>,
        message: D2cMessage,
    ) -> D2cReply {
        self.handle.store_will(self.session.module.clone(), auth, model_id, message).await
    }

    pub(crate) fn settle_c2d(
        &self,
        lock: LockToken,
        how: Settlement,
    ) -> Result<Pending<()>, HubError> {
        self.ask(|reply| SessionCall::Settle { lock, how, reply })
    }

    pub(crate) fn twin(&self) -> Result<Pending<DeviceTwin>, HubError> {
        self.ask(|reply| SessionCall::Twin { reply })
    }

    pub(crate) fn patch_reported(
        &self,
        patch: Bytes,
        if_version: Option<u64>,
    ) -> Result<Pending<u64>, HubError> {
        self.handle.within_disk_share(patch.len(), || {
            self.ask(|reply| SessionCall::PatchReported { patch, if_version, reply })
        })
    }

    pub(crate) fn store(&self, stored: StoredSession) -> Result<Pending<()>, HubError> {
        self.ask(|reply| SessionCall::Store { stored, reply })
    }

    pub(crate) fn renew(&self, credentials: Credentials) -> Result<Pending<Connected>, HubError> {
        let credentials = Box::new(credentials);
        self.ask(|reply| SessionCall::Renew { credentials, gateway_login: None, reply })
    }

    /// Renews the session with the credentials of a gateway, which `login` verifies in the meantime.
    pub(crate) fn renew_through_gateway(
        &self,
        credentials: Credentials,
        login: impl Future<Output = Result<Option<GatewayLogin>, HubError>> + 'static,
    ) -> Pending<Connected> {
        let (reply, answer) = oneshot::channel();
        let handle = self.handle.clone();
        let session = self.session.clone();
        actix_rt::spawn(async move {
            let renewed = match login.await {
                Ok(gateway_login) => {
                    let credentials = Box::new(credentials);
                    let renewed = handle.call(|reply| {
                        let call = SessionCall::Renew { credentials, gateway_login, reply };
                        Call::FromSession { session, call }
                    });
                    renewed.await
                }
                Err(error) => Err(error),
            };
            // The session may have ended.
            let _ = reply.send(renewed);
        });
        answer
    }

    fn ask<T>(&self, call: impl FnOnce(Reply<T>) -> SessionCall) -> Result<Pending<T>, HubError> {
        let (reply, answer) = oneshot::channel();
        match self
            .handle
            .try_send(Call::FromSession { session: self.session.clone(), call: call(reply) })
        {
            Ok(()) => Ok(answer),
            Err(SendError::Full(_)) => Err(HubError::Busy),
            Err(SendError::Closed(_)) => Err(HubError::ShuttingDown),
        }
    }

    /// Sends a control that must not be lost. If the mailbox is full, a task waits for room. It holds at most one
    /// message for this session, and later controls are merged into it.
    pub(crate) fn control(&self, control: Control) {
        if let Some(backlog) = self.backlog.get()
            && let Some(waiting) = &mut *backlog.lock()
        {
            return waiting.merge(control);
        }
        let call = Call::Control { session: self.session.clone(), control: Box::new(control) };
        // If the actor is gone, its sessions are gone, too.
        let Err(SendError::Full(Call::Control { session, control })) = self.handle.try_send(call)
        else {
            return;
        };
        let backlog = self.backlog.get_or_init(|| Arc::new(Mutex::new(None))).clone();
        match &mut *backlog.lock() {
            Some(waiting) => return waiting.merge(*control),
            waiting => *waiting = Some(*control),
        }
        let handle = self.handle.clone();
        actix_rt::spawn(async move { handle.deliver(Call::Backlog { session, backlog }).await });
    }
}

impl Drop for SessionHandle {
    fn drop(&mut self) {
        self.control(Control { end: true, ..Control::default() });
    }
}
