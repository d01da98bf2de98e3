//! `ironhub c2d send|purge|feedback`: cloud-to-device messages.

mod feedback;
mod send;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};

use super::CommandError;
use super::connection::ConnectionArgs;
use super::output::println;
pub(super) use send::parse_property;

const EXAMPLES: &str = "\
Send a message and show its feedback:
  ironhub c2d send dev1 'hello' --ack full
  ironhub c2d feedback --follow";

#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES, arg_required_else_help = true)]
pub struct C2dArgs {
    #[command(subcommand)]
    pub command: C2dCommand,
}

#[derive(Clone, Debug, Subcommand)]
pub enum C2dCommand {
    /// Send a message to a device
    #[command(after_help = send::EXAMPLES)]
    Send(send::SendArgs),
    /// Delete all queued messages of a device and print their number
    #[command(after_help = PURGE_EXAMPLES)]
    Purge(PurgeArgs),
    /// Show feedback for messages that were sent with --ack
    #[command(after_help = feedback::EXAMPLES)]
    Feedback(feedback::FeedbackArgs),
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
}

pub async fn run(args: &C2dArgs) -> Result<(), CommandError> {
    match &args.command {
        C2dCommand::Send(args) => send::run(args).await,
        C2dCommand::Purge(args) => {
            println(&args.connection.rest()?.purge_c2d(&args.id).await?.to_string())
        }
        C2dCommand::Feedback(args) => feedback::run(args).await,
    }
}
