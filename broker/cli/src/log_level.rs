//! `ironhub log-level`: shows and changes the filter of the log on all nodes.

use std::time::Duration;

use clap::Args;
use ironhub_api::replies::diagnostics::LogLevels;
use ironhub_domain::time::UnixMs;

use super::connection::ConnectionArgs;
use super::duration::parse_lifetime;
use super::output::{escape, note_missing_nodes, print_json};
use super::{CommandError, table};

const EXAMPLES: &str = "\
Show the log level of each node:
  ironhub log-level

Log details for 15 minutes, or only those of MQTT for an hour:
  ironhub log-level debug
  ironhub log-level ironhub::frontends::mqtt=debug --for 1h

Return to the level with which each node started (IRONHUB_LOG):
  ironhub log-level --reset

To find out why a device fails, `ironhub device log ID` is quicker.";

#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct LogLevelArgs {
    /// New level: error, warn, info, debug or trace; or a list such as info,ironhub::frontends=debug
    #[arg(value_name = "FILTER")]
    pub filter: Option<String>,
    /// Time after which the level of the start returns, such as 30s or 2h
    #[arg(long = "for", value_name = "DURATION", default_value = "15m", requires = "filter", value_parser = parse_lifetime)]
    pub duration: Duration,
    /// Keep the new level until the node stops
    #[arg(long, requires = "filter", conflicts_with = "duration")]
    pub keep: bool,
    /// Return to the level with which each node started
    #[arg(long, conflicts_with = "filter")]
    pub reset: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// Runs the command. Nodes that do not answer keep their level, and make a change fail.
pub async fn run(args: &LogLevelArgs) -> Result<(), CommandError> {
    let rest = args.connection.rest()?;
    let seconds = if args.keep { 0 } else { args.duration.as_secs() };
    let levels = match &args.filter {
        Some(filter) => rest.set_log_level(filter, seconds).await?,
        None if args.reset => rest.reset_log_level().await?,
        None => rest.log_level().await?,
    };
    note_missing_nodes(&levels.missing_nodes);
    if args.json {
        print_json(&levels)?;
    } else {
        print_table(&levels)?;
    }
    if (args.filter.is_some() || args.reset) && !levels.missing_nodes.is_empty() {
        let why = "the level has changed only on the nodes that answered; repeat the command when all are running";
        return Err(CommandError::Refused(why.into()));
    }
    Ok(())
}

fn print_table(levels: &LogLevels) -> Result<(), CommandError> {
    let rows = levels.nodes.iter().map(|level| {
        let until = level.until.map_or("-".into(), UnixMs::iso8601);
        vec![level.node.to_string(), escape(&level.filter), until]
    });
    table::print(&["NODE", "LEVEL", "UNTIL"], rows)
}
