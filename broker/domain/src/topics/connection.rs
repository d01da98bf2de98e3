//! The state of a connection on the node of its client. With it, the connection continues at another leader without a loss or a duplicate.

use std::collections::VecDeque;
use std::sync::Arc;

use super::{
    EndReason, FilterOutcome, Goodbye, Input, Login, Operation, Output, Qos, Serial, Stage,
    TopicDelivery,
};

/// Capacity that empty queues keep.
const KEPT_ENTRIES: usize = 4;

pub struct ConnectionState {
    /// Until a shard has accepted it.
    login: Option<Box<Login>>,
    session_present: bool,
    phase: Phase,
    /// Those that are not complete. The shard has the first `sent` of them.
    operations: VecDeque<Operation>,
    sent: usize,
    operation_bytes: usize,
    completed: u64,
    completions: VecDeque<Completion>,
    /// Deliveries that the client has not got yet.
    waiting: VecDeque<TopicDelivery>,
    waiting_bytes: usize,
    waiting_memory: usize,
    unacknowledged: VecDeque<Unacknowledged>,
    done: Vec<Serial>,
    received_through: Serial,
    written_through: Serial,
    goodbye: Option<Goodbye>,
    end_reason: Option<EndReason>,
}

#[derive(Clone, Copy, PartialEq)]
enum Phase {
    Detached,
    Attaching,
    Attached,
    /// The shard has yet to learn of it.
    Aborted,
    Ended,
}

struct Unacknowledged {
    serial: Serial,
    packet_id: u16,
    qos: Qos,
    /// The client has sent PUBREC.
    is_received: bool,
}

/// See [`Output::Completed`].
pub struct Completion {
    pub count: u64,
    pub filters: Vec<FilterOutcome>,
}

/// For the frontend.
impl ConnectionState {
    pub fn new(login: Login) -> Self {
        Self {
            login: Some(Box::new(login)),
            session_present: false,
            phase: Phase::Detached,
            operations: VecDeque::new(),
            sent: 0,
            operation_bytes: 0,
            completed: 0,
            completions: VecDeque::new(),
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            waiting_memory: 0,
            unacknowledged: VecDeque::new(),
            done: Vec::new(),
            received_through: Serial::default(),
            written_through: Serial::default(),
            goodbye: None,
            end_reason: None,
        }
    }

    /// `None` until a shard has accepted the login.
    pub fn session_present(&self) -> Option<bool> {
        self.login.is_none().then_some(self.session_present)
    }

    /// The first reason for which the connection must end. Its operations still complete unless it [has ended](Self::has_ended).
    pub fn end_reason(&self) -> Option<EndReason> {
        self.end_reason
    }

    pub fn has_ended(&self) -> bool {
        self.phase == Phase::Ended
    }

    /// Returns the `count` of the [`Completion`] that includes the operation.
    pub fn submit(&mut self, operation: Operation) -> u64 {
        self.operation_bytes += operation.size();
        self.operations.push_back(operation);
        self.completed + self.operations.len() as u64
    }

    /// The size of the operations that are not complete.
    pub fn operation_bytes(&self) -> usize {
        self.operation_bytes
    }

    /// An estimate for the waiting deliveries. A message counts in equal parts for those who held it when it arrived.
    pub fn waiting_memory(&self) -> usize {
        self.waiting_memory
    }

    pub fn has_completions(&self) -> bool {
        !self.completions.is_empty()
    }

    pub fn take_completion(&mut self) -> Option<Completion> {
        self.completions.pop_front()
    }

    pub fn waiting(&self) -> &VecDeque<TopicDelivery> {
        &self.waiting
    }

    /// The number of deliveries that count for the Receive Maximum of the client.
    pub fn unacknowledged(&self) -> usize {
        self.unacknowledged.len()
    }

    /// Removes the first waiting delivery, which the frontend has written or dropped.
    pub fn advance(&mut self, is_written: bool) {
        let Some(TopicDelivery { serial, packet_id, qos, message, stage, .. }) =
            self.waiting.pop_front()
        else {
            return;
        };
        self.waiting_memory -= self.waiting_memory * message.size() / self.waiting_bytes;
        self.waiting_bytes -= message.size();
        self.written_through = serial;
        if is_written && qos != Qos::AtMostOnce {
            self.unacknowledged.push_back(Unacknowledged {
                serial,
                packet_id,
                qos,
                is_received: stage == Stage::Received,
            });
        } else {
            self.done.push(serial);
        }
        shrink_if_empty(&mut self.waiting);
    }

    /// The QoS of the unacknowledged delivery with this id, and whether it has had its PUBREC.
    pub fn find_progress(&self, packet_id: u16) -> Option<(Qos, bool)> {
        self.unacknowledged
            .iter()
            .find(|sent| sent.packet_id == packet_id)
            .map(|sent| (sent.qos, sent.is_received))
    }

    /// Handles a PUBREC. Returns the count at which PUBREL may follow, or `None` for an unknown id.
    pub fn note_received(&mut self, packet_id: u16) -> Option<u64> {
        let at = self.find(packet_id, Qos::ExactlyOnce)?;
        self.unacknowledged[at].is_received = true;
        Some(self.submit(Operation::Receive(self.unacknowledged[at].serial)))
    }

    /// Ends the delivery with this id and QoS, if there is one.
    pub fn acknowledge(&mut self, packet_id: u16, qos: Qos) {
        let found = self.find(packet_id, qos).and_then(|at| self.unacknowledged.remove(at));
        self.done.extend(found.map(|delivery| delivery.serial));
        shrink_if_empty(&mut self.unacknowledged);
    }

    fn find(&self, packet_id: u16, qos: Qos) -> Option<usize> {
        self.unacknowledged.iter().position(|sent| (sent.packet_id, sent.qos) == (packet_id, qos))
    }

    /// Ends the connection after its operations. The frontend must write no further delivery.
    pub fn close(&mut self, goodbye: Goodbye) {
        let goodbye = *self
            .goodbye
            .insert(Goodbye { written_through: Some(self.written_through), ..goodbye });
        self.submit(Operation::Close(goodbye));
    }

    /// Ends the connection without waiting for its operations.
    pub fn abort(&mut self) {
        if !self.has_ended() {
            (self.phase, self.operations, self.waiting) =
                (Phase::Aborted, VecDeque::new(), VecDeque::new());
        }
    }
}

/// For the channel.
impl ConnectionState {
    pub fn has_input(&self) -> bool {
        match self.phase {
            Phase::Detached | Phase::Aborted => true,
            Phase::Attached => self.sent < self.operations.len() || !self.done.is_empty(),
            Phase::Attaching | Phase::Ended => false,
        }
    }

    pub fn take_input(&mut self) -> Option<Input> {
        if !self.has_input() {
            return None;
        }
        let done = std::mem::take(&mut self.done);
        Some(match self.phase {
            Phase::Detached => {
                (self.phase, self.sent) = (Phase::Attaching, 0);
                let written = self.unacknowledged.iter().map(|sent| (sent.serial, sent.packet_id));
                let open = written
                    .chain(self.waiting.iter().map(|next| (next.serial, next.packet_id)))
                    .collect();
                self.login.clone().map_or(
                    Input::Resume { received_through: self.received_through, open },
                    Input::Connect,
                )
            }
            Phase::Aborted => {
                self.end(EndReason::Closed);
                // A client without a CONNACK has no will.
                Input::Abort(self.goodbye.unwrap_or(Goodbye {
                    discards_will: self.login.is_some(),
                    ..Goodbye::default()
                }))
            }
            _ => {
                let first = std::mem::replace(&mut self.sent, self.operations.len());
                Input::Work {
                    after: self.completed + first as u64,
                    operations: self.operations.range(first..).cloned().collect(),
                    done,
                }
            }
        })
    }

    pub fn receive(&mut self, output: Output) {
        match output {
            _ if matches!(self.phase, Phase::Aborted | Phase::Ended) => {}
            Output::Attached { session_present } => {
                (self.phase, self.login, self.session_present) =
                    (Phase::Attached, None, session_present)
            }
            Output::Completed { count, filters } => {
                let more = self.sent.min(count.saturating_sub(self.completed) as usize);
                self.operation_bytes -=
                    self.operations.drain(..more).map(|operation| operation.size()).sum::<usize>();
                (self.sent, self.completed) = (self.sent - more, self.completed + more as u64);
                self.completions.push_back(Completion { count, filters });
                shrink_if_empty(&mut self.operations);
            }
            Output::Deliveries(deliveries) => {
                self.received_through =
                    deliveries.last().map_or(self.received_through, |last| last.serial);
                for TopicDelivery { message, details, .. } in &deliveries {
                    self.waiting_bytes += message.size();
                    self.waiting_memory += size_of::<TopicDelivery>()
                        + message.size() / Arc::strong_count(message)
                        + details.as_ref().map_or(0, |it| size_of_val(&it.identifiers[..]));
                }
                if self.waiting.is_empty() {
                    self.waiting = deliveries.into();
                } else {
                    self.waiting.extend(deliveries);
                }
            }
            Output::Finish => self.finish(EndReason::TakenOver),
            Output::Ended(reason) => self.end(reason),
        }
    }

    /// The channel has failed. The next input is for a new one.
    pub fn detach(&mut self) {
        if matches!(self.phase, Phase::Attaching | Phase::Attached) {
            self.phase = Phase::Detached;
        }
    }

    /// Asks the frontend to submit what it has received, and to close.
    pub fn finish(&mut self, reason: EndReason) {
        self.end_reason.get_or_insert(reason);
    }

    pub fn end(&mut self, reason: EndReason) {
        self.finish(reason);
        self.phase = Phase::Ended;
    }
}

/// Frees the memory of a queue, because its session may be idle for hours.
pub(super) fn shrink_if_empty<T>(queue: &mut VecDeque<T>) {
    if queue.is_empty() && queue.capacity() > KEPT_ENTRIES {
        *queue = VecDeque::new();
    }
}
