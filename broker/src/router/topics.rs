//! The connections of this node that use free topics, and their channels to the shards.

use std::collections::{HashMap, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use futures_util::task::AtomicWaker;
use ironhub_api::requests::topics::{OpenChannel, Outputs, ReceiveOutputs, SendInputs};
use ironhub_domain::HubError;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::{DoublingPhase, KeyHash, PerPartition};
use ironhub_domain::topics::{
    ChannelId, ConnectionId, ConnectionState, EndReason, Goodbye, Input, Login, Operation, Owner,
};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::route::SPLIT_TIME;
use crate::leader::Leader;
use crate::leader::dispatch::calls::RETRY_PAUSE;

/// The size at which a request gets no further input.
const REQUEST_BYTES: usize = 1 << 20;

/// The end of a connection that its frontend holds. Dropping it ends the connection at its shard.
pub(crate) struct TopicSession {
    table: Arc<ChannelTable>,
    connection: Arc<TopicConnection>,
}

impl TopicSession {
    /// The task is woken by the next output.
    pub(crate) fn register(&self, waker: &Waker) {
        self.connection.waker.register(waker);
    }

    /// The time after which the shard regards a connection without a channel as lost.
    pub(crate) fn patience(&self) -> Duration {
        self.table.patience
    }

    /// Runs a short function on the state, and sends the resulting input to the shard.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut ConnectionState) -> T) -> T {
        let (result, partition) = self.connection.update(change);
        if let Some(partition) = partition {
            let channel = self.table.channel(partition);
            channel.connections.lock().ready.push_back(self.connection.id);
            channel.wake.notify_one();
        }
        result
    }
}

impl Drop for TopicSession {
    fn drop(&mut self) {
        self.update(ConnectionState::abort);
    }
}

pub(super) struct TopicConnection {
    id: ConnectionId,
    place: KeyHash,
    /// The connection of a device also has a session at its actor, by which the node stops it.
    is_account: bool,
    state: Mutex<(ConnectionState, PartitionId)>,
    waker: AtomicWaker,
}

impl TopicConnection {
    /// Also returns the partition of its channel if the change has made input ready.
    fn update<T>(
        &self,
        change: impl FnOnce(&mut ConnectionState) -> T,
    ) -> (T, Option<PartitionId>) {
        let (state, partition) = &mut *self.state.lock();
        let had_input = state.has_input();
        (change(state), (!had_input && state.has_input()).then_some(*partition))
    }

    /// Asks the frontend to hand over what it has received and to close.
    pub(super) fn stop(&self) {
        self.update(|state| state.finish(EndReason::ShuttingDown));
        self.waker.wake();
    }
}

#[derive(Default)]
struct Connections {
    all: HashMap<ConnectionId, Arc<TopicConnection>>,
    /// Those with input.
    ready: VecDeque<ConnectionId>,
    /// Connections that have left `all` with an [`Input::Abort`] which the shard may not have yet.
    aborted: Vec<(ConnectionId, Goodbye)>,
}

impl Connections {
    fn is_empty(&self) -> bool {
        self.all.is_empty() && self.aborted.is_empty()
    }
}

#[derive(Default)]
struct Channel {
    /// Locked before the state of a connection.
    connections: Mutex<Connections>,
    wake: Notify,
}

pub(super) struct ChannelTable {
    leader: Leader,
    /// Time after which connections without a channel are closed.
    patience: Duration,
    channels: PerPartition<Channel>,
}

impl ChannelTable {
    pub(super) fn new(leader: Leader, patience: Duration) -> Arc<Self> {
        Arc::new(Self { leader, patience, channels: PerPartition::default() })
    }

    pub(super) fn connect(self: &Arc<Self>, login: Login) -> TopicSession {
        let connection = Arc::new(TopicConnection {
            id: ConnectionId(rand::random()),
            place: login.key.place(),
            is_account: matches!(login.key.owner, Owner::Account(_)),
            state: Mutex::new((ConnectionState::new(login), PartitionId::default())),
            waker: AtomicWaker::new(),
        });
        self.insert(connection.clone());
        TopicSession { table: self.clone(), connection }
    }

    pub(super) fn list_accounts(&self) -> Vec<Arc<TopicConnection>> {
        let all = self.channels.iter().flat_map(|(_, channel)| {
            Vec::from_iter(channel.connections.lock().all.values().cloned())
        });
        all.filter(|connection| connection.is_account).collect()
    }

    fn partition_of(&self, connection: &TopicConnection) -> PartitionId {
        self.leader.state().layout().partition_of(connection.place)
    }

    /// Adds a detached connection.
    fn insert(self: &Arc<Self>, connection: Arc<TopicConnection>) {
        loop {
            let partition = self.partition_of(&connection);
            let channel = self.channel(partition);
            let mut connections = channel.connections.lock();
            // Otherwise a split has just happened, and `detach_all` may be past.
            if self.partition_of(&connection) == partition {
                connection.state.lock().1 = partition;
                connections.ready.push_back(connection.id);
                connections.all.insert(connection.id, connection);
                return channel.wake.notify_one();
            }
        }
    }

    fn channel(self: &Arc<Self>, partition: PartitionId) -> &Channel {
        self.channels.get_or_init(partition, || {
            self.leader.state().worker(partition).spawn(self.clone().keep_open(partition));
            Channel::default()
        })
    }

    async fn keep_open(self: Arc<Self>, partition: PartitionId) {
        let (channel, state) = (self.channel(partition), self.leader.state());
        let mut last_contact = Instant::now();
        loop {
            while channel.connections.lock().is_empty() {
                channel.wake.notified().await;
                last_contact = Instant::now();
            }
            let splits = state.layout().count_splits(partition);
            self.detach_all(partition);
            let work = async {
                let open =
                    self.leader.call(OpenChannel { partition, node: state.links.network.node() });
                let id = timeout(SPLIT_TIME, open).await.map_err(|_| HubError::Busy)??;
                if state.layout().count_splits(partition) != splits {
                    return Err(HubError::Busy);
                }
                let _contact = scopeguard::guard(&mut last_contact, |time| *time = Instant::now());
                tokio::try_join!(
                    self.send(channel, partition, id),
                    self.receive(channel, partition, id)
                )
            };
            tokio::select! {
                biased;
                Err(error) = work => tracing::debug!(%partition, %error, "no channel to the free topics of a partition"),
                () = state.wait_for_layout(|layout| layout.count_splits(partition) != splits) => continue,
            }
            let is_splitting = state.layout().phase() == Some(DoublingPhase::Splitting);
            if last_contact.elapsed() >= if is_splitting { SPLIT_TIME } else { self.patience } {
                channel.end_all();
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Also passes connections to a new partition.
    fn detach_all(self: &Arc<Self>, partition: PartitionId) {
        let mut connections = self.channel(partition).connections.lock();
        connections.all.values().for_each(|connection| connection.state.lock().0.detach());
        let moved = Vec::from_iter(
            connections.all.extract_if(|_, connection| self.partition_of(connection) != partition),
        );
        connections.ready = connections.all.keys().copied().collect();
        drop(connections);
        moved.into_iter().for_each(|(_, connection)| self.insert(connection));
    }

    async fn send(
        &self,
        channel: &Channel,
        partition: PartitionId,
        id: ChannelId,
    ) -> Result<Infallible, HubError> {
        let mut number = 0;
        loop {
            let inputs = channel.take_inputs();
            if inputs.is_empty() {
                channel.wake.notified().await;
            } else {
                self.leader.call(SendInputs { partition, channel: id, number, inputs }).await?;
                channel.connections.lock().aborted.clear();
                number += 1;
            }
        }
    }

    async fn receive(
        &self,
        channel: &Channel,
        partition: PartitionId,
        id: ChannelId,
    ) -> Result<Infallible, HubError> {
        let mut number = 0;
        loop {
            channel.pass_outputs(
                self.leader.call(ReceiveOutputs { partition, channel: id, number }).await?,
            );
            number += 1;
        }
    }
}

impl Channel {
    fn take_inputs(&self) -> Vec<(ConnectionId, Input)> {
        let (mut connections, mut bytes) = (self.connections.lock(), 0);
        let repeated = connections.aborted.iter().map(|&(id, goodbye)| (id, Input::Abort(goodbye)));
        let mut inputs = Vec::from_iter(repeated);
        while let Some(id) = connections.ready.pop_front_if(|_| bytes < REQUEST_BYTES) {
            let Some(input) = connections
                .all
                .get(&id)
                .and_then(|connection| connection.state.lock().0.take_input())
            else {
                continue;
            };
            if let Input::Abort(goodbye) = input {
                connections.all.remove(&id);
                connections.aborted.push((id, goodbye));
            }
            bytes += size_of_input(&input);
            inputs.push((id, input));
        }
        inputs
    }

    fn pass_outputs(&self, Outputs(outputs): Outputs) {
        let (mut connections, mut changed) =
            (self.connections.lock(), Vec::with_capacity(outputs.len()));
        for (id, output) in outputs {
            let Some(connection) = connections.all.get(&id) else { continue };
            let (has_ended, ready) = connection.update(|state| {
                state.receive(output);
                state.has_ended()
            });
            changed.extend(connection.waker.take());
            if has_ended {
                connections.all.remove(&id);
            } else if ready.is_some() {
                connections.ready.push_back(id);
                self.wake.notify_one();
            }
        }
        drop(connections);
        changed.into_iter().for_each(Waker::wake);
    }

    fn end_all(&self) {
        let connections = std::mem::take(&mut *self.connections.lock());
        for connection in connections.all.values() {
            connection.update(|state| state.end(EndReason::Lost));
            connection.waker.wake();
        }
    }
}

fn size_of_input(input: &Input) -> usize {
    size_of_val(input)
        + match input {
            Input::Connect(login) => {
                size_of::<Login>() + login.will.as_ref().map_or(0, |will| will.message.size())
            }
            Input::Resume { open, .. } => size_of_val(&open[..]),
            Input::Work { operations, done, .. } => {
                size_of_val(&done[..]) + operations.iter().map(Operation::size).sum::<usize>()
            }
            Input::Abort(_) => 0,
        }
}
