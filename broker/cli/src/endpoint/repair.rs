//! The commands that examine and repair an endpoint.

use clap::{Args, Subcommand};
use indicatif::ProgressBar;
use ironhub_api::replies::inspection::MessagePreview;
use ironhub_api::replies::status::WebhookResponse;
use ironhub_client::MessageFilter;
use serde_json::{Value, json};

use super::postgres::PostgresSettings;
use super::{EXAMPLES, NamedArgs, WebhookSettings, describe_health};
use crate::confirmation::{Confirmation, count, hub};
use crate::duration::parse_seconds;
use crate::output::{
    escape, escape_optional, format_time, note_missing_nodes, print_fields, print_json,
};
use crate::progress_bar::style;
use crate::resource::Listing;
use crate::{CommandError, message};

#[derive(Clone, Debug, Subcommand)]
pub enum RepairCommand {
    /// Show the last response of an endpoint, its next attempt, and when the hub gives up on its messages
    Status(ReportArgs),
    /// Update an endpoint; its waiting messages, its secret and all options that are not given remain
    #[command(after_help = EXAMPLES)]
    Update(ChangeArgs),
    /// Send a request without messages; options apply only to this test
    #[command(after_help = EXAMPLES)]
    Test(ChangeArgs),
    /// Stop the deliveries; messages wait
    Pause(NamedArgs),
    /// Continue the deliveries to a paused endpoint
    Resume(NamedArgs),
    /// Make the next attempt now
    Retry(NamedArgs),
    /// List the unsent dead letters of an endpoint, the newest first
    DeadLetters {
        /// Only those with this text in their body, their device id or a property
        #[arg(long, value_name = "TEXT")]
        contains: Option<String>,
        /// Maximum number of dead letters
        #[arg(long, value_name = "N", default_value_t = 20)]
        limit: usize,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Send the dead letters of an endpoint again, and those of other endpoints with the same dead-letter endpoint
    Redeliver(NamedArgs),
    /// Give up the unsent dead letters of an endpoint, and those of other endpoints with the same dead-letter endpoint
    Discard {
        #[command(flatten)]
        args: NamedArgs,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

#[derive(Clone, Debug, Args)]
pub struct ReportArgs {
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub endpoint: NamedArgs,
}

#[derive(Clone, Debug, Args)]
pub struct ChangeArgs {
    /// URL of a webhook or database. With another server, give the headers or the password again
    #[arg(long, value_name = "URL")]
    pub url: Option<String>,
    /// Secret that signs the requests of a webhook
    #[arg(long, value_name = "TEXT")]
    pub secret: Option<String>,
    #[command(flatten)]
    pub settings: WebhookSettings,
    /// Header to remove; can be repeated
    #[arg(long, value_name = "NAME")]
    pub no_header: Vec<String>,
    /// Return to the default place for dead letters
    #[arg(long, conflicts_with = "dead_letters")]
    pub no_dead_letters: bool,
    /// Container of a storage endpoint in the hub's own storage
    #[arg(long, value_name = "NAME")]
    pub container: Option<String>,
    /// URL of the container of a storage endpoint, with a SAS
    #[arg(long, value_name = "URL", conflicts_with = "container")]
    pub container_uri: Option<String>,
    /// Time for which a storage endpoint collects messages for a blob
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    pub batch_interval: Option<u64>,
    /// Table of a PostgreSQL endpoint
    #[arg(long, value_name = "TABLE")]
    pub table: Option<String>,
    #[command(flatten)]
    pub postgres: PostgresSettings,
    #[command(flatten)]
    pub report: ReportArgs,
}

impl ChangeArgs {
    /// A JSON merge patch, in which null removes a member.
    fn to_patch(&self) -> Result<Value, CommandError> {
        let mut patch = self.settings.to_json();
        self.postgres.add_to(&mut patch)?;
        patch["table"] = json!(self.table);
        patch["url"] = json!(self.url);
        patch["secret"] = json!(self.secret);
        patch["containerName"] = json!(self.container);
        patch["containerUri"] = json!(self.container_uri);
        patch["batchFrequencyInSeconds"] = json!(self.batch_interval);
        self.no_header.iter().for_each(|name| patch["headers"][name] = Value::Null);
        let is_removed = |name: &str| match name {
            "maxDeliveryCount" => self.settings.attempts.is_some(),
            "deadLetterEndpointName" => self.no_dead_letters,
            "containerName" => self.container_uri.is_some(),
            "containerUri" => self.container.is_some(),
            _ => false,
        };
        if let Value::Object(members) = &mut patch {
            members.retain(|name, value| !value.is_null() || is_removed(name));
        }
        Ok(patch)
    }
}

const DEAD_LETTERS: Listing<MessagePreview> = Listing {
    heading: &["TIME", "DEVICE", "KEY", "REASON", "BODY"],
    row: |letter| {
        vec![
            letter.time.iso8601(),
            letter.device_id.clone(),
            letter.key.clone(),
            escape_optional(&letter.dead_letter_reason),
            escape(letter.body()),
        ]
    },
    empty_hint: Some("No dead letters."),
};

pub(super) async fn run(command: &RepairCommand) -> Result<(), CommandError> {
    match command {
        RepairCommand::Status(args) => show_status(args).await,
        RepairCommand::Update(args) => update(args).await,
        RepairCommand::Test(args) => test(args).await,
        RepairCommand::Pause(args) => control(args, "pause", "paused").await,
        RepairCommand::Resume(args) => control(args, "resume", "resumed").await,
        RepairCommand::Retry(args) => control(args, "retry", "retrying").await,
        RepairCommand::DeadLetters { contains, limit, report: ReportArgs { json, endpoint } } => {
            let filter = MessageFilter {
                dead_letters_of: Some(&endpoint.name),
                text: contains.as_deref(),
                ..MessageFilter::default()
            };
            let found = message::find(&endpoint.connection.rest()?, filter, None, *limit).await?;
            DEAD_LETTERS.print(&found, *json)?;
            if found.len() == *limit {
                eprintln!("note: these are the newest {limit}; --limit shows more");
            }
            Ok(())
        }
        RepairCommand::Redeliver(args) => redeliver(args).await,
        RepairCommand::Discard { args, confirmation } => {
            let rest = args.connection.rest()?;
            confirmation.ask(hub::discard_dead_letters(&rest, &args.name)).await?;
            let discarded = rest.discard_dead_letters(&args.name).await?;
            eprintln!("discarded {}", count(discarded.count, "dead letter"));
            Ok(())
        }
    }
}

async fn show_status(ReportArgs { json, endpoint }: &ReportArgs) -> Result<(), CommandError> {
    let health = endpoint.connection.rest()?.endpoint_health(&endpoint.name).await?;
    note_missing_nodes(&health.missing_nodes);
    if *json {
        return print_json(&health);
    }
    print_fields(&[
        ("Health", describe_health(&health)),
        ("Failing since", format_time(health.unhealthy_since)),
        (
            "Last error",
            escape_optional(&health.last_known_error.filter(|_| health.unhealthy_since.is_some())),
        ),
        ("Last response", describe_response(&health.last_response)),
        ("Last delivery", format_time(health.last_successful_send_attempt_time)),
        ("Waiting", health.backlog.to_string()),
        ("Oldest message", format_time(health.oldest_message_time)),
        ("Next attempt", format_time(health.next_attempt_time)),
        ("Gives up from", format_time(health.give_up_time)),
        ("Dead letters", health.waiting_dead_letters.unwrap_or(health.dead_lettered).to_string()),
        ("Dropped", health.dropped.to_string()),
    ])
}

fn describe_response(response: &Option<WebhookResponse>) -> String {
    escape_optional(
        &response.as_ref().map(|response| format!("{} {}", response.status, response.body.trim())),
    )
}

async fn update(args: &ChangeArgs) -> Result<(), CommandError> {
    let NamedArgs { name, connection } = &args.report.endpoint;
    let patch = args.to_patch()?;
    if patch == json!({}) {
        return Err(CommandError::Usage("give an option to change, such as --url".into()));
    }
    let endpoint = connection.rest()?.patch_endpoint(name, &patch).await?;
    eprintln!("updated {name}");
    if args.report.json { print_json(&endpoint) } else { Ok(()) }
}

async fn test(args: &ChangeArgs) -> Result<(), CommandError> {
    let NamedArgs { name, connection } = &args.report.endpoint;
    let result = connection.rest()?.test_endpoint(name, &args.to_patch()?).await?;
    if args.report.json {
        print_json(&result)?;
    } else {
        print_fields(&[
            ("Test", if result.error.is_some() { "failed" } else { "passed" }.into()),
            ("Response", describe_response(&result.response)),
            ("Time", format!("{:.0} ms", result.seconds * 1000.0)),
        ])?;
    }
    result.error.map_or(Ok(()), |error| Err(CommandError::Refused(escape(&error))))
}

async fn control(args: &NamedArgs, action: &str, result: &str) -> Result<(), CommandError> {
    args.connection.rest()?.control_endpoint(&args.name, action).await?;
    eprintln!("{result} {}", args.name);
    Ok(())
}

async fn redeliver(args: &NamedArgs) -> Result<(), CommandError> {
    let rest = args.connection.rest()?;
    let progress = ProgressBar::new_spinner().with_style(style("{spinner} {pos} dead letters"));
    let mut before = None;
    loop {
        let step = rest.redeliver(&args.name, before).await?;
        progress.inc(step.count);
        before = step.before;
        if before.is_none() {
            progress.finish_and_clear();
            eprintln!("queued {} for delivery", count(progress.position(), "dead letter"));
            return Ok(());
        }
    }
}
