//! `ironhub device create|update|disable|enable`.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use ironhub_api::replies::identities::{Credentials, Device, DeviceDetails};
use ironhub_client::{RestClient, Target};
use ironhub_domain::device::DeviceStatus;
use ironhub_domain::registry::scope::edge_device;
use serde_json::json;

use crate::confirmation::devices;
use crate::connection::{ConnectionArgs, HubConnection};
use crate::identity::{self, AuthenticationArgs, ChangeArgs};
use crate::output::print_json;
use crate::{CommandError, complain};

/// Number of ancestors in which a cycle is searched. IoT Edge supports five levels.
const ANCESTORS_MAX: usize = 16;

pub(super) const CREATE_EXAMPLES: &str = "\
Create a device with generated keys, or with an existing key:
  ironhub device create dev1
  ironhub device create dev2 --primary-key \"$(head -c 32 /dev/urandom | base64)\"

Create a device that has its own X.509 certificate, or one from your certificate authority:
  ironhub device create dev3 --primary-thumbprint dev3.pem
  ironhub ca create factory factory-ca.pem
  ironhub device create dev4 --auth ca

Create an IoT Edge gateway, and a device that connects through it (docs/features/edge.md):
  ironhub device create gw1 --edge
  ironhub device create dev5 --parent gw1";

pub(super) const UPDATE_EXAMPLES: &str = "\
Replace a certificate without downtime. Accept the new one, install it on the device, and then
remove the old one:
  ironhub device update dev1 --secondary-thumbprint new.pem
  ironhub device update dev1 --primary-thumbprint new.pem --secondary-thumbprint none

Change the authentication to your certificate authority, or to generated keys:
  ironhub device update dev1 --auth ca
  ironhub device update dev1 --auth key

Move a device to a gateway, and let it connect directly again:
  ironhub device update dev1 --parent gw1
  ironhub device update dev1 --no-parent

Everything else remains unchanged, also if another client changes it at the same time. The hub
closes a connection whose credential is removed.";

pub(super) const DISABLE_EXAMPLES: &str = "\
Close the connections of a device and its modules, and refuse new ones:
  ironhub device disable dev1 --reason stolen

Its twin, keys and modules remain. Let it connect again:
  ironhub device enable dev1";

#[derive(Clone, Debug, Args)]
pub struct CreateArgs {
    /// Device id: 1 to 128 ASCII letters, digits and - : . + % _ # * ? ! ( ) , = @ $ '
    #[arg(value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    /// Create the device disabled, so that it cannot connect until it is enabled
    #[arg(long)]
    pub disabled: bool,
    /// Create an IoT Edge device, through which other devices can connect
    #[arg(long)]
    pub edge: bool,
    /// Id of the IoT Edge device through which the device connects
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub parent: Option<String>,
    #[command(flatten)]
    pub authentication: AuthenticationArgs,
    /// Print the device as JSON, with its keys
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

#[derive(Clone, Debug, Args)]
pub struct UpdateArgs {
    /// Device id
    #[arg(value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    /// Make it an IoT Edge device, through which other devices can connect
    #[arg(long)]
    pub edge: bool,
    /// Make an IoT Edge device an ordinary device
    #[arg(long, conflicts_with = "edge")]
    pub no_edge: bool,
    /// Id of the IoT Edge device through which the device connects
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub parent: Option<String>,
    /// Remove the parent
    #[arg(long, conflicts_with = "parent")]
    pub no_parent: bool,
    #[command(flatten)]
    pub authentication: AuthenticationArgs,
    #[command(flatten)]
    pub change: ChangeArgs,
}

#[derive(Clone, Debug, Args)]
pub struct StatusArgs {
    /// Device ids
    #[arg(value_name = "ID", required = true, value_parser = NonEmptyStringValueParser::new())]
    pub ids: Vec<String>,
    /// Reason, which `device show` displays: up to 128 characters
    #[arg(long, value_name = "TEXT")]
    pub reason: Option<String>,
    #[command(flatten)]
    pub change: ChangeArgs,
}

pub(super) async fn create(args: &CreateArgs) -> Result<(), CommandError> {
    let hub = HubConnection::find(&args.connection)?;
    let mut credentials = Credentials::default();
    args.authentication.apply(&mut credentials)?;
    let parent_scope = match &args.parent {
        Some(parent) => gateway(&hub.rest(), parent).await?.details.device_scope,
        None => None,
    };
    let wanted = json!({
        "deviceId": args.id,
        "capabilities": {"iotEdge": args.edge},
        "status": if args.disabled { DeviceStatus::Disabled } else { DeviceStatus::Enabled },
        "authentication": credentials,
        "parentScopes": parent_scope.as_slice(),
    });
    identity::create(&hub, Target::device(&args.id), &wanted, args.disabled, args.json).await
}

pub(super) async fn update(args: &UpdateArgs) -> Result<(), CommandError> {
    let scopes = match &args.parent {
        Some(parent) => {
            let rest = args.change.connection.rest()?;
            let parent = gateway(&rest, parent).await?;
            refuse_cycle(&rest, &args.id, parent.clone()).await?;
            Some(Vec::from_iter(parent.details.device_scope))
        }
        None => args.no_parent.then(Vec::new),
    };
    let is_edge = (args.edge || args.no_edge).then_some(args.edge);
    if scopes.is_none() && is_edge.is_none() && !args.authentication.is_given() {
        let text = "nothing to update; see `ironhub device update --help` for the options";
        return Err(CommandError::Usage(text.into()));
    }
    if let Some(scopes) = &scopes {
        let rest = args.change.connection.rest()?;
        args.change.confirmation.ask(devices::leave_parent(&rest, &args.id, scopes)).await?;
    }
    if args.no_edge {
        let rest = args.change.connection.rest()?;
        args.change.confirmation.ask(devices::end_gateway(&rest, &args.id)).await?;
    }
    identity::update(
        Target::device(&args.id),
        &args.change,
        &args.authentication,
        |device: &mut DeviceDetails| {
            if let Some(scopes) = &scopes {
                // Otherwise `deviceScope` would name the parent of a device that is no edge device. The hub keeps the scope of
                // an edge device.
                device.device_scope = None;
                device.parent_scopes.clone_from(scopes);
            }
            if let Some(is_edge) = is_edge {
                device.capabilities.iot_edge = is_edge;
            }
        },
    )
    .await
}

/// Continues after a device that fails, so that a wrong id does not leave the remaining devices enabled.
pub(super) async fn set_status(
    args: &StatusArgs,
    wanted: DeviceStatus,
) -> Result<(), CommandError> {
    let status = wanted.as_str();
    let rest = args.change.connection.rest()?;
    if wanted == DeviceStatus::Disabled {
        args.change.confirmation.ask(devices::disable(&rest, &args.ids)).await?;
    }
    let mut failed = 0;
    for id in &args.ids {
        let if_match = args.change.if_match.as_deref();
        let changed =
            identity::modify(&rest, Target::device(id), if_match, |device: &mut Device| {
                if args.reason.is_some() || device.details.status != wanted {
                    device.details.status_reason.clone_from(&args.reason);
                }
                device.details.status = wanted;
                Ok(())
            });
        match changed.await {
            Ok(device) if args.change.json => print_json(&device)?,
            Ok(_) => eprintln!("{status} {id}"),
            Err(error) if args.ids.len() == 1 => return Err(error),
            Err(error) => {
                complain(&format!("{id}: {error}"));
                failed += 1;
            }
        }
    }
    if failed > 0 {
        let all = args.ids.len();
        return Err(CommandError::Refused(format!("{failed} of {all} devices were not {status}")));
    }
    Ok(())
}

/// Returns the IoT Edge device that `--parent` names.
pub(super) async fn gateway(rest: &RestClient, id: &str) -> Result<Device, CommandError> {
    let device = rest.device(id).await?;
    if !device.details.capabilities.iot_edge {
        return Err(CommandError::Usage(format!(
            "--parent: {id} is not an IoT Edge device; make it one: ironhub device update {id} --edge"
        )));
    }
    Ok(device)
}

async fn refuse_cycle(
    rest: &RestClient,
    id: &str,
    mut ancestor: Device,
) -> Result<(), CommandError> {
    for _ in 0..ANCESTORS_MAX {
        if ancestor.device_id == id {
            return Err(CommandError::Usage(format!("--parent: {id} would be its own ancestor")));
        }
        let Some(next) =
            ancestor.details.parent_scopes.first().and_then(|scope| edge_device(scope))
        else {
            break;
        };
        match rest.device(next.as_str()).await {
            Err(error) if error.is_device_not_found() => break,
            outcome => ancestor = outcome?,
        }
    }
    Ok(())
}
