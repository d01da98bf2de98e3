//! Receives events from the Event Hubs-compatible endpoint (service-protocols.md 4).
//!
//! If the plan sends telemetry, consumers count only these events, and measure the time from when a message was due
//! until it arrives. Otherwise they read the stored events from the beginning.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use fe2o3_amqp::Receiver;
use fe2o3_amqp::link::receiver::CreditMode;
use fe2o3_amqp::session::SessionHandle;
use fe2o3_amqp::types::messaging::{Body, Source};
use fe2o3_amqp::types::primitives::{Symbol, Value};
use futures_util::future::try_join_all;
use serde_amqp::described::Described;
use serde_amqp::descriptor::Descriptor;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::amqp::{self, Client};
use super::message::Stamp;
use super::recorder::Outcome;
use super::{SECOND, Worker};
use crate::plan::Scenario;

const FILTER: &str = "apache.org:selector-filter:string";
/// The default prefetch count of the Event Hubs SDKs.
const CREDIT: u32 = 300;
/// The shortest time between two attempts to connect.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(500);
/// The library attaches the receivers of a session one after the other, and each waits for the leader of its partition.
const SESSIONS_MAX: usize = 8;
/// Time between checks for new partitions.
const DISCOVER_INTERVAL: Duration = Duration::from_secs(5);

/// A connection that reads the partitions of a share.
struct Consumer {
    worker: Rc<Worker>,
    load: usize,
    /// Its position among the consumers of the load.
    number: usize,
    /// Each partition, with the sequence number of its last received event.
    positions: Vec<(usize, Cell<i64>)>,
}

struct Links {
    client: Client,
    /// The name of the event hub.
    name: String,
    sessions: Vec<SessionHandle<()>>,
    /// In the order of [`Consumer::positions`].
    receivers: Vec<Receiver>,
}

/// Starts the consumers of a load. Returns the number of their receivers.
pub async fn start(
    worker: &Rc<Worker>,
    load: usize,
    tasks: &mut JoinSet<()>,
) -> anyhow::Result<usize> {
    let mut consumer = Consumer { worker: worker.clone(), load, number: 0, positions: Vec::new() };
    let positions = timeout(worker.timeout(), consumer.find_positions()).await;
    let positions = positions.context("no answer in time")??;
    let count = worker.job.plan.loads[load].devices;
    for number in 0..count {
        consumer = Consumer { worker: worker.clone(), load, number, positions: positions.clone() };
        let links = consumer.attach().await?;
        tasks.spawn_local(consumer.run(links));
    }
    Ok(count * positions.len())
}

impl Consumer {
    /// Returns the connection and the name of the event hub.
    async fn open(&self) -> anyhow::Result<(Client, String)> {
        let Worker { hub, job, .. } = &*self.worker;
        let (name, audience, token) =
            hub.events_login(job.plan.loads[self.load].endpoint.as_deref())?;
        let target = hub.target(job.plan.loads[self.load].protocol);
        let mut client = Client::open(&target, rand::random::<u16>().into(), hub.name()).await?;
        client.put_token(&audience, &token).await?;
        Ok((client, name))
    }

    /// The partitions of this share.
    async fn list_partitions(&self, client: &mut Client, name: &str) -> anyhow::Result<Vec<usize>> {
        let read = [("operation", "READ"), ("name", name), ("type", "com.microsoft:eventhub")];
        let answer = client.request("$management", &read, "").await?;
        let Some(Value::Int(count)) = amqp::member(&answer, "partition_count") else {
            bail!("the hub did not report its partitions");
        };
        Ok((self.worker.share..usize::try_from(*count)?).step_by(self.worker.job.shares).collect())
    }

    async fn wait_for_new_partitions(
        &self,
        client: &mut Client,
        name: &str,
    ) -> anyhow::Result<Vec<usize>> {
        loop {
            sleep(DISCOVER_INTERVAL).await;
            // This also finds a node that has vanished without closing the connection.
            let answer =
                tokio::time::timeout(self.worker.timeout(), self.list_partitions(client, name))
                    .await;
            let mut partitions = answer.context("no answer in time")??;
            if partitions.len() > self.positions.len() {
                return Ok(partitions.split_off(self.positions.len()));
            }
        }
    }

    async fn find_positions(&self) -> anyhow::Result<Vec<(usize, Cell<i64>)>> {
        let job = &self.worker.job;
        let (mut client, name) = self.open().await?;
        let mut positions = Vec::new();
        for partition in self.list_partitions(&mut client, &name).await? {
            let id = partition.to_string();
            let read = [
                ("operation", "READ"),
                ("name", &name),
                ("type", "com.microsoft:partition"),
                ("partition", &id),
            ];
            let answer = client.request("$management", &read, "").await?;
            let Some(Value::Long(last)) = amqp::member(&answer, "last_enqueued_sequence_number")
            else {
                bail!("the hub did not report the end of partition {id}");
            };
            let position = if job.plan.has(Scenario::Telemetry) { *last } else { -1 };
            positions.push((partition, Cell::new(position)));
        }
        Ok(positions)
    }

    async fn attach(&self) -> anyhow::Result<Links> {
        let attaching = async {
            let (mut client, name) = self.open().await?;
            let parts = self.positions.chunks(self.positions.len().div_ceil(SESSIONS_MAX).max(1));
            let mut sessions = Vec::new();
            for _ in 0..parts.len() {
                sessions.push(client.begin_session().await?);
            }
            let parts = sessions.iter_mut().zip(parts);
            let parts =
                parts.map(|(session, positions)| self.attach_receivers(session, &name, positions));
            let receivers = try_join_all(parts).await?.into_iter().flatten().collect();
            Ok(Links { client, name, sessions, receivers })
        };
        timeout(self.worker.timeout(), attaching)
            .await
            .ok()
            .context("connect: no answer in time")?
    }

    async fn attach_receivers(
        &self,
        session: &mut SessionHandle<()>,
        name: &str,
        positions: &[(usize, Cell<i64>)],
    ) -> anyhow::Result<Vec<Receiver>> {
        let group = self.worker.job.plan.loads[self.load].group.as_deref().unwrap_or("$Default");
        let mut receivers = Vec::new();
        for (partition, position) in positions {
            let selector = format!("amqp.annotation.x-opt-sequence-number > '{}'", position.get());
            let descriptor = Descriptor::Name(Symbol::from(FILTER));
            let filter = Described { descriptor, value: Value::String(selector) };
            let source = Source::builder()
                .address(format!("{name}/ConsumerGroups/{group}/Partitions/{partition}"))
                .add_to_filter(FILTER, filter);
            let receiver = Receiver::builder()
                .name(format!("partition-{partition}"))
                .source(source.build())
                .credit_mode(CreditMode::Auto(CREDIT));
            receivers.push(receiver.attach(session).await?);
        }
        Ok(receivers)
    }

    async fn run(mut self, links: Links) {
        // Stored events must not be read before the measurement.
        let plan = &self.worker.job.plan;
        let start = if plan.has(Scenario::Telemetry) { 0 } else { u64::from(plan.warmup) * SECOND };
        while self.worker.now() <= start {
            sleep(Duration::from_millis(1)).await;
        }
        let mut links = Ok(links);
        loop {
            let attempted = Instant::now();
            let result = async {
                let Links { mut client, name, sessions: _sessions, receivers } = links?;
                let receivers = receivers.into_iter().zip(&self.positions);
                let all = receivers.map(|(receiver, (_, position))| self.read(receiver, position));
                let ended = tokio::select! {
                    Err(error) = try_join_all(all) => Err(error),
                    new = self.wait_for_new_partitions(&mut client, &name) => new,
                };
                ended.context("connection")
            };
            match result.await {
                Ok(new) => self
                    .positions
                    .extend(new.into_iter().map(|partition| (partition, Cell::new(-1)))),
                Err(error) => {
                    self.worker.count_error(self.load, &error);
                    sleep_until(attempted + RECONNECT_INTERVAL).await;
                }
            }
            links = self.attach().await;
        }
    }

    async fn read(&self, mut receiver: Receiver, position: &Cell<i64>) -> anyhow::Result<()> {
        let worker = &self.worker;
        let counts_all = !worker.job.plan.has(Scenario::Telemetry);
        loop {
            let (delivery, event) = receiver.recv::<Body<Value>>().await?.into_parts();
            if let Some(Value::Long(number)) = amqp::annotation(&event, "x-opt-sequence-number") {
                position.set(*number);
            }
            let stamp = Stamp::read(amqp::body(&event), worker.job.id);
            if stamp.is_some() || counts_all {
                let mut recorder = worker.recorder.borrow_mut();
                recorder.record(
                    self.load,
                    stamp.map(|stamp| stamp.due),
                    worker.now(),
                    Outcome::Success,
                );
                if let Some(stamp) = stamp {
                    recorder
                        .tally(self.load)
                        .received
                        .entry(self.number)
                        .or_default()
                        .insert(stamp.number);
                }
            }
            // The events are settled, but the library grants credit only for accepted ones.
            receiver.accept(delivery).await?;
        }
    }
}
