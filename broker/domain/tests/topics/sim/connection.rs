//! A connection on the node of its client, with a channel of its own.

use ironhub_domain::partition::KeyHash;
use ironhub_domain::topics::*;

use super::hub::Hub;
use super::world::{Defect, World};

pub struct Connection {
    pub state: ConnectionState,
    /// The number of its will.
    pub will: usize,
    pub is_attached: bool,
    place: KeyHash,
    window: usize,
    channel: Option<ChannelId>,
    reopen_at: u64,
    goodbye: Option<Goodbye>,
}

impl Connection {
    pub fn new(login: Login, will: usize) -> Self {
        let (place, window) = (login.key.place(), login.receive_maximum.into());
        Self {
            state: ConnectionState::new(login),
            will,
            is_attached: false,
            place,
            window,
            channel: None,
            reopen_at: 0,
            goodbye: None,
        }
    }

    pub fn is_accepted(&self) -> bool {
        self.state.session_present().is_some()
    }

    /// Exchanges inputs and outputs with the shard.
    pub fn exchange(&mut self, hub: &mut Hub, world: &mut World) {
        if world.fails_one_in(300) {
            self.break_channel(hub);
        }
        let channels = &mut hub.leader_of(self.place).channels;
        if self.channel.is_none() && self.reopen_at <= world.now {
            channels.entry(*self.channel.insert(ChannelId(world.below(u64::MAX)))).or_default();
        }
        let Some(id) = self.channel else { return };
        let Some(channel) = channels.get_mut(&id) else {
            (self.channel, self.is_attached, self.reopen_at) = (None, false, world.draw_arrival());
            return self.state.detach();
        };
        while let Some(output) = channel.outputs.receive(world) {
            if matches!(output, Output::Ended(EndReason::Closed))
                && self.goodbye.is_some_and(|it| it.discards_will)
            {
                world.history.wills.insert(self.will, false);
            }
            self.is_attached = true;
            self.state.receive(output);
        }
        if let Some(input) = self.state.take_input() {
            channel.inputs.send((ConnectionId(self.will as u64), input), world);
        }
    }

    pub fn break_channel(&self, hub: &mut Hub) {
        if let Some(id) = self.channel {
            hub.leader_of(self.place).close_channel(id);
        }
    }

    /// Writes the next delivery to the socket.
    pub fn write(&mut self, world: &World) -> Option<TopicDelivery> {
        let is_open = self.goodbye.is_none() && self.state.unacknowledged() < self.window;
        let next = self.state.waiting().front().filter(|_| is_open)?.clone();
        self.state.advance(true);
        if world.has(Defect::SharedMessageSettledEarly) && is_shared(&next) {
            self.state.acknowledge(next.packet_id, Qos::AtLeastOnce);
        }
        Some(next)
    }

    pub fn close(&mut self, discards_will: bool, world: &mut World) {
        if discards_will {
            // It is still published if the shard loses the connection first.
            world.history.wills.remove(&self.will);
        }
        if !self.is_accepted() {
            self.state.abort();
        } else if self.goodbye.is_none() {
            self.state.close(*self.goodbye.insert(Goodbye { discards_will, ..Goodbye::default() }));
        }
    }

    /// Runs a connection whose client is gone. Returns whether it still exists.
    pub fn linger(&mut self, hub: &mut Hub, world: &mut World) -> bool {
        // Its last input may arrive before the channel breaks.
        if self.state.has_ended() && world.one_in(10) {
            self.break_channel(hub);
            return false;
        }
        self.exchange(hub, world);
        while self.write(world).is_some() {}
        if self.state.end_reason().is_some() || world.one_in(100) {
            self.close(false, world);
        }
        true
    }
}

pub fn is_shared(delivery: &TopicDelivery) -> bool {
    delivery.details.as_ref().is_some_and(|details| details.lock.is_some())
}
