//! `ironhub enrollment hub`: the other hubs to which devices can be assigned.

use std::path::Path;

use clap::{Args, Subcommand, value_parser};
use ironhub_api::replies::provisioning::HubLink;
use ironhub_client::ServiceConnectionString;
use ironhub_domain::provisioning::linked_hub::WEIGHT_MAX;

use super::batch::read_text;
use crate::CommandError;
use crate::confirmation::{Confirmation, hub as effects};
use crate::connection::ConnectionArgs;
use crate::resource::{ListArgs, Listing, allow_missing, report_deletion};

pub(super) const EXAMPLES: &str = "\
Link a hub of Ironhub or Azure, and send the devices of a group there:
  ironhub enrollment hub create \"$OTHER_HUB\"
  ironhub enrollment group update sensors --hub other.example.org

The policy in the connection string needs RegistryRead, RegistryWrite and ServiceConnect.";

#[derive(Clone, Debug, Subcommand)]
pub enum HubCommand {
    /// Link a hub, or replace its key or weight
    Create(CreateArgs),
    /// List the linked hubs
    List(ListArgs),
    /// Delete the link to a hub; its devices stay there
    Delete(DeleteArgs),
}

#[derive(Clone, Debug, Args)]
pub struct CreateArgs {
    /// Connection string of the other hub, or - for standard input
    #[arg(value_name = "OTHER_HUB")]
    other: String,
    /// Share of the devices whose enrollments name no hub; this hub has 100
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = value_parser!(u32).range(..=i64::from(WEIGHT_MAX)))]
    weight: u32,
    #[command(flatten)]
    connection: ConnectionArgs,
}

#[derive(Clone, Debug, Args)]
pub struct DeleteArgs {
    /// Host name of the other hub
    #[arg(value_name = "HOST")]
    host: String,
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    confirmation: Confirmation,
}

const LISTING: Listing<HubLink> = Listing {
    heading: &["HOST", "POLICY", "WEIGHT"],
    row: |hub| vec![hub.host_name.clone(), hub.policy.clone(), hub.weight.to_string()],
    empty_hint: Some("No linked hubs. All devices are assigned to this hub."),
};

pub(super) async fn run(command: &HubCommand) -> Result<(), CommandError> {
    match command {
        HubCommand::Create(CreateArgs { other, weight, connection }) => {
            let other = if other == "-" { read_text(Path::new("-"))? } else { other.clone() };
            let host = ServiceConnectionString::parse(&other)?.host;
            connection.rest()?.link_hub(&host, &other, *weight).await?;
            eprintln!("linked {host}");
        }
        HubCommand::List(args) => {
            LISTING.print(&args.connection.rest()?.linked_hubs().await?, args.json)?;
        }
        HubCommand::Delete(DeleteArgs { host, connection, confirmation }) => {
            confirmation.ask(effects::unlink(&connection.rest()?, host)).await?;
            let existed = allow_missing(connection.rest()?.unlink_hub(host).await)?;
            report_deletion(&format!("the link to {host}"), existed);
        }
    }
    Ok(())
}
