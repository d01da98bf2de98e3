//! A live session of an identity whose device belongs to a partition of this node.

use ironhub_api::views::{Connected, Credentials};
use ironhub_domain::HubError;
use ironhub_domain::event::D2cMessage;
use ironhub_domain::ids::IdentityId;

use super::Leader;
use crate::leader::actor::{D2cReply, Pending, SessionHandle};

/// A live session of an identity. Dropping it ends the session.
pub struct LocalSession {
    /// Connects the session with its device actor.
    pub(crate) handle: SessionHandle,
    /// The result of the login.
    pub(crate) connected: Connected,
    pub(super) model_id: Option<String>,
    /// Set if a gateway opened the session. Needed to verify the gateway's credentials when they are renewed.
    pub(super) gateway: Option<Box<(Leader, IdentityId)>>,
}

impl LocalSession {
    /// Replaces the credentials before they expire. The session continues.
    pub(crate) fn renew(&self, credentials: Credentials) -> Result<Pending<Connected>, HubError> {
        let Some((leader, identity)) = self.gateway.as_deref().cloned() else {
            return self.handle.renew(credentials);
        };
        let shown = credentials.clone();
        let login = async move {
            let access = leader.gateway_access(&identity, &shown).await?;
            Ok(access.map(|access| access.login))
        };
        Ok(self.handle.renew_through_gateway(credentials, login))
    }

    /// Ends the session and stores its will message, even if a newer session has taken over.
    pub(crate) async fn publish_will(self, message: D2cMessage) -> D2cReply {
        self.handle.will(self.connected.auth, self.model_id.clone(), message).await
    }
}
