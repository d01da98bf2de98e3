//! `ironhub configuration list|show|create|update|delete|metrics`: the commands of version 0.1 for rollouts. `ironhub rollout` shares
//! those that change them.

use std::path::{Path, PathBuf};

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use ironhub_domain::configuration::ConfigurationView;
use ironhub_domain::configuration::view::{APPLIED_COUNT, TARGETED_COUNT};
use serde_json::{Map, Value, json};

use super::condition_argument::parse_condition;
use super::confirmation::{Confirmation, configurations};
use super::connection::ConnectionArgs;
use super::duration::parse_seconds;
use super::json_argument::parse_json_object;
use super::output::{print_json, println};
use super::resource::{ListArgs, Listing};
use super::{CommandError, blob_file, hint, table};

const EXAMPLES: &str = "\
Set desired properties on all devices on the third floor, and keep them set:
  ironhub configuration create chill --where 'tags.floor = 3' --desired '{\"chiller\":{\"t\":66}}'

Show the progress:
  ironhub configuration metrics chill";

#[derive(Clone, Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum ConfigurationCommand {
    /// List configurations with the number of targeted and applied twins
    #[command(after_help = LIST_EXAMPLES)]
    List(ListArgs),
    /// Show a configuration as JSON
    #[command(after_help = SHOW_EXAMPLES)]
    Show(ShowArgs),
    /// Create a configuration
    #[command(after_help = CREATE_EXAMPLES)]
    Create(PutArgs),
    /// Update a configuration; options that are not given remain unchanged
    #[command(after_help = UPDATE_EXAMPLES)]
    Update(UpdateArgs),
    /// Delete a configuration and remove its values from all twins
    #[command(after_help = DELETE_EXAMPLES)]
    Delete(DeleteArgs),
    /// Show the metrics of a configuration
    #[command(after_help = METRICS_EXAMPLES)]
    Metrics(MetricsArgs),
}

const LIST_EXAMPLES: &str = "\
Print a table or JSON. In a pipe, columns are separated by tabs and there is no heading:
  ironhub configuration list
  ironhub configuration list --json
  ironhub configuration list | cut -f1";

const SHOW_EXAMPLES: &str = "\
Save a configuration, and create it on another hub:
  ironhub configuration show chill > chill.json
  ironhub configuration create chill --file chill.json";

const CREATE_EXAMPLES: &str = "\
If two configurations set the same property, the higher priority wins:
  ironhub configuration create all --where '*' --desired '{\"interval\":60}'
  ironhub configuration create lab --where 'tags.room = 12' --desired '{\"interval\":5}' --priority 10

Add a custom metric:
  ironhub configuration create fw --where '*' --desired '{\"firmware\":\"2.1\"}' \\
    --metric \"done=SELECT deviceId FROM devices WHERE properties.reported.firmware = '2.1'\"

Use a file in the format of the REST API, for example for modules (- reads standard input):
  ironhub configuration create edge --file edge.json";

const UPDATE_EXAMPLES: &str = "\
Change the target condition or the desired properties:
  ironhub configuration update chill --where 'tags.floor = 4'
  ironhub configuration update chill --desired '{\"chiller\":{\"t\":70}}'

Update only if the configuration has not changed in the meantime:
  ETAG=$(ironhub configuration show chill | jq -r .etag)
  ironhub configuration update chill --priority 5 --if-match \"$ETAG\"";

const DELETE_EXAMPLES: &str = "\
The values of the configuration are removed from the twins in the background:
  ironhub configuration delete chill";

const METRICS_EXAMPLES: &str = "\
Print a table or JSON:
  ironhub configuration metrics chill
  ironhub configuration metrics chill --json | jq .appliedCount";

#[derive(Clone, Debug, Args)]
pub struct ShowArgs {
    /// Rollout id
    #[arg(value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// Options that define a configuration.
#[derive(Clone, Debug, Args)]
pub struct ConfigurationOptions {
    /// Target condition: the WHERE clause of a query on devices, or * for all
    #[arg(long = "where", value_name = "CONDITION", value_parser = parse_condition)]
    pub condition: Option<String>,
    /// Desired properties of the devices, as a JSON object
    #[arg(long, value_name = "JSON", value_parser = parse_json_object)]
    pub desired: Option<Value>,
    /// Shares of the targets that get the properties one after the other, in percent, such as 1,10,100 [default: 100]
    #[arg(long, value_name = "PERCENTS", value_delimiter = ',', value_parser = parse_percent)]
    pub stages: Option<Vec<f64>>,
    /// Condition for a device that is done [default: it reports the values that it got]
    #[arg(long, value_name = "CONDITION", value_parser = parse_condition)]
    pub done_when: Option<String>,
    /// Condition for a device that has failed [default: a Plug and Play acknowledgement with an error]
    #[arg(long, value_name = "CONDITION", value_parser = parse_condition)]
    pub failed_when: Option<String>,
    /// Halt if more than this share of the devices reached so far have failed [default: 5]
    #[arg(long, value_name = "PERCENT", value_parser = parse_percent)]
    pub max_failed: Option<f64>,
    /// End a stage when this share of these devices is done [default: 100 less --max-failed]
    #[arg(long, value_name = "PERCENT", value_parser = parse_percent)]
    pub min_done: Option<f64>,
    /// Time to watch for failures after each stage [default: 0s]
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    pub stage_delay: Option<u64>,
    /// Priority; if two rollouts set the same property, the higher priority wins
    #[arg(long, value_name = "NUMBER")]
    pub priority: Option<u32>,
    /// Label; can be repeated
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = parse_pair)]
    pub labels: Vec<(String, String)>,
    /// Custom metric: a query whose rows are counted; can be repeated
    #[arg(long = "metric", value_name = "NAME=QUERY", value_parser = parse_pair)]
    pub metrics: Vec<(String, String)>,
    /// JSON file in the format of Azure's configurations; other options override its values; - reads standard input
    #[arg(long, value_name = "FILE")]
    pub file: Option<PathBuf>,
}

#[derive(Clone, Debug, Args)]
pub struct PutArgs {
    /// Rollout id, without capital letters
    #[arg(value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    /// Contents of the configuration.
    #[command(flatten)]
    pub options: ConfigurationOptions,
    /// Print the rollout as JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
    #[command(flatten)]
    pub confirmation: Confirmation,
}

#[derive(Clone, Debug, Args)]
pub struct UpdateArgs {
    /// Id and new contents of the configuration.
    #[command(flatten)]
    pub put: PutArgs,
    /// Update only if the rollout still has this ETag
    #[arg(long, value_name = "ETAG")]
    pub if_match: Option<String>,
}

#[derive(Clone, Debug, Args)]
pub struct DeleteArgs {
    /// Rollout id
    #[arg(value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    #[command(flatten)]
    pub connection: ConnectionArgs,
    #[command(flatten)]
    pub confirmation: Confirmation,
}

#[derive(Clone, Debug, Args)]
pub struct MetricsArgs {
    /// Rollout id
    #[arg(value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    /// Print a JSON object
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

const LISTING: Listing<ConfigurationView> = Listing {
    heading: &["ID", "PRIORITY", "TARGETED", "APPLIED", "CONDITION"],
    row,
    empty_hint: None,
};

pub async fn run(command: &ConfigurationCommand) -> Result<(), CommandError> {
    match command {
        ConfigurationCommand::List(args) => {
            LISTING.print(&args.connection.rest()?.configurations().await?, args.json)
        }
        ConfigurationCommand::Show(args) => {
            print_json(&args.connection.rest()?.configuration(&args.id).await?)
        }
        ConfigurationCommand::Create(args) => create(args, false).await,
        ConfigurationCommand::Update(UpdateArgs { put, if_match }) => {
            let rest = put.connection.rest()?;
            let before = rest.configuration(&put.id).await?;
            let etag = if_match.as_deref().unwrap_or(&before.etag);
            let wanted = merge(json!(before), &put.options)?;
            put.confirmation
                .ask(configurations::put(&rest, &put.id, Some(&before), &wanted))
                .await?;
            let configuration = rest.put_configuration(&put.id, &wanted, Some(etag)).await?;
            print_put(&configuration, put.json)
        }
        ConfigurationCommand::Delete(args) => {
            let rest = args.connection.rest()?;
            args.confirmation.ask(configurations::delete(&rest, &args.id)).await?;
            rest.delete_configuration(&args.id).await?;
            hint("The values of the rollout leave the twins in the background.");
            Ok(())
        }
        ConfigurationCommand::Metrics(args) => {
            let configuration = args.connection.rest()?.configuration(&args.id).await?;
            let mut numbers = configuration.system_metrics.results;
            numbers.extend(configuration.metrics.results);
            if args.json {
                return print_json(&numbers);
            }
            let rows = numbers.iter().map(|(name, number)| vec![name.clone(), number.to_string()]);
            table::print(&["METRIC", "ROWS"], rows)
        }
    }
}

/// With `needs_plan`, the rollout has a plan also without stages, so that it can restore the earlier values.
pub(crate) async fn create(args: &PutArgs, needs_plan: bool) -> Result<(), CommandError> {
    let mut configuration = merge(json!({}), &args.options)?;
    if needs_plan && configuration["plan"].is_null() && args.options.desired.is_some() {
        configuration["plan"] = json!({});
    }
    let rest = args.connection.rest()?;
    args.confirmation.ask(configurations::put(&rest, &args.id, None, &configuration)).await?;
    print_put(&rest.put_configuration(&args.id, &configuration, None).await?, args.json)
}

/// Merges the existing configuration, the file and the options. Options override the file, and the file overrides the
/// existing values.
fn merge(mut configuration: Value, options: &ConfigurationOptions) -> Result<Value, CommandError> {
    if let Some(file) = &options.file {
        let values = read_object(file)
            .map_err(|error| CommandError::Usage(format!("--file {}: {error}", file.display())))?;
        for (name, value) in values {
            // The tools of IoT Edge write a manifest without the member `content` around it.
            if name == "modulesContent" {
                configuration["content"] = json!({ name: value });
            } else {
                configuration[name] = value;
            }
        }
    }
    // The id comes from the command line.
    if let Value::Object(members) = &mut configuration {
        members.remove("id");
    }
    if let Some(condition) = &options.condition {
        configuration["targetCondition"] = condition.as_str().into();
    }
    if let Some(priority) = options.priority {
        configuration["priority"] = priority.into();
    }
    if let Some(desired) = &options.desired {
        let members = desired.as_object().into_iter().flatten();
        let paths: Map<String, Value> = members
            .map(|(name, value)| (format!("properties.desired.{name}"), value.clone()))
            .collect();
        configuration["content"] = json!({ "deviceContent": paths });
    }
    let plan = [
        ("stages", json!(options.stages)),
        ("doneWhen", json!(options.done_when)),
        ("failedWhen", json!(options.failed_when)),
        ("maxFailedPercent", json!(options.max_failed)),
        ("minDonePercent", json!(options.min_done)),
        ("waitSeconds", json!(options.stage_delay)),
    ];
    for (name, value) in plan.into_iter().filter(|(_, value)| !value.is_null()) {
        if !configuration["plan"].is_object() {
            configuration["plan"] = json!({});
        }
        configuration["plan"][name] = value;
    }
    for (name, value) in &options.labels {
        configuration["labels"][name] = value.as_str().into();
    }
    for (name, query) in &options.metrics {
        configuration["metrics"]["queries"][name] = query.as_str().into();
    }
    if configuration["content"].is_null() {
        return Err(CommandError::Usage(
            "set --desired, or --file with a configuration that has a content".into(),
        ));
    }
    Ok(configuration)
}

fn read_object(file: &Path) -> Result<Map<String, Value>, Box<dyn std::error::Error>> {
    match serde_json::from_str(&blob_file::read_text(file)?)? {
        Value::Object(values) => Ok(values),
        _ => Err("must be a JSON object".into()),
    }
}

fn row(configuration: &ConfigurationView) -> Vec<String> {
    let [targeted, applied] = [TARGETED_COUNT, APPLIED_COUNT].map(|name| {
        configuration.system_metrics.results.get(name).map_or("-".into(), u64::to_string)
    });
    let ConfigurationView { id, priority, target_condition, .. } = configuration;
    vec![id.clone(), priority.to_string(), targeted, applied, target_condition.clone()]
}

fn print_put(configuration: &ConfigurationView, json: bool) -> Result<(), CommandError> {
    if json {
        return print_json(configuration);
    }
    println(&configuration.id)?;
    if configuration.target_condition.trim().is_empty() {
        eprintln!("warning: the rollout matches no twin until you set --where");
    }
    if configuration
        .plan
        .as_ref()
        .is_some_and(|plan| plan.stages.len() > 1 && plan.failed_when.is_none())
    {
        hint("Without --failed-when, most devices that fail stay pending, and their stage waits.");
    }
    hint(&format!("\nShow the progress: ironhub rollout show {}", configuration.id));
    Ok(())
}

pub(crate) fn parse_pair(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("must be NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

fn parse_percent(text: &str) -> Result<f64, &'static str> {
    let percent =
        if text == "all" { Some(100.0) } else { text.trim_matches([' ', '%']).parse().ok() };
    percent
        .filter(|percent| (0.0..=100.0).contains(percent))
        .ok_or("must be a percentage from 0 to 100")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_arguments::parse_options;

    fn check(before: Value, line: &[&str], expected: Result<Value, &str>) {
        let options = parse_options([&["x"], line].concat()).unwrap();
        let found = merge(before, &options).map_err(|error| error.to_string());
        match expected {
            Ok(expected) => assert_eq!(found, Ok(expected), "{line:?}"),
            Err(part) => assert!(found.as_ref().unwrap_err().contains(part), "{found:?}"),
        }
    }

    #[test]
    fn options_override_the_existing_configuration() {
        let content = json!({"deviceContent": {"properties.desired.a": {"b": 1}}});
        check(
            json!({}),
            &["--where", "*", "--desired", r#"{"a":{"b":1}}"#, "--priority", "3", "--label", "x=y"],
            Ok(
                json!({"targetCondition": "*", "priority": 3, "labels": {"x": "y"}, "content": content}),
            ),
        );
        check(
            json!({"id": "c", "priority": 1, "content": content, "metrics": {"queries": {"n": "q"}}}),
            &["--metric", "m=SELECT a FROM devices WHERE b = 1"],
            Ok(json!({"priority": 1, "content": content, "metrics": {"queries": {
                "n": "q", "m": "SELECT a FROM devices WHERE b = 1",
            }}})),
        );
        check(json!({}), &["--where", "*"], Err("--desired"));
    }
}
