//! A client process, which opens and closes a part of the connections.

use std::cell::{Cell, RefCell};
use std::io::BufRead as _;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use rumqttc::Packet;
use tokio::io::AsyncReadExt as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{Instant, interval, interval_at, sleep_until};

use super::{ConnectArgs, GO, Message, RELEASE, source_address};
use crate::report::{Errors, Latencies};
use crate::scenario::{CONCURRENT_CONNECTS_MAX, check_files, wait_for_interrupt};
use crate::session::{self, Transport, io_kind};
use crate::target::{Fleet, Target};
use crate::{mqtt, sas};

const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

struct Shared {
    target: Target,
    fleet: Fleet,
    source: Option<IpAddr>,
    keep_alive: u16,
    latencies: RefCell<Latencies>,
    errors: RefCell<Errors>,
    tried: Cell<u64>,
    connected: Cell<usize>,
    lost: Cell<u64>,
    pings: Cell<u64>,
    released: watch::Receiver<bool>,
}

pub async fn run(args: ConnectArgs, number: u16) -> anyhow::Result<bool> {
    let count = args.connections as usize;
    let parts = usize::from(args.processes);
    check_files(count.div_ceil(parts), "use more --processes")?;
    let fleet = args.target.access.fleet(count)?;
    let target = args.target.target(&fleet)?;
    let loopback = target.addresses.iter().all(|to| to.is_ipv4() && to.ip().is_loopback());
    let source = source_address(&args, number, loopback);
    let (release, released) = watch::channel(false);
    let shared = Rc::new(Shared {
        target,
        fleet,
        source,
        keep_alive: args.keep_alive,
        latencies: RefCell::new(Latencies::new()),
        errors: RefCell::default(),
        tried: Cell::new(0),
        connected: Cell::new(0),
        lost: Cell::new(0),
        pings: Cell::new(0),
        released,
    });
    let part: Vec<usize> = (usize::from(number)..count).step_by(parts).collect();
    LocalSet::new().run_until(run_commands(args, shared, part, release)).await?;
    Ok(true)
}

/// Follows the commands of the main process.
async fn run_commands(
    args: ConnectArgs,
    shared: Rc<Shared>,
    part: Vec<usize>,
    release: watch::Sender<bool>,
) -> anyhow::Result<()> {
    // Ctrl-C is sent to all processes of the group. Ignore it here, because the main process handles it.
    tokio::task::spawn_local(async {
        loop {
            wait_for_interrupt().await;
        }
    });
    let mut commands = read_commands();
    send(&Message::Ready)?;
    if commands.recv().await.as_deref() != Some(GO) {
        return Ok(());
    }
    let mut holders = JoinSet::new();
    let opening = open_all(&args, &shared, &part, &mut holders);
    tokio::select! {
        opened = opening => opened?,
        _ = commands.recv() => return Ok(()),
    }
    let errors = shared.errors.take();
    let latencies = shared.latencies.borrow().pairs();
    send(&Message::Opened { connected: shared.connected.get(), latencies, errors })?;
    while commands.recv().await.is_some_and(|command| command != RELEASE) {}
    release.send_replace(true);
    while holders.join_next().await.is_some() {}
    let lost = shared.lost.get();
    let pings = shared.pings.get();
    send(&Message::Closed { lost, pings, errors: shared.errors.take() })
}

fn send(message: &Message) -> anyhow::Result<()> {
    println!("{}", serde_json::to_string(message)?);
    Ok(())
}

/// Reads the commands of the main process. The channel closes at the end of the input.
fn read_commands() -> mpsc::Receiver<String> {
    let (sender, receiver) = mpsc::channel(4);
    std::thread::spawn(move || {
        for command in std::io::stdin().lock().lines().map_while(Result::ok) {
            if sender.blocking_send(command).is_err() {
                return;
            }
        }
    });
    receiver
}

/// Returns after an attempt for each connection. The tasks in `holders` keep them open.
async fn open_all(
    args: &ConnectArgs,
    shared: &Rc<Shared>,
    part: &[usize],
    holders: &mut JoinSet<()>,
) -> anyhow::Result<()> {
    let semaphore = Arc::new(Semaphore::new(CONCURRENT_CONNECTS_MAX));
    let start = Instant::now();
    let mut connects = JoinSet::new();
    let mut reported = 0;
    let mut progress = interval(PROGRESS_INTERVAL);
    let mut rest = part.iter();
    let mut next = rest.next();
    while next.is_some() || !connects.is_empty() {
        let next_permit = async {
            if let (Some(rate), Some(&index)) = (args.connect_rate, next) {
                sleep_until(start + Duration::from_secs_f64(index as f64 / rate)).await;
            }
            semaphore.clone().acquire_owned().await
        };
        tokio::select! {
            biased;
            _ = progress.tick() => {
                send(&Message::Tried(shared.tried.get() - reported))?;
                reported = shared.tried.get();
            }
            Some(connected) = connects.join_next() => if let Some(stream) = connected? {
                // Uses a new task, because the state of the task that connected is much larger.
                holders.spawn_local(hold(shared.clone(), stream));
            },
            permit = next_permit, if next.is_some() => {
                if let Some(&index) = next {
                    connects.spawn_local(connect(shared.clone(), index, permit?));
                }
                next = rest.next();
            }
        }
    }
    Ok(())
}

async fn connect(
    shared: Rc<Shared>,
    index: usize,
    permit: OwnedSemaphorePermit,
) -> Option<Transport> {
    let identity = shared.fleet.identity(index, sas::expiry_from_now());
    let start = Instant::now();
    let result =
        session::connect(&shared.target, index, &identity, shared.keep_alive, shared.source).await;
    drop(permit);
    shared.tried.set(shared.tried.get() + 1);
    match result {
        Ok(stream) => {
            shared.connected.set(shared.connected.get() + 1);
            let nanoseconds = u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX);
            shared.latencies.borrow_mut().add(nanoseconds, 1);
            Some(stream)
        }
        Err(error) => {
            shared.errors.borrow_mut().add(error.kind(), 1);
            None
        }
    }
}

async fn hold(shared: Rc<Shared>, mut stream: Transport) {
    match keep_alive(&shared, &mut stream).await {
        Ok(()) => session::disconnect(stream).await,
        Err(reason) => {
            shared.lost.set(shared.lost.get() + 1);
            shared.errors.borrow_mut().add(format!("connection: {reason}"), 1);
        }
    }
}

/// Sends PINGREQ until the connection is released. Returns an error if the connection is lost.
async fn keep_alive(shared: &Shared, stream: &mut Transport) -> Result<(), String> {
    let mut released = shared.released.clone();
    let every = Duration::from_secs(shared.keep_alive.into()) / 2;
    let mut ping = interval_at(Instant::now() + every, every);
    // Only PINGRESP is expected, which has two bytes.
    let mut input = BytesMut::with_capacity(8);
    loop {
        tokio::select! {
            _ = released.wait_for(|released| *released) => return Ok(()),
            _ = ping.tick() => {
                session::send(stream, &Packet::PingReq).await.map_err(|error| io_kind(&error))?;
            }
            read = stream.read_buf(&mut input) => {
                let length = read.map_err(|error| io_kind(&error))?;
                if length == 0 {
                    return Err("closed by the broker".to_owned());
                }
                while let Some(packet) = mqtt::read(&mut input).map_err(|error| format!("mqtt: {error}"))? {
                    if packet != Packet::PingResp {
                        return Err("mqtt: unexpected packet".to_owned());
                    }
                    shared.pings.set(shared.pings.get() + 1);
                }
            }
        }
    }
}
