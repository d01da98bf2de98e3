//! `ironhub consumer-group list|create|delete`: manages consumer groups.

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use ironhub_api::replies::management::ConsumerGroupResource;

use super::CommandError;
use super::confirmation::{Confirmation, hub};
use super::connection::ConnectionArgs;
use super::resource::{ListArgs, Listing, allow_missing, report_creation, report_deletion};

const EXAMPLES: &str = "\
Let another program read all events independently:
  ironhub consumer-group create audit
  ironhub events --consumer-group audit";

#[derive(Clone, Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum ConsumerGroupCommand {
    /// List consumer groups
    List(ListArgs),
    /// Create a consumer group
    Create(NameArgs),
    /// Delete a consumer group and disconnect its receivers
    Delete {
        #[command(flatten)]
        args: NameArgs,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

#[derive(Clone, Debug, Args)]
pub struct NameArgs {
    /// Name: up to 50 letters, digits and . - _
    #[arg(value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub name: String,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

const LISTING: Listing<ConsumerGroupResource> = Listing {
    heading: &["NAME", "CREATED"],
    row: |group| vec![group.name.clone(), group.properties.created.clone()],
    empty_hint: None,
};

/// Runs the command. It succeeds if the group already exists, or if the group to delete does not exist.
pub async fn run(command: &ConsumerGroupCommand) -> Result<(), CommandError> {
    match command {
        ConsumerGroupCommand::List(args) => {
            LISTING.print(&args.connection.rest()?.consumer_groups().await?, args.json)
        }
        ConsumerGroupCommand::Create(args) => {
            let rest = args.connection.rest()?;
            let before = rest.consumer_groups().await?;
            rest.put_consumer_group(&args.name).await?;
            let mut names = before.iter().map(|group| &group.name);
            report_creation(&args.name, names.any(|name| name.eq_ignore_ascii_case(&args.name)));
            Ok(())
        }
        ConsumerGroupCommand::Delete { args, confirmation } => {
            let rest = args.connection.rest()?;
            confirmation.ask(hub::delete_consumer_group(&rest, &args.name)).await?;
            let result = rest.delete_consumer_group(&args.name).await;
            report_deletion(&args.name, allow_missing(result)?);
            Ok(())
        }
    }
}
