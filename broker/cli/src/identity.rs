//! The parts that the commands for devices and modules share.

mod authentication;

use clap::{Args, ValueEnum};
use ironhub_api::replies::identities::{AuthenticationType, Credentials, Identity, Keys};
use ironhub_client::{ClientError, RestClient, Target};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

pub use authentication::AuthenticationArgs;
use authentication::new_key;

use super::confirmation::{Confirmation, devices};
use super::connection::{ConnectionArgs, HubConnection};
use super::output::{join_ids, label, print_json, println};
use super::{CommandError, hint};

/// Number of attempts to change an identity that others change at the same time.
const ATTEMPTS_MAX: usize = 10;

/// Options of all commands that change one identity.
#[derive(Clone, Debug, Args)]
pub struct ChangeArgs {
    /// Change the identity only if it still has this ETag
    #[arg(long, value_name = "ETAG")]
    pub if_match: Option<String>,
    /// Print the identity as JSON, with its keys
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
    #[command(flatten)]
    pub confirmation: Confirmation,
}

#[derive(Clone, Debug, Args)]
pub struct ShowArgs {
    /// Print only the connection string for its program
    #[arg(long, conflicts_with = "json")]
    pub print_connection_string: bool,
    /// Print JSON, with the keys
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// Operation on the keys of an identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum KeyChoice {
    /// Generate two new keys
    Both,
    /// Generate a new primary key
    Primary,
    /// Generate a new secondary key
    Secondary,
    /// Swap the primary and secondary key
    Swap,
}

#[derive(Clone, Debug, Args)]
pub struct RenewKeyArgs {
    /// Key to renew
    #[arg(long, value_name = "KEY", value_enum, default_value = "both")]
    pub key: KeyChoice,
    #[command(flatten)]
    pub change: ChangeArgs,
}

/// Creates an identity and prints its connection string.
pub(crate) async fn create(
    hub: &HubConnection,
    target: Target<'_>,
    wanted: &Value,
    is_disabled: bool,
    json: bool,
) -> Result<(), CommandError> {
    let identity: Identity = match hub.rest().put_identity(target, wanted, None).await {
        Err(error @ ClientError::Refused { status: 409, .. }) => {
            let command = match target.module {
                Some(module) => format!("module show {} {module}", target.device),
                None => format!("device show {}", target.device),
            };
            return Err(CommandError::Refused(format!(
                "{error}. Print its connection string: ironhub {command} --print-connection-string"
            )));
        }
        outcome => outcome?,
    };
    if json {
        return print_json(&identity);
    }
    println(&connection_string(&hub.service.host, target, &identity.authentication))?;
    hint(&format!(
        "\nCreated {target}{}. Its program needs the connection string above and must trust {}.\n\
         Show its messages: ironhub events",
        if is_disabled { " (disabled)" } else { "" },
        hub.trust.ca_file.as_ref().map_or("the hub's CA".into(), |path| path.display().to_string()),
    ));
    Ok(())
}

/// Reads an identity, changes it and writes it back with its ETag, so that no change of another client is overwritten. After
/// a conflict it starts again, unless the user has named the ETag.
pub(crate) async fn modify<D: Serialize + DeserializeOwned>(
    rest: &RestClient,
    target: Target<'_>,
    if_match: Option<&str>,
    change: impl Fn(&mut Identity<D>) -> Result<(), CommandError>,
) -> Result<Identity<D>, CommandError> {
    let mut attempts = 1;
    loop {
        let mut identity = rest.identity(target).await?;
        change(&mut identity)?;
        match rest.put_identity(target, &json!(identity), if_match.or(Some(&identity.etag))).await {
            Err(ClientError::Refused { status: 412, .. })
                if if_match.is_none() && attempts < ATTEMPTS_MAX =>
            {
                attempts += 1;
            }
            outcome => return Ok(outcome?),
        }
    }
}

/// Changes an identity. Prints its connection string if that has changed with its authentication.
pub(crate) async fn update<D: Serialize + DeserializeOwned>(
    target: Target<'_>,
    args: &ChangeArgs,
    authentication: &AuthenticationArgs,
    change: impl Fn(&mut D),
) -> Result<(), CommandError> {
    let hub = HubConnection::find(&args.connection)?;
    if authentication.is_given() {
        let change = "changes the credentials";
        args.confirmation.ask(devices::change_credentials(&hub.rest(), target, change)).await?;
    }
    let identity = modify(&hub.rest(), target, args.if_match.as_deref(), |identity| {
        change(&mut identity.details);
        authentication.apply(&mut identity.authentication)
    })
    .await?;
    if args.json {
        return print_json(&identity);
    }
    eprintln!("updated {target}");
    if authentication.is_given() {
        println(&connection_string(&hub.service.host, target, &identity.authentication))?;
    }
    Ok(())
}

/// Renews or swaps keys, and prints the connection string with the new key.
pub(crate) async fn renew_key(target: Target<'_>, args: &RenewKeyArgs) -> Result<(), CommandError> {
    let hub = HubConnection::find(&args.change.connection)?;
    if args.key != KeyChoice::Swap {
        let change =
            if args.key == KeyChoice::Both { "replaces both keys" } else { "replaces a key" };
        args.change
            .confirmation
            .ask(devices::change_credentials(&hub.rest(), target, change))
            .await?;
    }
    let mut identity: Identity = modify(&hub.rest(), target, args.change.if_match.as_deref(), |identity| {
        if identity.authentication.kind != AuthenticationType::Sas {
            let kind = label(identity.authentication.kind);
            return Err(CommandError::Refused(format!(
                "{target} has no keys (authentication type {kind}); to give it keys, update it with --auth key"
            )));
        }
        change_keys(&mut identity.authentication.symmetric_key, args.key);
        Ok(())
    })
    .await?;
    if args.change.json {
        return print_json(&identity);
    }
    if args.key == KeyChoice::Secondary {
        change_keys(&mut identity.authentication.symmetric_key, KeyChoice::Swap);
    }
    println(&connection_string(&hub.service.host, target, &identity.authentication))?;
    if args.key != KeyChoice::Swap {
        hint("\nConnections and tokens with an old key are no longer valid.");
    }
    Ok(())
}

fn change_keys(keys: &mut Keys, choice: KeyChoice) {
    if choice == KeyChoice::Swap {
        std::mem::swap(&mut keys.primary_key, &mut keys.secondary_key);
    }
    if matches!(choice, KeyChoice::Both | KeyChoice::Primary) {
        keys.primary_key = Some(new_key());
    }
    if matches!(choice, KeyChoice::Both | KeyChoice::Secondary) {
        keys.secondary_key = Some(new_key());
    }
}

/// Returns the connection string for device SDKs (service-protocols.md 1.4).
pub(crate) fn connection_string(
    host: &str,
    target: Target<'_>,
    credentials: &Credentials,
) -> String {
    let module = target.module.map(|id| format!(";ModuleId={id}")).unwrap_or_default();
    let credential =
        credentials.key(false).map_or("x509=true".into(), |key| format!("SharedAccessKey={key}"));
    format!("HostName={host};DeviceId={}{module};{credential}", target.device)
}

/// Returns the thumbprints of an identity, separated by spaces.
pub(crate) fn thumbprints(credentials: &Credentials) -> String {
    let both = &credentials.x509_thumbprint;
    join_ids(both.primary.iter().chain(&both.secondary), " ")
}

/// Returns a timestamp. The hub uses year 1 for events that have not occurred (service-protocols.md 2.1).
pub(crate) fn moment(time: &str) -> String {
    if time.starts_with("0001-01-01") { "never" } else { time }.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_strings_have_the_format_of_device_sdks() {
        for (module, key, expected) in [
            (None, Some("a2s="), "DeviceId=d;SharedAccessKey=a2s="),
            (Some("m"), Some("a2s="), "DeviceId=d;ModuleId=m;SharedAccessKey=a2s="),
            (None, None, "DeviceId=d;x509=true"),
        ] {
            let mut credentials = Credentials::default();
            credentials.symmetric_key.primary_key = key.map(Into::into);
            let found = connection_string("h", Target { device: "d", module }, &credentials);
            assert_eq!(found, format!("HostName=h;{expected}"));
        }
    }
}
