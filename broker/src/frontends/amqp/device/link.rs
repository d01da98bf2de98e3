//! The purposes of device links, and the replies to their attach (device-protocols.md 3.1, 3.5, 3.7).

use ironhub_domain::ids::IdentityId;
use ironhub_domain::limits::{D2C_MESSAGE_BYTES_MAX, METHODS_IN_FLIGHT_MAX, TWIN_JSON_BYTES_MAX};
use ironhub_wire::amqp::performative::{ReceiverSettleMode, SenderSettleMode};
use ironhub_wire::amqp::{Attach, AttachReply, Error, LinkId, Role, condition};

use super::address::Node;
use super::c2d::C2dLink;

/// Link credit for telemetry.
const TELEMETRY_CREDIT: u32 = 1_000;
/// Link credit for twin requests.
const TWIN_CREDIT: u32 = 20;
/// Link credit for responses to direct methods.
const METHODS_CREDIT: u32 = METHODS_IN_FLIGHT_MAX as u32;
/// Size that the encoding can add to the counted size of a message. The hub rejects a message whose counted size is too
/// large, and detaches the link only if the message exceeds this allowance as well.
const ENCODING_BYTES_MAX: u64 = 256 * 1024;

/// Purpose of a link.
pub(super) enum Purpose {
    /// The device sends telemetry.
    Telemetry,
    /// Inputs of a module. The hub does not route messages to inputs.
    Inputs,
    /// The device receives cloud-to-device messages.
    C2d(Box<C2dLink>),
    /// The device receives direct method calls.
    MethodRequests,
    /// The device sends responses to direct methods.
    MethodResponses,
    /// The device sends twin requests.
    TwinRequests,
    /// The device receives twin responses and, if it subscribed, changes of the desired properties.
    TwinResponses { subscribed: bool },
}

/// A link of a device or module.
pub(super) struct DeviceLink {
    pub(super) id: LinkId,
    pub(super) purpose: Purpose,
    /// `com.microsoft:channel-correlation-id`, which is equal on both links of a request/response pair.
    pub(super) pair: Option<Box<str>>,
}

/// Returns the purpose of a link to this node, or an error if the node does not support its direction.
pub(super) fn purpose(
    identity: &IdentityId,
    node: Node,
    link: LinkId,
    attach: &Attach,
) -> Result<Purpose, Error> {
    match (node, attach.role) {
        (Node::Events, Role::Sender) => Ok(Purpose::Telemetry),
        (Node::Events, Role::Receiver) if identity.module.is_some() => Ok(Purpose::Inputs),
        (Node::Events, Role::Receiver) => {
            Err(not_allowed("this address accepts only sender links"))
        }
        (Node::C2d, Role::Receiver) => Ok(Purpose::C2d(Box::new(C2dLink::new(link, attach)))),
        (Node::C2d, Role::Sender) => Err(not_allowed("this address accepts only receiver links")),
        (Node::Methods, Role::Receiver) => Ok(Purpose::MethodRequests),
        (Node::Methods, Role::Sender) => Ok(Purpose::MethodResponses),
        (Node::Twin, Role::Sender) => Ok(Purpose::TwinRequests),
        (Node::Twin, Role::Receiver) => Ok(Purpose::TwinResponses { subscribed: false }),
    }
}

fn not_allowed(text: &'static str) -> Error {
    Error::new(condition::NOT_ALLOWED, text)
}

/// The reply to the attach of the client.
pub(super) fn reply(purpose: &Purpose, attach: &Attach) -> AttachReply {
    let largest = D2C_MESSAGE_BYTES_MAX as u64;
    match purpose {
        Purpose::Telemetry => receiver_reply(TELEMETRY_CREDIT, largest),
        Purpose::TwinRequests => receiver_reply(TWIN_CREDIT, TWIN_JSON_BYTES_MAX as u64),
        Purpose::MethodResponses => receiver_reply(METHODS_CREDIT, largest),
        Purpose::C2d(_) => sender_reply(match attach.snd_settle_mode {
            Some(SenderSettleMode::Settled) => SenderSettleMode::Settled,
            Some(SenderSettleMode::Unsettled | SenderSettleMode::Mixed) | None => {
                SenderSettleMode::Unsettled
            }
        }),
        Purpose::Inputs | Purpose::MethodRequests | Purpose::TwinResponses { .. } => {
            sender_reply(SenderSettleMode::Settled)
        }
    }
}

impl DeviceLink {
    pub(super) fn new(id: LinkId, purpose: Purpose, attach: &Attach) -> Self {
        let pair = attach.properties.as_ref();
        let pair = pair.and_then(|map| map.text("com.microsoft:channel-correlation-id"));
        Self { id, purpose, pair: pair.map(Into::into) }
    }

    /// Whether two links are a request/response pair: they have the same correlation id or, without one, the same AMQP
    /// session (device-protocols.md 3.6).
    pub(super) fn pairs_with(&self, other: &Self) -> bool {
        match (&self.pair, &other.pair) {
            (Some(one), Some(two)) => one == two,
            (None, None) => self.id.channel() == other.id.channel(),
            (Some(_), None) | (None, Some(_)) => false,
        }
    }
}

/// The reply for a link on which the hub receives messages of this size.
fn receiver_reply(credit: u32, max_message_size: u64) -> AttachReply {
    AttachReply {
        rcv_settle_mode: Some(ReceiverSettleMode::First),
        max_message_size,
        message_bytes_max: Some(max_message_size + ENCODING_BYTES_MAX),
        credit,
        ..AttachReply::default()
    }
}

fn sender_reply(settle: SenderSettleMode) -> AttachReply {
    AttachReply {
        snd_settle_mode: Some(settle),
        max_message_size: D2C_MESSAGE_BYTES_MAX as u64,
        ..AttachReply::default()
    }
}
