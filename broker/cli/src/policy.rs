//! `ironhub policy list|show|create|renew-key|delete|sas`: manages shared access policies.

use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand, ValueEnum};
use ironhub_api::replies::management::PolicyResource;
use ironhub_client::sas::{KeyForm, token};
use serde::Serialize;

use super::confirmation::{Confirmation, hub as effects};
use super::connection::{ConnectionArgs, HubConnection};
use super::duration::{expiry, parse_lifetime};
use super::output::{label, print_json, println};
use super::resource::{Listing, allow_missing, check_replacement, report_deletion};
use super::{CommandError, hint};

/// The policy whose key the chart knows.
const OWNER: &str = "iothubowner";

const EXAMPLES: &str = "\
Create a policy for a program that reads twins and calls methods, and show its connection string:
  ironhub policy create backend --rights ServiceConnect
  ironhub policy show backend

Create a token that is valid for one day:
  ironhub policy sas backend --ttl 24h";

/// Subcommands of `policy`. All commands need a policy with all permissions, such as iothubowner.
#[derive(Clone, Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum PolicyCommand {
    /// List shared access policies
    List(ListArgs),
    /// Show the connection string of a policy
    Show(ShowArgs),
    /// Create a policy, or with --replace change its permissions
    Create(CreateArgs),
    /// Generate a new key for a policy
    #[command(alias = "regenerate", after_help = RENEW_KEY_EXAMPLES)]
    RenewKey(RenewKeyArgs),
    /// Delete a policy
    Delete(DeleteArgs),
    /// Create a SAS token with the key of a policy
    Sas(SasArgs),
}

const RENEW_KEY_EXAMPLES: &str = "\
Replace both keys without downtime. Switch all clients to the secondary key, then run:
  ironhub policy renew-key backend --key primary
Switch all clients to the new primary key, then run:
  ironhub policy renew-key backend --key secondary";

#[derive(Clone, Debug, Args)]
pub struct ListArgs {
    /// Print a JSON array, with all keys
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

#[derive(Clone, Debug, Args)]
pub struct ShowArgs {
    /// Policy name
    #[arg(value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub name: String,
    /// Print the policy as JSON, with its keys
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

#[derive(Clone, Debug, Args)]
pub struct CreateArgs {
    /// Policy name: up to 64 letters, digits and - . _
    #[arg(value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub name: String,
    /// Permissions, separated by commas: RegistryRead, RegistryWrite, ServiceConnect, DeviceConnect,
    /// GatewayConnect
    #[arg(long, value_name = "RIGHTS", required = true)]
    pub rights: String,
    /// Replace the permissions of a policy with this name; its keys stay
    #[arg(long)]
    pub replace: bool,
    /// Print the policy as JSON, with its keys
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
    #[command(flatten)]
    pub confirmation: Confirmation,
}

/// Operation on the keys of a policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Key {
    /// Generate a new primary key
    Primary,
    /// Generate a new secondary key
    Secondary,
    /// Generate both keys at once, so that an old one cannot read a new one
    Both,
    /// Swap the primary and secondary key
    Swap,
}

#[derive(Clone, Debug, Args)]
pub struct RenewKeyArgs {
    /// Policy name
    #[arg(value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub name: String,
    /// Key to renew
    #[arg(long, value_name = "KEY", value_enum)]
    pub key: Key,
    /// Print the policy as JSON, with its keys
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
    #[command(flatten)]
    pub confirmation: Confirmation,
}

#[derive(Clone, Debug, Args)]
pub struct DeleteArgs {
    /// Policy name
    #[arg(value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub name: String,
    #[command(flatten)]
    pub connection: ConnectionArgs,
    #[command(flatten)]
    pub confirmation: Confirmation,
}

#[derive(Clone, Debug, Args)]
pub struct SasArgs {
    /// Policy name
    #[arg(value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub name: String,
    /// Validity, such as 15m, 12h or 30d
    #[arg(long, alias = "seconds", value_name = "DURATION", default_value = "1h", value_parser = parse_lifetime)]
    pub ttl: Duration,
    /// Restrict the token to this path, such as devices/dev1 [default: the whole hub]
    #[arg(long, value_name = "PATH")]
    pub path: Option<String>,
    /// Sign with the secondary key
    #[arg(long)]
    pub secondary: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

const LISTING: Listing<PolicyResource> = Listing {
    heading: &["NAME", "RIGHTS"],
    row: |policy| vec![policy.key_name.clone(), policy.rights.clone()],
    empty_hint: None,
};

pub async fn run(command: &PolicyCommand) -> Result<(), CommandError> {
    match command {
        PolicyCommand::List(args) => {
            LISTING.print(&args.connection.rest()?.policies().await?, args.json)
        }
        PolicyCommand::Show(args) => {
            let hub = HubConnection::find(&args.connection)?;
            let policy = hub.rest().policy(&args.name).await?;
            show(&hub, &policy, args.json)
        }
        PolicyCommand::Create(args) => {
            let hub = HubConnection::find(&args.connection)?;
            check_replacement(&args.name, hub.rest().policy(&args.name).await, args.replace)?;
            args.confirmation
                .ask(effects::change_rights(&hub.rest(), &args.name, &args.rights))
                .await?;
            let policy = hub.rest().put_policy(&args.name, &args.rights).await?;
            show(&hub, &policy, args.json)
        }
        PolicyCommand::RenewKey(args) => {
            let hub = HubConnection::find(&args.connection)?;
            let key = label(args.key);
            if args.key != Key::Swap {
                let old =
                    if args.key == Key::Both { "a key".into() } else { format!("the {key} key") };
                args.confirmation.ask(effects::end_policy(&hub.rest(), &args.name, &old)).await?;
            }
            let policy = hub.rest().regenerate_policy_key(&args.name, &key).await?;
            hint("Tokens signed with the old key are no longer valid.");
            // Set in each container of a pod.
            if args.name == OWNER && std::env::var_os("KUBERNETES_SERVICE_HOST").is_some() {
                eprintln!(
                    "Store the new primary key in the secret of the Helm chart, which `helm upgrade` uses: see \"Changed credentials\" in \
                     the README of the chart."
                );
            }
            show(&hub, &policy, args.json)
        }
        PolicyCommand::Delete(args) => {
            let rest = args.connection.rest()?;
            args.confirmation.ask(effects::end_policy(&rest, &args.name, "a key")).await?;
            let result = rest.delete_policy(&args.name).await;
            report_deletion(&args.name, allow_missing(result)?);
            Ok(())
        }
        PolicyCommand::Sas(args) => sas(args).await,
    }
}

fn show(hub: &HubConnection, policy: &PolicyResource, json: bool) -> Result<(), CommandError> {
    if json {
        return print_json(policy);
    }
    println(&format!(
        "HostName={};SharedAccessKeyName={};SharedAccessKey={}",
        hub.service.host, policy.key_name, policy.keys.primary
    ))
}

async fn sas(args: &SasArgs) -> Result<(), CommandError> {
    let hub = HubConnection::find(&args.connection)?;
    let policy = hub.rest().policy(&args.name).await?;
    let key = signing_key(policy, args.secondary);
    let host = &hub.service.host;
    let resource = match &args.path {
        Some(path) => format!("{host}/{}", path.trim_matches('/')),
        None => host.clone(),
    };
    let expiry = expiry(args.ttl);
    println(&token(&resource, &args.name, &key, KeyForm::Decoded, expiry)?)
}

pub(crate) fn signing_key(policy: PolicyResource, is_secondary: bool) -> String {
    if is_secondary { policy.keys.secondary } else { policy.keys.primary }
}
