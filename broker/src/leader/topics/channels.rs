//! The ends of the channels at a shard. A node always has one request waiting for outputs, which also shows that it is alive.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ironhub_api::requests::topics::Outputs;
use ironhub_domain::HubError;
use ironhub_domain::ids::NodeId;
use ironhub_domain::topics::{ChannelId, ConnectionId, Output};

use super::Reply;

/// The size at which a reply gets no further output.
const REPLY_BYTES: usize = 2 << 20;
/// Larger messages count once in a reply. For smaller ones, that is not worth the lookup.
const LARGE_BYTES: usize = 4096;
/// Ticks without a request for outputs after which a channel ends.
const SILENT_TICKS_MAX: u32 = 4;

struct Channel {
    node: NodeId,
    /// The numbers of the next requests.
    next_inputs: u64,
    next_outputs: u64,
    /// Limited by the windows of the sessions.
    outputs: VecDeque<(ConnectionId, Output)>,
    request: Option<Reply<Outputs>>,
    silent_ticks: u32,
}

#[derive(Default)]
pub(in crate::leader) struct Channels(BTreeMap<ChannelId, Channel>);

impl Channels {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the new channel of a node, and the one that it replaces.
    pub(super) fn open(&mut self, node: NodeId) -> (ChannelId, Option<ChannelId>) {
        let former =
            self.0.extract_if(.., |_, channel| channel.node == node).next().map(|(id, _)| id);
        let id = ChannelId(rand::random());
        self.0.insert(
            id,
            Channel {
                node,
                next_inputs: 0,
                next_outputs: 0,
                outputs: VecDeque::new(),
                request: None,
                silent_ticks: 0,
            },
        );
        (id, former)
    }

    pub(super) fn count_inputs(&mut self, id: ChannelId, number: u64) -> Result<(), HubError> {
        self.0
            .get_mut(&id)
            .filter(|channel| channel.next_inputs == number)
            .ok_or(HubError::SessionFenced)?
            .next_inputs += 1;
        Ok(())
    }

    pub(in crate::leader) fn poll(&mut self, id: ChannelId, number: u64, reply: Reply<Outputs>) {
        match self.0.get_mut(&id).filter(|channel| channel.next_outputs == number) {
            Some(channel) => {
                (channel.request, channel.silent_ticks) = (Some(reply), 0);
                channel.answer();
            }
            None => drop(reply.send(Err(HubError::SessionFenced))),
        }
    }

    pub(super) fn send(&mut self, outputs: Vec<(ChannelId, ConnectionId, Output)>) {
        for (id, connection, output) in outputs {
            if let Some(channel) = self.0.get_mut(&id) {
                channel.outputs.push_back((connection, output));
            }
        }
        self.0.values_mut().for_each(Channel::answer);
    }

    /// Ends the channels whose node is gone, and returns them.
    pub(super) fn tick(&mut self) -> Vec<ChannelId> {
        let lost = self.0.extract_if(.., |_, channel| {
            channel.silent_ticks += 1;
            channel
                .request
                .as_ref()
                .map_or(channel.silent_ticks > SILENT_TICKS_MAX, Reply::is_closed)
        });
        lost.map(|(id, _)| id).collect()
    }
}

impl Channel {
    fn answer(&mut self) {
        let Some(reply) = self.request.take_if(|_| !self.outputs.is_empty()) else { return };
        let (mut outputs, mut bytes, mut large) = (Vec::new(), 0, BTreeSet::new());
        while let Some(next) = self.outputs.pop_front_if(|_| bytes < REPLY_BYTES) {
            if let (_, Output::Deliveries(deliveries)) = &next {
                let counted = deliveries.iter().filter(|delivery| {
                    delivery.message.size() < LARGE_BYTES || large.insert(delivery.serial)
                });
                bytes += counted.map(|delivery| delivery.message.size()).sum::<usize>();
                let details = deliveries.iter().filter_map(|delivery| delivery.details.as_ref());
                bytes += details.map(|it| size_of_val(&it.identifiers[..])).sum::<usize>();
            }
            bytes += size_of_val(&next);
            outputs.push(next);
        }
        (self.next_outputs, self.silent_ticks) = (self.next_outputs + 1, 0);
        // If it is lost, the next request has the wrong number.
        let _ = reply.send(Ok(Outputs(outputs)));
    }
}
