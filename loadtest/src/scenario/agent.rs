//! Generates load for a coordinator on another machine.
//!
//! An agent connects only to the hub in its own options, with its own credentials. A coordinator sends it neither
//! addresses nor commands.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, Semaphore, mpsc, watch};
use tokio::time::timeout;

use crate::channel::{self, Answer, Order, Reader, Role, Writer};
use crate::engine::{self, Event, Phase};
use crate::hub::{Hub, HubArgs};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Limits the open files that strangers can occupy.
const CONNECTIONS_MAX: usize = 32;

const EXAMPLES: &str = "\
Example, with the same secret in IRONHUB_LOADTEST_SECRET on all machines (`openssl rand -hex 16`):
  On 10.0.0.5 and 10.0.0.6, with the policy in IRONHUB_SERVICE_CONNECTION_STRING:
    ironhub-loadtest agent --listen 0.0.0.0:7600 --threads 4 --host hub.example.net --ca ca.pem
  On the coordinator:
    ironhub-loadtest run telemetry --create --devices 20000 --rate 100000 --agents 10.0.0.5,10.0.0.6

An agent accepts only coordinators that know the secret. It connects only to the hub in its own options, and
never runs commands.";

/// Generate load for `run --agents` on another machine
#[derive(Debug, Clone, clap::Args)]
#[command(after_long_help = EXAMPLES)]
pub struct AgentArgs {
    /// Address for coordinators. The address is printed to standard output
    #[arg(long, default_value = "127.0.0.1:7600", value_name = "ADDRESS")]
    listen: SocketAddr,
    /// Number of threads among which the devices are distributed
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    threads: u16,
    #[command(flatten)]
    hub: HubArgs,
}

struct Agent {
    args: AgentArgs,
    secret: String,
    /// Locked during a run.
    turn: Mutex<()>,
}

/// Runs until it is killed.
pub async fn run(args: AgentArgs) -> anyhow::Result<bool> {
    let secret = channel::read_secret()?;
    args.hub.access.fleet(0)?;
    let listener = TcpListener::bind(args.listen).await;
    let listener = listener.with_context(|| format!("cannot listen on {}", args.listen))?;
    println!("listening on {}", listener.local_addr()?);
    let agent = Arc::new(Agent { args, secret, turn: Mutex::default() });
    let connections = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let permit = connections.clone().acquire_owned().await?;
        let Ok((stream, peer)) = listener.accept().await else {
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let agent = agent.clone();
        tokio::spawn(async move {
            match agent.serve(stream).await {
                Ok(()) => eprintln!("{peer}: run finished"),
                Err(error) => eprintln!("{peer}: {error:#}"),
            }
            drop(permit);
        });
    }
}

impl Agent {
    async fn serve(&self, stream: TcpStream) -> anyhow::Result<()> {
        let opening = timeout(HANDSHAKE_TIMEOUT, channel::open(stream, &self.secret, Role::Agent));
        let (mut reader, mut writer) = opening.await.context("no handshake")??;
        let result = self.run_job(&mut reader, &mut writer).await;
        if let Err(error) = &result {
            let _ = writer.send(&Answer::Event(Event::Failed(format!("{error:#}")))).await;
        }
        // Closing with unread pings would reset the connection, and the last answers could be lost.
        drop(writer);
        while reader.receive::<Order>().await.is_ok() {}
        result
    }

    async fn run_job(&self, reader: &mut Reader, writer: &mut Writer) -> anyhow::Result<()> {
        let turn = timeout(HANDSHAKE_TIMEOUT, self.turn.lock()).await;
        let _turn = turn.ok().context("busy with another run")?;
        let threads = self.args.threads.into();
        let version = env!("CARGO_PKG_VERSION").to_owned();
        let hosts = self.args.hub.access.host.join(",");
        writer.send(&Answer::Hello { version, threads, hosts }).await?;
        let Order::Prepare(job) = reader.receive().await? else { bail!("expected a job") };
        job.plan.check()?;
        ensure!(job.threads == threads && job.first_share < job.shares, "invalid shares");
        let (control, phase) = watch::channel(Phase::Connect);
        let (sender, mut events) = mpsc::unbounded_channel();
        engine::start(&job, Hub::new(&self.args.hub, &job.plan, job.create)?, &phase, &sender)?;
        drop(sender);
        loop {
            tokio::select! {
                event = events.recv() => match event {
                    Some(event) => writer.send(&Answer::Event(event)).await?,
                    None => return Ok(()),
                },
                order = reader.receive() => match order? {
                    Order::Ping => writer.send(&Answer::Pong).await?,
                    Order::Start(delay) => _ = control.send(Phase::Run(Instant::now() + delay)),
                    Order::Stop => _ = control.send(Phase::Stop),
                    Order::Prepare(_) => bail!("expected one job"),
                },
            }
        }
    }
}
