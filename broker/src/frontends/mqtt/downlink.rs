//! Subscriptions, cloud-to-device messages, twins and direct methods of a connection (device-protocols.md 2.5, 2.8,
//! 2.10 to 2.12).

use std::task::Context;
use std::time::Duration;

use bytes::Bytes;
use ironhub_domain::HubError;
use ironhub_domain::c2d::{Delivery as Locked, LockToken, Settlement};
use ironhub_domain::device::StoredSession;
use ironhub_domain::ids::IdentityId;
use ironhub_domain::method::MethodAnswer;
use ironhub_wire::mqtt::device_topic::{
    IothubTopic, desired_properties_topic, method_request_topic,
};
use ironhub_wire::mqtt::packet::{Ack, FilterOptions};
use ironhub_wire::mqtt::reason::ReasonCode;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::c2d_window::{C2dWindow, WINDOW, WriteOutcome};
use super::doubts::Doubts;
use super::renewal::{self, Renewer};
use super::requests::{Request, Requests, SubscriptionAck, publish_at_most_once};
use super::subscriptions::Subscriptions;
use super::terms::Terms;
use super::write_buffer::WriteBuffer;
use crate::frontends::session::Inbox;
use crate::net::DeliveryTracker;
use crate::router::DeviceSession;
use crate::router::request::{D2cReply, Features, Push};

/// A resumed session receives messages only after the client has subscribed again, or after this time. Some clients
/// lose messages that arrive directly after the CONNACK (device-protocols.md 2.5).
const RESUMED_HOLD: Duration = Duration::from_secs(2);

/// Uses little memory while a session is idle.
pub(super) struct Downlink {
    requests: Option<Box<Requests>>,
    c2d_window: C2dWindow,
    subscriptions: Subscriptions,
    /// The kinds of messages that the device actor sends.
    sent_features: Features,
    /// Subscriptions of a resumed session that the client has not repeated yet.
    held: Features,
    /// When these subscriptions become active at the latest.
    hold_until: Option<Instant>,
    /// Versions of the desired properties that were sent to the client.
    desired: DeliveryTracker,
    /// Subscriptions are stored.
    persistent: bool,
    /// As in [`StoredSession`].
    expiry_seconds: Option<u32>,
    /// The subscriptions differ from the stored ones.
    is_changed: bool,
    /// The Receive Maximum of the client.
    send_maximum: u16,
    finishing: bool,
    /// Set if the hub has issued the certificate of the connection.
    pub(super) renewer: Option<Box<Renewer>>,
    pub(super) doubts: Option<Box<Doubts>>,
}

impl Downlink {
    /// `resumed` is the stored state of a previous connection.
    pub(super) fn new(
        terms: Terms,
        resumed: Option<&StoredSession>,
        identity: &IdentityId,
        now: Instant,
    ) -> Self {
        let subscriptions =
            resumed.map(|stored| Subscriptions::resume(stored, identity)).unwrap_or_default();
        let held = subscriptions.features();
        let hold_until = (held != Features::default()).then(|| now + RESUMED_HOLD);
        Self {
            requests: None,
            c2d_window: C2dWindow::default(),
            subscriptions,
            sent_features: Features::default(),
            held,
            hold_until,
            desired: DeliveryTracker::default(),
            persistent: terms.expiry_seconds > 0,
            expiry_seconds: resumed.and_then(|stored| stored.expiry_seconds),
            is_changed: false,
            send_maximum: terms.send_maximum,
            finishing: false,
            renewer: None,
            doubts: None,
        }
    }

    /// Whether the connection must stop reading, because too many requests are waiting.
    pub(super) fn is_full(&self) -> bool {
        self.requests.as_ref().is_some_and(|requests| requests.is_full())
    }

    /// Whether there are no pending requests.
    pub(super) fn is_idle(&self) -> bool {
        self.requests.is_none()
    }

    /// The memory of the requests that wait for their response.
    pub(super) fn bytes(&self) -> usize {
        self.requests.as_ref().map_or(0, |requests| requests.bytes())
    }

    /// The next time at which `poll` has work to do.
    pub(super) fn due(&self) -> Option<Instant> {
        let again = self.requests.as_ref().and_then(|requests| requests.due());
        let doubts =
            self.doubts.as_ref().filter(|_| !self.finishing).and_then(|doubts| doubts.due());
        again.into_iter().chain(self.hold_until).chain(doubts).min()
    }

    /// Stores the session if its expiry changes.
    pub(super) fn set_expiry(&mut self, seconds: Option<u32>, identity: &IdentityId) {
        if std::mem::replace(&mut self.expiry_seconds, seconds) != seconds {
            self.enqueue(Request::Store {
                session: self.subscriptions.to_stored(identity, seconds),
            });
        }
    }

    /// Handles one filter of a SUBSCRIBE. It takes effect with [`Self::acknowledge`].
    pub(super) fn subscribe(
        &mut self,
        filter: &str,
        options: FilterOptions,
        identity: &IdentityId,
    ) -> ReasonCode {
        self.on_request();
        let (before, mut requested) = (self.subscriptions.clone(), Subscriptions::default());
        requested.add(filter, options.qos, 0, identity);
        let requested = requested.features();
        if let Some(doubts) = self.doubts.as_mut().filter(|_| requested.c2d) {
            doubts.on_subscribe(Instant::now());
        }
        self.held.c2d &= !requested.c2d;
        self.held.methods &= !requested.methods;
        self.held.desired &= !requested.desired;
        if self.held == Features::default() {
            self.hold_until = None;
        }
        let code =
            self.subscriptions.add(filter, options.qos, options.identifier.unwrap_or(0), identity);
        self.is_changed |= before != self.subscriptions;
        code
    }

    /// The same for an UNSUBSCRIBE. Returns whether the subscription existed.
    pub(super) fn unsubscribe(&mut self, filter: &str, identity: &IdentityId) -> bool {
        self.on_request();
        let existed = self.subscriptions.remove(filter, identity);
        self.is_changed |= existed;
        existed
    }

    /// Sends a SUBACK or UNSUBACK. In persistent sessions, it waits until the subscriptions are stored.
    pub(super) fn acknowledge(
        &mut self,
        ack: SubscriptionAck,
        identity: &IdentityId,
        device: &DeviceSession,
        write_buffer: &mut WriteBuffer,
    ) {
        if std::mem::take(&mut self.is_changed) && self.persistent {
            self.enqueue(Request::Store {
                session: self.subscriptions.to_stored(identity, self.expiry_seconds),
            });
        }
        // Keeps the order of the replies while earlier subscriptions are being stored.
        match &mut self.requests {
            Some(requests) if requests.is_storing() => requests.enqueue(Request::Ack { ack }),
            _ => {
                ack.write(write_buffer);
                self.report_features(device);
            }
        }
    }

    /// Handles a PUBLISH to a twin or method topic. The returned channel reports when the effect is stored; `None` if
    /// there is nothing to store.
    pub(super) fn request(
        &mut self,
        request: IothubTopic<'_>,
        payload: Bytes,
        device: &DeviceSession,
    ) -> Option<oneshot::Receiver<D2cReply>> {
        match request {
            IothubTopic::TwinGet { rid } => self.enqueue(Request::Twin { rid: rid.into() }),
            IothubTopic::TwinPatch { rid, version } => {
                let (acknowledge, reply) = oneshot::channel();
                let rid = rid.into();
                let version = version.map(Into::into);
                // A slice would keep the whole read buffer while the request waits.
                let patch = Bytes::copy_from_slice(&payload);
                self.enqueue(Request::Patch { rid, version, patch, acknowledge });
                return Some(reply);
            }
            IothubTopic::IssueCertificate { rid } => {
                let bytes = rid.len() + payload.len();
                let responses = renewal::renew(self.renewer.as_deref(), rid, &payload);
                self.enqueue(Request::Renew { responses, bytes });
            }
            IothubTopic::MethodResponse { status, rid } => {
                match (status, u32::from_str_radix(rid, 16)) {
                    (Some(status), Ok(id)) => {
                        device.answer_method(id, MethodAnswer { status, payload });
                    }
                    _ => {
                        tracing::debug!(rid, ?status, "ignored response to an unknown method call")
                    }
                }
            }
        }
        None
    }

    /// Handles the PUBACK of a cloud-to-device message, which completes it (device-protocols.md 2.10). An error code rejects it.
    pub(super) fn puback(&mut self, ack: Ack) {
        let Some(attempt) = self.c2d_window.acknowledge(ack.id) else { return };
        if ack.code.is_error() {
            self.settle(attempt.lock, Settlement::Reject);
        } else if !self
            .doubts
            .as_mut()
            .is_some_and(|doubts| doubts.on_puback(attempt, Instant::now()))
        {
            self.settle(attempt.lock, Settlement::Complete);
        }
    }

    /// Must be called for each PUBLISH, SUBSCRIBE and UNSUBSCRIBE.
    #[inline]
    pub(super) fn on_request(&mut self) {
        if let Some(doubts) = &mut self.doubts {
            doubts
                .on_request()
                .into_iter()
                .for_each(|lock| self.settle(lock, Settlement::Complete));
        }
    }

    /// Must be called after [`Self::poll`] if the hub owes the client no PUBACK.
    pub(super) fn on_acknowledged(&mut self) {
        if let Some(doubts) = &mut self.doubts
            && !self.requests.as_ref().is_some_and(|requests| requests.is_storing())
        {
            doubts.on_answered(Instant::now());
        }
    }

    /// Completes the messages that the open connection has proven. If it closes, those in doubt return to the queue.
    fn complete_proven(&mut self) {
        let Some(doubts) = self.doubts.as_mut().filter(|_| !self.finishing) else { return };
        doubts
            .take_proven(Instant::now())
            .into_iter()
            .for_each(|lock| self.settle(lock, Settlement::Complete));
    }

    /// The cloud-to-device messages that count for the Receive Maximum.
    pub(super) fn unacknowledged(&self) -> usize {
        self.c2d_window.unacknowledged()
    }

    fn settle(&mut self, lock: LockToken, how: Settlement) {
        self.c2d_window.begin_settlement();
        self.enqueue(Request::Settle { lock, how });
    }

    /// Reports the desired properties whose arrival an input of the client proves. MQTT clients do not acknowledge them.
    pub(super) fn confirm_desired(
        &mut self,
        is_goodbye: bool,
        has_left: impl Fn() -> bool,
        device: &DeviceSession,
    ) {
        if let Some(version) = self.desired.on_input(Instant::now, &has_left) {
            device.saw_desired(version);
        }
        if is_goodbye && let Some(version) = self.desired.on_goodbye(has_left) {
            device.left_after_desired(version);
        }
    }

    /// Called when the connection is closing. Pending requests are completed, but no new messages are sent, because
    /// they would count as delivered.
    pub(super) fn finish(&mut self, device: &DeviceSession) {
        if !std::mem::replace(&mut self.finishing, true) && self.c2d_window.opened {
            device.clear_c2d_credit();
        }
    }

    /// Sends messages and responses from the device actor. The task is woken when there are more, or when the
    /// connection can read again. `others` is the number of unacknowledged messages of free topics. An error ends the connection.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        device: &DeviceSession,
        identity: &IdentityId,
        inbox: &Inbox,
        others: usize,
        write_buffer: &mut WriteBuffer,
    ) -> Result<(), HubError> {
        let was_full = self.is_full();
        if self.finishing {
            self.hold_until = None;
        }
        if self.hold_until.is_some_and(|until| until <= Instant::now()) {
            (self.hold_until, self.held) = (None, Features::default());
            self.report_features(device);
        }
        self.complete_proven();
        let window = usize::from(self.send_maximum).saturating_sub(others);
        while !self.finishing
            && let Some(message) = self.c2d_window.take_postponed(window)
        {
            self.send(message, identity, window, write_buffer);
        }
        while !self.finishing
            && !write_buffer.is_full()
            && let Some(push) = inbox.take()
        {
            self.push(push, identity, window, write_buffer);
        }
        if let Some(requests) = &mut self.requests {
            let progress = requests.poll(cx, device, &self.subscriptions, write_buffer)?;
            if requests.is_empty() {
                self.requests = None;
            }
            let credit = self.c2d_window.end_settlements(progress.settled);
            if credit > 0 && !self.finishing {
                device.add_c2d_credit(credit);
            }
            if let Some(version) = progress.sent_desired {
                if self.sent_features.desired {
                    self.desired.send(version);
                } else {
                    // The client has read the twin before it subscribed.
                    self.desired.send_all_through(version);
                }
            }
            if progress.subscribed {
                self.report_features(device);
            }
        }
        if was_full && !self.is_full() {
            cx.waker().wake_by_ref();
        }
        Ok(())
    }

    fn push(
        &mut self,
        push: Push,
        identity: &IdentityId,
        window: usize,
        write_buffer: &mut WriteBuffer,
    ) {
        match push {
            Push::C2d(messages) => {
                messages
                    .into_iter()
                    .for_each(|message| self.send(message, identity, window, write_buffer));
            }
            Push::Desired(notice) if self.desired.is_redundant(notice.version) => {}
            Push::Desired(notice) => {
                let topic = desired_properties_topic(notice.version);
                if publish_at_most_once(&self.subscriptions, write_buffer, &topic, &notice.body) {
                    self.desired.send(notice.version);
                }
            }
            Push::Method(call) => {
                let topic = method_request_topic(&call.name, call.id);
                if !publish_at_most_once(&self.subscriptions, write_buffer, &topic, &call.payload) {
                    // The client subscribed only to other methods. The call of the service times out.
                    tracing::debug!(method = call.name, "no subscription matches the method");
                }
            }
        }
    }

    fn send(
        &mut self,
        message: Locked,
        identity: &IdentityId,
        window: usize,
        write_buffer: &mut WriteBuffer,
    ) {
        // The message was sent before the client unsubscribed, and its lock was already released.
        let Some(granted) = self.subscriptions.c2d() else { return };
        let Some(message) = self.c2d_window.admit(message, window) else { return };
        let how = match self.c2d_window.write(&message, identity, granted, write_buffer) {
            WriteOutcome::AwaitsPuback => return,
            WriteOutcome::Complete => Settlement::Complete,
            WriteOutcome::TooLarge => Settlement::Reject,
        };
        self.settle(message.lock, how);
    }

    /// Reports to the device actor which kinds of messages the client receives, if this has changed.
    pub(super) fn report_features(&mut self, device: &DeviceSession) {
        let mut features = self.subscriptions.features();
        features.c2d &= !self.held.c2d;
        features.methods &= !self.held.methods;
        features.desired &= !self.held.desired;
        if features == self.sent_features || self.finishing {
            return;
        }
        if features.c2d && !self.c2d_window.opened {
            self.c2d_window.opened = true;
            device.add_c2d_credit(WINDOW.min(self.send_maximum.into()));
        }
        device.set_features(features);
        if self.sent_features.c2d && !features.c2d {
            self.c2d_window = C2dWindow::default();
            device.clear_c2d_credit();
            device.release_c2d();
        }
        self.sent_features = features;
    }

    fn enqueue(&mut self, request: Request) {
        self.requests.get_or_insert_default().enqueue(request);
    }
}
