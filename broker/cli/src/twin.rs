//! `ironhub twin show|update`.

use std::collections::BTreeMap;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use ironhub_client::{RestClient, Target};
use serde_json::{Value, json};

use super::confirmation::{Confirmation, configurations};
use super::connection::ConnectionArgs;
use super::json_argument::parse_json_object;
use super::output::{escape, print_json, println, text};
use super::{CommandError, colored_stdout, hint};

const EXAMPLES: &str = "\
Show the tags, desired and reported properties of a device:
  ironhub twin show dev1

Update desired properties; the device receives them immediately, or when it connects:
  ironhub twin update dev1 --desired '{\"interval\":10}'";

#[derive(Clone, Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum TwinCommand {
    /// Show tags, desired and reported properties
    #[command(after_help = SHOW_EXAMPLES)]
    Show(ShowArgs),
    /// Update tags and desired properties
    #[command(after_help = UPDATE_EXAMPLES)]
    Update(UpdateArgs),
}

const SHOW_EXAMPLES: &str = "\
Print a summary, the whole twin as JSON, or one section:
  ironhub twin show dev1
  ironhub twin show dev1 --module camera --json
  ironhub twin show dev1 --json | jq .properties.reported";

const UPDATE_EXAMPLES: &str = "\
Merge properties; null removes a property:
  ironhub twin update dev1 --desired '{\"interval\":10,\"old\":null}' --tags '{\"floor\":2}'

Replace all desired properties:
  ironhub twin update dev1 --desired '{\"interval\":10}' --replace

Update only if the twin has not changed in the meantime:
  ETAG=$(ironhub twin show dev1 --json | jq -r .etag)
  ironhub twin update dev1 --tags '{\"floor\":3}' --if-match \"$ETAG\"";

#[derive(Clone, Debug, Args)]
pub struct ShowArgs {
    /// Device id
    #[arg(value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    /// Module id; uses the twin of this module
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub module: Option<String>,
    /// Print the whole twin as JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

#[derive(Clone, Debug, Args)]
#[group(id = "sections", required = true, multiple = true, args = ["desired", "tags"])]
pub struct UpdateArgs {
    /// Device id
    #[arg(value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    /// Module id; uses the twin of this module
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub module: Option<String>,
    /// Desired properties, as a JSON object
    #[arg(long, value_name = "JSON", value_parser = parse_json_object)]
    pub desired: Option<Value>,
    /// Tags, as a JSON object; the device cannot see them
    #[arg(long, value_name = "JSON", value_parser = parse_json_object)]
    pub tags: Option<Value>,
    /// Replace the given sections instead of merging them
    #[arg(long)]
    pub replace: bool,
    /// Update only if the twin still has this ETag
    #[arg(long, value_name = "ETAG")]
    pub if_match: Option<String>,
    /// Print the new twin as JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub confirmation: Confirmation,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

pub async fn run(command: &TwinCommand) -> Result<(), CommandError> {
    match command {
        TwinCommand::Show(args) => {
            let rest = args.connection.rest()?;
            let target = Target { device: &args.id, module: args.module.as_deref() };
            let twin = rest.twin(target).await?;
            print(&twin, args.json)?;
            if !args.json && twin["configurations"].is_object() {
                for (path, rollout) in read_controlled(&rest, target).await {
                    println(&escape(&format!("The rollout {rollout} sets {path}.")))?;
                }
            }
            Ok(())
        }
        TwinCommand::Update(args) => {
            let rest = args.connection.rest()?;
            let target = Target { device: &args.id, module: args.module.as_deref() };
            let etag = args.if_match.as_deref();
            let body = patch(&args.tags, &args.desired);
            if let Some(desired) = &args.desired {
                let mut conflicts = read_controlled(&rest, target).await;
                conflicts.retain(|path, _| args.replace || changes_path(desired, path));
                for (path, rollout) in &conflicts {
                    eprintln!(
                        "warning: the rollout {rollout} sets {}, and restores it at once",
                        escape(path)
                    );
                }
                let effect =
                    "To change this for good, update the rollout, or exclude the device from it.";
                args.confirmation
                    .ask(async { Ok((!conflicts.is_empty()).then(|| effect.into())) })
                    .await?;
            }
            if args.replace {
                args.confirmation.ask(configurations::replace_twin(&rest, target, &body)).await?;
            }
            let twin = rest.update_twin(target, &body, args.replace, etag).await?;
            print(&twin, args.json)?;
            hint(
                "\nThe device receives the desired properties immediately, or when it connects and reads its twin.",
            );
            Ok(())
        }
    }
}

/// The paths that rollouts set, with their ids. Version 0.1 of the hub does not tell, and the command itself reports other errors.
async fn read_controlled(rest: &RestClient, target: Target<'_>) -> BTreeMap<String, String> {
    rest.controlled_properties(target).await.map(|reply| reply.properties).unwrap_or_default()
}

/// Whether a patch has a value at a path, or replaces an object above it.
fn changes_path(patch: &Value, path: &str) -> bool {
    path.split('.')
        .try_fold(
            patch,
            |value, name| if value.is_object() { value.get(name) } else { Some(value) },
        )
        .is_some()
}

/// Returns the body of an update, with only the given sections.
pub(crate) fn patch(tags: &Option<Value>, desired: &Option<Value>) -> Value {
    let tags = tags.clone().map(|tags| ("tags", tags));
    let properties = desired.as_ref().map(|desired| ("properties", json!({ "desired": desired })));
    tags.into_iter().chain(properties).collect()
}

fn print(twin: &Value, json: bool) -> Result<(), CommandError> {
    if json { print_json(twin) } else { println(render(twin, colored_stdout()).trim_end()) }
}

/// Formats the twin as text. Properties that start with `$` are omitted; `--json` prints them.
fn render(twin: &Value, colored: bool) -> String {
    let (on, off) = if colored { ("\x1b[1m", "\x1b[0m") } else { ("", "") };
    let mut out = String::new();
    for (name, key) in [
        ("Device", "deviceId"),
        ("Module", "moduleId"),
        ("Connection", "connectionState"),
        ("ETag", "etag"),
    ] {
        let value = text(&twin[key]);
        if !value.is_empty() {
            out += &format!("{on}{name:12}{off}{value}\n");
        }
    }
    let properties = &twin["properties"];
    for (name, section) in [
        ("Tags", &twin["tags"]),
        ("Desired", &properties["desired"]),
        ("Reported", &properties["reported"]),
    ] {
        let version = section["$version"].as_u64();
        let version = version.map_or(String::new(), |version| format!(" (version {version})"));
        out += &format!("{on}{name}{off}{version}\n");
        let members = section.as_object().into_iter().flatten();
        for (name, value) in members.filter(|(name, _)| !name.starts_with('$')) {
            out += &format!("  {}\n", escape(&format!("{name}: {value}")));
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_arguments::parse_command;

    fn check(line: &str, expected: Result<Value, &str>) {
        match parse_command(line) {
            Ok(TwinCommand::Update(args)) => {
                assert_eq!(Ok(patch(&args.tags, &args.desired)), expected, "{line}");
            }
            Ok(other) => panic!("{line}: {other:?}"),
            Err(error) => {
                let part = expected.expect_err(line);
                assert!(error.to_string().contains(part), "{line}: {error}");
            }
        }
    }

    #[test]
    fn an_update_contains_only_the_given_sections() {
        check(r#"twin update d --tags {"a":1}"#, Ok(json!({"tags": {"a": 1}})));
        check(
            r#"twin update d --tags {} --desired {"b":null}"#,
            Ok(json!({"tags": {}, "properties": {"desired": {"b": null}}})),
        );
        check("twin update d", Err("--desired"));
        check("twin update d --desired [1]", Err("must be a JSON object"));
        check("twin update d --desired {interval:10}", Err("quote it"));
        check("twin", Err("Usage"));
    }

    #[test]
    fn text_output_omits_metadata() {
        let twin = json!({
            "deviceId": "d1", "moduleId": "", "etag": "AAE=", "connectionState": "Connected",
            "tags": {"floor": 2, "a\u{9b}b": "\u{9b}"},
            "properties": {
                "desired": {"interval": 10, "$version": 3, "$metadata": {}},
                "reported": {"$version": 1},
            },
        });
        assert_eq!(
            render(&twin, false),
            "Device      d1\nConnection  Connected\nETag        AAE=\nTags\n  a\\u{9b}b: \"\\u{9b}\"\n  floor: 2\n\
             Desired (version 3)\n  interval: 10\nReported (version 1)\n"
        );
    }
}
