//! A simulated device, which stays connected and starts its operations when they are due.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, HashSet};
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::Poll;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::sync::{Notify, oneshot};
use tokio::time::{Sleep, sleep, timeout, timeout_at};

use super::message::{Content, Stamp};
use super::pool::Pool;
use super::recorder::{LOST, Outcome};
use super::schedule::Schedule;
use super::window::{UnknownId, Window};
use super::{SECOND, Worker, amqp, gateway, mqtt, operation};
use crate::hub::Credentials;
use crate::plan::{Load, Offline, Protocol, Scenario};
use crate::service::Service;

/// A device waits for a random time in this range before it connects again, in milliseconds.
const RECONNECT_DELAY_MS: std::ops::Range<u64> = 250..750;
/// Prevents a closed loop from spinning while operations fail immediately.
const FAILURE_DELAY: Duration = Duration::from_millis(100);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The state that the devices of a load share in a thread.
pub struct Group {
    pub worker: Rc<Worker>,
    /// The position of the load in the plan.
    pub number: usize,
    pub load: Load,
    pub schedule: Schedule,
    pub backend: Backend,
    pub connections: Connections,
    pub content: Content,
    /// Whether consumers expect its messages.
    is_tracked: bool,
    /// The earliest time for the next attempt after an error, with `connect_rate`.
    next_connect: Cell<Instant>,
}

pub enum Connections {
    /// Each device has its own.
    Own,
    Amqp(Pool<amqp::SharedClient>),
    Gateway(Pool<gateway::Stream>),
}

/// The service that starts the operations of a group.
pub enum Backend {
    None,
    Https(Service),
    Amqp(Box<amqp::C2dSender>),
}

impl Group {
    pub async fn new(worker: Rc<Worker>, number: usize) -> anyhow::Result<Self> {
        let load = worker.job.plan.loads[number].clone();
        let backend = match load.scenario {
            Scenario::C2d => {
                let sender = amqp::C2dSender::new(&worker).await;
                Backend::Amqp(Box::new(sender.context("cannot connect the sender of messages")?))
            }
            scenario if scenario.uses_service() => Backend::Https(worker.hub.service()?),

            _ => Backend::None,
        };
        let schedule = Schedule::new(&worker.job.plan, &load);
        let connections = match load.protocol {
            Protocol::Gateway => Connections::Gateway(Pool::new(&load, worker.job.shares)),
            _ if load.multiplex > 1 => Connections::Amqp(Pool::new(&load, worker.job.shares)),
            _ => Connections::Own,
        };
        let is_tracked = worker.job.plan.loads.iter().any(|consumers| consumers.expects(&load));
        let (content, next_connect) = (Content::new(&load)?, Cell::new(Instant::now()));
        Ok(Self {
            worker,
            number,
            load,
            schedule,
            backend,
            connections,
            content,
            is_tracked,
            next_connect,
        })
    }

    /// The time at which a device may connect again after an error.
    fn plan_connect(&self) -> Instant {
        let time = Instant::now() + Duration::from_millis(rand::random_range(RECONNECT_DELAY_MS));
        let Some(rate) = self.load.reconnect_rate.or(self.load.connect_rate) else { return time };
        let turn = self.next_connect.get().max(Instant::now());
        self.next_connect.set(turn + Duration::from_secs_f64(self.worker.job.shares as f64 / rate));
        time.max(turn)
    }

    fn record(&self, due: Option<u64>, outcome: Outcome) {
        self.worker.recorder.borrow_mut().record(self.number, due, self.worker.now(), outcome);
    }
}

/// The sending side of a connection.
pub enum Link {
    Mqtt(Rc<mqtt::Output>),
    /// `None` if the device only receives.
    Amqp(Option<Rc<amqp::SharedSender>>),
    Https(Service),
    Gateway(Rc<gateway::Stream>),
}

pub struct Connection {
    pub link: Link,
    /// Reads from the connection. Returns when it is lost, or when it was closed after [`Device::closing`].
    /// For telemetry over MQTT and the gateway API, it also calls [`Device::publish`] whenever it is polled.
    pub driver: LocalBoxFuture<'static, anyhow::Result<()>>,
}

/// The reason for the end of a connection.
enum End {
    Finished,
    Lost(anyhow::Error),
    Reconnect(Stamp),
}

pub struct Device {
    pub group: Rc<Group>,
    /// The position of the device in its load.
    pub position: usize,
    pub credentials: Credentials,
    /// Selects the address of the hub. It changes after an error, as a load balancer would choose another node.
    pub host: Cell<usize>,
    is_connected: Cell<bool>,
    /// Running operations of other loads, for which the device stays connected.
    guests: Cell<u32>,
    /// Tells the driver to close the connection.
    pub closing: Notify,
    /// Operations that are due, and those of them that were started or given up.
    released: Cell<u64>,
    taken: Cell<u64>,
    is_finishing: Cell<bool>,
    /// Makes the task check its state and poll the driver.
    wakeup: Notify,
    window: RefCell<Window<Stamp>>,
    last_key: Cell<u64>,
    /// Operations that wait for the driver.
    pending: RefCell<HashMap<u64, oneshot::Sender<anyhow::Result<()>>>>,
    /// The keys of abandoned messages that were not delivered again yet.
    abandoned: RefCell<HashSet<u64>>,
}

impl Device {
    pub fn new(group: &Rc<Group>, position: usize) -> anyhow::Result<Self> {
        let Group { worker, load, number, .. } = &**group;
        let index = worker.job.plan.first_device(*number) + position;
        Ok(Self {
            group: group.clone(),
            position,
            credentials: worker.hub.credentials(index, load.protocol, load.auth)?,
            host: Cell::new(position),
            is_connected: Cell::new(false),
            guests: Cell::new(0),
            closing: Notify::new(),
            released: Cell::new(0),
            taken: Cell::new(0),
            is_finishing: Cell::new(false),
            wakeup: Notify::new(),
            window: RefCell::default(),
            last_key: Cell::new(worker.job.id),
            pending: RefCell::default(),
            abandoned: RefCell::default(),
        })
    }

    pub fn id(&self) -> &str {
        &self.credentials.identity.client_id
    }

    /// The SAS token. Empty with a certificate, and `None` without authentication.
    pub fn token(&self) -> Option<&str> {
        self.credentials.identity.login.as_ref().map(|(_, token)| token.as_str())
    }

    /// Makes one more operation due, or starts the closed loop.
    pub fn release(&self) {
        self.released.set(self.released.get() + 1);
        if !self.is_connected.get() && self.group.load.offline == Offline::Skip {
            self.give_up();
        }
        self.wake();
    }

    /// Starts an operation of a service that targets the load of this device.
    pub fn serve_load(self: &Rc<Self>, service: &Rc<Group>, due: u64) {
        if !self.is_connected.get() {
            return service.record(None, Outcome::Unsent);
        }
        let (device, service) = (self.clone(), service.clone());
        device.guests.update(|count| count + 1);
        tokio::task::spawn_local(async move {
            let result = timeout(service.worker.timeout(), device.serve_operation(&service)).await;
            service.record(Some(due), result.map_or(Outcome::Unanswered, Outcome::from));
            device.guests.update(|count| count - 1);
            device.wake();
        });
    }

    /// Fails when the connection is lost, as the operations of the device's own load do.
    async fn serve_operation(&self, service: &Group) -> anyhow::Result<()> {
        anyhow::ensure!(self.is_connected.get(), LOST);
        tokio::select! {
            biased;
            result = operation::run_service(service, self, None) => result,
            lost = self.expect_answer(self.next_key()) => lost,
        }
    }

    /// No more operations become due. The task ends after those that are due, or with the next [`Self::wake`].
    pub fn finish(&self) {
        self.is_finishing.set(true);
    }

    pub fn wake(&self) {
        self.wakeup.notify_one();
    }

    /// Counts the operations that are left. Their latencies are unknown.
    pub fn give_up(&self) {
        while self.window.borrow_mut().pop().is_some() {
            self.group.record(None, Outcome::Unanswered);
        }
        while self.next_due().is_some() {
            self.taken.set(self.taken.get() + 1);
            self.group.record(None, Outcome::Unsent);
        }
    }

    /// Calls `send` with the identifier and the stamp of each message that is due and fits into the window, until it
    /// returns false.
    pub fn publish(&self, mut send: impl FnMut(u16, Stamp) -> bool) {
        let mut window = self.window.borrow_mut();
        let now = self.group.worker.now();
        while window.has_room(self.group.load.window)
            && let Some(stamp) = self.take(now)
            && send(window.add(stamp, now), stamp)
        {}
        if window.is_empty() && self.is_done() && self.guests.get() == 0 {
            self.wake();
        }
    }

    /// Records the answer to a message of [`Self::publish`].
    pub fn acknowledge(&self, id: u16, now: u64, outcome: Outcome) -> Result<(), UnknownId> {
        if let Some(stamp) = self.window.borrow_mut().remove(id)? {
            self.record(stamp, now, outcome);
        }
        Ok(())
    }

    /// Records all unanswered messages of [`Self::publish`].
    pub fn end_messages(&self, outcome: impl Fn() -> Outcome) {
        let now = self.group.worker.now();
        while let Some(stamp) = self.window.borrow_mut().pop() {
            self.record(stamp, now, outcome());
        }
    }

    /// Returns a number that identifies an operation, also among those of earlier runs.
    pub fn next_key(&self) -> u64 {
        self.last_key.set(self.last_key.get() + 1);
        self.last_key.get()
    }

    /// Returns a future for the result that the driver passes to [`Self::resolve`].
    pub fn expect_answer(&self, key: u64) -> impl Future<Output = anyhow::Result<()>> {
        let (sender, receiver) = oneshot::channel();
        self.pending.borrow_mut().insert(key, sender);
        let guard = scopeguard::guard((), move |()| {
            let mut pending = self.pending.borrow_mut();
            pending.remove(&key);
            if pending.is_empty() {
                pending.shrink_to_fit();
            }
        });
        async move {
            let _guard = guard;
            receiver.await.ok().context(LOST)?
        }
    }

    /// Ignores answers to operations that were given up.
    pub fn resolve(&self, key: u64, result: anyhow::Result<()>) {
        if let Some(sender) = self.pending.borrow_mut().remove(&key) {
            let _ = sender.send(result);
        }
    }

    /// Returns true for the first delivery of a message, and false for the second one.
    pub fn abandon_once(&self, key: u64) -> bool {
        let mut abandoned = self.abandoned.borrow_mut();
        !abandoned.remove(&key) && abandoned.insert(key)
    }

    /// Connects, logs in and subscribes.
    pub async fn connect(self: &Rc<Self>) -> anyhow::Result<Connection> {
        // Boxed, so that connected devices do not keep the memory of a handshake.
        let connecting = match self.group.load.protocol {
            Protocol::Mqtt | Protocol::MqttWs | Protocol::MqttTcp => {
                mqtt::connect(self).boxed_local()
            }
            Protocol::Amqp | Protocol::AmqpWs => amqp::connect(self).boxed_local(),
            Protocol::Https => operation::connect_https(self).boxed_local(),
            Protocol::Gateway => gateway::connect(self).boxed_local(),
        };
        let connection = timeout(self.group.worker.timeout(), connecting).await;
        connection.map_err(|_| anyhow!("connect: no answer in time"))?
    }

    pub async fn run(self: Rc<Self>, mut connection: Option<Connection>) {
        let Group { worker, number, load, .. } = &*self.group;
        loop {
            let Some(open) = connection.take() else {
                if !load.reconnect {
                    return;
                }
                self.host.set(rand::random::<u16>().into());
                let turn = self.group.plan_connect().into();
                while !self.is_done() && timeout_at(turn, self.wakeup.notified()).await.is_ok() {}
                self.expire(worker.now());
                if self.is_done() {
                    return;
                }
                let attempt = self.connect().await;
                connection = attempt.map_err(|error| worker.count_error(*number, &error)).ok();
                continue;
            };
            self.is_connected.set(true);
            let end = self.serve(open).await;
            self.is_connected.set(false);
            self.pending.take();
            match end {
                End::Finished => return,
                End::Lost(error) => {
                    self.end_messages(|| Outcome::Failure(LOST.to_owned()));
                    if load.offline == Offline::Skip {
                        self.give_up();
                    }
                    worker.count_error(*number, &error.context("connection"));
                    let address = self.credentials.target.address(self.host.get());
                    worker
                        .recorder
                        .borrow_mut()
                        .tally(*number)
                        .disconnects
                        .add(address.to_string(), 1);
                }
                End::Reconnect(stamp) => {
                    let start = Instant::now();
                    let attempt = self.connect().await.map(|open| connection = Some(open));
                    let is_late = attempt.is_err() && start.elapsed() >= worker.timeout();
                    let outcome = if is_late { Outcome::Unanswered } else { attempt.into() };
                    self.record(stamp, worker.now(), outcome);
                }
            }
        }
    }

    async fn serve(&self, Connection { link, mut driver }: Connection) -> End {
        let Group { worker, load, .. } = &*self.group;
        let has_window = load.scenario == Scenario::Telemetry
            && matches!(link, Link::Mqtt(_) | Link::Gateway(_));
        // One timer for all messages, which is set again only when it expires.
        let mut expiry = pin!(sleep(Duration::ZERO));
        let mut running = FuturesUnordered::new();
        loop {
            while !has_window && running.len() < load.window {
                let Some(stamp) = self.take(worker.now()) else { break };
                if load.scenario == Scenario::Reconnect {
                    return End::Reconnect(stamp);
                }
                running.push(self.perform(&link, stamp));
            }
            if running.is_empty()
                && self.window.borrow().is_empty()
                && self.is_done()
                && self.guests.get() == 0
            {
                self.closing.notify_one();
                let _ = timeout(CLOSE_TIMEOUT, driver).await;
                return End::Finished;
            }
            // The driver follows the operations, so that it writes their packets together.
            tokio::select! {
                biased;
                Some(()) = running.next(), if !has_window => {}
                () = self.wakeup.notified() => {}
                result = &mut driver => {
                    // Answers may have arrived together with the end.
                    while running.next().now_or_never().flatten().is_some() {}
                    return End::Lost(result.err().unwrap_or_else(|| anyhow!("closed by the broker")));
                }
                () = self.wait_for_expiry(expiry.as_mut()) => expiry.set(sleep(self.expire_window())),
            }
        }
    }

    /// Runs an operation and records it. Dropping the future records a failure.
    fn perform(&self, link: &Link, stamp: Stamp) -> impl Future<Output = ()> {
        let worker = &self.group.worker;
        let guard = scopeguard::guard((), move |()| {
            self.record(stamp, worker.now(), Outcome::Failure(LOST.to_owned()));
        });
        async move {
            // Boxed, because even an empty `FuturesUnordered` allocates the state of one operation.
            let operation = Box::pin(operation::run(self, link, stamp));
            let result = timeout(worker.timeout(), operation).await;
            scopeguard::ScopeGuard::into_inner(guard);
            let outcome = result.map_or(Outcome::Unanswered, Outcome::from);
            let has_failed = matches!(outcome, Outcome::Failure(_));
            self.record(stamp, worker.now(), outcome);
            if has_failed && self.group.schedule.is_closed_loop() {
                sleep(FAILURE_DELAY).await;
            }
        }
    }

    /// Returns the next operation, if one is due.
    fn take(&self, now: u64) -> Option<Stamp> {
        let due = if self.group.schedule.is_closed_loop() {
            (self.released.get() > 0 && !self.is_done()).then_some(now)?
        } else {
            self.expire(now);
            self.next_due()?
        };
        self.taken.set(self.taken.get() + 1);
        Some(self.group.worker.create_stamp(due))
    }

    fn next_due(&self) -> Option<u64> {
        let round = Some(self.taken.get()).filter(|taken| *taken < self.released.get())?;
        self.group.schedule.due(self.position, round)
    }

    /// Gives up the operations that have waited for longer than the timeout.
    fn expire(&self, now: u64) {
        while let Some(due) = self.next_due().filter(|due| due + self.timeout() < now) {
            self.taken.set(self.taken.get() + 1);
            self.group.record(Some(due), Outcome::Unsent);
        }
    }

    /// Never returns while the window is empty, so that an idle device is not woken again and again.
    fn wait_for_expiry(&self, mut timer: Pin<&mut Sleep>) -> impl Future<Output = ()> {
        poll_fn(move |cx| {
            if self.window.borrow().is_empty() { Poll::Pending } else { timer.as_mut().poll(cx) }
        })
    }

    /// Gives up the messages that had no answer within the timeout. Returns the time until the next one can expire.
    fn expire_window(&self) -> Duration {
        let mut window = self.window.borrow_mut();
        let now = self.group.worker.now();
        while let Some(stamp) = window.expire(now.saturating_sub(self.timeout())) {
            self.record(stamp, now, Outcome::Unanswered);
        }
        Duration::from_nanos(window.oldest().unwrap_or(now) + self.timeout() - now)
    }

    /// Nanoseconds.
    fn timeout(&self) -> u64 {
        u64::from(self.group.worker.job.plan.timeout) * SECOND
    }

    fn is_done(&self) -> bool {
        (self.is_finishing.get() && self.next_due().is_none())
            || !self.group.schedule.includes(self.position, self.taken.get())
    }

    fn record(&self, stamp: Stamp, now: u64, outcome: Outcome) {
        let Group { worker, number, is_tracked, .. } = &*self.group;
        let mut recorder = worker.recorder.borrow_mut();
        if *is_tracked && matches!(outcome, Outcome::Success) {
            recorder.tally(*number).acknowledged.insert(stamp.number);
        }
        recorder.record(*number, Some(stamp.due), now, outcome);
    }
}

impl From<anyhow::Result<()>> for Outcome {
    fn from(result: anyhow::Result<()>) -> Self {
        result.map_or_else(|error| Self::Failure(format!("{error:#}")), |()| Self::Success)
    }
}
