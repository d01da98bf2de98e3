//! `ironhub device create|show|list|delete|sas`. The command `simulate` has its own module.

mod sas;

use clap::{Args, Subcommand};
use ironhub_domain::registry::scope::edge_device;
use serde_json::{Value, json};

use super::connection::{ConnectionArgs, HubConnection};
use super::output::{escape, print_json, println, text};
use super::resource::{Listing, allow_missing, report_deletion};
use super::{CommandError, colored_stdout, hint, simulate};

const EXAMPLES: &str = "\
Create a device and print the connection string for its program:
  ironhub device create dev1

Store the connection string in a variable:
  DEVICE=$(ironhub device create dev1)

Show one device, and list all devices:
  ironhub device show dev1
  ironhub device list

Simulate the device:
  ironhub device simulate dev1";

#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES, arg_required_else_help = true)]
pub struct DeviceArgs {
    #[command(subcommand)]
    pub command: DeviceCommand,
}

#[derive(Clone, Debug, Subcommand)]
pub enum DeviceCommand {
    /// Create a device and print its connection string
    #[command(after_help = CREATE_EXAMPLES)]
    Create(CreateArgs),
    /// Show one device
    #[command(after_help = SHOW_EXAMPLES)]
    Show(ShowArgs),
    /// List devices
    #[command(after_help = LIST_EXAMPLES)]
    List(ListArgs),
    /// Delete a device and all its data without confirmation
    #[command(after_help = DELETE_EXAMPLES)]
    Delete(DeleteArgs),
    /// Create a SAS token for a device or module
    #[command(after_help = sas::EXAMPLES)]
    Sas(Box<sas::SasArgs>),
    /// Simulate devices
    #[command(after_help = simulate::EXAMPLES)]
    Simulate(Box<simulate::SimulateArgs>),
}

const CREATE_EXAMPLES: &str = "\
Create a device with generated keys:
  ironhub device create dev1

Use an existing key (16 to 64 bytes in base64):
  ironhub device create dev1 --primary-key \"$(head -c 32 /dev/urandom | base64)\"

Create an IoT Edge gateway, and a device that connects through it (docs/EDGE.md):
  ironhub device create gw1 --edge
  ironhub device create dev1 --parent gw1

Print the device as JSON:
  ironhub device create dev1 --json";

const SHOW_EXAMPLES: &str = "\
Show a device, or one of its fields:
  ironhub device show dev1
  ironhub device show dev1 --json | jq -r .authentication.symmetricKey.primaryKey";

const LIST_EXAMPLES: &str = "\
Print a table or JSON. In a pipe, columns are separated by tabs and there is no heading:
  ironhub device list
  ironhub device list --top 10 --json
  ironhub device list | cut -f1";

const DELETE_EXAMPLES: &str = "\
Delete a device and close its connection:
  ironhub device delete dev1

The command succeeds if the device does not exist, so scripts can repeat it.";

#[derive(Clone, Debug, Args)]
pub struct CreateArgs {
    /// Device id: 1 to 128 ASCII letters, digits and - : . + % _ # * ? ! ( ) , = @ $ '
    #[arg(value_name = "ID")]
    pub id: String,
    /// Create the device disabled, so that it cannot connect until it is enabled
    #[arg(long)]
    pub disabled: bool,
    /// Create an IoT Edge device, through which other devices can connect
    #[arg(long)]
    pub edge: bool,
    /// Id of the IoT Edge device through which the device connects
    #[arg(long, value_name = "ID")]
    pub parent: Option<String>,
    /// Primary key: 16 to 64 bytes in base64 [default: generated]
    #[arg(long, value_name = "BASE64")]
    pub primary_key: Option<String>,
    /// Secondary key: 16 to 64 bytes in base64 [default: generated]
    #[arg(long, value_name = "BASE64")]
    pub secondary_key: Option<String>,
    /// Print the device as JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

#[derive(Clone, Debug, Args)]
pub struct ShowArgs {
    /// Device id
    #[arg(value_name = "ID")]
    pub id: String,
    /// Print the device as JSON, with its keys
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

#[derive(Clone, Debug, Args)]
pub struct ListArgs {
    /// Maximum number of devices, 1 to 1000
    #[arg(long, value_name = "N", default_value_t = LIST_MAX as u16, value_parser = clap::value_parser!(u16).range(1..=LIST_MAX as i64))]
    pub top: u16,
    /// Print a JSON array, with all keys
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

#[derive(Clone, Debug, Args)]
pub struct DeleteArgs {
    /// Device id
    #[arg(value_name = "ID")]
    pub id: String,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// Maximum number of devices that the hub returns (service-protocols.md 2.3).
const LIST_MAX: usize = 1000;

const LISTING: Listing = Listing {
    heading: &["ID", "STATUS", "CONNECTION", "LAST ACTIVITY", "IOT EDGE", "PARENT"],
    row,
    empty_hint: Some("No devices. Create one: ironhub device create dev1"),
};

pub async fn run(args: &DeviceArgs) -> Result<(), CommandError> {
    match &args.command {
        DeviceCommand::Create(args) => create(args).await,
        DeviceCommand::Show(args) => show(args).await,
        DeviceCommand::List(args) => list(args).await,
        DeviceCommand::Delete(args) => delete(args).await,
        DeviceCommand::Sas(args) => sas::sas(args).await,
        DeviceCommand::Simulate(args) => simulate::run(args).await,
    }
}

async fn create(args: &CreateArgs) -> Result<(), CommandError> {
    if args.id.is_empty() {
        return Err(CommandError::Usage("device id must not be empty".into()));
    }
    let hub = HubConnection::find(&args.connection)?;
    let parent = match &args.parent {
        Some(parent) => Some(scope_of(parent, &hub).await?),
        None => None,
    };
    let wanted = json!({
        "deviceId": args.id,
        "capabilities": {"iotEdge": args.edge},
        "parentScopes": parent.as_slice(),
        "status": if args.disabled { "disabled" } else { "enabled" },
        "authentication": {
            "type": "sas",
            // The hub generates a key if it is empty (service-protocols.md 2.4).
            "symmetricKey": {
                "primaryKey": args.primary_key.as_deref().unwrap_or_default(),
                "secondaryKey": args.secondary_key.as_deref().unwrap_or_default(),
            },
        },
    });
    let device = hub.rest().create_device(&args.id, &wanted).await?;
    if args.json {
        return print_json(&device);
    }
    println(&device_connection_string(&hub.service.host, &device))?;
    hint(&format!(
        "\nCreated {}{}. Its program needs the connection string above and must trust {}.\n\
         Show its messages: ironhub events",
        args.id,
        if args.disabled { " (disabled)" } else { "" },
        hub.trust.ca_file.as_ref().map_or("the hub's CA".into(), |path| path.display().to_string()),
    ));
    Ok(())
}

/// Returns the scope of an IoT Edge device, which its children refer to.
async fn scope_of(parent: &str, hub: &HubConnection) -> Result<Value, CommandError> {
    let mut device = hub.rest().device(parent).await?;
    match device["capabilities"]["iotEdge"].as_bool() {
        Some(true) => Ok(device["deviceScope"].take()),
        _ => Err(CommandError::Usage(format!("--parent: {parent} is not an IoT Edge device"))),
    }
}

async fn show(args: &ShowArgs) -> Result<(), CommandError> {
    let hub = HubConnection::find(&args.connection)?;
    let device = hub.rest().device(&args.id).await?;
    if args.json {
        return print_json(&device);
    }
    let rows = [
        ("Device", text(&device["deviceId"])),
        ("Status", text(&device["status"])),
        ("Reason", text(&device["statusReason"])),
        ("Connection", text(&device["connectionState"])),
        ("Last activity", moment(&device["lastActivityTime"])),
        ("Authentication", text(&device["authentication"]["type"])),
        ("IoT Edge gateway", is_edge(&device).to_owned()),
        ("Parent", parent(&device)),
        ("ETag", text(&device["etag"])),
        ("Generation", text(&device["generationId"])),
        ("Connection string", device_connection_string(&hub.service.host, &device)),
    ];
    let (on, off) = if colored_stdout() { ("\x1b[1m", "\x1b[0m") } else { ("", "") };
    for (name, value) in rows.iter().filter(|(_, value)| !value.is_empty()) {
        println(&format!("{on}{name:18}{off}{value}"))?;
    }
    Ok(())
}

async fn list(args: &ListArgs) -> Result<(), CommandError> {
    let devices = args.connection.rest()?.devices(usize::from(args.top)).await?;
    LISTING.print(&devices, args.json)?;
    if !args.json && devices.len() == usize::from(args.top) {
        hint(&format!("\nThe list is limited to {} devices. There may be more.", args.top));
    }
    Ok(())
}

async fn delete(args: &DeleteArgs) -> Result<(), CommandError> {
    if args.id.is_empty() {
        // With an empty id, the path would be that of the device list.
        return Err(CommandError::Usage("device id must not be empty".into()));
    }
    let result = args.connection.rest()?.delete_device(&args.id).await;
    report_deletion(&args.id, allow_missing(result)?);
    Ok(())
}

/// Returns the connection string for device SDKs (service-protocols.md 1.4).
fn device_connection_string(host: &str, device: &Value) -> String {
    let id = device["deviceId"].as_str().unwrap_or_default();
    match device["authentication"]["symmetricKey"]["primaryKey"].as_str() {
        Some(key) if !key.is_empty() => {
            format!("HostName={host};DeviceId={id};SharedAccessKey={key}")
        }
        Some(_) | None => format!("HostName={host};DeviceId={id};x509=true"),
    }
}

/// Empty cells at the end are omitted.
fn row(device: &Value) -> Vec<String> {
    let mut row = vec![
        text(&device["deviceId"]),
        text(&device["status"]),
        text(&device["connectionState"]),
        moment(&device["lastActivityTime"]),
        is_edge(device).to_owned(),
        parent(device),
    ];
    while row.pop_if(|last| last.is_empty()).is_some() {}
    row
}

/// Returns `yes` for an IoT Edge device, otherwise an empty text.
fn is_edge(device: &Value) -> &'static str {
    if device["capabilities"]["iotEdge"] == true { "yes" } else { "" }
}

/// Returns the id of the IoT Edge device through which the device connects. If no device can have the scope, returns the
/// scope.
fn parent(device: &Value) -> String {
    let scope = text(&device["parentScopes"][0]);
    edge_device(&scope).map_or_else(|| escape(&scope), |parent| parent.to_string())
}

/// Returns a timestamp. The hub uses year 1 for events that have not occurred (service-protocols.md 2.1).
fn moment(value: &Value) -> String {
    match value.as_str() {
        Some(text) if text.starts_with("0001-01-01") => "never".to_owned(),
        Some(text) => text.to_owned(),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_strings_have_the_format_of_device_sdks() {
        let device = json!({
            "deviceId": "d1",
            "authentication": {"symmetricKey": {"primaryKey": "a2s="}, "type": "sas"},
        });
        assert_eq!(
            device_connection_string("localhost", &device),
            "HostName=localhost;DeviceId=d1;SharedAccessKey=a2s="
        );
        let device = json!({"deviceId": "d1", "authentication": {"type": "selfSigned"}});
        assert_eq!(device_connection_string("h", &device), "HostName=h;DeviceId=d1;x509=true");
    }

    #[test]
    fn a_device_without_activity_is_shown_as_never_active() {
        let device = json!({
            "deviceId": "d1",
            "status": "enabled",
            "connectionState": "Disconnected",
            "lastActivityTime": "0001-01-01T00:00:00Z",
        });
        assert_eq!(row(&device), ["d1", "enabled", "Disconnected", "never"]);
    }

    #[test]
    fn gateways_and_parents_are_shown() {
        let shown = |device: Value| (is_edge(&device), parent(&device));
        let scope = "ms-azure-iot-edge://gw-1-638";
        let gateway = json!({"capabilities": {"iotEdge": true}, "parentScopes": [scope]});
        assert_eq!(shown(gateway), ("yes", "gw-1".into()));
        let leaf = json!({"capabilities": {"iotEdge": false}, "parentScopes": ["other"]});
        assert_eq!(shown(leaf), ("", "other".into()));
        assert_eq!(shown(json!({"parentScopes": []})), ("", String::new()));
    }
}
