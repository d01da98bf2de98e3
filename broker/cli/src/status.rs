//! `ironhub status`: shows whether everything works.

use ironhub_api::replies::backups::BackupList;
use ironhub_api::replies::cluster::{ClusterStatus, NodeState};
use ironhub_api::replies::status::HubStatus;
use ironhub_client::ClientError;
use ironhub_client::cluster::admin_status;
use ironhub_domain::monitor::{Problem, Severity};
use ironhub_domain::version::ClusterVersion;

use super::cluster::{ReportArgs, SourceArgs};
use super::consumer_group::name_group;
use super::output::{
    escape, format_time, join_ids, note_missing_nodes, print_fields, print_json, println,
};
use super::{CommandError, table};

pub const EXAMPLES: &str = "\
Show the problems of the hub, its traffic, and the delay of each destination:
  ironhub status
  ironhub status --json | jq .problems

Exits with 1 if there is a critical problem. `ironhub console` also shows the last hour and day.";

pub async fn run(args: &ReportArgs) -> Result<(), CommandError> {
    let rest = args.source.connection.rest()?;
    let status = match rest.status().await {
        Err(error) => return Err(explain(error, &args.source).await),
        Ok(status) => status,
    };
    note_missing_nodes(&status.monitoring.missing_nodes);
    if args.json {
        print_json(&status)?
    } else {
        // Only owners may ask for the backups.
        print_status(&status, rest.backups().await.ok())?
    }
    match status.monitoring.problems.iter().find(|problem| problem.severity == Severity::Critical) {
        Some(problem) => Err(CommandError::Refused(escape(&problem.summary))),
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
fn diagnose(cluster: &ClusterStatus) -> Option<String> {
    let nodes = &cluster.nodes;
    let down = cluster.nodes_in(NodeState::Down);
    if 2 * down.len() >= nodes.len() && !down.is_empty() {
        return Some(format!(
            "the hub accepts no messages, because {} of {} nodes are not reachable. Check the network, start node {}, and \
             keep all data directories. `ironhub cluster status` shows the nodes",
            down.len(),
            nodes.len(),
            join_ids(&down, " or ")
        ));
    }
    (!cluster.is_ready()).then(|| {
        "the hub is starting, or has no leader yet. If this lasts, run `ironhub cluster status` and read the logs of the nodes".into()
    })
}

fn describe_backups(BackupList { latest, running }: BackupList) -> String {
    let latest = latest.map_or("none; run `ironhub backup create`".into(), |time| time.iso8601());
    if running.is_empty() { latest } else { format!("{latest} (one is running)") }
}

fn print_status(status: &HubStatus, backups: Option<BackupList>) -> Result<(), CommandError> {
    let problems = &status.monitoring.problems;
    if problems.is_empty() {
        println("No problems.")?;
    }
    for Problem { severity, summary, since, advice, .. } in problems {
        let [severity, summary, since, advice] =
            [severity.label(), summary, &since.iso8601(), advice].map(escape);
        println(&format!("{severity}: {summary} (since {since})\n  {advice}"))?;
    }
    let figures = &status.monitoring.figures;
    let devices = status.devices.as_ref();
    let cluster = &status.monitoring.cluster;
    let expiries =
        cluster.nodes.iter().filter_map(|node| node.resources.as_ref()?.certificate_expiry_time);
    let programs = cluster
        .nodes
        .iter()
        .filter_map(|node| node.status.version.as_ref()?.parse::<ClusterVersion>().ok());
    let upgrade = programs.max().filter(|newest| *newest > cluster.version);
    println("")?;
    print_fields(&[
        (
            "Connected",
            devices
                .map(|counts| format!("{} of {}", counts.connected, counts.total))
                .unwrap_or_default(),
        ),
        ("From devices", format!("{:.1}/s", figures.received)),
        ("To destinations", format!("{:.1}/s", figures.delivered)),
        ("To devices", format!("{:.1}/s", figures.sent)),
        ("Refused", format!("{:.1}/s", figures.refused)),
        ("Newest backup", backups.map(describe_backups).unwrap_or_default()),
        ("Certificate ends", format_time(expiries.min())),
        (
            "Upgrade",
            upgrade
                .map(|newest| format!("to {newest} needs `ironhub cluster finalize`"))
                .unwrap_or_default(),
        ),
    ])?;
    println("")?;
    let rows = status.destinations.iter().flatten().cloned().map(|destination| {
        let (waiting, delay) = match destination.partitions {
            0 if destination.health.is_none() && destination.waiting == 0 => {
                ("-".into(), "-".into())
            }
            _ => (destination.waiting.to_string(), format!("{:?}", destination.delay_seconds)),
        };
        let group =
            name_group(destination.consumer_group.as_deref().unwrap_or("-"), destination.protocol);
        vec![destination.name, destination.kind, group, waiting, delay]
    });
    table::print(&["DESTINATION", "TYPE", "CONSUMER GROUP", "WAITING", "DELAY (S)"], rows)
}
