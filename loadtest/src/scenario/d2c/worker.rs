//! A worker thread, which connects a part of the devices and runs their publishers.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::adapter;
use super::controller::{Controller, Counters, Results, Schedule};
use super::publisher::{Batch, DeviceState, PublishError, Publisher};
use crate::gateway_api::GatewayLogin;
use crate::mqtt::Qos;
use crate::sas;
use crate::scenario::CONCURRENT_CONNECTS_MAX;
use crate::session::{self, Transport};
use crate::target::{Fleet, Target};
use crate::timer::Timer;

/// Time to wait for acknowledgements at the end of a run.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
const RECONNECT_DELAY: Duration = Duration::from_millis(500);
/// Maximum keep-alive of the hub, in seconds (device-protocols.md 2.4). Publishers send no PINGREQ.
const KEEP_ALIVE: u16 = 1_177;

/// The phases of a run. The main thread sets the current phase.
#[derive(Debug, Clone, Copy)]
pub enum Phase {
    Connect,
    Run(Schedule),
    Stop,
}

pub struct WorkerConfig {
    pub target: Arc<Target>,
    /// If set, the devices of the thread connect through one stream of the gateway API instead of MQTT.
    pub gateway: Option<Arc<GatewayLogin>>,
    pub fleet: Arc<Fleet>,
    /// The devices of this thread, as indices into the fleet.
    pub devices: Vec<usize>,
    /// Number of devices of all threads.
    pub total_devices: usize,
    /// Contains `{id}`.
    pub topic: String,
    /// Payload size in bytes.
    pub size: usize,
    pub qos: Qos,
    /// Unacknowledged messages per device.
    pub window: u16,
    /// Messages per second of all threads.
    pub rate: Option<f64>,
    /// Number of messages of all threads.
    pub messages: Option<u64>,
    /// New connections per second of all threads.
    pub connect_rate: Option<f64>,
    pub reconnect: bool,
    pub counters: Arc<Counters>,
}

pub fn run(config: WorkerConfig, phase: watch::Receiver<Phase>) -> anyhow::Result<Results> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let config = Rc::new(config);
    let share = config.devices.len() as f64 / config.total_devices as f64;
    let rate = config.rate.map(|rate| rate * share);
    let controller = Rc::new(Controller::new(rate, config.counters.clone()));
    LocalSet::new().block_on(&runtime, run_phases(config, controller.clone(), phase))?;
    Ok(controller.results())
}

async fn run_phases(
    config: Rc<WorkerConfig>,
    controller: Rc<Controller>,
    mut phase: watch::Receiver<Phase>,
) -> anyhow::Result<()> {
    let mut devices = JoinSet::new();
    tokio::select! {
        () = open_all(&config, &controller, &mut devices) => {}
        _ = phase.wait_for(|phase| matches!(phase, Phase::Stop)) => {}
    }
    let schedule = match phase.wait_for(|phase| !matches!(phase, Phase::Connect)).await.as_deref() {
        Ok(Phase::Run(schedule)) => Some(*schedule),
        // An error means that the main thread has ended.
        Ok(Phase::Connect | Phase::Stop) | Err(_) => None,
    };
    if let Some(schedule) = schedule {
        controller.start(schedule);
        let mut timer = controller.interval().map(Timer::periodic).transpose()?;
        loop {
            tokio::select! {
                ended = devices.join_next() => if ended.is_none() { return Ok(()) },
                _ = phase.wait_for(|phase| matches!(phase, Phase::Stop)) => break,
                result = next_tick(&mut timer) => {
                    result?;
                    controller.tick();
                }
            }
        }
    }
    controller.stop();
    if timeout(DRAIN_TIMEOUT, join_all(&mut devices)).await.is_err() {
        controller.abandon();
        // Now the publishers end. Devices that connect or disconnect have their own time-outs.
        let _ = timeout(DRAIN_TIMEOUT, join_all(&mut devices)).await;
    }
    Ok(())
}

async fn join_all(devices: &mut JoinSet<()>) {
    while devices.join_next().await.is_some() {}
}

async fn next_tick(timer: &mut Option<Timer>) -> std::io::Result<()> {
    match timer {
        Some(timer) => timer.tick().await,
        None => std::future::pending().await,
    }
}

/// Starts the tasks of all devices, which first connect. Respects the connection rate and [`CONCURRENT_CONNECTS_MAX`].
async fn open_all(
    config: &Rc<WorkerConfig>,
    controller: &Rc<Controller>,
    devices: &mut JoinSet<()>,
) {
    if let Some(login) = &config.gateway {
        devices.spawn_local(adapter::run(config.clone(), controller.clone(), login.clone()));
        return;
    }
    let semaphore = Arc::new(Semaphore::new(CONCURRENT_CONNECTS_MAX));
    let start = Instant::now();
    for &index in &config.devices {
        if let Some(rate) = config.connect_rate {
            // The index is unique among all threads, so together they connect at the given rate.
            sleep_until(start + Duration::from_secs_f64(index as f64 / rate)).await;
        }
        // Cannot fail, because the semaphore is never closed.
        let Ok(permit) = semaphore.clone().acquire_owned().await else { return };
        let config = config.clone();
        let controller = controller.clone();
        devices.spawn_local(run_device(config, controller, index, permit));
    }
}

async fn run_device(
    config: Rc<WorkerConfig>,
    controller: Rc<Controller>,
    index: usize,
    permit: OwnedSemaphorePermit,
) {
    let connected = connect(&config, index).await;
    drop(permit);
    let topic = config.topic.replace("{id}", &config.fleet.id(index));
    let batch = Batch::new(&topic, config.size, config.qos, config.window, index as u64 + 1);
    let ready = match (connected, batch) {
        (Ok(stream), Ok(batch)) => {
            config.counters.connected.fetch_add(1, Ordering::Relaxed);
            Some((stream, batch))
        }
        (Err(error), _) => {
            controller.count_errors(error.kind(), 1);
            None
        }
        (Ok(_), Err(error)) => {
            controller.count_errors(format!("publish: {error}"), 1);
            None
        }
    };
    // Must happen before the device is counted, because the run starts when all devices are counted.
    let slot = ready.is_some().then(|| controller.add_device());
    config.counters.tried.fetch_add(1, Ordering::Relaxed);
    let (Some((stream, batch)), Some(slot)) = (ready, slot) else { return };
    let quota = message_quota(&config, index);
    publish(&config, &controller, index, stream, batch, DeviceState { slot, taken: 0, quota })
        .await;
}

/// Returns the number of messages that a device sends in total.
pub fn message_quota(config: &WorkerConfig, index: usize) -> u64 {
    match config.messages {
        None => u64::MAX,
        Some(all) => {
            let devices = config.total_devices as u64;
            let index = index as u64;
            all / devices + u64::from(index < all % devices)
        }
    }
}

async fn publish(
    config: &WorkerConfig,
    controller: &Rc<Controller>,
    index: usize,
    mut stream: Transport,
    mut batch: Batch,
    mut state: DeviceState,
) {
    loop {
        let publisher =
            Publisher::new(&mut stream, controller.clone(), &mut state, &mut batch, config.window);
        match publisher.run().await {
            Ok(()) => return session::disconnect(stream).await,
            Err(error) => controller.count_errors(kind(&error), 1),
        }
        drop(stream);
        if !config.reconnect {
            return;
        }
        stream = loop {
            sleep(RECONNECT_DELAY).await;
            if controller.is_stopping() {
                return;
            }
            match connect(config, index).await {
                Ok(stream) => break stream,
                Err(error) => controller.count_errors(error.kind(), 1),
            }
        };
    }
}

fn kind(error: &PublishError) -> String {
    format!("connection: {error}")
}

async fn connect(config: &WorkerConfig, index: usize) -> Result<Transport, session::ConnectError> {
    let identity = config.fleet.identity(index, sas::expiry_from_now());
    session::connect(&config.target, index, &identity, KEEP_ALIVE, None).await
}
