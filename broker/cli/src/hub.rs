//! `ironhub hub show|set|apply`: shows and changes the settings of the hub.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use ironhub_domain::hub_settings::{SETTINGS, flatten, is_node_setting, value_text};
use serde_json::{Map, Value};

use super::confirmation::{Confirmation, hub as effects};
use super::connection::{ConnectionArgs, HubConnection};
use super::output::{print_json, println};
use super::{CommandError, hint, table};

const EXAMPLES: &str = "\
Keep events for three days:
  ironhub hub set events.retention_hours=3d

Restore the default value:
  ironhub hub set events.retention_hours=default";

const APPLY_EXAMPLES: &str = "\
The file can be the configuration file of a node. Its keys for the node are skipped, and settings that
it does not contain keep their value.";

/// The key of the consumer groups. They are in the same file, but are not settings.
const CONSUMER_GROUPS: &str = "events.consumer_groups";

/// Subcommands of `hub`. All commands need a policy with all permissions, such as iothubowner.
#[derive(Clone, Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum HubCommand {
    /// Show the settings of the hub
    Show(ShowArgs),
    /// Change settings for all nodes, without a restart
    #[command(after_help = keys())]
    Set(SetArgs),
    /// Change the settings to those in a TOML file
    #[command(after_help = APPLY_EXAMPLES)]
    Apply(ApplyArgs),
}

#[derive(Clone, Debug, Args)]
pub struct ShowArgs {
    /// Print a JSON object with the structure of the configuration file
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

#[derive(Clone, Debug, Args)]
pub struct SetArgs {
    /// Settings, such as c2d.max_delivery_count=20. Separate the elements of a list with commas
    #[arg(value_name = "KEY=VALUE", required = true, value_parser = parse_assignment)]
    pub settings: Vec<(String, String)>,
    #[command(flatten)]
    pub connection: ConnectionArgs,
    #[command(flatten)]
    pub confirmation: Confirmation,
}

#[derive(Clone, Debug, Args)]
pub struct ApplyArgs {
    /// TOML file with settings
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    #[command(flatten)]
    pub connection: ConnectionArgs,
    #[command(flatten)]
    pub confirmation: Confirmation,
}

pub async fn run(command: &HubCommand) -> Result<(), CommandError> {
    match command {
        HubCommand::Show(args) => show(args).await,
        HubCommand::Set(args) => {
            let settings = args.settings.iter().cloned();
            let changes = settings.map(|(key, value)| (key, value.into())).collect();
            change(&HubConnection::find(&args.connection)?, changes, args.confirmation).await
        }
        HubCommand::Apply(args) => apply(args).await,
    }
}

async fn show(args: &ShowArgs) -> Result<(), CommandError> {
    let settings = args.connection.rest()?.settings().await?;
    if args.json {
        return print_json(&settings);
    }
    let rows = values(&settings).into_iter().map(|(key, value)| vec![key, value]);
    table::print(&["SETTING", "VALUE"], rows)
}

async fn apply(args: &ApplyArgs) -> Result<(), CommandError> {
    let text = std::fs::read_to_string(&args.file).map_err(|error| invalid_file(args, error))?;
    let file: Map<String, Value> =
        toml::from_str(&text).map_err(|error| invalid_file(args, error))?;
    let mut changes = Map::new();
    let mut groups = Vec::new();
    let mut skipped = Vec::new();
    for (key, value) in flatten(&file) {
        if key == CONSUMER_GROUPS {
            let names =
                value.as_array().and_then(|names| names.iter().map(Value::as_str).collect());
            groups = names
                .ok_or_else(|| invalid_file(args, format!("{key}: must be a list of names")))?;
        } else if is_node_setting(&key) {
            skipped.push(key);
        } else {
            changes.insert(key, value.clone());
        }
    }
    if !skipped.is_empty() {
        hint(&format!("skipped settings of the node: {}", skipped.join(", ")));
    }
    let hub = HubConnection::find(&args.connection)?;
    change(&hub, changes, args.confirmation).await?;
    for group in groups {
        hub.rest().put_consumer_group(group).await?;
    }
    Ok(())
}

fn invalid_file(args: &ApplyArgs, error: impl std::fmt::Display) -> CommandError {
    CommandError::Usage(format!("{}: {error}", args.file.display()))
}

/// Changes the settings and prints the values that differ.
async fn change(
    hub: &HubConnection,
    changes: Map<String, Value>,
    confirmation: Confirmation,
) -> Result<(), CommandError> {
    let rest = hub.rest();
    let settings = rest.settings().await?;
    let changes = Value::from(changes);
    confirmation.ask(effects::change_settings(&rest, &settings, &changes)).await?;
    let before = values(&settings);
    let after = values(&rest.change_settings(&changes).await?);
    let changed: Vec<_> = after.iter().filter(|setting| !before.contains(setting)).collect();
    for (key, value) in &changed {
        println(&format!("{key}={value}"))?;
    }
    if changed.is_empty() {
        hint("No setting has changed.");
    }
    Ok(())
}

/// All settings and their values, in the order of the documentation. Unknown ones of a newer hub are at the end.
fn values(settings: &Value) -> Vec<(String, String)> {
    let empty = Map::new();
    let found = flatten(settings.as_object().unwrap_or(&empty));
    let mut values: Vec<_> =
        found.into_iter().map(|(key, value)| (key, value_text(value))).collect();
    values.sort_by_key(|(key, _)| {
        SETTINGS.iter().position(|setting| setting.key == key).unwrap_or(usize::MAX)
    });
    values
}

fn parse_assignment(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.trim().into(), value.trim().into())),
        _ => Err("must be KEY=VALUE".to_owned()),
    }
}

/// The list of all settings that can be changed.
fn keys() -> String {
    let mut text = "Settings:\n".to_owned();
    for setting in SETTINGS.iter().filter(|setting| !setting.is_fixed) {
        let key = setting.key;
        let purpose = setting.purpose;
        let values = setting.rule.describe();
        text.push_str(&format!("  {key}\n      {purpose}; must be {values}\n"));
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_are_listed_in_the_order_of_the_documentation() {
        let settings = json!({"zone": "a", "events": {"retention_hours": 24}, "hostname": "h", "hub": {"partitions": 4}});
        let values: Vec<String> =
            values(&settings).into_iter().map(|(key, value)| format!("{key}={value}")).collect();
        assert_eq!(
            values,
            ["hostname=h", "hub.partitions=4", "events.retention_hours=24", "zone=a"]
        );
    }

    #[test]
    fn an_assignment_has_a_key() {
        assert_eq!(parse_assignment("a.b=c=d"), Ok(("a.b".into(), "c=d".into())));
        assert_eq!(parse_assignment("a.b="), Ok(("a.b".into(), String::new())));
        assert!(parse_assignment("a.b").is_err() && parse_assignment("=1").is_err());
    }

    #[test]
    fn help_lists_every_setting_that_can_be_changed() {
        let help = keys();
        for setting in SETTINGS {
            assert_eq!(help.contains(&format!("  {}\n", setting.key)), !setting.is_fixed);
        }
    }
}
