//! `ironhub topic`: manages the rules, sessions and messages of free topics (docs/features/topics.md).

mod messages;
pub(crate) mod rules;
mod session;

use clap::{Args, Subcommand};
use ironhub_api::replies::topics::TopicPage;
use ironhub_client::ClientError;
use ironhub_domain::HubError;
use serde::Serialize;

use crate::CommandError;
use crate::connection::ConnectionArgs;
use crate::output::{print_fields, print_json};
use crate::resource::{ListArgs, Listing};

const EXAMPLES: &str = "\
Free topics are all MQTT topics that do not start with devices/, ih/ or $.
A device or an account (see ironhub account) can use them only if a rule allows it.

Let each device publish below its own id, and let an account read all of it:
  ironhub topic allow devices 'plant/{deviceId}/#' --publish
  ironhub topic allow account:dashboard 'plant/#' --subscribe

Find out why a message does not arrive:
  ironhub topic check device:dev1 publish plant/dev1/temperature
  ironhub topic watch 'plant/#'
  ironhub topic session list account:dashboard";

#[derive(Clone, Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum TopicCommand {
    /// Allow devices or accounts to publish and subscribe
    #[command(after_help = EXAMPLES)]
    Allow(rules::AllowArgs),
    /// Remove topics from the rules
    Revoke(rules::RevokeArgs),
    /// List the rules
    Rules(ListArgs),
    /// Explain whether a client may publish or subscribe
    #[command(after_help = EXAMPLES)]
    Check(rules::CheckArgs),
    /// Count the sessions, subscriptions and messages
    Status(OutputArgs),
    /// Show messages as they arrive
    Watch(messages::WatchArgs),
    /// Show and delete sessions with their subscriptions
    #[command(subcommand)]
    Session(session::TopicSessionCommand),
    /// List and delete retained messages
    #[command(subcommand)]
    Retained(messages::RetainedCommand),
}

#[derive(Clone, Debug, Args)]
pub struct OutputArgs {
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

pub async fn run(command: &TopicCommand) -> Result<(), CommandError> {
    match command {
        TopicCommand::Allow(args) => rules::allow(args).await,
        TopicCommand::Revoke(args) => rules::revoke(args).await,
        TopicCommand::Rules(args) => {
            rules::RULES.print(&args.connection.rest()?.topic_rules().await?.0.rules, args.json)
        }
        TopicCommand::Check(args) => rules::check(args).await,
        TopicCommand::Status(args) => show_status(args).await,
        TopicCommand::Watch(args) => messages::watch(args).await,
        TopicCommand::Session(command) => session::run(command).await,
        TopicCommand::Retained(command) => messages::run_retained(command).await,
    }
}

async fn show_status(args: &OutputArgs) -> Result<(), CommandError> {
    let summary = args.connection.rest()?.topic_summary().await?;
    if args.json {
        return print_json(&summary);
    }
    let figures = summary.figures;
    print_fields(&[
        ("Accounts", summary.accounts.to_string()),
        ("Rules", summary.rules.to_string()),
        ("Sessions", format!("{} ({} connected)", figures.sessions, figures.connections)),
        ("Subscriptions", figures.subscriptions.to_string()),
        ("Queued messages", figures.queued_messages.to_string()),
        ("Undistributed", figures.undistributed_messages.to_string()),
        (
            "Retained messages",
            format!("{} ({} bytes)", summary.retained_messages, summary.retained_bytes),
        ),
    ])
}

async fn print_pages<T: Serialize>(
    listing: &Listing<T>,
    json: bool,
    read: impl AsyncFn(Option<&str>) -> Result<TopicPage<T>, ClientError>,
) -> Result<(), CommandError> {
    let (mut output, mut page) = (listing.pages(json), read(None).await?);
    loop {
        output.add(&page.value)?;
        let Some(next) = page.next else { return output.finish() };
        page = read(Some(&next)).await?;
    }
}

pub(crate) fn to_usage(error: HubError) -> CommandError {
    CommandError::Usage(error.to_string())
}
