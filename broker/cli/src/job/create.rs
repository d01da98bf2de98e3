//! `ironhub job create twin|method|disable|enable|delete`, and `ironhub job retry`.

use std::time::Duration;

use clap::builder::{NonEmptyStringValueParser, TypedValueParser};
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::{JobIdArgs, print, wait};
use crate::condition_argument::parse_condition;
use crate::confirmation::{Confirmation, configurations};
use crate::connection::{ConnectionArgs, HubConnection};
use crate::duration::{parse_lifetime, seconds};
use crate::json_argument::{parse_json_object, parse_json_value};
use crate::twin::patch;
use crate::{CommandError, hint};

pub(super) const EXAMPLES: &str = "\
Update the twins of selected devices:
  ironhub job create twin --id lights --where 'tags.floor = 1' --desired '{\"light\":\"on\"}'

Call a direct method on two devices:
  ironhub job create method reboot --where \"deviceId IN ['dev1', 'dev2']\"

Disable the devices of a site:
  ironhub job create disable --where \"tags.site = 'oslo'\" --reason closed --wait";

/// Types of jobs.
#[derive(Clone, Debug, Subcommand)]
pub enum CreateCommand {
    /// Update tags and desired properties of many devices
    #[command(after_help = TWIN_EXAMPLES)]
    Twin(TwinArgs),
    /// Call a direct method on many devices
    #[command(after_help = METHOD_EXAMPLES)]
    Method(MethodArgs),
    /// Disconnect many devices, and refuse them until they are enabled
    Disable {
        /// Reason that is stored with each device
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
        #[command(flatten)]
        options: JobOptions,
    },
    /// Let many disabled devices connect again
    Enable(JobOptions),
    /// Delete many devices with all their data
    Delete(JobOptions),
}

const TWIN_EXAMPLES: &str = "\
Merge tags, as in `ironhub twin update`; null removes a tag:
  ironhub job create twin --id move --where \"tags.room = 'old'\" --tags '{\"room\":\"new\",\"desk\":null}'

Update the twins of modules:
  ironhub job create twin --id zoom --where \"FROM devices.modules WHERE moduleId = 'camera'\" \\
    --desired '{\"zoom\":2}'

Update all devices and wait until the job has ended:
  ironhub job create twin --where '*' --desired '{\"interval\":10}' --wait";

const METHOD_EXAMPLES: &str = "\
Call reboot on all connected devices, and wait for the responses:
  ironhub job create method reboot --where \"connectionState = 'Connected'\" --wait

Set a payload, a start time and a maximum execution time of ten minutes:
  ironhub job create method update --payload '{\"to\":\"1.2\"}' --where 'tags.floor = 1' \\
    --start 2036-12-01T02:00:00Z --max-duration 10m";

/// Options of all jobs.
#[derive(Clone, Debug, Args)]
pub struct JobOptions {
    /// Target devices: the WHERE clause of a query on devices, or * for all
    #[arg(long = "where", value_name = "CONDITION", required = true, value_parser = NonEmptyStringValueParser::new().try_map(|text| parse_condition(&text)))]
    pub condition: String,
    /// Job id [default: the type or the method name, and the current time]
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub id: Option<String>,
    /// Start time in ISO 8601 format [default: now]
    #[arg(long, value_name = "TIME")]
    pub start: Option<String>,
    /// Maximum execution time, such as 10m
    #[arg(long, alias = "max-seconds", value_name = "DURATION", default_value = "1h", value_parser = parse_lifetime)]
    pub max_duration: Duration,
    /// Wait until the job has ended
    #[arg(long)]
    pub wait: bool,
    /// Print the job as JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
    #[command(flatten)]
    pub confirmation: Confirmation,
}

#[derive(Clone, Debug, Args)]
#[group(id = "job_sections", required = true, multiple = true, args = ["desired", "tags"])]
pub struct TwinArgs {
    /// The earlier spelling of --id
    #[arg(hide = true, conflicts_with = "id", value_parser = NonEmptyStringValueParser::new())]
    pub job: Option<String>,
    /// Desired properties, as a JSON object
    #[arg(long, value_name = "JSON", value_parser = parse_json_object)]
    pub desired: Option<Value>,
    /// Tags, as a JSON object
    #[arg(long, value_name = "JSON", value_parser = parse_json_object)]
    pub tags: Option<Value>,
    /// Options of all jobs.
    #[command(flatten)]
    pub options: JobOptions,
}

#[derive(Clone, Debug, Args)]
pub struct MethodArgs {
    /// Method name
    #[arg(value_name = "METHOD", value_parser = NonEmptyStringValueParser::new())]
    pub name: String,
    /// Payload in JSON [default: none]
    #[arg(long, value_name = "JSON", value_parser = parse_json_value)]
    pub payload: Option<Value>,
    /// Response timeout, 5s to 5m
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = seconds(5..=300))]
    pub timeout: u64,
    /// Connect timeout, for devices that are offline
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = seconds(0..=300))]
    pub connect_timeout: u64,
    /// Options of all jobs.
    #[command(flatten)]
    pub options: JobOptions,
}

pub(super) async fn run(command: &CreateCommand) -> Result<(), CommandError> {
    let (id, job, options) = match command {
        CreateCommand::Twin(args) => {
            (args.job.clone().unwrap_or_else(|| id_of("twin")), twin(args), &args.options)
        }
        CreateCommand::Method(args) => (id_of(&args.name), method(args), &args.options),
        CreateCommand::Disable { reason, options } => (
            id_of("disable"),
            job("disableDevices", "statusReason", json!(reason), options),
            options,
        ),
        CreateCommand::Enable(options) => {
            (id_of("enable"), job("enableDevices", "statusReason", Value::Null, options), options)
        }
        CreateCommand::Delete(options) => {
            (id_of("delete"), job("deleteDevices", "statusReason", Value::Null, options), options)
        }
    };
    let id = options.id.clone().unwrap_or(id);
    let hub = HubConnection::find(&options.connection)?;
    let action = match command {
        CreateCommand::Twin(_) => "updates the twins of".into(),
        CreateCommand::Method(args) => format!("calls {} on", args.name),
        CreateCommand::Disable { .. } => "disables".into(),
        CreateCommand::Enable(_) => "enables".into(),
        CreateCommand::Delete(_) => "deletes the keys, twins and queued messages of".into(),
    };
    options
        .confirmation
        .ask(configurations::create_job(&hub.rest(), &options.condition, &action))
        .await?;
    let job = hub.rest().create_job(&id, &job).await?;
    if options.wait {
        return wait(&hub, &id, options.json).await;
    }
    print(&job, options.json)?;
    hint(&format!("\nShow the progress: ironhub job wait {id}"));
    Ok(())
}

pub(super) async fn retry(args: &JobIdArgs) -> Result<(), CommandError> {
    let hub = HubConnection::find(&args.connection)?;
    let earlier = hub.rest().job(&args.id).await?;
    if earlier.statistics.failed == 0 {
        return Err(CommandError::Refused(format!("job {} has no failed devices", args.id)));
    }
    let mut job = json!(earlier.action);
    job["type"] = json!(earlier.kind);
    job["maxExecutionTimeInSeconds"] = earlier.max_execution_time_in_seconds.into();
    job["queryCondition"] =
        format!("FROM devices.jobs WHERE jobId = \"{}\" AND status = 'failed'", earlier.job_id)
            .into();
    let id = id_of(&format!("retry-{}", args.id));
    hub.rest().create_job(&id, &job).await?;
    wait(&hub, &id, args.json).await
}

/// Creates a job id from a method name. Job ids allow only letters, digits and `-`.
fn id_of(method: &str) -> String {
    let now = time::OffsetDateTime::now_utc();
    let letters = method.chars().filter(|c| c.is_ascii_alphanumeric() || *c == '-').take(40);
    let name: String = letters.collect();
    format!("{name}-{}", now.unix_timestamp_nanos() / 1_000_000)
}

/// Returns the request body of a twin update.
fn twin(args: &TwinArgs) -> Value {
    let mut update = patch(&args.tags, &args.desired);
    update["etag"] = "*".into();
    job("scheduleUpdateTwin", "updateTwin", update, &args.options)
}

/// Returns the request body of a direct method.
fn method(args: &MethodArgs) -> Value {
    let call = json!({
        "methodName": args.name,
        "payload": args.payload,
        "responseTimeoutInSeconds": args.timeout,
        "connectTimeoutInSeconds": args.connect_timeout,
    });
    job("scheduleDeviceMethod", "cloudToDeviceMethod", call, &args.options)
}

fn job(kind: &str, name: &str, action: Value, options: &JobOptions) -> Value {
    let mut job = json!({
        "type": kind,
        "queryCondition": options.condition,
        "maxExecutionTimeInSeconds": options.max_duration.as_secs(),
    });
    job[name] = action;
    if let Some(start) = &options.start {
        job["startTime"] = start.as_str().into();
    }
    job
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_arguments::parse_command;

    fn check(line: &str, expected: Result<Value, &str>) {
        match parse_command(line) {
            Ok(CreateCommand::Twin(args)) => {
                assert_eq!(Ok(twin(&args)), expected, "{line}");
            }
            Ok(CreateCommand::Method(args)) => {
                assert_eq!(Ok(method(&args)), expected, "{line}");
            }
            Ok(_) => panic!("{line}"),
            Err(error) => {
                let part = expected.expect_err(line);
                assert!(error.to_string().contains(part), "{line}: {error}");
            }
        }
    }

    #[test]
    fn options_are_converted_to_a_request() {
        check(
            r#"create twin j --where * --tags {"a":1} --start 2026-12-01T02:00:00Z"#,
            Ok(json!({"type": "scheduleUpdateTwin", "queryCondition": "*",
                "updateTwin": {"etag": "*", "tags": {"a": 1}},
                "maxExecutionTimeInSeconds": 3600, "startTime": "2026-12-01T02:00:00Z"})),
        );
        check(
            "create method m --where tags.a=1 --timeout 5 --max-seconds 60",
            Ok(json!({"type": "scheduleDeviceMethod", "queryCondition": "tags.a=1",
                "cloudToDeviceMethod": {"methodName": "m", "payload": null,
                    "responseTimeoutInSeconds": 5, "connectTimeoutInSeconds": 0},
                "maxExecutionTimeInSeconds": 60})),
        );
        check("create twin j --where *", Err("--desired"));
        check("create twin j --tags {}", Err("--where"));
        check("create twin j --where * --tags [1]", Err("must be a JSON object"));
        check("create method m --where * --timeout 4", Err("between 5s and 5m"));
    }

    #[test]
    fn a_method_name_becomes_a_valid_job_id() {
        let id = id_of("get*Status!");
        assert!(id.starts_with("getStatus-") && id.len() > "getStatus-".len(), "{id}");
    }
}
