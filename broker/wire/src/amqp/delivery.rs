//! The state of deliveries that are not finished.

use bytes::{Bytes, BytesMut};

use super::performative::Transfer;

/// An incoming message of which only some transfers have arrived.
#[derive(Debug)]
pub(super) struct PartialDelivery {
    pub(super) delivery: u32,
    pub(super) tag: Bytes,
    pub(super) format: u32,
    pub(super) settled: bool,
    pub(super) data: BytesMut,
}

impl PartialDelivery {
    /// Starts with the first transfer of a delivery. Copies the tag, because a slice would keep the read buffer alive.
    pub(super) fn new(delivery: u32, transfer: &Transfer) -> Self {
        let tag = transfer.delivery_tag.as_deref().unwrap_or_default();
        Self {
            delivery,
            tag: Bytes::copy_from_slice(tag),
            format: transfer.message_format.unwrap_or(0),
            settled: false,
            data: BytesMut::new(),
        }
    }
}

/// An outgoing message that is not completely written, because the client's session window is closed.
#[derive(Debug)]
pub(super) struct PendingDelivery {
    pub(super) handle: u16,
    pub(super) delivery: u32,
    pub(super) tag: Bytes,
    pub(super) settled: bool,
    pub(super) remaining: Bytes,
    /// The next transfer is the first one of the delivery.
    pub(super) is_first: bool,
}

impl PendingDelivery {
    /// The performative of the next transfer. Only the first one contains the tag and the message format.
    pub(super) fn transfer(&self, more: bool) -> Transfer {
        Transfer {
            handle: self.handle.into(),
            delivery_id: Some(self.delivery),
            delivery_tag: self.is_first.then(|| self.tag.clone()),
            message_format: self.is_first.then_some(0),
            settled: Some(self.settled),
            more,
            ..Transfer::default()
        }
    }
}

/// An outgoing delivery that the client has not settled.
#[derive(Clone, Copy, Debug)]
pub(super) struct UnsettledDelivery {
    pub(super) delivery: u32,
    pub(super) handle: u16,
    pub(super) serial: u32,
}

/// Whether `id` lies in `first..=last`, in the wrapping arithmetic of sequence numbers (OASIS AMQP 1.0 2.8.8).
pub(super) fn in_range(id: u32, first: u32, last: u32) -> bool {
    id.wrapping_sub(first) <= last.wrapping_sub(first)
}
