//! The coordinator's side of the connection to an agent.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use tokio::net::TcpStream;
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::watch;
use tokio::time::{interval, sleep, timeout};

use crate::channel::{self, Answer, DEFAULT_PORT, Order, Reader, Role, SECRET_VARIABLE, Writer};
use crate::engine::{Event, Job, Phase};
use crate::target;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const PROBE_INTERVAL: Duration = Duration::from_secs(3);
const PING_INTERVAL: Duration = Duration::from_secs(1);

pub struct RemoteAgent {
    address: String,
    pub threads: usize,
    /// The addresses of the hub to which the agent connects.
    pub hosts: String,
    reader: Reader,
    writer: Writer,
}

impl RemoteAgent {
    /// Returns when the agent listens, or at the deadline. It keeps no connection, because an agent does not wait long for its job.
    pub async fn wait(address: &str, deadline: Instant) {
        let probe =
            async || anyhow::Ok(TcpStream::connect(target::resolve(address, DEFAULT_PORT)?).await?);
        while Instant::now() < deadline
            && !matches!(timeout(CONNECT_TIMEOUT, probe()).await, Ok(Ok(_)))
        {
            eprintln!("waiting for agent {address}");
            sleep(PROBE_INTERVAL).await;
        }
    }

    pub async fn connect(address: &str, secret: &str) -> anyhow::Result<Self> {
        let connecting = async {
            let stream = TcpStream::connect(target::resolve(address, DEFAULT_PORT)?).await;
            let stream = stream.context("cannot connect; check its --listen")?;
            let (mut reader, writer) = channel::open(stream, secret, Role::Coordinator).await?;
            let answer = reader.receive().await;
            match answer
                .with_context(|| format!("refused; check that {SECRET_VARIABLE} is the same"))?
            {
                Answer::Hello { version, threads, hosts } => {
                    let own = env!("CARGO_PKG_VERSION");
                    ensure!(version == own, "its version {version} must be {own}");
                    Ok(Self { address: address.to_owned(), threads, hosts, reader, writer })
                }
                Answer::Event(Event::Failed(error)) => bail!(error),
                Answer::Event(_) | Answer::Pong => bail!("unexpected answer"),
            }
        };
        let agent = timeout(CONNECT_TIMEOUT, connecting).await.context("no answer").flatten();
        agent.with_context(|| format!("agent {address}"))
    }

    /// Behaves like [`crate::engine::start`]. The loss of the agent is [`Event::Failed`].
    pub fn start(
        mut self,
        job: Job,
        phase: watch::Receiver<Phase>,
        events: UnboundedSender<Event>,
    ) {
        tokio::spawn(async move {
            if let Err(error) = self.relay(job, phase, &events).await {
                let _ = events.send(Event::Failed(format!("agent {}: {error:#}", self.address)));
            }
        });
    }

    async fn relay(
        &mut self,
        job: Job,
        mut phase: watch::Receiver<Phase>,
        events: &UnboundedSender<Event>,
    ) -> anyhow::Result<()> {
        self.writer.send(&Order::Prepare(job)).await?;
        let mut pings = interval(PING_INTERVAL);
        let mut ping_sent = None;
        let mut round_trip = None::<Duration>;
        let mut running = self.threads;
        while running > 0 {
            tokio::select! {
                _ = pings.tick(), if ping_sent.is_none() => {
                    ping_sent = Some(Instant::now());
                    self.writer.send(&Order::Ping).await?;
                }
                changed = phase.changed() => {
                    changed?;
                    let order = match *phase.borrow() {
                        // A delay instead of a time, because the clocks of the machines may differ.
                        Phase::Run(epoch) => {
                            let arrival = Instant::now() + round_trip.unwrap_or_default() / 2;
                            Order::Start(epoch.saturating_duration_since(arrival))
                        }
                        Phase::Connect | Phase::Stop => Order::Stop,
                    };
                    self.writer.send(&order).await?;
                }
                answer = self.reader.receive() => {
                    match answer? {
                        Answer::Event(Event::Failed(error)) => bail!(error),
                        Answer::Event(event) => {
                            running -= usize::from(matches!(event, Event::Done));
                            let _ = events.send(event);
                        }
                        Answer::Pong => {
                            let time = ping_sent.take().map(|sent| sent.elapsed());
                            round_trip = round_trip.into_iter().chain(time).min();
                        }
                        Answer::Hello { .. } => bail!("unexpected answer"),
                    }
                }
            }
        }
        Ok(())
    }
}
