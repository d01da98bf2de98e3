//! The service endpoints: they accept cloud-to-device messages, and send feedback and file notifications
//! (service-protocols.md 3.4 to 3.6).

mod attach;
mod message;
mod notices;
mod pending_sends;

use std::task::Context;

use bytes::Bytes;
use ironhub_api::requests::twins::SendC2d;
use ironhub_domain::notice::NoticeKind;
use ironhub_wire::amqp::{
    Attach, AttachReply, Connection, DeliveryState, Error, LinkId, Role, condition,
};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::router::Router;
use notices::NoticeLinks;
use pending_sends::PendingSends;

/// Link credit for cloud-to-device messages.
const SEND_CREDIT: u32 = 100;
/// Maximum size of a received message. Larger messages detach the link, while those that exceed only the limit of the
/// hub are rejected.
const MESSAGE_BYTES_MAX: u64 = 256 * 1024;
/// Maximum number of service links of a connection.
const LINKS_MAX: usize = 64;

/// The node that a service link is attached to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ServiceNode {
    /// `/messages/devicebound`
    DeviceBound,
    /// `/messages/servicebound/feedback`, `/messages/servicebound/filenotifications`
    Notices(NoticeKind),
}

impl ServiceNode {
    /// Parses an address without scheme, host, and slashes at both ends.
    pub(super) fn parse(path: &str) -> Option<Self> {
        let notices = [NoticeKind::Feedback, NoticeKind::FileUpload].map(Self::Notices);
        let mut nodes = [Self::DeviceBound].into_iter().chain(notices);
        nodes.find(|node| path.eq_ignore_ascii_case(node.path()))
    }

    /// The path that the scope of a token must include.
    pub(super) const fn path(self) -> &'static str {
        match self {
            Self::DeviceBound => "messages/devicebound",
            Self::Notices(NoticeKind::Feedback) => "messages/servicebound/feedback",
            Self::Notices(NoticeKind::FileUpload) => "messages/servicebound/filenotifications",
        }
    }
}

/// The service links of a connection.
#[derive(Default)]
pub(super) struct Services {
    senders: Vec<LinkId>,
    pending_sends: PendingSends,
    notices: NoticeLinks,
}

impl Services {
    /// Attaches a link. The caller has checked the permission.
    pub(super) fn attach(
        &mut self,
        link: LinkId,
        attach: &Attach,
        node: ServiceNode,
    ) -> Result<AttachReply, Error> {
        if self.senders.len() + self.notices.len() >= LINKS_MAX {
            let text = format!("too many service links, the maximum is {LINKS_MAX} per connection");
            return Err(Error::new(condition::RESOURCE_LIMIT_EXCEEDED, text));
        }
        let reply = AttachReply { max_message_size: MESSAGE_BYTES_MAX, ..AttachReply::default() };
        match (node, attach.role) {
            (ServiceNode::DeviceBound, Role::Sender) => {
                self.senders.push(link);
                Ok(AttachReply { credit: SEND_CREDIT, ..reply })
            }
            (ServiceNode::Notices(kind), Role::Receiver) => {
                self.notices.open(link, attach, kind);
                Ok(AttachReply { credit: 0, ..reply })
            }
            (ServiceNode::DeviceBound, Role::Receiver) => {
                Err(Error::new(condition::NOT_ALLOWED, "this address accepts only sender links"))
            }
            (ServiceNode::Notices(_), Role::Sender) => {
                Err(Error::new(condition::NOT_ALLOWED, "this address accepts only receiver links"))
            }
        }
    }

    /// Whether the connection must stop reading until messages are queued.
    pub(super) fn is_full(&self) -> bool {
        self.pending_sends.is_full()
    }

    /// Memory of the messages that are not queued yet.
    pub(super) fn bytes(&self) -> usize {
        self.pending_sends.bytes()
    }

    /// All links with their nodes, to check their permissions again.
    pub(super) fn nodes(&self) -> impl Iterator<Item = (LinkId, ServiceNode)> {
        let senders = self.senders.iter().map(|link| (*link, ServiceNode::DeviceBound));
        let notices = self.notices.kinds().map(|(link, kind)| (link, ServiceNode::Notices(kind)));
        senders.chain(notices)
    }

    /// Handles a message. Returns false if it is not on a sender link for services.
    pub(super) fn on_transfer(
        &mut self,
        link: LinkId,
        (delivery, settled): (u32, bool),
        bytes: &Bytes,
        connection: &mut Connection,
        router: &Router,
    ) -> bool {
        if !self.senders.contains(&link) {
            return false;
        }
        let (identity, message) = match message::read(bytes) {
            Ok(read) => read,
            Err(error) if settled => {
                tracing::debug!(%error, "dropped a pre-settled message");
                connection.return_credit(link);
                return true;
            }
            Err(error) => {
                connection.settle(link, delivery, DeliveryState::rejection(error));
                return true;
            }
        };
        let (answer, outcome) = oneshot::channel();
        let router = router.clone();
        // One task for each message. Tasks of a thread start in the order in which they were created, so the messages
        // for a device stay in order.
        actix_rt::spawn(async move {
            // The receiver is dropped if the connection has closed.
            let _ = answer.send(router.call(SendC2d { identity, message }).await);
        });
        let delivery = (!settled).then_some(delivery);
        self.pending_sends.push(link, delivery, bytes.len(), outcome);
        true
    }

    /// Handles the delivery state of a notification. Returns false if the link is not a service link.
    pub(super) fn on_disposition(
        &mut self,
        link: LinkId,
        delivery: u32,
        settled: bool,
        state: Option<&DeliveryState>,
        router: &Router,
    ) -> bool {
        self.notices.on_disposition(link, (delivery, settled), state, router)
    }

    /// Handles new credit. Returns false if the link is not a service link.
    pub(super) fn on_sendable(&mut self, link: LinkId, drain: bool) -> bool {
        self.notices.on_sendable(link, drain)
    }

    /// Removes a detached link.
    pub(super) fn on_detached(&mut self, link: LinkId, router: &Router) {
        self.senders.retain(|sender| *sender != link);
        self.notices.on_detached(link, router);
    }

    /// Removes all links.
    pub(super) fn clear(&mut self, router: &Router) {
        self.senders.clear();
        self.notices.clear(router);
    }

    /// Settles messages and sends notifications. Returns true if there was any, and otherwise wakes the task later.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        connection: &mut Connection,
        router: &Router,
    ) -> bool {
        let completed = self.pending_sends.poll(cx, connection);
        let settled = self.notices.poll(cx, connection);
        let sent = self.notices.send(cx, connection, router);
        completed || settled || sent
    }

    /// When to poll for notifications again.
    pub(super) fn due(&self) -> Option<Instant> {
        self.notices.due()
    }
}
