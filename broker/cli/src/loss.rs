//! `ironhub loss list|dismiss`: shows the data that the hub has lost.

use clap::Subcommand;
use clap::builder::NonEmptyStringValueParser;
use ironhub_domain::loss::Loss;

use super::CommandError;
use super::connection::ConnectionArgs;
use super::resource::{ListArgs, Listing};

const EXAMPLES: &str = "\
A loss stays a problem in `ironhub status` until you dismiss it:
  ironhub loss list
  ironhub loss dismiss 3fa9c2d1b07e";

#[derive(Clone, Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum LossCommand {
    /// List the losses that nobody has dismissed
    List(ListArgs),
    /// Remove a loss from the problems of the hub
    Dismiss {
        /// Id, as `ironhub loss list` shows it
        #[arg(value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
        id: String,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
}

const LISTING: Listing<Loss> = Listing {
    heading: &["ID", "SINCE", "LAST", "LOSS"],
    row: |loss| {
        vec![loss.id.clone(), loss.since.iso8601(), loss.last.iso8601(), loss.summary.clone()]
    },
    empty_hint: None,
};

pub async fn run(command: &LossCommand) -> Result<(), CommandError> {
    match command {
        LossCommand::List(args) => {
            LISTING.print(&args.connection.rest()?.losses().await?, args.json)
        }
        LossCommand::Dismiss { id, connection } => {
            connection.rest()?.dismiss_loss(id).await?;
            eprintln!("dismissed {id}");
            Ok(())
        }
    }
}
