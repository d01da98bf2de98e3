//! `ironhub c2d send|list|purge|feedback`: cloud-to-device messages.

mod feedback;
mod send;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};

use super::confirmation::{Confirmation, devices};
use super::connection::ConnectionArgs;
use super::output::{escape, escape_optional, print_json, println};
use super::{CommandError, table};
pub(super) use send::parse_property;

const EXAMPLES: &str = "\
Send a message and show its feedback:
  ironhub c2d send dev1 'hello' --ack full
  ironhub c2d feedback --follow";

#[derive(Clone, Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum C2dCommand {
    /// Send a message to a device
    #[command(after_help = send::EXAMPLES)]
    Send(send::SendArgs),
    /// List the queued messages of a device, without delivering them
    #[command(after_help = LIST_EXAMPLES)]
    List(ListArgs),
    /// Delete all queued messages of a device and print their number
    #[command(after_help = PURGE_EXAMPLES)]
    Purge(PurgeArgs),
    /// Show feedback for messages that were sent with --ack
    #[command(after_help = feedback::EXAMPLES)]
    Feedback(feedback::FeedbackArgs),
}

const LIST_EXAMPLES: &str = "\
Show the messages that the device has not completed yet:
  ironhub c2d list dev1";

#[derive(Clone, Debug, Args)]
pub struct ListArgs {
    /// Device id
    #[arg(value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

const PURGE_EXAMPLES: &str = "\
Delete all messages that the device has not received:
  ironhub c2d purge dev1";

#[derive(Clone, Debug, Args)]
pub struct PurgeArgs {
    /// Device id
    #[arg(value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    #[command(flatten)]
    pub connection: ConnectionArgs,
    #[command(flatten)]
    pub confirmation: Confirmation,
}

pub async fn run(command: &C2dCommand) -> Result<(), CommandError> {
    match command {
        C2dCommand::Send(args) => send::run(args).await,
        C2dCommand::List(args) => print_queue(args).await,
        C2dCommand::Purge(args) => {
            let rest = args.connection.rest()?;
            args.confirmation.ask(devices::purge(&rest, &args.id)).await?;
            println(&rest.purge_c2d(&args.id).await?.to_string())
        }
        C2dCommand::Feedback(args) => feedback::run(args).await,
    }
}

async fn print_queue(args: &ListArgs) -> Result<(), CommandError> {
    let queue = args.connection.rest()?.list_c2d(&args.id).await?;
    if args.json {
        return print_json(&queue.messages);
    }
    let rows = queue.messages.iter().map(|message| {
        vec![
            escape_optional(&message.message_id),
            if message.is_locked { "delivered" } else { "waiting" }.into(),
            message.delivery_count.to_string(),
            message.expiry_time.iso8601(),
            escape(&message.body.text),
        ]
    });
    table::print(&["MESSAGE ID", "STATE", "FAILED DELIVERIES", "EXPIRES", "BODY"], rows)
}
