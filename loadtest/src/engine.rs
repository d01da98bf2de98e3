//! Runs a share of a plan in one thread. The coordinator and its agents start these threads.
//!
//! Each device is a task ([`device`]). [`schedule`] determines when its operations are due, [`operation`] performs them
//! over [`mqtt`], [`amqp`] or HTTPS, and [`recorder`] reports the results once per second. Telemetry over [`mqtt`] and
//! through the [`gateway`] API takes a shorter path: the connection sends the messages, and a [`window`] tracks them.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use rand::rngs::SmallRng;
use rand::{RngCore as _, SeedableRng as _};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::watch;
use tokio::task::{JoinSet, LocalSet};

use self::device::{Device, Group};
pub use self::message::MessageSet;
use self::message::{SHARE_SHIFT, Stamp};
use self::recorder::Recorder;
pub use self::recorder::{LOST, Sample, Tally, UNANSWERED, UNSENT};
use crate::hub::Hub;
use crate::plan::{Plan, STAMP_BYTES, Scenario};
use crate::registry;
use crate::report::Errors;
use crate::scenario::{CONCURRENT_CONNECTS_MAX, check_files};
use crate::session::CONNECT_TIMEOUT;

mod amqp;
mod consumer;
mod device;
mod gateway;
mod message;
mod mqtt;
mod operation;
mod pool;
mod recorder;
mod schedule;
mod window;

/// Nanoseconds. All times of the engine are nanoseconds since the start of the warm-up.
pub const SECOND: u64 = 1_000_000_000;

/// Length of [`Worker::noise`]. It fits into the first cache of the processor.
const NOISE_WORDS: usize = 256;
/// The number of devices in one [`Event::Connecting`].
const PROGRESS_DEVICES: usize = 100;

/// The work of one process. Device `d` of each load belongs to share `d % shares`, and each share is a thread.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Job {
    pub plan: Plan,
    /// Distinguishes the messages of this run from others. Less than 2^48, so that twins can store it as a number.
    pub id: u64,
    /// Whether missing devices are registered.
    pub create: bool,
    pub first_share: usize,
    pub threads: usize,
    pub shares: usize,
}

#[derive(Debug, Clone, Copy)]
pub enum Phase {
    Connect,
    /// Contains the start of the warm-up.
    Run(Instant),
    Stop,
}

/// A thread sends `Ready`, `Idle` and `Done` in this order, and samples in between. `Failed` ends it.
#[derive(Debug, Serialize, Deserialize)]
pub enum Event {
    /// This number of further devices has tried to connect.
    Connecting(u64),
    Ready {
        /// The number of connected clients of each load, and the errors of the others.
        loads: Vec<(usize, Errors)>,
        hub_version: Option<String>,
    },
    Sample(Sample),
    /// All operations have ended. Consumers continue until [`Phase::Stop`].
    Idle,
    Done,
    Failed(String),
}

/// Starts the threads of a job. They stop when the sender of `phase` is dropped.
pub fn start(
    job: &Job,
    hub: Hub,
    phase: &watch::Receiver<Phase>,
    events: &UnboundedSender<Event>,
) -> anyhow::Result<()> {
    let loads = job.plan.loads.iter().filter(|load| load.has_own_devices());
    let connections: usize = loads.map(|load| load.devices.div_ceil(load.multiplex)).sum();
    check_files(connections * job.threads / job.shares, "use more --agents")?;
    let hub = Arc::new(hub);
    for share in job.first_share..job.first_share + job.threads {
        let job = job.clone();
        let hub = hub.clone();
        let phase = phase.clone();
        let events = events.clone();
        let work = move || {
            let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
                let worker = Rc::new(Worker::new(job, share, hub, phase, events.clone()));
                LocalSet::new().block_on(&runtime, worker.run())
            }));
            let _ = events.send(match result {
                Ok(Ok(())) => Event::Done,
                Ok(Err(error)) => Event::Failed(format!("{error:#}")),
                Err(_) => Event::Failed("a thread of the generator panicked".to_owned()),
            });
        };
        let thread = std::thread::Builder::new().name(format!("share-{share}"));
        thread.spawn(work).context("cannot start a thread")?;
    }
    Ok(())
}

/// The state that all tasks of a thread share.
struct Worker {
    job: Job,
    share: usize,
    hub: Arc<Hub>,
    phase: watch::Receiver<Phase>,
    events: UnboundedSender<Event>,
    epoch: Cell<Option<Instant>>,
    /// The number in the next [`Stamp`].
    next_number: Cell<u64>,
    recorder: RefCell<Recorder>,
    random: RefCell<SmallRng>,
    /// Random words, from which payloads are derived.
    noise: [u64; NOISE_WORDS],
    /// MQTT connections borrow this empty buffer for each write, so that it stays in the cache of the processor.
    write_buffer: RefCell<Vec<u8>>,
}

impl Worker {
    fn new(
        job: Job,
        share: usize,
        hub: Arc<Hub>,
        phase: watch::Receiver<Phase>,
        events: UnboundedSender<Event>,
    ) -> Self {
        let recorder = RefCell::new(Recorder::new(&job.plan, share, events.clone()));
        let random = RefCell::new(SmallRng::from_os_rng());
        let noise = rand::random();
        Self {
            job,
            share,
            hub,
            phase,
            events,
            epoch: Cell::new(None),
            next_number: Cell::new((share as u64) << SHARE_SHIFT),
            recorder,
            random,
            noise,
            write_buffer: RefCell::default(),
        }
    }

    async fn run(self: Rc<Self>) -> anyhow::Result<()> {
        let mut devices = JoinSet::new();
        let mut consumers = JoinSet::new();
        let groups = tokio::select! {
            groups = self.connect(&mut devices, &mut consumers) => groups?,
            () = self.wait_for_stop() => return Ok(()),
        };
        let mut phase = self.phase.clone();
        let phase =
            phase.wait_for(|phase| !matches!(phase, Phase::Connect)).await.map(|phase| *phase);
        let Ok(Phase::Run(epoch)) = phase else { return Ok(()) };
        tokio::time::sleep_until(epoch.into()).await;
        self.epoch.set(Some(epoch));
        self.recorder.borrow_mut().start();
        let work = async {
            self.run_devices(&groups, &mut devices).await?;
            let _ = self.events.send(Event::Idle);
            self.wait_for_stop().await;
            anyhow::Ok(())
        };
        let sample = async {
            loop {
                tokio::time::sleep(Duration::from_nanos(SECOND - self.now() % SECOND)).await;
                self.recorder.borrow_mut().advance(self.now());
            }
        };
        tokio::select! {
            result = work => result?,
            () = sample => {}
        }
        self.recorder.borrow_mut().flush();
        Ok(())
    }

    /// Returns when the operations of all devices have ended or were given up.
    async fn run_devices(
        &self,
        groups: &[(Rc<Group>, Vec<Rc<Device>>)],
        tasks: &mut JoinSet<()>,
    ) -> anyhow::Result<()> {
        let pace = async {
            try_join_all(groups.iter().map(|(group, devices)| schedule::pace(group, devices)))
                .await?;
            let Some(drain) = self.job.plan.drain else { return std::future::pending().await };
            tokio::time::sleep(Duration::from_secs(drain.into())).await;
            anyhow::Ok(())
        };
        let join = async {
            while let Some(ended) = tasks.join_next().await {
                ended?;
            }
            anyhow::Ok(())
        };
        tokio::select! {
            result = pace => result?,
            result = join => result?,
        }
        tasks.shutdown().await;
        groups.iter().flat_map(|(_, devices)| devices).for_each(|device| device.give_up());
        Ok(())
    }

    /// Registers and connects the clients of all loads, starts their tasks, and sends [`Event::Ready`].
    async fn connect(
        self: &Rc<Self>,
        device_tasks: &mut JoinSet<()>,
        consumer_tasks: &mut JoinSet<()>,
    ) -> anyhow::Result<Vec<(Rc<Group>, Vec<Rc<Device>>)>> {
        let hub_version = if self.share == 0 { self.hub.fetch_version().await } else { None };
        let mut groups = Vec::new();
        let mut ready = Vec::new();
        for (number, load) in self.job.plan.loads.iter().enumerate() {
            if load.scenario == Scenario::Consumers {
                let count = consumer::start(self, number, consumer_tasks).await;
                let count = count.with_context(|| format!("load \"{}\"", load.name))?;
                ready.push((count, Errors::default()));
                continue;
            }
            let group = Rc::new(Group::new(self.clone(), number).await?);
            if load.target.is_some() {
                ready.push((
                    (self.share..load.devices).step_by(self.job.shares).len(),
                    Errors::default(),
                ));
                groups.push((group, Vec::new()));
                continue;
            }
            let positions = (self.share..load.devices).step_by(self.job.shares);
            let devices = positions.map(|position| Device::new(&group, position).map(Rc::new));
            let devices = devices.collect::<anyhow::Result<Vec<_>>>()?;
            if self.job.create {
                self.register(&devices).await?;
            }
            let start = tokio::time::Instant::now();
            let mut attempts = stream::iter(devices.clone())
                .map(async |device| {
                    if let Some(rate) = load.connect_rate {
                        // Positions are unique among all shares, so together they connect at this rate.
                        let delay = Duration::from_secs_f64(device.position as f64 / rate);
                        tokio::time::sleep_until(start + delay).await;
                    }
                    (device.connect().await, device)
                })
                .buffer_unordered(CONCURRENT_CONNECTS_MAX);
            let mut errors = Errors::default();
            while let Some((connection, device)) = attempts.next().await {
                let connection = connection.map_err(|error| errors.add(format!("{error:#}"), 1));
                device_tasks.spawn_local(device.run(connection.ok()));
                if device_tasks.len().is_multiple_of(PROGRESS_DEVICES) {
                    let _ = self.events.send(Event::Connecting(PROGRESS_DEVICES as u64));
                }
            }
            ready.push((devices.len() - errors.total() as usize, errors));
            groups.push((group, devices));
        }
        for at in 0..groups.len() {
            let name = groups[at].0.load.target.as_ref();
            if let Some((_, devices)) =
                groups.iter().find(|(group, _)| Some(&group.load.name) == name)
            {
                groups[at].1 = devices.clone();
            }
        }
        let _ = self.events.send(Event::Ready { loads: ready, hub_version });
        Ok(groups)
    }

    async fn register(&self, devices: &[Rc<Device>]) -> anyhow::Result<()> {
        let service = &self.hub.service()?;
        let requests = stream::iter(devices.chunks(registry::BATCH)).map(Ok);
        let requests = requests.try_for_each_concurrent(registry::CONCURRENCY, async |batch| {
            let batch =
                batch.iter().map(|device| (device.id(), device.credentials.thumbprint.as_deref()));
            registry::register(service, batch).await.map(drop)
        });
        requests.await
    }

    async fn wait_for_stop(&self) {
        let _ = self.phase.clone().wait_for(|phase| matches!(phase, Phase::Stop)).await;
    }

    /// Returns 0 before the start.
    fn now(&self) -> u64 {
        self.epoch.get().map_or(0, |epoch| epoch.elapsed().as_nanos() as u64)
    }

    fn timeout(&self) -> Duration {
        let timeout = Duration::from_secs(self.job.plan.timeout.into());
        // The first connections are not measured, and may take longer.
        if self.epoch.get().is_some() { timeout } else { timeout.max(CONNECT_TIMEOUT) }
    }

    /// Counts an error that belongs to no operation.
    fn count_error(&self, load: usize, error: &anyhow::Error) {
        self.recorder.borrow_mut().count_error(load, self.now(), format!("{error:#}"));
    }

    /// Returns random bytes, which the hub cannot compress. They start with the stamp.
    fn payload(&self, size: usize, stamp: Stamp) -> Vec<u8> {
        let mut payload = vec![0; size];
        self.fill_payload(&mut payload, stamp);
        payload
    }

    fn fill_payload(&self, payload: &mut [u8], stamp: Stamp) {
        // A new mask for each part of the noise is many times faster than random numbers, and repeats no word either.
        for part in payload.chunks_mut(size_of_val(&self.noise)) {
            let mask = self.random.borrow_mut().next_u64();
            let (words, rest) = part.as_chunks_mut();
            for (word, noise) in words.iter_mut().zip(&self.noise) {
                *word = (noise ^ mask).to_ne_bytes();
            }
            rest.iter_mut().zip(mask.to_ne_bytes()).for_each(|(byte, mask)| *byte = mask);
        }
        if payload.len() >= STAMP_BYTES {
            payload[..STAMP_BYTES].copy_from_slice(&stamp.encode(self.job.id));
        }
    }

    fn create_stamp(&self, due: u64) -> Stamp {
        Stamp { number: self.next_number.replace(self.next_number.get() + 1), due }
    }

    /// Returns a JSON object of about `size` bytes, whose member `load` is `value`.
    fn json(&self, size: usize, value: u64) -> String {
        let mut padding = vec![0; size.saturating_sub(33) / 2];
        self.random.borrow_mut().fill_bytes(&mut padding);
        format!(r#"{{"load":{value},"pad":"{}"}}"#, hex::encode(padding))
    }
}
