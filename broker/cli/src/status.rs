//! `ironhub status`: shows whether everything works.

use clap::Args;
use serde_json::Value;

use super::connection::ConnectionArgs;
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
    pub connection: ConnectionArgs,
}

pub async fn run(args: &StatusArgs) -> Result<(), CommandError> {
    let status = args.connection.rest()?.status().await?;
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
