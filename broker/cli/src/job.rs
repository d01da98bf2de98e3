//! `ironhub job list|show|create|retry|cancel|wait`.

mod create;
mod failures;
mod progress;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use ironhub_client::RestClient;
use ironhub_domain::job::view::ActionView;
use ironhub_domain::job::{JobStatistics, JobStatus, JobType, JobView};

use super::connection::{ConnectionArgs, HubConnection};
use super::output::{escape, format_time, paint, print_json, println};
use super::resource::Listing;
use super::{CommandError, colored_stdout, hint};

const EXAMPLES: &str = "\
Update the twins of all devices on a floor, and show the progress:
  ironhub job create twin --id lights --where 'tags.floor = 1' --desired '{\"light\":\"on\"}' --wait

Call a direct method on all devices at a given time:
  ironhub job create method reboot --where '*' --start 2036-12-01T02:00:00Z

List all jobs, and show the progress of one:
  ironhub job list
  ironhub job show lights";

#[derive(Clone, Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum JobCommand {
    /// List jobs, the newest first
    #[command(after_help = LIST_EXAMPLES)]
    List(ListArgs),
    /// Show one job, its progress, and why it failed for devices
    #[command(after_help = SHOW_EXAMPLES)]
    Show(JobIdArgs),
    /// Create a job
    #[command(subcommand, after_help = create::EXAMPLES)]
    Create(create::CreateCommand),
    /// Create a job that repeats another one for its failed devices, and wait for it
    Retry(JobIdArgs),
    /// Cancel a job; targets that have not started are skipped
    #[command(after_help = CANCEL_EXAMPLES)]
    Cancel(JobIdArgs),
    /// Wait until a job has ended
    #[command(after_help = WAIT_EXAMPLES)]
    Wait(JobIdArgs),
}

const LIST_EXAMPLES: &str = "\
List all jobs, or only running jobs:
  ironhub job list
  ironhub job list --status running

Print only the job ids:
  ironhub job list --json | jq -r '.[].jobId'";

const SHOW_EXAMPLES: &str = "\
Print a summary, or JSON:
  ironhub job show lights
  ironhub job show lights --json | jq .deviceJobStatistics

Show the result for each device:
  ironhub query \"SELECT * FROM devices.jobs WHERE jobId = 'lights'\"";

const CANCEL_EXAMPLES: &str = "\
Cancel a job; changes that were already made remain:
  ironhub job cancel lights";

const WAIT_EXAMPLES: &str = "\
Show a progress bar, and then the finished job:
  ironhub job wait lights

The exit code is 1 if the job failed, was cancelled, or failed on any device:
  ironhub job wait lights --json > lights.json || echo 'see lights.json'";

#[derive(Clone, Debug, Args)]
pub struct ListArgs {
    /// Only jobs of this type
    #[arg(long = "type", value_name = "TYPE", value_parser = TYPES.map(|(name, _)| name))]
    pub job_type: Option<String>,
    /// Only jobs with this status
    #[arg(long, value_name = "STATUS", value_parser = ["scheduled", "queued", "running", "completed", "failed", "cancelled"])]
    pub status: Option<String>,
    /// Print a JSON array
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// Options of the commands for one job.
#[derive(Clone, Debug, Args)]
pub struct JobIdArgs {
    /// Job id
    #[arg(value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    /// Print the job as JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// The names of the types on the command line.
const TYPES: [(&str, JobType); 5] = [
    ("twin", JobType::UpdateTwin),
    ("method", JobType::DeviceMethod),
    ("disable", JobType::DisableDevices),
    ("enable", JobType::EnableDevices),
    ("delete", JobType::DeleteDevices),
];

const LISTING: Listing<JobView> = Listing {
    heading: &["ID", "TYPE", "STATUS", "TARGETS", "DONE", "FAILED", "START"],
    row,
    empty_hint: None,
};

pub async fn run(command: &JobCommand) -> Result<(), CommandError> {
    match command {
        JobCommand::List(args) => list(args).await,
        JobCommand::Show(args) => {
            let rest = args.connection.rest()?;
            print_with_failures(&rest, &rest.job(&args.id).await?, args.json).await
        }
        JobCommand::Create(command) => create::run(command).await,
        JobCommand::Retry(args) => create::retry(args).await,
        JobCommand::Cancel(args) => {
            print(&args.connection.rest()?.cancel_job(&args.id).await?, args.json)
        }
        JobCommand::Wait(args) => {
            let hub = HubConnection::find(&args.connection)?;
            wait(&hub, &args.id, args.json).await
        }
    }
}

async fn list(args: &ListArgs) -> Result<(), CommandError> {
    let rest = args.connection.rest()?;
    let job_type = TYPES
        .iter()
        .find(|(name, _)| args.job_type.as_deref() == Some(name))
        .map(|(_, kind)| kind.as_str());
    let jobs = rest.jobs(job_type, args.status.as_deref()).await?;
    LISTING.print(&jobs, args.json)?;
    if !args.json && jobs.is_empty() {
        hint("No jobs. Create one: ironhub job create --help");
    }
    Ok(())
}

/// Waits for the job and prints it. Returns an error if it failed completely or for some targets.
async fn wait(hub: &HubConnection, id: &str, json: bool) -> Result<(), CommandError> {
    let job = progress::until_ended(&hub.rest(), id).await?;
    print_with_failures(&hub.rest(), &job, json).await?;
    match (job.status, job.statistics.failed) {
        (JobStatus::Completed, 0) => Ok(()),
        (JobStatus::Completed, failed) => {
            Err(CommandError::Refused(format!("the job failed for {failed} targets")))
        }
        (status, _) => Err(describe_end("job", status, job.failure_reason)),
    }
}

/// The error for a job that has ended without completing.
pub(crate) fn describe_end(job: &str, status: JobStatus, reason: Option<String>) -> CommandError {
    let why = reason.map(|reason| format!(": {}", escape(&reason))).unwrap_or_default();
    CommandError::Refused(format!("{job} {}{why}", status.as_str()))
}

fn row(job: &JobView) -> Vec<String> {
    vec![
        job.job_id.clone(),
        TYPES
            .iter()
            .find(|(_, kind)| *kind == job.kind)
            .map_or(job.kind.as_str(), |(name, _)| name)
            .into(),
        job.status.as_str().into(),
        job.statistics.devices.to_string(),
        job.statistics.succeeded.to_string(),
        job.statistics.failed.to_string(),
        job.start_time.iso8601(),
    ]
}

fn print(job: &JobView, json: bool) -> Result<(), CommandError> {
    if json { print_json(job) } else { println(render(job, colored_stdout()).trim_end()) }
}

async fn print_with_failures(
    rest: &RestClient,
    job: &JobView,
    json: bool,
) -> Result<(), CommandError> {
    print(job, json)?;
    if json || job.statistics.failed == 0 {
        return Ok(());
    }
    let lines = failures::describe(rest, &job.job_id).await;
    let lines = lines.unwrap_or_else(|error| vec![format!("cannot be read: {error}")]);
    println(&format!("{} {}", paint(colored_stdout(), "1", "Failures"), lines.join("\n         ")))
}

/// Formats a job as text. Empty fields are omitted.
fn render(job: &JobView, colored: bool) -> String {
    let (on, off) = if colored { ("\x1b[1m", "\x1b[0m") } else { ("", "") };
    let JobStatistics { devices, succeeded, failed, running, .. } = job.statistics;
    let targets = match devices {
        0 => String::new(),
        _ => format!("{succeeded} of {devices} done, {failed} failed, {running} running"),
    };
    let condition = if job.query_condition.trim().is_empty() { "*" } else { &job.query_condition };
    let action = match &job.action {
        ActionView::UpdateTwin(update) => update.to_string(),
        ActionView::StatusReason(reason) => reason.clone().unwrap_or_default(),
        ActionView::CloudToDeviceMethod { method_name, .. } => method_name.clone(),
    };
    let mut out = String::new();
    for (name, value) in [
        ("Job", job.job_id.as_str()),
        ("Type", job.kind.as_str()),
        ("Update", &action),
        ("Where", condition),
        ("Status", job.status.as_str()),
        ("Targets", &targets),
        ("Start", &job.start_time.iso8601()),
        ("End", &format_time(job.end_time)),
        ("Reason", job.failure_reason.as_deref().unwrap_or_default()),
        ("Message", job.status_message.as_deref().unwrap_or_default()),
    ] {
        if !value.is_empty() {
            out += &format!("{on}{name:9}{off}{}\n", escape(value));
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn text_output_omits_empty_fields() {
        let job = json!({
            "jobId": "j", "type": "scheduleUpdateTwin", "updateTwin": {"tags": {"a": "\u{9b}"}},
            "queryCondition": "", "status": "running", "startTime": "2026-11-22T20:13:21.631Z",
            "deviceJobStatistics": {"deviceCount": 9, "succeededCount": 4, "failedCount": 1,
                "runningCount": 2, "pendingCount": 2},
            "createdTime": "2026-11-22T20:13:21.631Z", "maxExecutionTimeInSeconds": 60,
        });
        let job = serde_json::from_value(job).unwrap();
        assert_eq!(
            render(&job, false),
            "Job      j\nType     scheduleUpdateTwin\nUpdate   {\"tags\":{\"a\":\"\\u{9b}\"}}\nWhere    *\n\
             Status   running\nTargets  4 of 9 done, 1 failed, 2 running\n\
             Start    2026-11-22T20:13:21.631Z\n"
        );
        assert_eq!(row(&job)[1..6], ["twin", "running", "9", "4", "1"]);
    }
}
