//! `ironhub gateway check`: tests an adapter from both ends. A device program connects to the adapter, and the command
//! compares its view with that of the services (gateway.md 6).

mod operations;
mod program;

use clap::{Args, Subcommand};
use ironhub_client::Target;
use serde_json::json;

use super::connection::{ConnectionArgs, HubConnection};
use super::{CommandError, hint, table};
use operations::{Check, Outcome};

const EXAMPLES: &str = "\
Check the line adapter, which needs no device program because it speaks the same lines:
  ironhub gateway check -- nc localhost 7000

Check the CoAP adapter:
  ironhub gateway check -- python3 deploy/gateway/coap_device.py coap://localhost";

/// Subcommands of `ironhub gateway`.
#[derive(Clone, Debug, Subcommand)]
pub enum GatewayCommand {
    /// Check which operations an adapter supports, and report deviations from native devices
    #[command(after_help = EXAMPLES)]
    Check(CheckArgs),
}

#[derive(Clone, Debug, Args)]
pub struct CheckArgs {
    /// Id of an existing device to use [default: create one, and delete it afterwards]
    #[arg(long, value_name = "ID")]
    pub device: Option<String>,
    /// Attach the device without its key, for an adapter that is trusted as an edge device; requires --device
    #[arg(long, requires = "device")]
    pub without_key: bool,
    /// Program of a device, which reads commands from standard input and writes responses and events to standard output
    #[arg(last = true, required = true, value_name = "PROGRAM")]
    pub program: Vec<String>,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

pub async fn run(command: &GatewayCommand) -> Result<(), CommandError> {
    let GatewayCommand::Check(args) = command;
    let hub = HubConnection::find(&args.connection)?;
    let rest = hub.rest();
    let (id, identity) = match &args.device {
        Some(id) => (id.clone(), rest.device(id).await?),
        None => {
            let id = format!("gateway-check-{:08x}", rand::random::<u32>());
            let identity = rest.create_device(&id, &json!({ "deviceId": id })).await?;
            (id, identity)
        }
    };
    let key = identity.authentication.key(false).unwrap_or_default();
    let key = if args.without_key { "" } else { key };
    hint(&format!("Checking the adapter with device {id}. This takes up to a minute."));
    let results = Check::run(&hub, &id, key, &args.program).await;
    if args.device.is_none() {
        rest.delete_identity(Target::device(&id)).await?;
    }
    let results = results?;
    let rows: Vec<Vec<String>> = results
        .iter()
        .map(|(operation, outcome)| {
            let (label, why) = match outcome {
                Outcome::Supported => ("supported", ""),
                Outcome::Missing(why) => ("not supported", why.as_str()),
                Outcome::Deviates(why) => ("DEVIATES", why.as_str()),
            };
            vec![(*operation).to_owned(), label.to_owned(), why.to_owned()]
        })
        .collect();
    table::print(&["OPERATION", "RESULT", "REASON"], rows)?;
    let deviations =
        results.iter().filter(|(_, outcome)| matches!(outcome, Outcome::Deviates(_))).count();
    match deviations {
        0 => Ok(()),
        count => Err(CommandError::Refused(format!("{count} operations deviate"))),
    }
}
