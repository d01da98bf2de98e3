//! The messages of a device actor. Each message contains the channel for its reply.

use std::sync::Arc;

use bytes::Bytes;
use ironhub_api::session::{Control, DeviceTwin};
use ironhub_api::views::{Connected, Credentials};
use ironhub_domain::HubError;
use ironhub_domain::c2d::{LockToken, Settlement};
use ironhub_domain::device::StoredSession;
use ironhub_domain::event::D2cMessage;
use ironhub_domain::ids::ModuleId;
use tokio::sync::oneshot;

use super::connect::{ConnectRequest, D2cReply};
use super::control::Backlog;
use super::device::{Ctx, DeviceActor};
use super::edge_gateway::GatewayLogin;
use super::handle::DeviceHandle;
use super::session_handle::SessionHandle;
use crate::leader::context::Admission;

/// One session of an identity. A newer session fences the older one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SessionKey {
    /// `None` for the device itself.
    pub(super) module: Option<ModuleId>,
    /// Unique during the lifetime of the process.
    pub(super) number: u64,
}

/// A session that was opened. Dropping it ends the session.
pub(crate) struct OpenedSession {
    pub(crate) session: SessionHandle,
    pub(crate) connected: Connected,
}

pub(crate) type Reply<T> = oneshot::Sender<Result<T, HubError>>;

/// A message to a device actor, which processes them in order. Large, rare variants are boxed to keep the mailbox
/// small.
pub(super) enum Call {
    Connect {
        request: Box<ConnectRequest>,
        /// The session uses it to reach the actor.
        handle: DeviceHandle,
        /// The login of a gateway, which replaces the credentials of the identity.
        gateway_login: Option<Box<GatewayLogin>>,
        reply: Reply<OpenedSession>,
    },
    SendD2c {
        session: SessionKey,
        messages: Vec<D2cMessage>,
        admission: Admission,
        reply: oneshot::Sender<D2cReply>,
    },
    Control {
        session: SessionKey,
        control: Box<Control>,
    },
    /// Controls that a session issued while the mailbox was full.
    Backlog {
        session: SessionKey,
        backlog: Arc<Backlog>,
    },
    FromSession {
        session: SessionKey,
        ask: SessionCall,
    },
    /// All requests that do not belong to a session.
    Run(Run),
}

/// Processes a request within the actor.
pub(super) type Run = Box<dyn FnOnce(&mut DeviceActor, &mut Ctx) + Send>;

/// Requests of a session. They are refused if the session is not the live one of its identity.
pub(super) enum SessionCall {
    Settle {
        lock: LockToken,
        how: Settlement,
        reply: Reply<()>,
    },
    Twin {
        reply: Reply<DeviceTwin>,
    },
    PatchReported {
        patch: Bytes,
        if_version: Option<u64>,
        reply: Reply<u64>,
    },
    Store {
        stored: StoredSession,
        reply: Reply<()>,
    },
    Renew {
        credentials: Box<Credentials>,
        gateway_login: Option<GatewayLogin>,
        reply: Reply<Connected>,
    },
}

impl actix::Message for Call {
    type Result = ();
}
