//! `ironhub status`: shows whether everything works.

use clap::Args;
use ironhub_client::ClientError;
use ironhub_client::cluster::admin_status;
use serde_json::Value;

use super::cluster::SourceArgs;
use super::device_log::{list, note_missing_nodes};
use super::output::{escape, print_fields, print_json, println, text};
use super::{CommandError, table};

const EXAMPLES: &str = "\
Show the problems of the hub, its traffic, and the delay of each destination:
  ironhub status
  ironhub status --json | jq .problems

Exits with 1 if there is a critical problem. `ironhub console` also shows the last hour and day.";

#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct StatusArgs {
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub source: SourceArgs,
}

pub async fn run(args: &StatusArgs) -> Result<(), CommandError> {
    let status = match args.source.connection.rest()?.status().await {
        Err(error) => return Err(explain(error, &args.source).await),
        Ok(status) => status,
    };
    note_missing_nodes(&status);
    if args.json {
        print_json(&status)?
    } else {
        print_status(&status)?
    }
    match list(&status, "problems").iter().find(|it| it["severity"] == "critical") {
        Some(problem) => Err(CommandError::Refused(escape(&text(&problem["summary"])))),
        None => Ok(()),
    }
}

/// Nodes without a majority close their ports for clients, but their admin listeners still answer.
async fn explain(error: ClientError, source: &SourceArgs) -> CommandError {
    let is_refused =
        matches!(error, ClientError::Refused { status: ..500, .. } | ClientError::OtherHub { .. });
    let admin =
        source.connection.admin(source.admin.as_deref()).ok().flatten().filter(|_| !is_refused);
    let cluster = match admin {
        Some(address) => admin_status(&address).await.ok(),
        None => None,
    };
    cluster.as_ref().and_then(diagnose).map_or(error.into(), CommandError::Refused)
}

/// `pages/outage.js` of the console has the same advice.
fn diagnose(cluster: &Value) -> Option<String> {
    let nodes = list(cluster, "nodes");
    let down = nodes.iter().filter(|node| node["state"] == "down");
    let down: Vec<String> = down.map(|node| node["id"].to_string()).collect();
    if 2 * down.len() >= nodes.len() && !down.is_empty() {
        return Some(format!(
            "the hub accepts no messages, because {} of {} nodes are not reachable. Check the network, start node {}, and \
             keep all data directories. `ironhub cluster status` shows the nodes",
            down.len(),
            nodes.len(),
            down.join(" or ")
        ));
    }
    (cluster["hub"] != "ready").then(|| {
        "the hub is starting, or has no leader yet. If this lasts, run `ironhub cluster status` and read the logs of the nodes".into()
    })
}

fn print_status(status: &Value) -> Result<(), CommandError> {
    let problems = list(status, "problems");
    if problems.is_empty() {
        println("No problems.")?;
    }
    for problem in problems {
        let [severity, summary, since, advice] =
            ["severity", "summary", "since", "advice"].map(|name| escape(&text(&problem[name])));
        println(&format!("{severity}: {summary} (since {since})\n  {advice}"))?;
    }
    let rate =
        |name: &str| format!("{:.1}/s", status["figures"][name].as_f64().unwrap_or_default());
    let devices = status["devices"].as_object();
    println("")?;
    print_fields(&[
        (
            "Connected",
            devices.map(|it| format!("{} of {}", it["connected"], it["total"])).unwrap_or_default(),
        ),
        ("From devices", rate("received")),
        ("To destinations", rate("delivered")),
        ("To devices", rate("sent")),
        ("Refused", rate("refused")),
    ])?;
    println("")?;
    let rows = list(status, "destinations").iter().map(|it| {
        let is_known = it["partitions"] != 0;
        let number = |name: &str| if is_known { it[name].to_string() } else { "-".into() };
        let group = it["consumerGroup"].as_str().unwrap_or("-").to_owned();
        vec![text(&it["name"]), text(&it["type"]), group, number("waiting"), number("delaySeconds")]
    });
    table::print(&["DESTINATION", "TYPE", "CONSUMER GROUP", "WAITING", "DELAY (S)"], rows)
}
