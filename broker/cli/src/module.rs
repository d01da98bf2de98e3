//! `ironhub module create|show|list|update|renew-key|delete`: manages the module identities of a device.

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use ironhub_api::replies::identities::{Credentials, Module, ModuleDetails};
use ironhub_client::Target;
use serde_json::json;

use super::CommandError;
use super::confirmation::{Confirmation, devices};
use super::connection::{ConnectionArgs, HubConnection};
use super::identity::{self, AuthenticationArgs, ChangeArgs, RenewKeyArgs, ShowArgs, moment};
use super::output::{escape_optional, label, print_fields, print_json, println};
use super::resource::{ListArgs, Listing, allow_missing, report_deletion};

const EXAMPLES: &str = "\
A module is a program on a device with its own credentials, connection, twin and direct methods.

Create a module and print the connection string for its program:
  ironhub module create dev1 camera

List the modules of a device, and give one new keys:
  ironhub module list dev1
  ironhub module renew-key dev1 camera

Use its twin and its methods:
  ironhub twin update dev1 --module camera --desired '{\"zoom\":2}'
  ironhub method invoke focus dev1 --module camera

A module is disabled together with its device.";

#[derive(Clone, Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum ModuleCommand {
    /// Create a module and print its connection string
    #[command(after_help = EXAMPLES)]
    Create {
        #[command(flatten)]
        id: ModuleIdArgs,
        #[command(flatten)]
        authentication: AuthenticationArgs,
        /// Print the module as JSON, with its keys
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// Show one module
    Show {
        #[command(flatten)]
        id: ModuleIdArgs,
        #[command(flatten)]
        options: ShowArgs,
    },
    /// List the modules of a device
    List {
        /// Device id
        #[arg(value_name = "DEVICE", value_parser = NonEmptyStringValueParser::new())]
        device: String,
        #[command(flatten)]
        options: ListArgs,
    },
    /// Change the authentication of a module
    Update {
        #[command(flatten)]
        id: ModuleIdArgs,
        #[command(flatten)]
        authentication: AuthenticationArgs,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Generate new keys for a module and print its connection string
    RenewKey {
        #[command(flatten)]
        id: ModuleIdArgs,
        #[command(flatten)]
        options: RenewKeyArgs,
    },
    /// Delete a module and its twin
    Delete {
        #[command(flatten)]
        id: ModuleIdArgs,
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
}

#[derive(Clone, Debug, Args)]
pub struct ModuleIdArgs {
    /// Device id
    #[arg(value_name = "DEVICE", value_parser = NonEmptyStringValueParser::new())]
    pub device: String,
    /// Module id
    #[arg(value_name = "MODULE", value_parser = NonEmptyStringValueParser::new())]
    pub module: String,
}

impl ModuleIdArgs {
    fn target(&self) -> Target<'_> {
        Target { device: &self.device, module: Some(&self.module) }
    }
}

const LISTING: Listing<Module> = Listing {
    heading: &["ID", "CONNECTION", "LAST ACTIVITY", "AUTHENTICATION"],
    row,
    empty_hint: Some("No modules. Create one: ironhub module create DEVICE MODULE"),
};

pub async fn run(command: &ModuleCommand) -> Result<(), CommandError> {
    match command {
        ModuleCommand::Create { id, authentication, json, connection } => {
            let mut credentials = Credentials::default();
            authentication.apply(&mut credentials)?;
            let wanted = json!({ "authentication": credentials });
            identity::create(&HubConnection::find(connection)?, id.target(), &wanted, false, *json)
                .await
        }
        ModuleCommand::Show { id, options } => show(id.target(), options).await,
        ModuleCommand::List { device, options } => {
            LISTING.print(&options.connection.rest()?.modules(device).await?, options.json)
        }
        ModuleCommand::Update { authentication, .. } if !authentication.is_given() => {
            let text = "nothing to update; see `ironhub module update --help` for the options";
            Err(CommandError::Usage(text.into()))
        }
        ModuleCommand::Update { id, authentication, change } => {
            identity::update(id.target(), change, authentication, |_: &mut ModuleDetails| ()).await
        }
        ModuleCommand::RenewKey { id, options } => identity::renew_key(id.target(), options).await,
        ModuleCommand::Delete { id, confirmation, connection } => {
            let rest = connection.rest()?;
            confirmation.ask(devices::delete(&rest, id.target())).await?;
            let result = rest.delete_identity(id.target()).await;
            report_deletion(&id.target().to_string(), allow_missing(result)?);
            Ok(())
        }
    }
}

async fn show(target: Target<'_>, args: &ShowArgs) -> Result<(), CommandError> {
    let hub = HubConnection::find(&args.connection)?;
    let module: Module = hub.rest().identity(target).await?;
    if args.json {
        return print_json(&module);
    }
    let connection_string =
        identity::connection_string(&hub.service.host, target, &module.authentication);
    if args.print_connection_string {
        return println(&connection_string);
    }
    print_fields(&[
        ("Device", module.device_id),
        ("Module", module.details.module_id),
        ("Connection", label(module.connection_state)),
        ("Last activity", moment(&module.last_activity_time)),
        ("Authentication", label(module.authentication.kind)),
        ("Thumbprints", identity::thumbprints(&module.authentication)),
        ("Managed by", escape_optional(&module.details.managed_by)),
        ("ETag", module.etag),
        ("Generation", module.generation_id),
        ("Connection string", connection_string),
    ])
}

fn row(module: &Module) -> Vec<String> {
    vec![
        module.details.module_id.clone(),
        label(module.connection_state),
        moment(&module.last_activity_time),
        label(module.authentication.kind),
    ]
}
