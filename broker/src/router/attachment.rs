//! The connection between a session and the actor of its device, on this node or on another one.

use std::sync::Arc;

use ironhub_api::session::{Control, SessionReply, SessionRequest};
use ironhub_domain::HubError;
use ironhub_domain::ids::PartitionId;

use crate::leader::dispatch::calls::HANDOVER_TIME;
use crate::leader::{Leader, LocalSession};
use crate::links::{Attach, Attempt, RemoteSession, SessionPort, Target};

/// Dropping it ends the session at this leader, unless the session was resumed since.
pub(super) enum Attachment {
    Local(LocalSession),
    Remote(RemoteSession),
}

impl Attachment {
    /// Opens or resumes a session. There is no attachment if the reply says that the session is closed. Returns `NoLeader`
    /// if the leader has changed.
    pub(super) async fn create(
        leader: &Leader,
        partition: PartitionId,
        target: &Target,
        request: Attach,
        port: Arc<dyn SessionPort>,
    ) -> Result<(Option<Self>, SessionReply), HubError> {
        let links = &leader.state().links;
        let Some(link) = &target.link else {
            let (local, reply) =
                leader.logins().attach(links.network.node(), target.term, request, port).await?;
            return Ok((local.map(Self::Local), reply));
        };
        let remote = link.add_session(port);
        let attempt = tokio::select! {
            biased;
            attempt = remote.attach(target.term, request) => attempt,
            () = links.leaders.wait_for_successor(partition, target, HANDOVER_TIME) => Attempt::Lost,
        };
        match attempt {
            Attempt::Refused
            | Attempt::Lost
            | Attempt::Answered(Err(HubError::ShuttingDown | HubError::OutcomeUnknown)) => {
                Err(HubError::NoLeader { partition })
            }
            Attempt::Answered(Ok(reply @ SessionReply::Closed(_))) => Ok((None, reply)),
            Attempt::Answered(reply) => Ok((Some(Self::Remote(remote)), reply?)),
        }
    }

    /// Sends a request. It waits at the leader while the actor is busy.
    pub(super) fn send(&mut self, number: u64, request: SessionRequest) {
        match self {
            Self::Local(session) => session.send(number, request),
            Self::Remote(session) => session.send(number, request),
        }
    }

    pub(super) fn control(&mut self, control: Control) {
        match self {
            Self::Local(session) => session.control(control),
            Self::Remote(session) => session.control(control),
        }
    }

    /// Whether messages can still arrive.
    pub(super) fn is_open(&self) -> bool {
        match self {
            Self::Local(_) => true,
            Self::Remote(session) => session.is_open(),
        }
    }
}
