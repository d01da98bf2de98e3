//! Runs a share of a plan in one thread. The coordinator and its agents start these threads.
//!
//! Each device is a task ([`device`]). [`schedule`] determines when its operations are due, [`operation`] performs them
//! over [`mqtt`], [`amqp`] or HTTPS, and [`recorder`] reports the results once per second.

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
use self::recorder::Recorder;
pub use self::recorder::{Sample, Tally};
use crate::hub::Hub;
use crate::plan::{Plan, STAMP_BYTES, Scenario};
use crate::registry;
use crate::report::Errors;
use crate::scenario::{CONCURRENT_CONNECTS_MAX, check_files};
use crate::session::CONNECT_TIMEOUT;

mod amqp;
mod consumer;
mod device;
mod mqtt;
mod operation;
mod recorder;
mod schedule;

/// Nanoseconds. All times of the engine are nanoseconds since the start of the warm-up.
pub const SECOND: u64 = 1_000_000_000;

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
    /// Contains the number of connected clients of each load, and the errors of the others.
    Ready(Vec<(usize, Errors)>),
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
    let devices = job.plan.first_device(job.plan.loads.len());
    check_files(devices * job.threads / job.shares, "use more --agents")?;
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
    recorder: RefCell<Recorder>,
    random: RefCell<SmallRng>,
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
        Self { job, share, hub, phase, events, epoch: Cell::new(None), recorder, random }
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
            try_join_all(groups.iter().map(|(group, devices)| schedule::pace(group, devices)))
                .await?;
            while let Some(ended) = devices.join_next().await {
                ended?;
            }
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

    /// Registers and connects the clients of all loads, starts their tasks, and sends [`Event::Ready`].
    async fn connect(
        self: &Rc<Self>,
        device_tasks: &mut JoinSet<()>,
        consumer_tasks: &mut JoinSet<()>,
    ) -> anyhow::Result<Vec<(Rc<Group>, Vec<Rc<Device>>)>> {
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
            let positions = (self.share..load.devices).step_by(self.job.shares);
            let devices = positions.map(|position| Device::new(&group, position).map(Rc::new));
            let devices = devices.collect::<anyhow::Result<Vec<_>>>()?;
            if self.job.create {
                self.register(&devices).await?;
            }
            let mut attempts = stream::iter(devices.clone())
                .map(|device| async { (device.connect().await, device) })
                .buffer_unordered(CONCURRENT_CONNECTS_MAX);
            let mut errors = Errors::default();
            while let Some((connection, device)) = attempts.next().await {
                let connection = connection.map_err(|error| errors.add(format!("{error:#}"), 1));
                device_tasks.spawn_local(device.run(connection.ok()));
            }
            ready.push((devices.len() - errors.total() as usize, errors));
            groups.push((group, devices));
        }
        let _ = self.events.send(Event::Ready(ready));
        Ok(groups)
    }

    async fn register(&self, devices: &[Rc<Device>]) -> anyhow::Result<()> {
        let service = &self.hub.service()?;
        let requests = stream::iter(devices).map(Ok);
        let requests = requests.try_for_each_concurrent(registry::CONCURRENCY, async |device| {
            let thumbprint = device.credentials.thumbprint.as_deref();
            registry::register(service, device.id().to_owned(), thumbprint).await.map(drop)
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

    /// Returns random bytes, which the hub cannot compress. They start with the id of the run and `value`.
    fn payload(&self, size: usize, value: u64) -> Vec<u8> {
        let mut payload = vec![0; size];
        self.random.borrow_mut().fill_bytes(&mut payload);
        if size >= STAMP_BYTES {
            payload[..8].copy_from_slice(&self.job.id.to_be_bytes());
            payload[8..STAMP_BYTES].copy_from_slice(&value.to_be_bytes());
        }
        payload
    }

    /// Returns the value in a result of [`Self::payload`]. `None` if the payload is not from this run.
    fn stamp(&self, payload: &[u8]) -> Option<u64> {
        let rest = payload.strip_prefix(&self.job.id.to_be_bytes())?;
        Some(u64::from_be_bytes(*rest.first_chunk()?))
    }

    /// Returns a JSON object of about `size` bytes, whose member `load` is `value`.
    fn json(&self, size: usize, value: u64) -> String {
        let mut padding = vec![0; size.saturating_sub(33) / 2];
        self.random.borrow_mut().fill_bytes(&mut padding);
        format!(r#"{{"load":{value},"pad":"{}"}}"#, hex::encode(padding))
    }
}
