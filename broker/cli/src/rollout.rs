//! `ironhub rollout`: sets desired properties on many devices in stages, and follows what they report.

use std::time::Duration;

use clap::{Args, Subcommand};
use ironhub_client::{RestClient, retry};
use ironhub_domain::configuration::Content;
use ironhub_domain::configuration::rollout::{RolloutCounts, RolloutState};
use ironhub_domain::configuration::view::{ConfigurationView, RolloutView};
use serde_json::json;

use super::configuration::{
    self, ConfigurationCommand, DeleteArgs, MetricsArgs, PutArgs, ShowArgs, UpdateArgs,
};
use super::confirmation::{Effect, configurations, count};
use super::output::{escape, escape_optional, join_ids, print_fields, print_json};
use super::query::{self, QueryArgs};
use super::resource::{ListArgs, Listing};
use super::{CommandError, hint, progress_bar};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

const EXAMPLES: &str = "\
Give new firmware to 1 %, then 10 %, then all pumps. Each stage waits until its devices report the version:
  ironhub rollout create fw-2 --where \"tags.model = 'pump'\" --desired '{\"firmware\":{\"version\":\"2.0\"}}' \\
    --stages 1,10,100 --failed-when \"properties.reported.firmware.failed = '2.0'\" --max-failed 5

Follow it, and list the devices that have failed:
  ironhub rollout wait fw-2
  ironhub rollout devices fw-2 --state failed

Continue after a halt, or give the devices their earlier values back:
  ironhub rollout resume fw-2
  ironhub rollout rollback fw-2

Azure's SDKs see each rollout as an automatic device configuration.";

#[derive(Clone, Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum RolloutCommand {
    /// List rollouts with the numbers of done, pending and failed devices
    List(ListArgs),
    /// Show a rollout with its stage and its progress
    Show(MetricsArgs),
    /// Create a rollout, which starts at once
    #[command(after_help = EXAMPLES)]
    Create(PutArgs),
    /// Update a rollout; options that are not given remain unchanged
    Update(UpdateArgs),
    /// List the targets of a rollout with their states and reported properties
    Devices(DevicesArgs),
    /// Wait until a rollout is no longer running; exits with 1 unless it has completed
    Wait(MetricsArgs),
    /// Give the properties to no further device
    Pause(ShowArgs),
    /// Continue a paused or halted rollout, or start one again that was rolled back
    #[command(alias = "continue")]
    Resume(DeleteArgs),
    /// End the stage without waiting for its devices
    Advance(DeleteArgs),
    /// Take the properties back from all twins, and keep the rollout
    #[command(alias = "roll-back")]
    Rollback(DeleteArgs),
    /// Take the properties back from all twins, and delete the rollout
    Delete(DeleteArgs),
    /// Show the results of the metrics that Azure's SDKs see
    Metrics(MetricsArgs),
}

#[derive(Clone, Debug, Args)]
pub struct DevicesArgs {
    /// Only devices in this state
    #[arg(long, value_name = "STATE", value_parser = ["done", "pending", "failed", "waiting", "overridden"])]
    pub state: Option<String>,
    /// Maximum number of devices [default: all]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub limit: Option<u64>,
    /// Print a JSON array
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub rollout: ShowArgs,
}

const LISTING: Listing<RolloutView> = Listing {
    heading: &["ID", "STATE", "STAGE", "DONE", "PENDING", "FAILED", "WAITING", "CONDITION"],
    row,
    empty_hint: Some("No rollouts. Create one: ironhub rollout create --help"),
};

pub async fn run(command: &RolloutCommand) -> Result<(), CommandError> {
    match command.clone() {
        RolloutCommand::List(args) => {
            LISTING.print(&args.connection.rest()?.rollouts().await?, args.json)
        }
        RolloutCommand::Show(args) => {
            print(&args.connection.rest()?.rollout(&args.id).await?, args.json)
        }
        RolloutCommand::Create(args) => configuration::create(&args, true).await,
        RolloutCommand::Update(args) => {
            configuration::run(&ConfigurationCommand::Update(args)).await
        }
        RolloutCommand::Delete(args) => {
            configuration::run(&ConfigurationCommand::Delete(args)).await
        }
        RolloutCommand::Metrics(args) => {
            configuration::run(&ConfigurationCommand::Metrics(args)).await
        }
        RolloutCommand::Devices(args) => list_devices(&args).await,
        RolloutCommand::Wait(args) => wait(&args).await,
        RolloutCommand::Pause(args) => control(&args.connection.rest()?, &args.id, "pause").await,
        RolloutCommand::Resume(args) => confirm_and_control(&args, "resume", describe_resume).await,
        RolloutCommand::Advance(args) => {
            let stage = args.connection.rest()?.rollout(&args.id).await?.stage;
            confirm_and_control(&args, &format!("advance?stage={stage}"), describe_advance).await
        }
        RolloutCommand::Rollback(args) => {
            confirm_and_control(&args, "rollback", configurations::delete).await
        }
    }
}

async fn confirm_and_control(
    args: &DeleteArgs,
    action: &str,
    effect: impl AsyncFn(&RestClient, &str) -> Effect,
) -> Result<(), CommandError> {
    let rest = args.connection.rest()?;
    args.confirmation.ask(effect(&rest, &args.id)).await?;
    control(&rest, &args.id, action).await
}

async fn control(rest: &RestClient, id: &str, action: &str) -> Result<(), CommandError> {
    eprintln!("{id} is {}", rest.control_rollout(id, action).await?.state.text());
    Ok(())
}

async fn describe_resume(rest: &RestClient, id: &str) -> Effect {
    let rollout = rest.rollout(id).await?;
    Ok(match rollout.state {
        RolloutState::Halted => {
            Some(format!("This accepts the failures so far: {}.", describe_devices(&rollout)))
        }
        RolloutState::RolledBack => {
            Some("This starts the rollout again from its first stage.".into())
        }
        _ => None,
    })
}

async fn describe_advance(rest: &RestClient, id: &str) -> Effect {
    Ok(Some(format!("This ends the stage now: {}.", describe_devices(&rest.rollout(id).await?))))
}

async fn list_devices(args: &DevicesArgs) -> Result<(), CommandError> {
    let ShowArgs { id, connection } = &args.rollout;
    let ConfigurationView { content, plan, .. } =
        connection.rest()?.rollout(id).await?.configuration;
    let (ids, source) = match content {
        Content::Module(_) => ("deviceId, moduleId", "devices.modules"),
        _ => ("deviceId", "devices"),
    };
    let first = content.object().keys().find_map(|path| path.split('.').nth(2));
    let failed_when = plan.and_then(|plan| plan.failed_when).unwrap_or_default();
    let failure = failed_when
        .split_once("properties.reported.")
        .and_then(|(_, rest)| rest.split(|c: char| !c.is_alphanumeric() && c != '_').next());
    let failure = failure.filter(|name| !name.is_empty() && Some(*name) != first);
    let reported =
        String::from_iter([(first, "reported"), (failure, "failure")].into_iter().filter_map(
            |(name, column)| Some(format!(", properties.reported.[[{}]] AS {column}", name?)),
        ));
    let state = format!("rollouts.[[{id}]].state");
    let condition = args
        .state
        .as_ref()
        .map_or(format!("IS_DEFINED({state})"), |wanted| format!("{state} = '{wanted}'"));
    let text =
        format!("SELECT {ids}, {state}, connectionState{reported} FROM {source} WHERE {condition}");
    query::list(&QueryArgs {
        limit: args.limit,
        json: args.json,
        ..QueryArgs::new(text, connection)
    })
    .await
}

async fn wait(args: &MetricsArgs) -> Result<(), CommandError> {
    let rest = args.connection.rest()?;
    let bar = progress_bar::percentage(1, "counting");
    let rollout = loop {
        let rollout = retry(async || rest.rollout(&args.id).await).await?;
        if rollout.configuration.plan.is_none() {
            return Err(CommandError::Refused(format!(
                "{} has no stages, so it never ends",
                args.id
            )));
        }
        if rollout.state != RolloutState::Running {
            break rollout;
        }
        let devices = rollout.devices.unwrap_or_default();
        bar.set_length(devices.targeted().max(1));
        bar.set_position(devices.done);
        bar.set_message(format!(
            "stage {}, {}",
            describe_stage(&rollout),
            describe_devices(&rollout)
        ));
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    bar.finish_and_clear();
    print(&rollout, args.json)?;
    match rollout.state {
        RolloutState::Completed => Ok(()),
        state => Err(CommandError::Refused(format!("the rollout is {}", state.text()))),
    }
}

fn print(rollout: &RolloutView, json: bool) -> Result<(), CommandError> {
    if json {
        return print_json(rollout);
    }
    let configuration = &rollout.configuration;
    let empty = rollout
        .devices
        .filter(|devices| rollout.state == RolloutState::Running && devices.reached() == 0);
    let next = match (rollout.stage_end_time, rollout.devices_needed) {
        _ if empty.is_some_and(|devices| devices.targeted() == 0) => {
            "not before a device meets the condition".into()
        }
        _ if empty.is_some_and(|devices| devices.overridden > 0) => {
            "not while other rollouts override its devices; raise --priority".into()
        }
        (Some(time), _) => time.iso8601(),
        (None, Some(needed @ 1..)) => format!("after {}", count(needed, "more device")),
        (None, _) => String::new(),
    };
    print_fields(&[
        ("Rollout", configuration.id.clone()),
        ("State", format!("{} since {}", rollout.state.text(), rollout.changed_time.iso8601())),
        ("Devices", describe_devices(rollout)),
        ("Where", escape(&configuration.target_condition)),
        ("Content", escape(&json!(configuration.content.object()).to_string())),
        ("Priority", configuration.priority.to_string()),
    ])?;
    if let Some(plan) = &configuration.plan {
        print_fields(&[
            (
                "Stage",
                format!("{} ({} %)", describe_stage(rollout), join_ids(&plan.stages, " %, ")),
            ),
            ("Stage ends", next),
            ("Done when", escape_optional(&plan.done_when)),
            ("Failed when", escape_optional(&plan.failed_when)),
            ("Halts above", format!("{} % failed", plan.max_failed_percent)),
        ])?;
    }
    let state = if rollout.devices.is_some_and(|devices| devices.failed > 0) {
        "failed"
    } else {
        "pending"
    };
    hint(&format!(
        "\nList the devices: ironhub rollout devices {} --state {state}",
        configuration.id
    ));
    Ok(())
}

fn describe_stage(rollout: &RolloutView) -> String {
    rollout
        .configuration
        .plan
        .as_ref()
        .map_or("-".into(), |plan| format!("{} of {}", rollout.stage, plan.stages.len()))
}

fn describe_devices(rollout: &RolloutView) -> String {
    let Some(RolloutCounts { done, pending, failed, waiting, overridden }) = rollout.devices else {
        return "not counted yet".into();
    };
    let others = if overridden > 0 { format!(", {overridden} overridden") } else { String::new() };
    format!("{done} done, {pending} pending, {failed} failed, {waiting} waiting{others}")
}

fn row(rollout: &RolloutView) -> Vec<String> {
    let mut row = vec![
        rollout.configuration.id.clone(),
        rollout.state.text().into(),
        describe_stage(rollout),
    ];
    match rollout.devices {
        Some(devices) => row.extend(
            [devices.done, devices.pending, devices.failed, devices.waiting]
                .map(|count| count.to_string()),
        ),
        None => row.extend(["-"; 4].map(String::from)),
    }
    row.push(escape(&rollout.configuration.target_condition));
    row
}
