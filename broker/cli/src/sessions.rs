//! `ironhub connection list|disconnect`: the connections of devices and modules.

use std::net::{IpAddr, SocketAddr};

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use ironhub_api::replies::identities::Connection;
use ironhub_client::{RestClient, Target};
use serde::Serialize;

use super::CommandError;
use super::cluster::rebalance::{self, RebalanceArgs};
use super::connection::ConnectionArgs;
use super::output::note_missing_nodes;
use super::resource::Listing;

const EXAMPLES: &str = "\
List all connected devices, modules and accounts, or those of one device:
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
    /// List connected devices, modules and accounts with address, protocol and time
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

/// A row of the list.
#[derive(Serialize)]
#[serde(untagged)]
enum Row {
    Device(Connection),
    #[serde(rename_all = "camelCase")]
    Account {
        account: String,
        client_id: String,
        address: Option<String>,
    },
}

const LISTING: Listing<Row> = Listing {
    heading: &["DEVICE", "ADDRESS", "PROTOCOL", "CONNECTED SINCE", "NODE"],
    row: |row| match row {
        Row::Device(connection) => vec![
            identity(connection),
            address(connection),
            connection.protocol.clone().unwrap_or_default(),
            connection.connected_time.iso8601(),
            connection.node.map(|node| node.to_string()).unwrap_or_default(),
        ],
        Row::Account { account, client_id, address } => vec![
            format!("account:{account}/{client_id}"),
            address.clone().unwrap_or_default(),
            "mqtt".into(),
            String::new(),
            String::new(),
        ],
    },
    empty_hint: Some("No device is connected. Find out why: ironhub device log"),
};

/// Runs the command. Disconnecting succeeds if the device is registered but not connected.
pub async fn run(command: &SessionCommand) -> Result<(), CommandError> {
    match command {
        SessionCommand::Rebalance(args) => rebalance::run(args).await,
        SessionCommand::List(args) => list(args).await,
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

async fn list(args: &ListArgs) -> Result<(), CommandError> {
    let rest = args.connection.rest()?;
    let mut page = rest.connections(args.device.as_deref()).await?;
    note_missing_nodes(&page.missing_nodes);
    page.connections.sort_by_cached_key(identity);
    let mut rows = Vec::from_iter(page.connections.into_iter().map(Row::Device));
    if args.device.is_none() && !rest.accounts().await?.is_empty() {
        rows.extend(list_accounts(&rest).await?);
    }
    rows.retain(|row| {
        let (Row::Device(Connection { address, .. }) | Row::Account { address, .. }) = row;
        let found = address.as_deref().and_then(|text| {
            text.parse().ok().or_else(|| text.parse().ok().map(|socket: SocketAddr| socket.ip()))
        });
        args.address
            .is_none_or(|wanted| found.map(|ip| ip.to_canonical()) == Some(wanted.to_canonical()))
    });
    LISTING.print(&rows, args.json)
}

async fn list_accounts(rest: &RestClient) -> Result<Vec<Row>, CommandError> {
    let mut rows = Vec::new();
    let mut after = None;
    loop {
        let page = rest.topic_sessions(None, after.as_deref()).await?;
        rows.extend(page.value.into_iter().filter(|it| it.connected).filter_map(|session| {
            let account = session.owner.strip_prefix("account:")?.to_owned();
            Some(Row::Account { account, client_id: session.client_id, address: session.address })
        }));
        after = page.next;
        if after.is_none() {
            return Ok(rows);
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
