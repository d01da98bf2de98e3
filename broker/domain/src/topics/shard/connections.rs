//! Attaches connections to their sessions, and ends them.

use std::collections::VecDeque;

use super::allowance::Work;
use super::operations::Unfinished;
use super::session::{SESSION_MEMORY, Session};
use super::{Conditions, Context, RECEIVER_COST, TopicShard};
use crate::HubError;
use crate::event::{MessageSource, Origin};
use crate::time::RunningMs;
use crate::topics::limits::PARTITION_SESSIONS_MAX;
use crate::topics::{
    ChannelId, ConnectionId, ConnectionRecord, EndReason, Goodbye, Input, Lane, Login, Operation,
    Output, Owner, Serial,
};

/// Time for a connection to hand over what it has received when a newer one arrives, in milliseconds.
const TAKEOVER_MS: u64 = 1000;

/// Enough for the attempts of a client while one of its nodes is cut off.
const REPLACED_MAX: usize = 8;

/// A connection on one channel.
pub(super) struct Attachment {
    pub(super) channel: ChannelId,
    pub(super) connection: ConnectionId,
    pub(super) operations: VecDeque<Operation>,
    /// The number of operations before these.
    pub(super) taken: u64,
    /// The envelope of the last PUBLISH, and the time until which a SUBSCRIBE waits for it.
    pub(super) published: (Serial, RunningMs),
    pub(super) unfinished: VecDeque<Unfinished>,
    /// The connection lacks the messages in flight after this one.
    pub(super) resend_after: Option<Serial>,
}

/// A connection without a session.
pub(super) struct Candidate {
    channel: ChannelId,
    connection: ConnectionId,
    login: Login,
}

impl TopicShard {
    pub fn receive(&mut self, channel: ChannelId, inputs: Vec<(ConnectionId, Input)>) {
        for (connection, input) in inputs {
            // It has resumed in time, however long its input waits.
            if matches!(input, Input::Connect(_) | Input::Resume { .. })
                && let Some(serial) = self.context.connections.get(&connection)
                && let Some(session) = self.sessions.get_mut(serial)
                && session.successor.is_none()
            {
                session.disconnect_at = None;
            }
            self.inputs.push_back((channel, Some((connection, input))));
        }
    }

    /// Gives the connections without a channel their whole time to resume, after a period in which they could not.
    pub fn await_resumes(&mut self, conditions: &Conditions) {
        for session in self.sessions.values_mut() {
            if session.record.connection.is_some()
                && session.attachment.is_none()
                && session.successor.is_none()
            {
                session.disconnect_at = Some(RunningMs(conditions.now.0 + conditions.patience_ms));
                session.wake(&mut self.context);
            }
        }
    }

    /// Its connections end unless they resume in time.
    pub fn close_channel(&mut self, channel: ChannelId) {
        self.inputs.push_back((channel, None));
    }

    /// All owners wait for this, so it leaves expensive work to their turns.
    pub(super) fn take_input(&mut self) -> Result<bool, HubError> {
        let Some((channel, input)) = self.inputs.pop_front() else { return Ok(false) };
        let context = &mut self.context;
        context.changes.cost += RECEIVER_COST;
        let Some((connection, input)) = input else {
            self.candidates.retain(|_, candidate| candidate.channel != channel);
            self.sessions.values_mut().for_each(|session| session.detach(channel, context));
            return Ok(true);
        };
        match (
            context.connections.get(&connection).and_then(|serial| self.sessions.get_mut(serial)),
            input,
        ) {
            (Some(session), input) => session.take_input(channel, connection, input, context),
            (None, Input::Connect(login)) => {
                self.connects.push(Lane::of(&login.key.owner.label()), connection);
                self.candidates
                    .insert(connection, Candidate { channel, connection, login: *login });
            }
            (None, _) => {
                self.candidates.remove(&connection);
                context.send(channel, connection, Output::Ended(EndReason::Lost))
            }
        }
        Ok(true)
    }

    pub(super) fn take_connect(&mut self) -> Result<bool, HubError> {
        let may_connect = |lane| self.context.allowances.remains(Work::Connects, lane);
        let Some((lane, connection)) = self.connects.pop_among(may_connect) else {
            return Ok(false);
        };
        let before = self.context.changes.cost;
        self.context.changes.cost += RECEIVER_COST;
        if let Some(candidate) = self.candidates.remove(&connection) {
            self.connect(candidate)?;
        }
        let cost = self.context.changes.cost - before;
        self.connects.spend(cost);
        self.context.allowances.spend(Work::Connects, lane, cost);
        Ok(true)
    }

    pub(super) fn connect(&mut self, candidate: Candidate) -> Result<(), HubError> {
        let (channel, connection) = (candidate.channel, candidate.connection);
        self.context.connections.remove(&connection);
        let origin = self.find_origin(&candidate.login)?.ok_or(EndReason::NotAllowed);
        if let Err(reason) = origin.and_then(|origin| self.admit(candidate, origin)) {
            self.context.send(channel, connection, Output::Ended(reason));
        }
        Ok(())
    }

    /// Returns `None` if the credentials were removed after the login.
    fn find_origin(&self, login: &Login) -> Result<Option<Origin>, HubError> {
        let generation = match &login.key.owner {
            Owner::Device(identity) => self.context.host.find_generation(identity)?,
            Owner::Account(name) => {
                let account = self.context.conditions.access.accounts().get(name);
                account
                    .filter(|account| account.credential() == login.credential)
                    .map(|account| account.generation.clone())
            }
            Owner::Group | Owner::Watch => None,
        };
        Ok(login.key.owner.identity().zip(generation).map(|(identity, generation)| Origin {
            device: identity.device,
            module: identity.module,
            generation,
            auth: login.auth,
            model_id: None,
            source: MessageSource::FreeTopic,
        }))
    }

    fn admit(&mut self, candidate: Candidate, origin: Origin) -> Result<(), EndReason> {
        let login = &candidate.login;
        let quota = self.context.quotas.find(&login.key.owner);
        if self.context.outbox.is_overfull(&quota)
            || login
                .will
                .as_ref()
                .is_some_and(|will| !quota.admits_will(will, &self.context.conditions))
        {
            return Err(EndReason::OverQuota);
        }
        let mut replaced = Vec::new();
        if let Some(session) =
            self.keys.get(&login.key).and_then(|serial| self.sessions.get_mut(serial))
        {
            replaced.clone_from(&session.record.replaced);
            if replaced.contains(&candidate.connection) {
                return Err(EndReason::TakenOver);
            }
            session.review(&mut self.context);
            if session.record.connection.is_some() {
                session.add_successor(candidate, &mut self.context);
                return Ok(());
            }
            let is_same = session
                .record
                .origin
                .as_ref()
                .is_some_and(|former| former.generation == origin.generation);
            if login.is_clean || !is_same || session.is_over(&self.context) {
                let serial = session.serial;
                self.remove_session(serial);
            }
        }
        let existing = self.keys.get(&login.key).copied();
        let is_full = self.context.quotas.clients() >= PARTITION_SESSIONS_MAX
            || quota.sessions.get() >= self.context.conditions.settings.sessions_max;
        let memory = login.will.as_ref().map_or(0, |will| will.message.size());
        // A stored session with a small will can always continue.
        if existing.is_none() && is_full
            || (existing.is_none() || memory > SESSION_MEMORY)
                && !self.context.has_memory(&quota, SESSION_MEMORY + memory)
        {
            return Err(EndReason::OverQuota);
        }
        let serial = existing.unwrap_or_else(|| {
            let session = Session::create(login.key.clone(), String::new(), &mut self.context);
            self.add_session(session)
        });
        let session = self.sessions.get_mut(&serial).ok_or(EndReason::Lost)?;
        (session.record.origin, session.record.replaced) = (Some(origin), replaced);
        session.connect(candidate, existing.is_some(), &mut self.context);
        Ok(())
    }
}

impl Session {
    fn take_input(
        &mut self,
        channel: ChannelId,
        connection: ConnectionId,
        input: Input,
        context: &mut Context,
    ) {
        // A successor sends nothing but its end.
        if self.successor.as_ref().is_some_and(|successor| successor.connection == connection) {
            return self.refuse_successor(context);
        }
        match input {
            Input::Connect(_) => self.attach(channel, Serial::default(), context),
            Input::Resume { received_through, open } => {
                self.adopt_deliveries(received_through, &open, context);
                self.attach(channel, received_through, context);
            }
            Input::Work { after, operations, done } => {
                self.done.extend(done);
                if let Some(attachment) = &mut self.attachment {
                    attachment.taken = after.saturating_sub(attachment.operations.len() as u64);
                    attachment.operations.extend(operations);
                }
            }
            Input::Abort(goodbye) => (self.attachment, self.aborted) = (None, Some(goodbye)),
        }
        self.wake(context);
    }

    fn connect(
        &mut self,
        Candidate { channel, connection: id, login }: Candidate,
        session_present: bool,
        context: &mut Context,
    ) {
        let Login { credential, expiry_seconds, receive_maximum, will, address, .. } = login;
        let since = context.changes.next_serial();
        self.refuse_successor(context);
        self.record.connection = Some(ConnectionRecord {
            id,
            since,
            session_present,
            receive_maximum,
            operations: 0,
            address,
        });
        (self.record.expiry_seconds, self.record.credential) = (expiry_seconds, credential);
        context.connections.insert(id, self.serial);
        self.set_will(will, context);
        self.rejoin_groups(context);
        self.attach(channel, Serial::default(), context);
        self.store(context);
        self.wake(context);
    }

    fn attach(&mut self, channel: ChannelId, received_through: Serial, context: &mut Context) {
        let Some(ConnectionRecord { id: connection, session_present, .. }) = self.record.connection
        else {
            return;
        };
        let (operations, unfinished) = (VecDeque::new(), VecDeque::new());
        self.attachment = Some(Box::new(Attachment {
            channel,
            connection,
            operations,
            taken: 0,
            published: (Serial::default(), RunningMs(0)),
            unfinished,
            resend_after: Some(received_through),
        }));
        self.send(Output::Attached { session_present }, context);
        if self.successor.is_some() {
            self.send(Output::Finish, context);
        } else {
            self.disconnect_at = None;
        }
    }

    pub(super) fn send(&self, output: Output, context: &mut Context) {
        if let Some(attachment) = &self.attachment {
            context.send(attachment.channel, attachment.connection, output);
        }
    }

    fn detach(&mut self, channel: ChannelId, context: &mut Context) {
        if self.successor.as_ref().is_some_and(|successor| successor.channel == channel) {
            self.refuse_successor(context);
        }
        if self.attachment.take_if(|attachment| attachment.channel == channel).is_some() {
            self.disconnect_within(context.conditions.patience_ms, context);
        }
    }

    fn disconnect_within(&mut self, milliseconds: u64, context: &mut Context) {
        let due = self.disconnect_at.into_iter().fold(context.after(milliseconds), Ord::min);
        self.disconnect_at = Some(due);
        self.wake_at(due, context);
    }

    fn add_successor(&mut self, candidate: Candidate, context: &mut Context) {
        self.refuse_successor(context);
        context.connections.insert(candidate.connection, self.serial);
        self.successor = Some(Box::new(candidate));
        self.send(Output::Finish, context);
        self.disconnect_within(TAKEOVER_MS, context);
    }

    pub(super) fn refuse_successor(&mut self, context: &mut Context) {
        if let Some(successor) = self.successor.take() {
            context.connections.remove(&successor.connection);
            context.send(
                successor.channel,
                successor.connection,
                Output::Ended(EndReason::TakenOver),
            );
        }
    }

    pub(super) fn take_successor(&mut self) -> Option<Candidate> {
        self.successor.take_if(|_| self.record.connection.is_none()).map(|successor| *successor)
    }

    /// Has no effect without a connection.
    pub(super) fn disconnect(
        &mut self,
        reason: EndReason,
        goodbye: Goodbye,
        context: &mut Context,
    ) {
        self.end_done_deliveries(context);
        let Some(connection) = self.record.connection.take() else { return };
        context.connections.remove(&connection.id);
        self.send(Output::Ended(reason), context);
        // A takeover can end a connection whose DISCONNECT waits behind other operations.
        let goodbye = match self
            .attachment
            .take()
            .and_then(|mut attachment| attachment.operations.pop_back())
        {
            Some(Operation::Close(waiting)) => waiting,
            _ => self.aborted.unwrap_or(goodbye),
        };
        (self.disconnect_at, self.aborted) = (None, None);
        let record = &mut self.record;
        // Its node may have missed the answer, and then repeats the connect.
        if matches!(reason, EndReason::TakenOver | EndReason::Lost) {
            record.replaced.insert(0, connection.id);
            record.replaced.truncate(REPLACED_MAX);
        }
        record.offline_since = context.conditions.now;
        record.expiry_seconds = goodbye.expiry_seconds.unwrap_or(record.expiry_seconds);
        record.written_through =
            record.written_through.max(goodbye.written_through.unwrap_or(record.taken_through));
        if goodbye.discards_will {
            self.set_will(None, context);
        } else if self.will().is_some_and(|will| will.delay_seconds == 0) {
            self.publish_will(context);
        }
        self.suspend_deliveries(context);
        self.rejoin_groups(context);
        self.store(context);
        if self.grants.is_empty() {
            self.request_review(context);
        }
    }
}
