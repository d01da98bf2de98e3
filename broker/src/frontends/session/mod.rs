//! The parts of a device session that do not depend on its protocol: the [`Inbox`] for events of the device actor, the
//! [`Backoff`] for a busy actor, and the accounting of telemetry in flight.

mod backoff;
mod inbox;

use std::pin::Pin;
use std::task::{Context, Poll};

use ironhub_domain::HubError;
use ironhub_domain::event::{AppProperty, D2cMessage};
use ironhub_domain::ids::IdentityId;
use ironhub_wire::mqtt::username::MODEL_ID_BYTES_MAX;

use crate::router::request::Pending;

pub(super) use backoff::Backoff;
pub(super) use inbox::{FromHub, Inbox, Reader};

/// Maximum number of telemetry batches of a session that are in flight. Fewer than the mailbox of the device actor
/// holds, so that one client cannot fill it.
pub(super) const BATCHES_MAX: usize = 8;

/// Memory that a message uses until it is stored. Properties need more memory than their text.
#[inline]
pub(super) fn footprint(message: &D2cMessage) -> usize {
    let entries = message.properties.len() * 2 * size_of::<AppProperty>();
    size_of::<D2cMessage>() + message.counted_size() + entries
}

/// Validates the model id that a device announces. An empty one counts as none, as in the user name of MQTT.
pub(super) fn parse_model_id(text: &str) -> Result<Option<String>, HubError> {
    if text.len() > MODEL_ID_BYTES_MAX {
        let why = format!("the model id must have at most {MODEL_ID_BYTES_MAX} bytes");
        return Err(HubError::InvalidArgument(why));
    }
    Ok((!text.is_empty()).then(|| text.to_owned()))
}

/// The property `to` of a C2D message whose sender has set none. It is not stored with the message.
pub(super) fn default_c2d_address(identity: &IdentityId) -> String {
    format!("/{}/messages/devicebound", identity.path())
}

/// Polls the reply of a device actor.
#[inline]
pub(super) fn poll_reply<T>(
    reply: &mut Pending<T>,
    cx: &mut Context<'_>,
) -> Poll<Result<T, HubError>> {
    // The channel closes without a result only when the node stops.
    Pin::new(reply).poll(cx).map(|result| result.unwrap_or(Err(HubError::ShuttingDown)))
}
