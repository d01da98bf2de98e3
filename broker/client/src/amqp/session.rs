//! The state of a session: links, credit, windows, and messages in several frames.

use std::collections::{HashMap, VecDeque};

use bytes::{Bytes, BytesMut};
use ironhub_wire::amqp::performative::{Begin, Flow, Transfer};
use ironhub_wire::amqp::{Attach, Text, client};

use super::Delivery;
use crate::ClientError;

/// Session window. Each flow frame renews it, so it never limits the hub.
const WINDOW: u32 = u32::MAX / 2;
/// Maximum number of messages that wait for credit.
const OUTBOX_MAX: usize = 1000;
/// Maximum size of a message from the hub.
const MESSAGE_BYTES_MAX: usize = 1024 * 1024;

#[derive(Default)]
struct Link {
    name: Text,
    delivery_count: u32,
    credit: u32,
    /// The credit that a receiver grants again when half of it is used.
    prefetch: u32,
    partial: BytesMut,
}

#[derive(Default)]
pub(super) struct ClientSession {
    /// Links by the handle of the client.
    links: HashMap<u32, Link>,
    /// For each attached link: the handle of the client by that of the hub.
    handles: HashMap<u32, u32>,
    outbox: VecDeque<(Transfer, Bytes)>,
    next_delivery: u32,
    last_received: u32,
    next_outgoing: u32,
    next_incoming: u32,
    /// Number of frames that the hub accepts.
    window: u32,
}

impl ClientSession {
    pub(super) fn begin_frame() -> Begin {
        let handle_max = Some(255);
        Begin { incoming_window: WINDOW, outgoing_window: WINDOW, handle_max, ..Begin::default() }
    }

    pub(super) fn add_link(&mut self, attach: &Attach, prefetch: u32) {
        let link =
            Link { name: attach.name.clone(), credit: prefetch, prefetch, ..Link::default() };
        self.links.insert(attach.handle, link);
    }

    pub(super) fn is_attached(&self) -> bool {
        self.handles.len() == self.links.len()
    }

    pub(super) fn on_begin(&mut self, begin: &Begin) {
        self.window = begin.incoming_window;
        self.next_incoming = begin.next_outgoing_id;
    }

    /// Returns the credit to grant, if the link is a receiver.
    pub(super) fn on_attach(&mut self, attach: &Attach) -> Result<Option<Flow>, ClientError> {
        let found = self.links.iter_mut().find(|(_, link)| link.name == attach.name);
        let Some((&handle, link)) = found else {
            return Err(ClientError::Amqp("the hub attached an unknown link".into()));
        };
        self.handles.insert(attach.handle, handle);
        if link.prefetch == 0 {
            return Ok(None);
        }
        link.delivery_count = attach.initial_delivery_count.unwrap_or_default();
        Ok(Some(self.flow(Some(handle))))
    }

    /// Returns the reply, if the hub requests one.
    pub(super) fn on_flow(&mut self, flow: &Flow) -> Option<Flow> {
        let expected = flow.next_incoming_id.unwrap_or_default();
        self.window = expected.wrapping_add(flow.incoming_window).wrapping_sub(self.next_outgoing);
        let handle = flow.handle.and_then(|remote| self.handles.get(&remote));
        if let Some(link) = handle.and_then(|handle| self.links.get_mut(handle)) {
            let counted = flow.delivery_count.unwrap_or_default();
            let limit = counted.wrapping_add(flow.link_credit.unwrap_or_default());
            // The hub may have reduced the credit in the meantime.
            link.credit = (limit.wrapping_sub(link.delivery_count) as i32).max(0) as u32;
        }
        flow.echo.then(|| self.flow(None))
    }

    /// Joins the frames of a message. Returns the message when it is complete, and new credit when that is due.
    pub(super) fn on_transfer(
        &mut self,
        channel: u16,
        transfer: &Transfer,
        payload: &[u8],
    ) -> Result<(Option<Delivery>, Option<Flow>), ClientError> {
        self.next_incoming = self.next_incoming.wrapping_add(1);
        // The delivery id is required only in the first frame of a message.
        self.last_received = transfer.delivery_id.unwrap_or(self.last_received);
        let handle = self.handles.get(&transfer.handle).copied();
        let Some((handle, link)) =
            handle.and_then(|handle| Some((handle, self.links.get_mut(&handle)?)))
        else {
            return Err(ClientError::Amqp("the hub used an unknown link".into()));
        };
        if link.partial.len() + payload.len() > MESSAGE_BYTES_MAX {
            return Err(ClientError::Amqp("message from the hub too large".into()));
        }
        link.partial.extend_from_slice(payload);
        if transfer.more {
            return Ok((None, None));
        }
        let delivery = Delivery {
            channel,
            handle,
            id: self.last_received,
            settled: transfer.settled == Some(true),
            message: link.partial.split().freeze(),
        };
        link.delivery_count = link.delivery_count.wrapping_add(1);
        link.credit = link.credit.saturating_sub(1);
        let mut flow = None;
        if link.credit <= link.prefetch / 2 {
            link.credit = link.prefetch;
            flow = Some(self.flow(Some(handle)));
        }
        Ok(((!transfer.aborted).then_some(delivery), flow))
    }

    /// Queues a message, and returns its delivery id.
    pub(super) fn enqueue(
        &mut self,
        handle: u32,
        message: Bytes,
        settled: bool,
    ) -> Result<u32, ClientError> {
        if self.outbox.len() == OUTBOX_MAX {
            return Err(ClientError::Amqp("the hub does not accept messages".into()));
        }
        let delivery = self.next_delivery;
        self.next_delivery = delivery.wrapping_add(1);
        self.outbox.push_back((client::transfer(handle, delivery, settled), message));
        Ok(delivery)
    }

    /// Takes the first queued message if there is credit for it. Delivery ids must increase in a session, so a message
    /// without credit blocks those behind it.
    pub(super) fn dequeue(&mut self, part_bytes: usize) -> Option<(Transfer, Bytes)> {
        let (transfer, message) = self.outbox.front()?;
        let parts = message.len().div_ceil(part_bytes).max(1) as u32;
        let link = self.links.get_mut(&transfer.handle)?;
        if link.credit == 0 || self.window < parts {
            return None;
        }
        link.credit -= 1;
        link.delivery_count = link.delivery_count.wrapping_add(1);
        self.window -= parts;
        self.next_outgoing = self.next_outgoing.wrapping_add(parts);
        self.outbox.pop_front()
    }

    /// The flow frame of a receiver, or of the session alone.
    fn flow(&self, handle: Option<u32>) -> Flow {
        let link = handle.and_then(|handle| self.links.get(&handle));
        Flow {
            next_incoming_id: Some(self.next_incoming),
            incoming_window: WINDOW,
            next_outgoing_id: self.next_outgoing,
            outgoing_window: WINDOW,
            handle,
            delivery_count: link.map(|link| link.delivery_count),
            link_credit: link.map(|link| link.credit),
            ..Flow::default()
        }
    }
}
