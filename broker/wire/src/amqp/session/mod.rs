//! A session with its links and deliveries (OASIS AMQP 1.0 2.5, 2.6).
//!
//! Both sides could choose channels and handles independently. The hub uses those of the client, which are always free,
//! because only the client begins sessions and attaches links.

use std::collections::VecDeque;

use bytes::{BufMut, Bytes};

use super::budget::{LINK_BYTES, SESSION_BYTES, shrink_unused};
use super::codec::Text;
use super::condition;
use super::delivery::{PartialDelivery, PendingDelivery, UnsettledDelivery, in_range};
use super::event::{AttachReply, Event, LinkId, SendError};
use super::frame::{FRAME_HEADER_BYTES, FrameKind, put_frame};
use super::limits::{
    HANDLE_MAX, LINK_NAME_BYTES_MAX, LINKS_MAX, PENDING_MAX, SESSION_WINDOW, UNSETTLED_MAX,
};
use super::link::{Link, Phase};
use super::performative::{
    Attach, Begin, DeliveryState, Detach, Disposition, Error, Flow, Performative, Role, Transfer,
};
use super::shared::SharedState;

/// A session with at most this many links allocates no spare memory for more. A device needs no more links than this.
const LINKS_EXACT_MAX: usize = 8;

/// A protocol error that affects more than one link.
#[derive(Debug)]
pub(super) enum Fault {
    /// Ends the session.
    Session(Error),
    /// Closes the connection.
    Connection(Error),
}

#[derive(Debug)]
pub(super) struct Session {
    pub(super) channel: u16,
    /// The hub sent `end`. Frames of the client are ignored until it also sends `end`.
    pub(super) ended: bool,
    next_incoming_id: u32,
    incoming_window: u32,
    next_outgoing_id: u32,
    remote_incoming_window: u32,
    next_delivery: u32,
    /// Sorted by handle.
    pub(super) links: Vec<Link>,
    pending: VecDeque<PendingDelivery>,
    unsettled: VecDeque<UnsettledDelivery>,
    /// The first and last delivery-id of accepted deliveries for which no disposition was sent yet. Consecutive ones
    /// are combined.
    accepts: Option<(u32, u32)>,
}

impl Session {
    /// Creates a session for the client's `begin` and sends the reply.
    pub(super) fn begin(
        channel: u16,
        begin: &Begin,
        shared: &mut SharedState,
    ) -> Result<Self, Fault> {
        if !shared.budget.try_reserve(SESSION_BYTES) {
            return Err(Fault::Connection(over_budget()));
        }
        let reply = Begin {
            remote_channel: Some(channel),
            next_outgoing_id: 0,
            incoming_window: SESSION_WINDOW,
            outgoing_window: SESSION_WINDOW,
            handle_max: Some(HANDLE_MAX),
            properties: Some(Default::default()),
            ..Begin::default()
        };
        shared.write_frame(channel, &Performative::Begin(Box::new(reply)));
        Ok(Self {
            channel,
            ended: false,
            next_incoming_id: begin.next_outgoing_id,
            incoming_window: SESSION_WINDOW,
            next_outgoing_id: 0,
            remote_incoming_window: begin.incoming_window,
            next_delivery: 0,
            links: Vec::new(),
            pending: VecDeque::new(),
            unsettled: VecDeque::new(),
            accepts: None,
        })
    }

    pub(super) fn on_attach(
        &mut self,
        attach: Box<Attach>,
        shared: &mut SharedState,
    ) -> Result<(), Fault> {
        let handle = match u16::try_from(attach.handle) {
            Ok(handle) if attach.handle <= HANDLE_MAX => handle,
            _ => {
                let text = format!("handle {} is above the maximum {HANDLE_MAX}", attach.handle);
                return Err(Fault::Connection(Error::new(condition::FRAMING_ERROR, text)));
            }
        };
        let Err(index) = self.link_index(handle) else {
            let text = format!("handle {handle} is already in use");
            return Err(Fault::Session(Error::new(condition::HANDLE_IN_USE, text)));
        };
        if shared.links >= LINKS_MAX {
            let text = format!("connection has more than {LINKS_MAX} links");
            return Err(Fault::Connection(Error::new(condition::RESOURCE_LIMIT_EXCEEDED, text)));
        }
        let role = match attach.role {
            Role::Sender => Role::Receiver,
            Role::Receiver => Role::Sender,
        };
        let attach_bytes = attach.footprint() as u32;
        if !shared.budget.try_reserve(LINK_BYTES + attach_bytes as usize) {
            return Err(Fault::Connection(over_budget()));
        }
        let link = LinkId { channel: self.channel, handle, serial: shared.next_serial() };
        if self.links.len() < LINKS_EXACT_MAX {
            self.links.reserve_exact(1);
        }
        let name = Some(attach.name.clone());
        let state = Link { attach_bytes, name, ..Link::new(handle, link.serial, role) };
        self.links.insert(index, state);
        shared.links += 1;
        if attach.coordinator {
            let error = Error::new(condition::NOT_IMPLEMENTED, "transactions are not supported");
            self.refuse(link, &attach, error, shared);
        } else if attach.name.as_str().len() > LINK_NAME_BYTES_MAX {
            let error = Error::new(condition::INVALID_FIELD, "link name is too long");
            self.refuse(link, &attach, error, shared);
        } else {
            shared.events.push_back(Event::Attach { link, attach });
        }
        Ok(())
    }

    pub(super) fn on_detach(
        &mut self,
        detach: Detach,
        shared: &mut SharedState,
    ) -> Result<(), Fault> {
        let (handle, link) = self.link_by_handle(detach.handle)?;
        let serial = link.serial;
        let phase = link.phase;
        // Clients close the connection if they get the `detach` of a link without its `attach`.
        let unanswered = link.name.take().map(|name| refusal(name, handle, link.role));
        let id = self.link_id(handle, serial);
        if phase != Phase::DetachSent {
            self.flush_accepts(shared);
            if let Some(attach) = unanswered {
                shared.write_frame(self.channel, &Performative::Attach(Box::new(attach)));
            }
            let reply = Detach { handle: handle.into(), closed: detach.closed, error: None };
            shared.write_frame(self.channel, &Performative::Detach(reply));
            shared.events.push_back(Event::Detached { link: id, error: detach.error });
        }
        self.drop_deliveries(handle, shared);
        if let Ok(at) = self.link_index(handle) {
            shared.budget.release(self.links.remove(at).memory_bytes());
            shared.links -= 1;
        }
        shrink_unused(&mut self.links);
        self.shrink();
        Ok(())
    }

    pub(super) fn accept(
        &mut self,
        id: LinkId,
        attach: &Attach,
        reply: AttachReply,
        shared: &mut SharedState,
    ) {
        let channel = self.channel;
        let Some(link) = self.link(id) else { return };
        if link.phase != Phase::Attaching {
            return;
        }
        link.phase = Phase::Attached;
        link.name = None;
        let message_bytes_max = reply.message_bytes_max.unwrap_or(reply.max_message_size);
        link.message_bytes_max = u32::try_from(message_bytes_max).unwrap_or(u32::MAX);
        link.credit_max = reply.credit;
        let role = link.role;
        let granted = link.credit;
        let drain = link.drain;
        let response = Attach {
            name: attach.name.clone(),
            handle: id.handle.into(),
            role,
            snd_settle_mode: reply.snd_settle_mode.or(attach.snd_settle_mode),
            rcv_settle_mode: reply.rcv_settle_mode.or(attach.rcv_settle_mode),
            source: (!reply.refused)
                .then(|| reply.source.or_else(|| attach.source.clone()).unwrap_or_default()),
            target: (!reply.refused)
                .then(|| reply.target.or_else(|| attach.target.clone()).unwrap_or_default()),
            initial_delivery_count: (role == Role::Sender).then_some(0),
            max_message_size: Some(reply.max_message_size),
            offered_capabilities: reply.offered_capabilities,
            properties: Some(reply.properties),
            ..Attach::default()
        };
        shared.write_frame(channel, &Performative::Attach(Box::new(response)));
        match role {
            Role::Receiver => self.renew_credit(id, shared),
            Role::Sender if granted > 0 => {
                shared.events.push_back(Event::Sendable { link: id, drain });
            }
            Role::Sender => {}
        }
    }

    /// Refuses a link: sends an `attach` without source and target, then a `detach` with the error
    /// (OASIS AMQP 1.0 2.6.3). If source or target are not null, .NET, Go and qpid-jms treat the link as accepted and
    /// ignore the `detach`.
    pub(super) fn refuse(
        &mut self,
        id: LinkId,
        attach: &Attach,
        error: Error,
        shared: &mut SharedState,
    ) {
        let channel = self.channel;
        let Some(link) = self.link(id) else { return };
        if link.phase != Phase::Attaching {
            return;
        }
        link.name = None;
        let response = refusal(attach.name.clone(), id.handle, link.role);
        shared.write_frame(channel, &Performative::Attach(Box::new(response)));
        self.detach(id, Some(error), shared);
    }

    /// Detaches a link. The caller gets no more events for it.
    pub(super) fn detach(&mut self, id: LinkId, error: Option<Error>, shared: &mut SharedState) {
        let Some(link) = self.link(id) else { return };
        if link.phase == Phase::DetachSent {
            return;
        }
        link.phase = Phase::DetachSent;
        shared.budget.release(std::mem::take(&mut link.attach_bytes) as usize);
        self.drop_deliveries(id.handle, shared);
        self.flush_accepts(shared);
        let detach = Detach { handle: id.handle.into(), closed: true, error: error.map(Box::new) };
        shared.write_frame(self.channel, &Performative::Detach(detach));
    }

    /// Detaches all links because the connection closes. Clients reconnect after the error `detach-forced`, so the
    /// links get this one. The `close` frame contains the actual error.
    pub(super) fn detach_all(&mut self, shared: &mut SharedState) {
        let attached = self.links.iter().filter(|link| link.phase == Phase::Attached);
        let attached: Vec<LinkId> =
            attached.map(|link| self.link_id(link.handle, link.serial)).collect();
        for link in attached {
            let error = Error::new(condition::DETACH_FORCED, "connection closed");
            self.detach(link, Some(error), shared);
        }
        self.flush_accepts(shared);
    }

    /// Detaches a link because the client broke the protocol, and notifies the caller.
    fn detach_with_error(&mut self, id: LinkId, error: Error, shared: &mut SharedState) {
        self.detach(id, Some(error.clone()), shared);
        shared.events.push_back(Event::Detached { link: id, error: Some(Box::new(error)) });
    }

    /// Removes all links because the session ended, and notifies the caller.
    pub(super) fn drop_links(&mut self, error: Option<&Error>, shared: &mut SharedState) {
        for link in std::mem::take(&mut self.links) {
            shared.links -= 1;
            shared.budget.release(link.memory_bytes());
            shared.release_partial(link.partial_bytes());
            if link.phase != Phase::DetachSent {
                let link = self.link_id(link.handle, link.serial);
                let error = error.cloned().map(Box::new);
                shared.events.push_back(Event::Detached { link, error });
            }
        }
        self.pending.drain(..).for_each(|pending| shared.budget.release(pending.remaining.len()));
        self.unsettled.clear();
        self.accepts = None;
        self.shrink();
    }

    /// Frees the buffers of an idle session.
    pub(super) fn shrink(&mut self) {
        if self.pending.is_empty() {
            self.pending = VecDeque::new();
        }
        if self.unsettled.is_empty() {
            self.unsettled = VecDeque::new();
        }
    }

    fn link_id(&self, handle: u16, serial: u32) -> LinkId {
        LinkId { channel: self.channel, handle, serial }
    }

    pub(super) fn link(&mut self, id: LinkId) -> Option<&mut Link> {
        let at = self.link_index(id.handle).ok()?;
        let link = self.links.get_mut(at)?;
        (link.serial == id.serial).then_some(link)
    }

    fn link_by_handle(&mut self, handle: u32) -> Result<(u16, &mut Link), Fault> {
        let found = u16::try_from(handle).ok().and_then(|handle| {
            let at = self.link_index(handle).ok()?;
            Some((handle, self.links.get_mut(at)?))
        });
        found.ok_or_else(|| {
            let text = format!("no link has handle {handle}");
            Fault::Session(Error::new(condition::UNATTACHED_HANDLE, text))
        })
    }

    fn link_index(&self, handle: u16) -> Result<usize, usize> {
        self.links.binary_search_by_key(&handle, |link| link.handle)
    }

    fn drop_deliveries(&mut self, handle: u16, shared: &mut SharedState) {
        self.pending.retain(|pending| {
            let keep = pending.handle != handle;
            if !keep {
                shared.budget.release(pending.remaining.len());
            }
            keep
        });
        self.unsettled.retain(|unsettled| unsettled.handle != handle);
        if let Ok(at) = self.link_index(handle)
            && let Some(link) = self.links.get_mut(at)
        {
            shared.release_partial(link.partial_bytes());
            link.partial = None;
        }
    }

    /// Sends a `flow` for the session and, if `handle` is set, for a link.
    fn send_flow(&self, handle: Option<u16>, shared: &mut SharedState) {
        self.send_flow_with_drain(handle, false, shared);
    }

    /// With `drain`, tells the client that the link is drained (OASIS AMQP 1.0 2.6.7).
    fn send_flow_with_drain(&self, handle: Option<u16>, drain: bool, shared: &mut SharedState) {
        let link = handle.and_then(|handle| self.links.get(self.link_index(handle).ok()?));
        let flow = Flow {
            next_incoming_id: Some(self.next_incoming_id),
            incoming_window: self.incoming_window,
            next_outgoing_id: self.next_outgoing_id,
            outgoing_window: SESSION_WINDOW,
            handle: handle.map(u32::from),
            delivery_count: link.map(|link| link.delivery_count),
            link_credit: link.map(|link| link.credit),
            available: link.filter(|link| link.role == Role::Sender).map(|_| 0),
            drain,
            ..Flow::default()
        };
        shared.write_frame(self.channel, &Performative::Flow(flow));
    }

    /// Sends the combined disposition for accepted deliveries.
    pub(super) fn flush_accepts(&mut self, shared: &mut SharedState) {
        if let Some((first, last)) = self.accepts.take() {
            let state = Some(DeliveryState::Accepted);
            self.send_disposition(Role::Receiver, first, last, state, shared);
        }
    }

    fn send_disposition(
        &self,
        role: Role,
        first: u32,
        last: u32,
        state: Option<DeliveryState>,
        shared: &mut SharedState,
    ) {
        let last = Some(last);
        let disposition = Disposition { role, first, last, settled: true, state, batchable: false };
        shared.write_frame(self.channel, &Performative::Disposition(disposition));
    }
}

pub(super) fn over_budget() -> Error {
    let text = "connection exceeds its memory limit";
    Error::new(condition::RESOURCE_LIMIT_EXCEEDED, text)
}

/// The reply to the `attach` of a link that the hub does not open: without source and target.
fn refusal(name: Text, handle: u16, role: Role) -> Attach {
    Attach {
        name,
        handle: handle.into(),
        role,
        initial_delivery_count: (role == Role::Sender).then_some(0),
        properties: Some(Default::default()),
        ..Attach::default()
    }
}

/// Messages from the client: session window, link credit, and reassembly of messages with several transfers.
impl Session {
    pub(in crate::amqp) fn on_transfer(
        &mut self,
        transfer: Transfer,
        payload: Bytes,
        shared: &mut SharedState,
    ) -> Result<(), Fault> {
        self.consume_window(shared)?;
        let (handle, link) = self.link_by_handle(transfer.handle)?;
        let phase = link.phase;
        let role = link.role;
        let serial = link.serial;
        let id = self.link_id(handle, serial);
        match (phase, role) {
            (Phase::DetachSent, _) => Ok(()),
            (_, Role::Sender) => {
                let text = "transfer on a link of which the client is the receiver";
                Err(Fault::Session(Error::new(condition::NOT_ALLOWED, text)))
            }
            (Phase::Attaching | Phase::Attached, Role::Receiver) => {
                self.receive(id, transfer, payload, shared);
                Ok(())
            }
        }
    }

    fn consume_window(&mut self, shared: &mut SharedState) -> Result<(), Fault> {
        if self.incoming_window == 0 {
            let text = "transfer exceeds the session window";
            return Err(Fault::Session(Error::new(condition::WINDOW_VIOLATION, text)));
        }
        self.incoming_window -= 1;
        self.next_incoming_id = self.next_incoming_id.wrapping_add(1);
        // Link credit and the limits for partial deliveries bound the memory, so the window can always be reopened.
        if self.incoming_window <= SESSION_WINDOW / 2 {
            self.incoming_window = SESSION_WINDOW;
            self.send_flow(None, shared);
        }
        Ok(())
    }

    fn receive(
        &mut self,
        id: LinkId,
        transfer: Transfer,
        payload: Bytes,
        shared: &mut SharedState,
    ) {
        let Some(link) = self.link(id) else { return };
        let Some(partial) = link.partial.as_deref() else {
            return self.receive_first(id, transfer, payload, shared);
        };
        if transfer.delivery_id.is_some_and(|delivery| delivery != partial.delivery) {
            let text = "delivery started before the previous one was complete";
            self.detach_with_error(id, Error::new(condition::INVALID_FIELD, text), shared);
            return;
        }
        if transfer.aborted {
            shared.release_partial(link.partial_bytes());
            link.partial = None;
            self.renew_credit(id, shared);
            return;
        }
        self.append(id, &transfer, &payload, shared);
    }

    fn receive_first(
        &mut self,
        id: LinkId,
        transfer: Transfer,
        payload: Bytes,
        shared: &mut SharedState,
    ) {
        let Some(link) = self.link(id) else { return };
        let Some(delivery) = transfer.delivery_id else {
            let text = "first transfer of a delivery has no delivery-id";
            self.detach_with_error(id, Error::new(condition::INVALID_FIELD, text), shared);
            return;
        };
        if link.credit == 0 {
            let text = "delivery exceeds the link credit";
            self.detach_with_error(
                id,
                Error::new(condition::TRANSFER_LIMIT_EXCEEDED, text),
                shared,
            );
            return;
        }
        link.credit -= 1;
        link.delivery_count = link.delivery_count.wrapping_add(1);
        if transfer.aborted {
            self.renew_credit(id, shared);
            return;
        }
        if transfer.more {
            link.partial = Some(Box::new(PartialDelivery::new(delivery, &transfer)));
            return self.append(id, &transfer, &payload, shared);
        }
        if payload.len() > link.message_bytes_max as usize {
            self.detach_oversize(id, shared);
            return;
        }
        link.unprocessed += 1;
        shared.events.push_back(Event::Transfer {
            link: id,
            delivery,
            tag: transfer.delivery_tag.unwrap_or_default(),
            settled: transfer.settled.unwrap_or(false),
            format: transfer.message_format.unwrap_or(0),
            message: payload,
        });
    }

    /// Appends a transfer to the partial delivery of a link.
    fn append(
        &mut self,
        id: LinkId,
        transfer: &Transfer,
        payload: &[u8],
        shared: &mut SharedState,
    ) {
        let Some(link) = self.link(id) else { return };
        let Some(partial) = link.partial.as_deref_mut() else { return };
        if partial.data.len() + payload.len() > link.message_bytes_max as usize {
            self.detach_oversize(id, shared);
            return;
        }
        if !shared.reserve_partial(payload.len()) {
            let text = "too many partial deliveries";
            self.detach_with_error(
                id,
                Error::new(condition::RESOURCE_LIMIT_EXCEEDED, text),
                shared,
            );
            return;
        }
        partial.data.extend_from_slice(payload);
        partial.settled |= transfer.settled.unwrap_or(false);
        if transfer.more {
            return;
        }
        let Some(partial) = link.partial.take() else { return };
        shared.release_partial(partial.data.len());
        link.unprocessed += 1;
        let PartialDelivery { delivery, tag, format, settled, data } = *partial;
        let message = data.freeze();
        let event = Event::Transfer { link: id, delivery, tag, settled, format, message };
        shared.events.push_back(event);
    }

    fn detach_oversize(&mut self, id: LinkId, shared: &mut SharedState) {
        let text = "message exceeds the max-message-size of the link";
        self.detach_with_error(id, Error::new(condition::MESSAGE_SIZE_EXCEEDED, text), shared);
    }

    pub(in crate::amqp) fn settle(
        &mut self,
        id: LinkId,
        delivery: u32,
        state: DeliveryState,
        shared: &mut SharedState,
    ) {
        let Some(link) = self.link(id) else { return };
        if link.phase != Phase::Attached {
            return;
        }
        link.finish_one();
        match (state, self.accepts) {
            (DeliveryState::Accepted, Some((first, last))) if delivery == last.wrapping_add(1) => {
                self.accepts = Some((first, delivery));
            }
            (DeliveryState::Accepted, _) => {
                self.flush_accepts(shared);
                self.accepts = Some((delivery, delivery));
            }
            (state, _) => {
                self.flush_accepts(shared);
                self.send_disposition(Role::Receiver, delivery, delivery, Some(state), shared);
            }
        }
        self.renew_credit(id, shared);
    }

    pub(in crate::amqp) fn return_credit(&mut self, id: LinkId, shared: &mut SharedState) {
        if let Some(link) = self.link(id) {
            link.finish_one();
            self.renew_credit(id, shared);
        }
    }

    /// Grants new credit when half of it is used, so that not every message causes a `flow`.
    fn renew_credit(&mut self, id: LinkId, shared: &mut SharedState) {
        if self.link(id).is_some_and(|link| link.renew_credit()) {
            self.send_flow(Some(id.handle), shared);
        }
    }
}

/// Messages to the client: link credit, session window, splitting into transfers, and settlement.
impl Session {
    pub(in crate::amqp) fn on_flow(
        &mut self,
        flow: Flow,
        shared: &mut SharedState,
    ) -> Result<(), Fault> {
        let seen = flow.next_incoming_id.unwrap_or(0);
        let in_flight = self.next_outgoing_id.wrapping_sub(seen);
        let was_closed = self.remote_incoming_window == 0;
        self.remote_incoming_window = flow.incoming_window.saturating_sub(in_flight);
        self.send_pending(shared);
        if let Some(handle) = flow.handle {
            self.link_flow(handle, &flow, shared)?;
        } else if flow.echo {
            self.send_flow(None, shared);
        }
        if was_closed && self.remote_incoming_window > 0 {
            self.notify_senders(shared);
        }
        Ok(())
    }

    fn link_flow(
        &mut self,
        handle: u32,
        flow: &Flow,
        shared: &mut SharedState,
    ) -> Result<(), Fault> {
        let (handle, link) = self.link_by_handle(handle)?;
        let role = link.role;
        let serial = link.serial;
        let phase = link.phase;
        if phase == Phase::DetachSent {
            return Ok(());
        }
        if role == Role::Sender {
            if let Some(credit) = flow.link_credit {
                link.update_credit(flow.delivery_count, credit);
            }
            link.drain = flow.drain;
            // A client may grant credit before it gets the reply to its `attach`. In this case, `accept` sends the
            // event.
            if phase == Phase::Attached {
                let link = self.link_id(handle, serial);
                shared.events.push_back(Event::Sendable { link, drain: flow.drain });
            }
        }
        if flow.echo && phase == Phase::Attached {
            self.send_flow(Some(handle), shared);
        }
        Ok(())
    }

    /// Notifies the caller that all links with credit can send, because the session window opened.
    fn notify_senders(&self, shared: &mut SharedState) {
        for link in &self.links {
            if link.role == Role::Sender && link.phase == Phase::Attached && link.credit > 0 {
                let link = self.link_id(link.handle, link.serial);
                shared.events.push_back(Event::Sendable { link, drain: false });
            }
        }
    }

    pub(in crate::amqp) fn on_disposition(
        &mut self,
        disposition: Disposition,
        shared: &mut SharedState,
    ) {
        let Disposition { role, first, last, settled, state, .. } = disposition;
        if role == Role::Sender {
            // The hub settles incoming deliveries itself, so the client has nothing to settle.
            return;
        }
        if !settled && !state.as_ref().is_some_and(DeliveryState::is_outcome) {
            return;
        }
        let last = last.unwrap_or(first);
        let state = state.and_then(DeliveryState::without_details);
        let channel = self.channel;
        // Deliveries that are not in the list are already settled. Some clients send each disposition twice.
        self.unsettled.retain(|unsettled| {
            if !in_range(unsettled.delivery, first, last) {
                return true;
            }
            shared.events.push_back(Event::Disposition {
                link: LinkId { channel, handle: unsettled.handle, serial: unsettled.serial },
                delivery: unsettled.delivery,
                settled,
                state: state.clone(),
            });
            !settled
        });
    }

    pub(in crate::amqp) fn can_send(&mut self, id: LinkId) -> bool {
        self.pending.is_empty()
            && self.remote_incoming_window > 0
            && self.link(id).is_some_and(|link| {
                link.role == Role::Sender && link.phase == Phase::Attached && link.credit > 0
            })
    }

    pub(in crate::amqp) fn credit(&mut self, id: LinkId) -> u32 {
        let sender = self.link(id).filter(|link| link.role == Role::Sender);
        sender.filter(|link| link.phase == Phase::Attached).map_or(0, |link| link.credit)
    }

    pub(in crate::amqp) fn send(
        &mut self,
        id: LinkId,
        tag: Bytes,
        settled: bool,
        message: Bytes,
        shared: &mut SharedState,
    ) -> Result<u32, SendError> {
        let full = self.pending.len() >= PENDING_MAX
            || (!settled && self.unsettled.len() >= UNSETTLED_MAX);
        let delivery = self.next_delivery;
        let link = self.link(id).ok_or(SendError::NotAttached)?;
        if link.role != Role::Sender || link.phase != Phase::Attached {
            return Err(SendError::NotAttached);
        }
        if link.credit == 0 {
            return Err(SendError::NoCredit);
        }
        if full {
            return Err(SendError::Busy);
        }
        link.credit -= 1;
        link.delivery_count = link.delivery_count.wrapping_add(1);
        self.next_delivery = delivery.wrapping_add(1);
        let LinkId { handle, serial, .. } = id;
        if !settled {
            self.unsettled.push_back(UnsettledDelivery { delivery, handle, serial });
        }
        // Clients expect the disposition of a request before its response (service-protocols.md 3.1 E12).
        self.flush_accepts(shared);
        shared.budget.add(message.len());
        self.pending.push_back(PendingDelivery {
            handle,
            delivery,
            tag,
            settled,
            remaining: message,
            is_first: true,
        });
        self.send_pending(shared);
        Ok(delivery)
    }

    /// Writes pending messages until the client's session window is closed.
    fn send_pending(&mut self, shared: &mut SharedState) {
        while self.remote_incoming_window > 0 {
            let Some(pending) = self.pending.front_mut() else { return };
            self.remote_incoming_window -= 1;
            self.next_outgoing_id = self.next_outgoing_id.wrapping_add(1);
            if write_transfer(self.channel, pending, shared) {
                self.pending.pop_front();
            }
        }
    }

    pub(in crate::amqp) fn settle_outgoing(
        &mut self,
        id: LinkId,
        delivery: u32,
        state: Option<DeliveryState>,
        shared: &mut SharedState,
    ) {
        let before = self.unsettled.len();
        self.unsettled.retain(|u| (u.delivery, u.serial) != (delivery, id.serial));
        if self.unsettled.len() < before {
            self.flush_accepts(shared);
            self.send_disposition(Role::Sender, delivery, delivery, state, shared);
        }
    }

    /// Uses up the remaining credit, as the specification requires for a drained link.
    pub(in crate::amqp) fn finish_drain(&mut self, id: LinkId, shared: &mut SharedState) {
        let Some(link) = self.link(id) else { return };
        if link.role == Role::Sender && link.phase == Phase::Attached {
            link.delivery_count = link.delivery_count.wrapping_add(link.credit);
            link.credit = 0;
            self.send_flow_with_drain(Some(id.handle), true, shared);
        }
    }
}

/// Writes one transfer of a message. Returns true if it was the last one.
fn write_transfer(channel: u16, pending: &mut PendingDelivery, shared: &mut SharedState) -> bool {
    let frame_max = shared.frame_max as usize;
    let mut last = true;
    let mut written = 0;
    put_frame(&mut shared.output, FrameKind::Amqp, channel, |out| {
        let start = out.len();
        pending.transfer(false).encode(out);
        let room = frame_max.saturating_sub(FRAME_HEADER_BYTES + out.len() - start);
        if pending.remaining.len() > room {
            last = false;
            out.truncate(start);
            // The encoded size does not depend on `more`, so `room` remains valid.
            pending.transfer(true).encode(out);
        }
        written = room.min(pending.remaining.len());
        out.put_slice(&pending.remaining.split_to(written));
    });
    shared.budget.release(written);
    pending.is_first = false;
    last
}
