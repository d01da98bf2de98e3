//! Attaches device links, and closes the connection when its only device was removed.

use ironhub_domain::ids::IdentityId;
use ironhub_wire::amqp::{Attach, Error, LinkId, condition};
use tokio::io::{AsyncRead, AsyncWrite};

use super::connection::ClientConnection;
use super::device::address::DeviceAddress;
use super::links::Link;
use crate::clock;
use crate::router::request::{CloseReason, Credentials};

impl<S: AsyncRead + AsyncWrite + Unpin> ClientConnection<S> {
    /// Attaches a link of a device or module, if the client has credentials for it.
    pub(super) fn attach_device(
        &mut self,
        link: LinkId,
        attach: &Attach,
        address: DeviceAddress,
    ) -> Result<(), Error> {
        let DeviceAddress { identities, node } = address;
        let (identity, credentials) = self.credentials(identities).ok_or_else(|| {
            let text = "no token or certificate of this connection is valid for this identity";
            Error::new(condition::UNAUTHORIZED_ACCESS, text)
        })?;
        self.devices.attach(link, attach, identity, node, credentials, &mut self.connection)
    }

    /// Returns the identity among these candidates for which the client has a token or certificate. The device actor
    /// verifies the credentials.
    fn credentials(&self, identities: Vec<IdentityId>) -> Option<(IdentityId, Credentials)> {
        let now = clock::now();
        let certificate = &self.certificate;
        let at = identities.iter().position(|id| self.grants.token_of(id, now).is_some());
        // The certificate does not replace an expired token: it was not verified for the open session.
        if at.is_none()
            && (certificate.is_none()
                || identities.iter().any(|id| self.grants.keep_links_of(id, now)))
        {
            return None;
        }
        let identity = identities.into_iter().nth(at.unwrap_or(0))?;
        let credentials = Credentials {
            token: self.grants.token_of(&identity, now).map(str::to_owned),
            certificate: certificate.clone(),
            client: Some(self.devices.client),
        };
        Some((identity, credentials))
    }

    /// Processes the devices of the connection. If the only device was replaced by a newer connection
    /// (device-protocols.md 3.12), was disconnected by an operator, or lost its credentials, the connection closes as well.
    pub(super) fn work_devices(&mut self) {
        self.devices.work(&mut self.connection);
        if self.token_due.is_some()
            && let Some((identity, connected)) = self.devices.first_open()
        {
            self.token_due = None;
            if self.login.complete_in(identity.into(), connected.group).is_err() {
                self.record_too_many(identity.clone());
                let text = format!("too many connections of {identity}");
                return self.close_with(Error::new(condition::RESOURCE_LIMIT_EXCEEDED, text));
            }
        }
        let Some(reason) = self.devices.take_last_removal() else { return };
        if self.grants.len() > 1 || !self.links.values().all(Link::is_cbs) {
            return;
        }
        let (condition, text) = match reason {
            CloseReason::TakenOver => {
                (condition::STOLEN, "replaced by a newer connection of this device")
            }
            CloseReason::Operator => (condition::CONNECTION_FORCED, "disconnected by an operator"),
            CloseReason::Disabled | CloseReason::Deleted | CloseReason::Rekeyed => {
                (condition::UNAUTHORIZED_ACCESS, "the device's credentials were revoked")
            }
            CloseReason::Slow | CloseReason::ShuttingDown | CloseReason::NodeLost => return,
        };
        self.close_with(Error::new(condition, text));
    }
}
