//! `ironhub device`: manages devices. The command `simulate` has its own module.

mod change;
mod fleet;
mod list;
mod sas;
mod search;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use ironhub_api::replies::identities::DeviceDetails;
use ironhub_client::Target;
use ironhub_domain::device::DeviceStatus;
use ironhub_domain::registry::scope::edge_device;

use super::confirmation::{Confirmation, devices};
use super::connection::{ConnectionArgs, HubConnection};
use super::device_log::{self, Diagnosis};
use super::identity::{self, RenewKeyArgs, moment};
use super::output::{escape, escape_optional, label, print_fields, print_json, println};
use super::resource::{allow_missing, report_deletion};
use super::{CommandError, simulate};

const EXAMPLES: &str = "\
Create a device and print the connection string for its program:
  ironhub device create dev1

Store the connection string in a variable:
  DEVICE=$(ironhub device create dev1)

Show one device, and list all devices:
  ironhub device show dev1
  ironhub device list

Lock out a stolen device, and give it new keys:
  ironhub device disable dev1 --reason stolen
  ironhub device renew-key dev1

Simulate the device:
  ironhub device simulate dev1";

#[derive(Clone, Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum DeviceCommand {
    /// Create a device and print its connection string
    #[command(after_help = change::CREATE_EXAMPLES)]
    Create(change::CreateArgs),
    /// Show one device with its connection and its recent problems
    #[command(after_help = SHOW_EXAMPLES)]
    Show(ShowArgs),
    /// List, search, sort and export devices
    #[command(after_help = list::EXAMPLES)]
    List(list::ListArgs),
    /// Change the authentication, the parent or the IoT Edge capability of a device
    #[command(after_help = change::UPDATE_EXAMPLES)]
    Update(change::UpdateArgs),
    /// Disconnect devices and refuse them until they are enabled
    #[command(after_help = change::DISABLE_EXAMPLES)]
    Disable(change::StatusArgs),
    /// Let disabled devices connect again
    #[command(after_help = change::DISABLE_EXAMPLES)]
    Enable(change::StatusArgs),
    /// Generate new keys for a device and print its connection string
    #[command(after_help = RENEW_KEY_EXAMPLES)]
    RenewKey {
        /// Device id
        #[arg(value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
        id: String,
        #[command(flatten)]
        options: RenewKeyArgs,
    },
    /// Delete a device and all its data
    #[command(after_help = DELETE_EXAMPLES)]
    Delete(DeleteArgs),
    /// Show why a device cannot connect, and which of its messages were refused
    #[command(after_help = device_log::EXAMPLES)]
    Log(device_log::LogArgs),
    /// Count the devices that are refused or failing, by cause
    #[command(after_help = fleet::TROUBLES_EXAMPLES)]
    Troubles(fleet::TroublesArgs),
    /// List the devices that send most
    #[command(after_help = fleet::SENDERS_EXAMPLES)]
    Senders(fleet::SendersArgs),
    /// Create a SAS token for a device or module
    #[command(after_help = sas::EXAMPLES)]
    Sas(Box<sas::SasArgs>),
    /// Simulate devices
    #[command(after_help = simulate::EXAMPLES)]
    Simulate(Box<simulate::SimulateArgs>),
}

const SHOW_EXAMPLES: &str = "\
Show a device, or one of its fields:
  ironhub device show dev1
  ironhub device show dev1 --print-connection-string
  ironhub device show dev1 --json | jq -r .authentication.symmetricKey.primaryKey";

const RENEW_KEY_EXAMPLES: &str = "\
Replace both keys at once, which disconnects the device:
  ironhub device renew-key dev1

Replace the keys without downtime. Install the printed connection string on the device:
  ironhub device renew-key dev1 --key secondary
Then make its key the primary one, and replace the old key:
  ironhub device renew-key dev1 --key swap
  ironhub device renew-key dev1 --key secondary

Modules keep their keys. To set a key of your own, use `ironhub device update --primary-key`.";

const DELETE_EXAMPLES: &str = "\
Delete a device and close its connection:
  ironhub device delete dev1

The command succeeds if the device does not exist, so scripts can repeat it.";

#[derive(Clone, Debug, Args)]
#[group(id = "device")]
pub struct ShowArgs {
    /// Device id
    #[arg(value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    #[command(flatten)]
    pub options: identity::ShowArgs,
}

#[derive(Clone, Debug, Args)]
pub struct DeleteArgs {
    /// Device id
    #[arg(value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    #[command(flatten)]
    pub connection: ConnectionArgs,
    #[command(flatten)]
    pub confirmation: Confirmation,
}

pub async fn run(command: &DeviceCommand) -> Result<(), CommandError> {
    match command {
        DeviceCommand::Create(args) => change::create(args).await,
        DeviceCommand::Show(args) => show(args).await,
        DeviceCommand::List(args) => list::list(args).await,
        DeviceCommand::Update(args) => change::update(args).await,
        DeviceCommand::Disable(args) => change::set_status(args, DeviceStatus::Disabled).await,
        DeviceCommand::Enable(args) => change::set_status(args, DeviceStatus::Enabled).await,
        DeviceCommand::RenewKey { id, options } => {
            identity::renew_key(Target::device(id), options).await
        }
        DeviceCommand::Delete(args) => delete(args).await,
        DeviceCommand::Troubles(args) => fleet::troubles(args).await,
        DeviceCommand::Senders(args) => fleet::senders(args).await,
        DeviceCommand::Log(args) => device_log::run(args).await,
        DeviceCommand::Sas(args) => sas::sas(args).await,
        DeviceCommand::Simulate(args) => simulate::run(args).await,
    }
}

async fn show(ShowArgs { id, options: args }: &ShowArgs) -> Result<(), CommandError> {
    let hub = HubConnection::find(&args.connection)?;
    let device = hub.rest().device(id).await?;
    let connection_string =
        identity::connection_string(&hub.service.host, Target::device(id), &device.authentication);
    if args.print_connection_string {
        return println(&connection_string);
    }
    let diagnosis = Diagnosis::read(&hub.rest(), id).await;
    if args.json {
        return print_json(&diagnosis.add_to(&device));
    }
    let rows = [
        ("Device", device.device_id),
        ("Status", label(device.details.status)),
        ("Reason", escape_optional(&device.details.status_reason)),
        ("Connection", label(device.connection_state)),
        ("Last activity", moment(&device.last_activity_time)),
        ("Authentication", label(device.authentication.kind)),
        ("Thumbprints", identity::thumbprints(&device.authentication)),
        ("IoT Edge gateway", is_edge(&device.details).to_owned()),
        ("Parent", parent(&device.details)),
        ("ETag", device.etag),
        ("Generation", device.generation_id),
        ("Connection string", connection_string),
    ];
    print_fields(&rows)?;
    diagnosis.print()
}

async fn delete(args: &DeleteArgs) -> Result<(), CommandError> {
    let rest = args.connection.rest()?;
    args.confirmation.ask(devices::delete(&rest, Target::device(&args.id))).await?;
    let result = rest.delete_identity(Target::device(&args.id)).await;
    report_deletion(&args.id, allow_missing(result)?);
    Ok(())
}

/// Returns `yes` for an IoT Edge device, otherwise an empty text.
fn is_edge(device: &DeviceDetails) -> &'static str {
    if device.capabilities.iot_edge { "yes" } else { "" }
}

/// Returns the id of the IoT Edge device through which the device connects. If no device can have the scope, returns the
/// scope.
fn parent(device: &DeviceDetails) -> String {
    let scope = device.parent_scopes.first().map_or("", String::as_str);
    edge_device(scope).map_or_else(|| escape(scope), |parent| parent.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gateways_and_parents_are_shown() {
        let shown = |iot_edge, scope: Option<&str>| {
            let mut device = DeviceDetails::default();
            device.capabilities.iot_edge = iot_edge;
            device.parent_scopes.extend(scope.map(Into::into));
            (is_edge(&device), parent(&device))
        };
        assert_eq!(shown(true, Some("ms-azure-iot-edge://gw-1-638")), ("yes", "gw-1".into()));
        assert_eq!(shown(false, Some("other")), ("", "other".into()));
        assert_eq!(shown(false, None), ("", String::new()));
    }
}
