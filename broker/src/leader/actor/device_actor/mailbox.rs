//! The messages of a device actor. Each message contains the channel for its reply.

use std::sync::Arc;

use bytes::Bytes;
use ironhub_api::session::{Control, DeviceTwin};
use ironhub_api::views::{Connected, Credentials};
use ironhub_domain::HubError;
use ironhub_domain::c2d::{LockToken, Settlement};
use ironhub_domain::device::StoredSession;
use ironhub_domain::event::D2cMessage;
use parking_lot::Mutex;

use crate::leader::actor::login::GatewayLogin;
use crate::leader::actor::reply::Reply;
use crate::leader::actor::sessions::{ConnectAttempt, SessionKey};
use crate::leader::context::Admission;

/// A message to a device actor, which processes them in order. Large, rare variants are boxed to keep the mailbox
/// small.
pub(crate) enum Call<Run> {
    Connect(ConnectAttempt),
    SendD2c {
        session: SessionKey,
        messages: Vec<D2cMessage>,
        admission: Admission,
        reply: Reply<()>,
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
        call: SessionCall,
    },
    /// All requests that do not belong to a session, as a function that the actor runs.
    Run(Run),
}

/// Requests of a session. They are refused if the session is not the live one of its identity.
pub(crate) enum SessionCall {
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

impl SessionCall {
    pub(super) fn refuse(self, error: HubError) {
        match self {
            Self::Settle { reply, .. } | Self::Store { reply, .. } => drop(reply.send(Err(error))),
            Self::Twin { reply } => drop(reply.send(Err(error))),
            Self::PatchReported { reply, .. } => drop(reply.send(Err(error))),
            Self::Renew { reply, .. } => drop(reply.send(Err(error))),
        }
    }
}

/// Controls of a session that wait for room in the mailbox. They are merged into one value, which keeps them in order and
/// small.
pub(crate) type Backlog = Mutex<Option<Control>>;

impl<Run> actix::Message for Call<Run> {
    type Result = ();
}
