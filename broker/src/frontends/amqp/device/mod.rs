//! Device and module links (device-protocols.md 3): telemetry, cloud-to-device messages, twins and direct methods.
//!
//! A connection can carry thousands of identities. [`Devices`] stores all of them and processes only those whose
//! [`inbox`] was woken. [`session`] is the state of one identity and handles its messages, [`link`] defines the purposes of links,
//! and [`telemetry`] holds D2C messages until they are stored. [`handover`]
//! passes on the remaining messages of disconnected clients. [`d2c_message`], [`c2d`], [`twin`] and [`methods`] encode and
//! decode messages.

pub(super) mod address;
mod c2d;
mod d2c_message;
mod faults;
mod handover;
pub(super) mod inbox;
mod link;
mod methods;
mod opening;
mod operation;
mod session;
mod telemetry;
mod twin;

use std::sync::Arc;

use bytes::Bytes;
use ironhub_api::views::Connected;
use ironhub_domain::ids::IdentityId;
use ironhub_wire::amqp::{Attach, Connection, DeliveryState, Error, LinkId, condition};
use operation::Operation;
use session::Device;
use tokio::time::Instant;

use super::link_map::LinkMap;
use crate::device_log::{self, Client, Event, Report, close_cause};
use crate::frontends::amqp::errors;
use crate::frontends::amqp::reports::report_close;
use crate::frontends::session::parse_model_id;
use crate::net::{DeliveryTracker, Peer, RawSocket};
use crate::router::request::{CloseReason, ConnectRequest, Credentials, SessionStart};
use crate::router::{DeviceSession, Router};
use address::Node;
use inbox::{DeviceInbox, WakeQueue};
use link::{DeviceLink, purpose};
use opening::Opening;
use session::{LINKS_MAX, RemovalReason};
use telemetry::IncomingDelivery;

pub(super) use faults::DueFault;

/// Output buffer size above which devices wait until the client has read data.
const OUTPUT_BYTES_MAX: usize = 64 * 1024;
/// Size of the D2C messages of a connection that are not stored yet. Above it, the hub stops reading from the
/// connection.
const HELD_BYTES_MAX: usize = 1024 * 1024;
/// Memory for each identity, in addition to links and messages: its state, and the request that opens its session.
const DEVICE_BYTES: usize = 2 * 1024;

/// The devices and modules of a connection.
pub(super) struct Devices {
    router: Router,
    pub(super) client: Client,
    socket: RawSocket,
    wake_queue: Arc<WakeQueue>,
    /// The index is the number of the identity's [`DeviceInbox`].
    devices: Vec<Option<Box<Device>>>,
    links: LinkMap<u32>,
    /// Identities to process.
    touched: Vec<u32>,
    /// Identities that wait until the client has read data.
    stuck: Vec<u32>,
    /// Identities to process at a given time.
    timers: Vec<(Instant, u32)>,
    held: usize,
    /// Desired properties that were sent to the client and may not have arrived.
    desired: DeliveryTracker,
    /// The number of times that desired properties were sent. These numbers are the items of `desired`.
    desired_count: u64,
    /// Whether all output was written when the last input arrived.
    was_flushed: bool,
    removal: Option<CloseReason>,
    /// The last read returned data, so there may be more.
    pub(super) reading: bool,
    fault_injection: bool,
    /// Faults to inject now.
    faults: Vec<DueFault>,
}

impl Devices {
    /// `fault_injection` allows devices to request faults.
    pub(super) fn new(router: Router, peer: &Peer, fault_injection: bool) -> Self {
        Self {
            router,
            client: peer.client(),
            socket: peer.raw_socket,
            wake_queue: Arc::default(),
            devices: Vec::new(),
            links: LinkMap::default(),
            touched: Vec::new(),
            stuck: Vec::new(),
            timers: Vec::new(),
            held: 0,
            desired: DeliveryTracker::default(),
            desired_count: 0,
            was_flushed: false,
            removal: None,
            reading: false,
            fault_injection,
            faults: Vec::new(),
        }
    }

    pub(super) fn wake_queue(&self) -> &Arc<WakeQueue> {
        &self.wake_queue
    }

    /// Whether the connection must stop reading until telemetry is stored.
    pub(super) fn is_full(&self) -> bool {
        self.held >= HELD_BYTES_MAX
    }

    /// Number of identities that have links.
    pub(super) fn len(&self) -> usize {
        self.devices.iter().flatten().count()
    }

    /// Whether no identity has a link, or waits for one.
    pub(super) fn is_empty(&self) -> bool {
        self.devices.iter().all(Option::is_none)
    }

    /// Memory of the identities and of telemetry that is not stored yet.
    pub(super) fn bytes(&self) -> usize {
        self.devices.len() * DEVICE_BYTES + self.held
    }

    /// Whether any identity is logged in.
    pub(super) fn any_open(&self) -> bool {
        self.devices.iter().flatten().any(|device| device.session().is_some())
    }

    /// Returns an identity that is logged in, with the result of its login.
    pub(super) fn first_open(&self) -> Option<(&IdentityId, &Connected)> {
        let mut devices = self.devices.iter().flatten();
        devices.find_map(|device| Some((&device.identity, device.session()?.info())))
    }

    /// The reason for which the hub has removed an identity, if that was the last one or the connection must move. Returns it only once.
    pub(super) fn take_last_removal(&mut self) -> Option<CloseReason> {
        self.removal.take().filter(|reason| self.is_empty() || *reason == CloseReason::Rebalanced)
    }

    /// The time of the next timer.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.timers.iter().map(|(at, _)| *at).min()
    }

    /// Reports the desired properties whose arrival an input of the client proves. Pre-settled messages are not acknowledged.
    pub(super) fn on_input(&mut self, is_flushed: bool) {
        self.was_flushed = is_flushed;
        let proven =
            self.desired.on_input(Instant::now, || is_flushed && self.socket.has_arrived());
        self.confirm_desired(proven, DeviceSession::saw_desired);
    }

    /// Like [`Self::on_input`], for a client that closes its connection without an error.
    pub(super) fn on_goodbye(&mut self) {
        let left = self.desired.on_goodbye(|| self.was_flushed && self.socket.has_arrived());
        self.confirm_desired(left, DeviceSession::left_after_desired);
    }

    fn confirm_desired(&mut self, number: Option<u64>, report: fn(&DeviceSession, u64)) {
        let Some(number) = number else { return };
        for device in self.devices.iter_mut().flatten() {
            if device.desired_number <= number {
                device.confirm_desired(report);
            }
        }
    }

    /// Attaches a link of an identity. The credentials are verified asynchronously; `Err` refuses the link immediately.
    pub(super) fn attach(
        &mut self,
        id: LinkId,
        attach: &Attach,
        identity: IdentityId,
        node: Node,
        credentials: Credentials,
        connection: &mut Connection,
    ) -> Result<(), Error> {
        let purpose = purpose(&identity, node, id, attach)?;
        let link = DeviceLink::new(id, purpose, attach);
        let number = match self.find(&identity) {
            Some(number) => number,
            None => self.open(identity, read_model_id(attach)?, credentials),
        };
        let Some(device) = self.devices.get_mut(number as usize).and_then(Option::as_mut) else {
            return Err(Error::new(
                condition::INTERNAL_ERROR,
                "the identity was removed from the connection",
            ));
        };
        if device.link_ids().count() >= LINKS_MAX {
            let text =
                format!("too many links, the maximum is {LINKS_MAX} per identity and connection");
            return Err(Error::new(condition::RESOURCE_LIMIT_EXCEEDED, text));
        }
        self.links.insert(id, number);
        device.attach(link, Box::new(attach.clone()), connection);
        self.touched.push(number);
        Ok(())
    }

    fn open(
        &mut self,
        identity: IdentityId,
        model_id: Option<String>,
        credentials: Credentials,
    ) -> u32 {
        let free = self.devices.iter().position(Option::is_none);
        let at = free.unwrap_or_else(|| {
            if self.devices.is_empty() {
                // Most connections have one identity.
                self.devices.reserve_exact(1);
            }
            self.devices.push(None);
            self.devices.len() - 1
        });
        // The number of identities cannot exceed the number of links, which the AMQP engine limits.
        let number = at as u32;
        let inbox = DeviceInbox::with_number(self.wake_queue.clone(), number);
        let request = ConnectRequest {
            identity: identity.clone(),
            credentials,
            start: SessionStart::None,
            model_id,
            protocol: "amqp",
            sink: inbox.clone(),
        };
        let opening = Opening::new(self.router.clone(), request);
        let mut device = Box::new(Device::new(identity, self.client, inbox, opening));
        device.faults = self.fault_injection.then(Box::default);
        self.devices[at] = Some(device);
        number
    }

    fn find(&self, identity: &IdentityId) -> Option<u32> {
        let mut slots = self.devices.iter();
        let at = slots
            .position(|slot| slot.as_ref().is_some_and(|device| device.identity == *identity))?;
        Some(at as u32)
    }

    /// Returns the identity of a link and marks it for processing.
    fn touch(&mut self, link: LinkId) -> Option<&mut Device> {
        let number = *self.links.get(link)?;
        if self.touched.last() != Some(&number) {
            self.touched.push(number);
        }
        self.devices.get_mut(number as usize)?.as_deref_mut()
    }

    /// Handles a message. Returns false if it is not on a device link.
    pub(super) fn on_transfer(
        &mut self,
        link: LinkId,
        (delivery, settled): (u32, bool),
        format: u32,
        message: &Bytes,
        connection: &mut Connection,
    ) -> bool {
        let Some(device) = self.touch(link) else { return false };
        let incoming = IncomingDelivery { link, delivery, settled };
        self.held += device.on_transfer(incoming, format, message, connection);
        true
    }

    /// Handles new credit. Returns false if the link is not a device link.
    pub(super) fn on_sendable(
        &mut self,
        link: LinkId,
        drain: bool,
        connection: &mut Connection,
    ) -> bool {
        let Some(&number) = self.links.get(link) else { return false };
        if drain {
            // Sends the queued messages. Messages that the device actor has not sent yet wait for the next credit.
            self.work_on(number, connection, Instant::now());
            connection.finish_drain(link);
        }
        self.touch(link);
        true
    }

    /// Handles the delivery state that the client sent.
    pub(super) fn on_disposition(
        &mut self,
        link: LinkId,
        delivery: u32,
        settled: bool,
        state: Option<DeliveryState>,
        connection: &mut Connection,
    ) {
        if let Some(device) = self.touch(link) {
            device.on_disposition(link, delivery, settled, state, connection);
        }
    }

    fn remove_if_unused(&mut self, number: u32) {
        let slot = self.devices.get_mut(number as usize);
        if let Some(slot) =
            slot.filter(|slot| slot.as_ref().is_some_and(|device| device.is_unused()))
            && let Some(device) = slot.take()
        {
            self.held -= device.telemetry.bytes();
            self.timers.retain(|(_, other)| *other != number);
            self.stuck.retain(|other| *other != number);
            device.leave();
        }
    }

    /// Processes all identities that were woken, or that have a timer or output to write.
    pub(super) fn work(&mut self, connection: &mut Connection) {
        let now = Instant::now();
        let mut numbers = self.wake_queue.take();
        numbers.append(&mut self.touched);
        if connection.output_len() < OUTPUT_BYTES_MAX {
            numbers.append(&mut self.stuck);
        }
        let due = self.timers.extract_if(.., |(at, _)| *at <= now);
        numbers.extend(due.map(|(_, number)| number));
        numbers.sort_unstable();
        numbers.dedup();
        for number in numbers {
            self.work_on(number, connection, now);
        }
        self.shrink();
    }

    fn work_on(&mut self, number: u32, connection: &mut Connection, now: Instant) {
        let Some(Some(device)) = self.devices.get_mut(number as usize) else { return };
        let mut result = device.work(connection, now);
        if !device.start_login(self.reading) {
            result.wake_at = Some(now);
        }
        self.held -= result.freed;
        if result.sent_desired {
            self.desired_count += 1;
            device.desired_number = self.desired_count;
            self.desired.send(self.desired_count);
        }
        self.timers.retain(|(_, other)| *other != number);
        self.timers.extend(result.wake_at.map(|at| (at, number)));
        if let Some(faults) = &mut device.faults {
            self.faults.extend(faults.due(now));
            self.timers.extend(faults.next().map(|at| (at, number)));
        }
        if result.stuck {
            self.stuck.push(number);
        }
        match result.removal {
            None => {}
            Some(RemovalReason::Refused) => self.remove(number, None, connection),
            Some(RemovalReason::Closed(reason))
                if (self.reading || self.socket.has_unread_input())
                    && device.must_read_on(reason) =>
            {
                self.timers.push((now, number));
            }
            Some(RemovalReason::Closed(reason)) => {
                device.record(Report::new(Event::Disconnected, close_cause(reason), ""));
                self.removal = Some(reason);
                self.remove(number, Some(&handover::close_error(reason)), connection);
            }
        }
    }

    /// Removes an identity, and detaches its links if there is an `error` to report.
    fn remove(&mut self, number: u32, error: Option<&Error>, connection: &mut Connection) {
        let Some(device) = self.devices.get_mut(number as usize).and_then(Option::take) else {
            return;
        };
        tracing::debug!(identity = %device.identity, ?error, "device detached from its connection");
        if let Some(error) = error {
            device.link_ids().for_each(|link| connection.detach(link, Some(error.clone())));
        }
        self.links.retain(|other| *other != number);
        self.timers.retain(|(_, other)| *other != number);
        self.stuck.retain(|other| *other != number);
        self.held -= device.telemetry.bytes();
        device.leave();
    }

    /// Frees memory that only busy connections need.
    fn shrink(&mut self) {
        if self.stuck.is_empty() {
            self.stuck = Vec::new();
        }
        if self.touched.is_empty() {
            self.touched = Vec::new();
        }
        if self.timers.is_empty() {
            self.timers = Vec::new();
        }
    }
}

/// Renewal and expiry of the credentials of a connection's identities.
impl Devices {
    /// Passes new credentials to the device actors of all identities for which `is_renewed` is true.
    pub(crate) fn renew(
        &mut self,
        is_renewed: impl Fn(&IdentityId) -> bool,
        credentials: &Credentials,
    ) {
        for (number, device) in self.devices.iter_mut().enumerate() {
            let Some(device) = device else { continue };
            if device.session().is_some() && is_renewed(&device.identity) {
                device.operations.retain(|operation| !matches!(operation, Operation::Renew { .. }));
                let credentials = credentials.clone();
                device.operations.push(Operation::Renew { credentials, pending: None });
                self.touched.push(number as u32);
            }
        }
    }

    /// Detaches the identities that logged in with a token, except those for which `may_stay` is true.
    pub(crate) fn expire(
        &mut self,
        may_stay: impl Fn(&IdentityId) -> bool,
        error: &Error,
        connection: &mut Connection,
    ) {
        for number in 0..self.devices.len() {
            let device = self.devices[number].as_ref();
            if let Some(device) =
                device.filter(|device| device.has_token() && !may_stay(&device.identity))
            {
                device.record(report_close(Some(error)));
                self.remove(number as u32, Some(error), connection);
            }
        }
    }
}

/// Writes to the device log for identities that have logged in.
impl Device {
    /// Does nothing before the login, because the identity is then only a claim.
    fn record(&self, report: Report) {
        if self.session().is_some() {
            device_log::record(
                report.with_identity(self.identity.clone()).with_client(self.client),
            );
        }
    }
}

impl Devices {
    /// Removes a link, and the identity if this was its last link.
    pub(crate) fn on_detached(&mut self, link: LinkId, error: Option<&Error>) {
        let (was_flushed, socket) = (self.was_flushed, self.socket);
        let Some(device) = self.touch(link) else { return };
        let is_twin_link = device
            .link(link)
            .is_some_and(|link| matches!(link.purpose, link::Purpose::TwinResponses { .. }));
        // This is the goodbye of one identity.
        if is_twin_link && error.is_none() && was_flushed && socket.has_arrived() {
            device.confirm_desired(DeviceSession::left_after_desired);
        }
        device.on_detached(link);
        if error.is_some() || device.is_unused() {
            device.record(report_close(error));
        }
        if let Some(number) = self.links.remove(link) {
            self.remove_if_unused(number);
        }
    }

    /// Ends all sessions, because the connection has ended.
    pub(crate) fn clear(&mut self, report: &Report) {
        for device in self.devices.drain(..).flatten() {
            device.record(report.clone());
            device.leave();
        }
        self.links.clear();
        self.held = 0;
        self.timers.clear();
    }
}

fn read_model_id(attach: &Attach) -> Result<Option<String>, Error> {
    let text = attach.properties.as_ref().and_then(|map| map.text("com.microsoft:model-id"));
    parse_model_id(text.unwrap_or_default()).map_err(|error| errors::error(&error))
}
