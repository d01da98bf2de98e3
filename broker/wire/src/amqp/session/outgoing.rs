//! Messages to the client: link credit, session window, splitting into transfers, and settlement.

use bytes::{BufMut, Bytes};

use super::{Fault, Session};
use crate::amqp::delivery::{PendingDelivery, UnsettledDelivery, in_range};
use crate::amqp::event::{Event, LinkId, SendError};
use crate::amqp::frame::{FRAME_HEADER_BYTES, FrameKind, put_frame};
use crate::amqp::limits::{PENDING_MAX, UNSETTLED_MAX};
use crate::amqp::link::Phase;
use crate::amqp::performative::{DeliveryState, Disposition, Flow, Role};
use crate::amqp::shared::SharedState;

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
            format: 0,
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
