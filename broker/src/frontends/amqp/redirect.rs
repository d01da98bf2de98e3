//! Redirects clients that know only the address of the hub to the event hub (service-protocols.md 4.9).

use std::time::Duration;

use ironhub_wire::amqp::{Attach, AttachReply, LinkId, Role};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;

use super::connection::ClientConnection;
use super::links::{Link, REQUEST_BYTES_MAX};
use super::{AMQPS_PORT, address, eventhub};

/// Time for which a redirected receiver waits for credit.
const REDIRECT_TIME_MAX: Duration = Duration::from_millis(500);

impl<S: AsyncRead + AsyncWrite + Unpin> ClientConnection<S> {
    /// Refuses a link with the address of the event hub. Receivers are detached when the client grants credit, or after
    /// [`REDIRECT_TIME_MAX`]. Clients with rhea-promise, such as Azure IoT Explorer, miss an error that arrives
    /// together with the attach.
    pub(super) fn redirect(&mut self, link: LinkId, attach: &Attach, text: &str) {
        let options = &self.context.options;
        let below = address::relative(text).splitn(3, '/').nth(2).unwrap_or_default();
        let path = format!("{}/{below}", options.events.entity_name());
        let error = eventhub::redirect(options.router.hub_host(), AMQPS_PORT, &path);
        match attach.role {
            Role::Sender => self.connection.refuse(link, attach, error),
            Role::Receiver => {
                let refused = true;
                let max_message_size = REQUEST_BYTES_MAX;
                let reply = AttachReply { refused, max_message_size, ..AttachReply::default() };
                self.connection.accept(link, attach, reply);
                self.links.insert(link, Link::Redirected(Box::new(error)));
                self.redirect_due = Some(Instant::now() + REDIRECT_TIME_MAX);
            }
        }
    }

    /// Detaches the redirected receivers that have not granted credit.
    pub(super) fn redirect_all(&mut self) {
        let redirected = self.links.iter().filter_map(|(id, link)| match link {
            Link::Redirected(error) => Some((id, (**error).clone())),
            _ => None,
        });
        for (link, error) in redirected.collect::<Vec<_>>() {
            self.detach(link, error);
        }
    }
}
