//! Sends the same telemetry to a hub and to another broker in turn, and prints the ratios.

use std::path::PathBuf;

use anyhow::ensure;

use self::peer::{Peer, PeerKind};
use super::render::OutputArgs;
use super::run::LoadArgs;
use crate::coordinator::{self, Setup};
use crate::plan::{Auth, Plan, Protocol, name_of};
use crate::report::row;
use crate::results::{Comparison, Ratio, Results, Run, number};
use crate::scenario::wait_for_interrupt;

mod peer;

const EXAMPLES: &str = "\
Examples, with a hub on this machine:
  sudo apt install mosquitto rabbitmq-server
  ironhub-loadtest compare mosquitto --data-dir DIR --create --pid PID
  ironhub-loadtest compare rabbitmq --data-dir DIR --pid PID --rate 2000 --html rabbitmq.html

Each round starts a new broker on free ports of the loopback interface, with its files in a temporary directory.
A broker that runs as a system service is not used and not changed. Devices do not authenticate with the broker.
mosquitto supports the protocols mqtt (default) and mqtt-tcp, and RabbitMQ the protocol amqp.";

/// Compare telemetry with an installed mosquitto or RabbitMQ
#[derive(Debug, Clone, clap::Args)]
#[command(after_long_help = EXAMPLES)]
pub struct CompareArgs {
    /// The other broker
    peer: PeerKind,
    /// Number of measurements of each broker
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=100))]
    rounds: u16,
    /// Program of the other broker [default: that of the Debian package]
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Directory in which the other broker stores its data; use the file system of the hub [default: /var/tmp]
    #[arg(long, value_name = "DIR", default_value = "/var/tmp", hide_default_value = true)]
    peer_dir: PathBuf,
    #[command(flatten)]
    load: LoadArgs,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    setup: Setup,
}

/// Returns true if there were no errors.
pub async fn run(mut args: CompareArgs) -> anyhow::Result<bool> {
    let name = name_of(args.peer);
    let protocols = args.peer.protocols();
    let protocol = *args.load.protocol.get_or_insert(protocols[0]);
    ensure!(
        protocols.contains(&protocol),
        "--protocol must be {} for {name}",
        name_of(protocols[0])
    );
    ensure!(
        args.setup.agents.is_empty(),
        "--agents cannot reach a broker on the loopback interface"
    );
    args.output.check()?;
    let plan = args.load.scenario_file(&["telemetry".to_owned()])?.plan()?;
    ensure!(
        plan.loads[0].auth == Auth::Sas,
        "--auth must be sas, because {name} does not authenticate"
    );
    let program = args.peer.find_program(args.program.take())?;
    let mut results = Results::default();
    for round in 1..=args.rounds {
        let hub_plan = Plan { name: format!("Ironhub {round}"), ..plan.clone() };
        let run = coordinator::measure(&args.setup, &hub_plan, &[]).await?;
        args.setup.create = false;
        if !args.output.add(&mut results, run)? {
            break;
        }
        let is_plain = protocol == Protocol::MqttTcp;
        let peer = tokio::select! {
            peer = Peer::start(args.peer, &program, &args.peer_dir, is_plain) => peer?,
            () = wait_for_interrupt() => break,
        };
        let peer_plan = Plan { name: format!("{name} {round}"), ..plan.clone() };
        let run = coordinator::measure(&peer.setup(&args.setup), &peer_plan, &[]).await?;
        if !args.output.add(&mut results, run)? {
            break;
        }
    }
    let note = args.peer.note().to_owned();
    let comparison = Comparison { peer: name, note, ratios: ratios(&results.runs) };
    if !args.output.json {
        print!("{}", text(&comparison, &results.runs));
    }
    results.comparison = Some(comparison);
    args.output.finish(&results)
}

/// `runs` alternate between the hub and the peer. Incomplete rounds are ignored.
fn ratios(runs: &[Run]) -> Vec<Ratio> {
    type Figure = fn(&Run) -> Option<f64>;
    let figures: [(&str, Figure); 5] = [
        ("messages/s", |run| Some(run.loads[0].per_second)),
        ("CPU-s/million", |run| run.hub.as_ref()?.cpu_seconds_per_million),
        ("p50 ms", |run| Some(run.loads[0].latency_ms.as_ref()?.p50)),
        ("p99 ms", |run| Some(run.loads[0].latency_ms.as_ref()?.p99)),
        ("memory MiB", |run| Some(run.hub.as_ref()?.rss_peak as f64 / f64::from(1 << 20))),
    ];
    let rounds = runs.chunks_exact(2).filter(|round| !round[1].interrupted);
    let ratios = figures.into_iter().filter_map(|(name, figure)| {
        let [hub, peer] =
            [0, 1].map(|side| median(rounds.clone().map(|round| figure(&round[side]))));
        let (hub, peer) = hub.zip(peer)?;
        Some(Ratio { name: name.to_owned(), hub, peer, ratio: (peer > 0.0).then(|| hub / peer) })
    });
    ratios.collect()
}

/// Returns `None` if a value is missing.
pub fn median(values: impl Iterator<Item = Option<f64>>) -> Option<f64> {
    let mut values = values.collect::<Option<Vec<_>>>()?;
    values.sort_by(f64::total_cmp);
    Some((values.get(values.len() / 2)? + values[(values.len() - 1) / 2]) / 2.0)
}

fn text(comparison: &Comparison, runs: &[Run]) -> String {
    let mut out = format!("medians of {} rounds\n", runs.len() / 2);
    row(&mut out, "", &format!("{:>12}{:>12}{:>10}", "Ironhub", comparison.peer, "ratio"));
    for Ratio { name, hub, peer, ratio } in &comparison.ratios {
        let ratio = ratio.map_or("-".to_owned(), number);
        row(&mut out, name, &format!("{:>12}{:>12}{ratio:>10}", number(*hub), number(*peer)));
    }
    row(&mut out, "note", &comparison.note);
    let limited = runs.iter().filter(|run| run.generator.limited).count();
    let failed = runs.iter().filter(|run| !run.is_success()).count();
    if limited + failed > 0 {
        let text = format!(
            "The generator limited {limited} of {} runs, and {failed} had errors.",
            runs.len()
        );
        row(&mut out, "WARNING", &text);
    }
    out
}
