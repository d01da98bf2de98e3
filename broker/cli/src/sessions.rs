//! `ironhub connection list|disconnect`: the connections of devices and modules.

use std::net::IpAddr;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use ironhub_api::replies::identities::Connection;
use ironhub_client::Target;

use super::CommandError;
use super::cluster::rebalance::{self, RebalanceArgs};
use super::connection::ConnectionArgs;
use super::resource::Listing;

const EXAMPLES: &str = "\
List all connected devices and modules, or those of one device:
  ironhub connection list
  ironhub connection list --device dev1 --json

Count the connections of each protocol. In a pipe, columns are separated by tabs and there is no heading:
  ironhub connection list | cut -f3 | sort | uniq -c

Close the connection of a device, or of one of its modules:
  ironhub connection disconnect dev1
  ironhub connection disconnect dev1/camera

Spread the connections after nodes were added or restarted:
  ironhub connection rebalance --wait

Most devices connect again at once. To keep one out, disable it.
Devices that use HTTPS log in with each request, and are not listed.";

#[derive(Clone, Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum SessionCommand {
    /// List connected devices and modules with address, protocol and time
    #[command(after_help = EXAMPLES)]
    List(ListArgs),
    /// Close the connection of a device or module
    #[command(after_help = EXAMPLES)]
    Disconnect(DisconnectArgs),
    /// Close the surplus connections of the fullest nodes gradually, so that their devices move to the others
    #[command(after_help = EXAMPLES)]
    Rebalance(RebalanceArgs),
}

#[derive(Clone, Debug, Args)]
pub struct ListArgs {
    /// List only the connections of this device and its modules
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub device: Option<String>,
    /// List only the connections from this IP address
    #[arg(long, value_name = "ADDRESS")]
    pub address: Option<IpAddr>,
    /// Print a JSON array
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

#[derive(Clone, Debug, Args)]
pub struct DisconnectArgs {
    /// Device id, or DEVICE/MODULE
    #[arg(value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

const LISTING: Listing<Connection> = Listing {
    heading: &["DEVICE", "ADDRESS", "PROTOCOL", "CONNECTED SINCE", "NODE"],
    row: |connection| {
        vec![
            identity(connection),
            address(connection),
            connection.protocol.clone().unwrap_or_default(),
            connection.connected_time.iso8601(),
            connection.node.map(|node| node.to_string()).unwrap_or_default(),
        ]
    },
    empty_hint: Some("No device is connected. Find out why: ironhub device log"),
};

/// Runs the command. Disconnecting succeeds if the device is registered but not connected.
pub async fn run(command: &SessionCommand) -> Result<(), CommandError> {
    match command {
        SessionCommand::Rebalance(args) => rebalance::run(args).await,
        SessionCommand::List(args) => {
            let mut connections =
                args.connection.rest()?.connections(args.device.as_deref()).await?;
            let wanted = args.address.map(|address| address.to_canonical().to_string());
            connections.retain(|connection| wanted.is_none() || connection.address == wanted);
            connections.sort_by_cached_key(identity);
            LISTING.print(&connections, args.json)
        }
        SessionCommand::Disconnect(DisconnectArgs { id, connection }) => {
            let (device, module) = id.split_once('/').unzip();
            let target = Target { device: device.unwrap_or(id), module };
            if connection.rest()?.disconnect(target).await? {
                eprintln!("disconnected {id}");
            } else {
                eprintln!("{id} is not connected");
            }
            Ok(())
        }
    }
}

/// `DEVICE` or `DEVICE/MODULE` of a connection.
fn identity(Connection { device_id, module_id, .. }: &Connection) -> String {
    module_id.as_ref().map_or_else(|| device_id.clone(), |module| format!("{device_id}/{module}"))
}

/// The address and port of a connection.
pub(crate) fn address(connection: &Connection) -> String {
    let address = connection.address.as_ref().zip(connection.port);
    address.map(|(host, port)| format_address(host, port)).unwrap_or_default()
}

pub(crate) fn format_address(host: &str, port: impl std::fmt::Display) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
