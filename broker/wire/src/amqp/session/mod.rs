//! A session with its links and deliveries (OASIS AMQP 1.0 2.5, 2.6).
//!
//! Both sides could choose channels and handles independently. The hub uses those of the client, which are always free,
//! because only the client begins sessions and attaches links.

mod incoming;
mod outgoing;

use std::collections::VecDeque;

use super::budget::{LINK_BYTES, SESSION_BYTES, shrink_unused};
use super::codec::Text;
use super::condition;
use super::delivery::{PendingDelivery, UnsettledDelivery};
use super::event::{AttachReply, Event, LinkId};
use super::limits::{HANDLE_MAX, LINK_NAME_BYTES_MAX, LINKS_MAX, SESSION_WINDOW};
use super::link::{Link, Phase};
use super::performative::{
    Attach, Begin, DeliveryState, Detach, Disposition, Error, Flow, Performative, Role,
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
