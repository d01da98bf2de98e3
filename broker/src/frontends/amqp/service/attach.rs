//! Attaches service links, and detaches them when their token expires.

use bytes::Bytes;
use ironhub_domain::auth::Permissions;
use ironhub_wire::amqp::{Attach, Error, LinkId, condition};
use tokio::io::{AsyncRead, AsyncWrite};

use super::ServiceNode;
use crate::clock;
use crate::frontends::amqp::connection::ClientConnection;

impl<S: AsyncRead + AsyncWrite + Unpin> ClientConnection<S> {
    /// Attaches a service link. Requires the permission ServiceConnect for its address (service-protocols.md 1.1).
    pub(crate) fn attach_service(
        &mut self,
        link: LinkId,
        attach: &Attach,
        node: ServiceNode,
    ) -> Result<(), Error> {
        if !self.allows_service(node) {
            let text = "the permission ServiceConnect is required";
            return Err(Error::new(condition::UNAUTHORIZED_ACCESS, text));
        }
        let reply = self.services.get_or_insert_default().attach(link, attach, node)?;
        self.connection.accept(link, attach, reply);
        Ok(())
    }

    /// Handles a message. Returns false if it is not on a service link.
    pub(crate) fn service_transfer(
        &mut self,
        link: LinkId,
        incoming: (u32, bool),
        message: &Bytes,
    ) -> bool {
        let Some(services) = &mut self.services else { return false };
        services.on_transfer(
            link,
            incoming,
            message,
            &mut self.connection,
            &self.context.options.router,
        )
    }

    /// Handles new credit. Returns false if the link is not a service link.
    pub(crate) fn service_sendable(&mut self, link: LinkId, drain: bool) -> bool {
        self.services.as_mut().is_some_and(|services| services.on_sendable(link, drain))
    }

    /// Removes a detached link, if it is a service link.
    pub(crate) fn service_detached(&mut self, link: LinkId) {
        if let Some(services) = &mut self.services {
            services.on_detached(link, &self.context.options.router);
        }
    }

    /// Removes all links.
    pub(crate) fn clear_services(&mut self) {
        if let Some(services) = &mut self.services {
            services.clear(&self.context.options.router);
        }
    }

    /// Detaches the service links whose token has expired.
    pub(crate) fn expire_services(&mut self) {
        let expired: Vec<LinkId> = self
            .services
            .iter()
            .flat_map(|services| services.nodes())
            .filter(|(_, node)| !self.allows_service(*node))
            .map(|(link, _)| link)
            .collect();
        for link in expired {
            self.service_detached(link);
            let error = Error::new(condition::UNAUTHORIZED_ACCESS, "the token has expired");
            self.connection.detach(link, Some(error));
        }
    }

    fn allows_service(&self, node: ServiceNode) -> bool {
        self.grants.allow(Permissions::SERVICE_CONNECT, &[node.path()], clock::now())
    }
}
