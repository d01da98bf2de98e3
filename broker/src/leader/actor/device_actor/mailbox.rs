//! The messages of a device actor. Each message contains the way for its reply.

use std::sync::Arc;

use ironhub_api::session::{Control, SessionRequest};

use crate::leader::actor::sessions::{ConnectAttempt, SessionKey};
use crate::leader::context::Admission;
use crate::links::SessionPort;

/// A message to a device actor, which processes them in order. Large, rare variants are boxed to keep the mailbox
/// small.
pub(crate) enum Call<Run> {
    Connect(ConnectAttempt),
    Control {
        session: SessionKey,
        control: Box<Control>,
    },
    FromSession(SessionCall),
    /// All other requests, as a function that the actor runs.
    Run(Run),
}

/// A request of a session.
pub(crate) struct SessionCall {
    pub(crate) session: SessionKey,
    pub(crate) port: Arc<dyn SessionPort>,
    pub(crate) number: u64,
    pub(crate) request: SessionRequest,
    /// For telemetry.
    pub(crate) admission: Option<Admission>,
}

impl<Run> actix::Message for Call<Run> {
    type Result = ();
}
