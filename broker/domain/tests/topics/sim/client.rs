//! A model of an MQTT client that publishes, subscribes and reconnects at random.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ironhub_domain::topics::*;

use super::connection::Connection;
use super::history::Violation;
use super::hub::Hub;
use super::world::{Phase, Pipe, World};
use crate::values::{login, message, publish, subscribe};

const QOS: [Qos; 3] = [Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce];
/// The clients move on to new topics after this time, so that they keep needing new routes.
const TOPIC_MS: u64 = 4000;

/// A packet that the client gets when an operation completes.
enum Reply {
    /// PUBACK or PUBREC, with the number of the message.
    Published(usize),
    Pubcomp(usize),
    Pubrel(u16),
    Suback(String),
    Unsuback,
}

enum Ack {
    Puback,
    Pubrec,
    Pubcomp,
}

/// The current connection.
struct Socket {
    connection: Connection,
    replies: VecDeque<(u64, Reply)>,
    acks: Pipe<(Ack, u16)>,
}

impl Socket {
    fn submit(&mut self, operation: Operation, reply: Reply) {
        self.replies.push_back((self.connection.state.submit(operation), reply));
    }
}

pub struct Client {
    number: usize,
    login: Login,
    socket: Option<Socket>,
    abandoned: Vec<Connection>,
    has_session: bool,
    /// Its messages with QoS 2 by their numbers: the packet id, and whether PUBREC has arrived.
    outgoing: BTreeMap<usize, (u16, bool)>,
    /// The packet ids that wait for PUBREL.
    incoming: BTreeSet<u16>,
}

impl Client {
    pub fn new(number: usize, world: &mut World) -> Self {
        let mut login = login("a", &format!("{number}-{}", world.below(100)));
        if number == 0 {
            (login.is_clean, login.expiry_seconds) = (true, 0);
        }
        login.receive_maximum = 4 << world.below(6);
        Self {
            number,
            login,
            socket: None,
            abandoned: Vec::new(),
            has_session: false,
            outgoing: BTreeMap::new(),
            incoming: BTreeSet::new(),
        }
    }

    pub fn is_idle(&self) -> bool {
        self.abandoned.is_empty()
            && self
                .socket
                .as_ref()
                .is_some_and(|socket| socket.connection.is_attached && socket.replies.is_empty())
    }

    pub fn tick(&mut self, hub: &mut Hub, world: &mut World) -> Result<(), Violation> {
        self.abandoned.retain_mut(|connection| connection.linger(hub, world));
        let Some(mut socket) = self.socket.take() else {
            if world.phase != Phase::End && world.one_in(15) {
                self.connect(world);
            }
            return Ok(());
        };
        let was_accepted = socket.connection.is_accepted();
        socket.connection.exchange(hub, world);
        if let Some(is_present) = socket.connection.state.session_present() {
            if !was_accepted {
                self.take_connack(is_present, &mut socket, world)?;
            }
            self.take_replies(&mut socket, world)?;
            self.take_deliveries(&mut socket, world)?;
            if world.phase == Phase::Faults {
                self.act(&mut socket, world);
            }
        }
        if socket.connection.state.end_reason().is_some()
            || world.phase == Phase::End
            || world.fails_one_in(150)
        {
            self.disconnect(socket.connection, hub, world);
        } else {
            self.socket = Some(socket);
        }
        Ok(())
    }

    fn connect(&mut self, world: &mut World) {
        let will = world.history.next_number();
        let message = world.history.add(self.number, message("will", will, 0));
        self.login.will =
            Some(Will { message, delay_seconds: world.one_in(3).into(), expiry_seconds: None });
        let connection = Connection::new(self.login.clone(), will);
        self.socket = Some(Socket { connection, replies: VecDeque::new(), acks: Pipe::default() });
    }

    fn disconnect(&mut self, mut connection: Connection, hub: &mut Hub, world: &mut World) {
        world.history.note_disconnected(self.number, self.login.is_clean);
        if self.login.is_clean {
            (self.outgoing, self.incoming) = Default::default();
        }
        match world.below(5) {
            // The node of the frontend is lost.
            0 => return connection.break_channel(hub),
            1 => connection.state.abort(),
            2 => connection.close(true, world),
            3 => connection.close(false, world),
            // The frontend notices nothing, so the next connection takes over.
            _ => {}
        }
        self.abandoned.push(connection);
    }

    fn take_connack(
        &mut self,
        is_present: bool,
        socket: &mut Socket,
        world: &mut World,
    ) -> Result<(), Violation> {
        if std::mem::replace(&mut self.has_session, true) && is_present == self.login.is_clean {
            return Err(format!("client {} got Session Present {is_present}", self.number));
        }
        world.history.note_connected(self.number);
        // The next connection can cancel a delayed will.
        if self.login.is_clean
            || self.login.will.as_ref().is_some_and(|will| will.delay_seconds == 0)
        {
            world.history.wills.insert(socket.connection.will, true);
        }
        // Messages with QoS 1 are not sent again, so that every duplicate comes from the hub.
        self.outgoing.keys().for_each(|number| self.send(*number, socket, world));
        Ok(())
    }

    /// Sends the PUBLISH or PUBREL of a message.
    fn send(&self, number: usize, socket: &mut Socket, world: &World) {
        match self.outgoing.get(&number).copied().unwrap_or_default() {
            (id, true) => socket.submit(Operation::Release(id), Reply::Pubcomp(number)),
            (id, false) => {
                socket.submit(publish(world.history.message(number), id), Reply::Published(number))
            }
        }
    }

    fn take_replies(&mut self, socket: &mut Socket, world: &mut World) -> Result<(), Violation> {
        while let Some(Completion { count, filters }) = socket.connection.state.take_completion() {
            while let Some((_, reply)) = socket.replies.pop_front_if(|(at, _)| *at <= count) {
                match reply {
                    Reply::Published(number) => {
                        world.history.check_stored(number)?;
                        if let Some((_, is_received)) = self.outgoing.get_mut(&number) {
                            *is_received = true;
                            self.send(number, socket, world);
                        }
                    }
                    Reply::Pubcomp(number) => drop(self.outgoing.remove(&number)),
                    Reply::Pubrel(id) => self.take_pubrel(id, socket, world),
                    Reply::Suback(_) | Reply::Unsuback if filters != [FilterOutcome::Done] => {
                        return Err(format!("client {} got {filters:?}", self.number));
                    }
                    Reply::Suback(filter) => {
                        world.history.subscriptions.insert((self.number, filter));
                    }
                    Reply::Unsuback => {}
                }
            }
        }
        Ok(())
    }

    fn take_pubrel(&mut self, id: u16, socket: &mut Socket, world: &mut World) {
        self.incoming.remove(&id);
        socket.acks.send((Ack::Pubcomp, id), world);
    }

    fn take_deliveries(&mut self, socket: &mut Socket, world: &mut World) -> Result<(), Violation> {
        while let Some(delivery) = socket.connection.write(world) {
            let id = delivery.packet_id;
            match (delivery.stage, delivery.qos) {
                (Stage::Received, _) => {
                    self.take_pubrel(id, socket, world);
                    continue;
                }
                (_, Qos::AtMostOnce) => {}
                (_, Qos::AtLeastOnce) => socket.acks.send((Ack::Puback, id), world),
                (_, Qos::ExactlyOnce) => socket.acks.send((Ack::Pubrec, id), world),
            }
            let is_new = delivery.qos != Qos::ExactlyOnce || self.incoming.insert(id);
            world.history.note_delivered(self.number, &delivery, is_new)?;
        }
        while let Some((ack, id)) = socket.acks.receive(world) {
            let state = &mut socket.connection.state;
            match ack {
                Ack::Puback => state.acknowledge(id, Qos::AtLeastOnce),
                Ack::Pubrec => {
                    socket.replies.extend(state.note_received(id).map(|at| (at, Reply::Pubrel(id))))
                }
                Ack::Pubcomp => state.acknowledge(id, Qos::ExactlyOnce),
            }
        }
        Ok(())
    }

    fn act(&mut self, socket: &mut Socket, world: &mut World) {
        let level = (world.now + world.below(TOPIC_MS)) / TOPIC_MS;
        match world.below(50) {
            0..6 => self.publish(&format!("{level}/{}", self.number), socket, world),
            6 => self.change_subscription(level, socket, world),
            _ => {}
        }
    }

    fn publish(&mut self, topic: &str, socket: &mut Socket, world: &mut World) {
        let (number, qos) = (world.history.next_number(), QOS[world.below(3) as usize]);
        // Large messages fill commits, calls and windows.
        let padding = if world.one_in(150) { 300_000 } else { 0 };
        let retain = qos != Qos::AtMostOnce && world.one_in(2);
        world
            .history
            .add(self.number, TopicMessage { qos, retain, ..message(topic, number, padding) });
        if qos == Qos::ExactlyOnce {
            let id = (1..u16::MAX).find(|id| self.outgoing.values().all(|(used, _)| used != id));
            self.outgoing.insert(number, (id.expect("a free id"), false));
        }
        self.send(number, socket, world);
    }

    fn change_subscription(&self, level: u64, socket: &mut Socket, world: &mut World) {
        let qos = QOS[1 + self.number % 2];
        let (filter, qos) = match world.below(4) {
            // A message with QoS 2 ends with the session of its member (MQTT 5.0 §4.8.2).
            0 if !self.login.is_clean => (format!("$share/group/{level}/#"), Qos::ExactlyOnce),
            1 => (format!("{level}/{}", world.below(super::CLIENTS as u64)), qos),
            _ => (format!("{level}/+"), qos),
        };
        let is_subscribing =
            socket.replies.iter().any(|(_, reply)| matches!(reply, Reply::Suback(_)));
        if !is_subscribing && world.one_in(2) && world.history.unsubscribe(self.number, &filter) {
            socket.submit(Operation::Unsubscribe(vec![filter]), Reply::Unsuback);
        } else {
            socket.submit(subscribe(&filter, qos), Reply::Suback(filter));
        }
    }
}
