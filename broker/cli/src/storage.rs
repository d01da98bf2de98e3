//! `ironhub storage`: manages containers and blobs in the hub's own storage, creates SAS URLs, and renews the account key.

mod containers;

use std::path::Path;
use std::time::SystemTime;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use ironhub_client::container_name::ContainerName;
use ironhub_client::percent::encode;
use ironhub_client::storage_key::{ALL, KEY_FILE, Resource, StorageKey};
use ironhub_domain::time::UnixMs;
use serde_json::json;

use super::confirmation::{Confirmation, hub};
use super::connection::{ConnectionArgs, ConnectionError, LocalArgs};
use super::duration::{parse_lifetime, unix_ms};
use super::hub_files::HubFiles;
use super::output::{print_json, println};
use super::{CommandError, hint};

/// Maximum validity of a SAS. For permanent access, use the connection string.
const DAYS_MAX: u64 = 365;

const EXAMPLES: &str = "\
Create a container, and upload a file:
  ironhub storage container create firmware
  ironhub storage blob upload firmware image-2.1.bin

Create a URL that permits reading from a container for one day:
  ironhub storage sas --container exports --permissions rl --ttl 24h

For everything else, use a client for Azure Blob Storage with the connection string in
DIR/hub.env.";

#[derive(Clone, Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum StorageCommand {
    /// Create, list and delete containers
    #[command(subcommand, after_help = containers::CONTAINER_EXAMPLES)]
    Container(containers::ContainerCommand),
    /// Upload, list, download and delete blobs
    #[command(subcommand, after_help = containers::BLOB_EXAMPLES)]
    Blob(containers::BlobCommand),
    /// Create a SAS URL for a container or blob
    #[command(after_help = SAS_EXAMPLES)]
    Sas(SasArgs),
    /// Renew the account key of the hub's own storage
    #[command(after_help = RENEW_NOTES)]
    RenewKey(RenewKeyArgs),
}

#[derive(Clone, Debug, Args)]
pub struct RenewKeyArgs {
    /// Renew it even if rollouts contain signed URLs
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
    #[command(flatten)]
    pub confirmation: Confirmation,
}

const RENEW_NOTES: &str = "\
The old key becomes invalid, and with it the storage connection string and all signed URLs, also
those in twins. Within seconds, the hub writes the new connection string to DIR/hub.env on all nodes.";

const SAS_EXAMPLES: &str = "\
Create a URL for exporting and importing devices:
  ironhub storage sas --container exports

Create a URL with which devices can download one file for a week:
  ironhub storage sas --container firmware --blob image-2.1.bin --permissions r --ttl 7d

This command uses the key in DIR/blob.key. Run it on the hub's machine, as the user that runs the
hub. The hub does not have to be running.

If the permissions include `c`, the URL can also be used to create the container.";

#[derive(Clone, Debug, Args)]
pub struct SasArgs {
    /// Container name
    #[arg(long, value_name = "NAME", value_parser = ContainerName::new)]
    pub container: ContainerName,
    /// Restrict the URL to this blob [default: the whole container]
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub blob: Option<String>,
    /// Permissions: r(ead), c(reate), w(rite), d(elete), l(ist)
    #[arg(long, value_name = "LETTERS", default_value = ALL, value_parser = parse_permissions)]
    pub permissions: String,
    /// Validity, such as 30m, 24h or 7d; at most 365d
    #[arg(long, alias = "expires", value_name = "DURATION", default_value = "1h", value_parser = parse_validity)]
    pub ttl: u64,
    /// Print the URL, token and expiry time as JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub local: LocalArgs,
}

pub async fn run(command: &StorageCommand) -> Result<(), CommandError> {
    match command {
        StorageCommand::Container(command) => containers::run_container(command).await,
        StorageCommand::Blob(command) => containers::run_blob(command).await,
        StorageCommand::Sas(args) => sas(args, unix_ms(SystemTime::now())),
        StorageCommand::RenewKey(args) => renew_key(args).await,
    }
}

async fn renew_key(args: &RenewKeyArgs) -> Result<(), CommandError> {
    let rest = args.connection.rest()?;
    args.confirmation.ask(hub::renew_storage_key(&rest)).await?;
    rest.regenerate_storage_key(args.force).await?;
    hint("The hub writes the new storage connection string to hub.env on all nodes.");
    Ok(())
}

fn sas(args: &SasArgs, now: UnixMs) -> Result<(), CommandError> {
    let dir = args.local.dir()?;
    let until = UnixMs(now.0.saturating_add(args.ttl));
    let (url, token) =
        sign_url(&dir, &args.container, args.blob.as_deref(), &args.permissions, until)?;
    if args.json {
        return print_json(&json!({
            "url": url,
            "sasToken": token,
            "container": args.container.as_str(),
            "permissions": args.permissions,
            "expires": until.iso8601(),
        }));
    }
    println(&url)?;
    hint("Anyone with this URL has these permissions. Keep it secret.");
    Ok(())
}

/// Returns the URL and its SAS, signed with the key in the data directory `dir`.
fn sign_url(
    dir: &Path,
    container: &ContainerName,
    blob: Option<&str>,
    permissions: &str,
    until: UnixMs,
) -> Result<(String, String), CommandError> {
    let path = dir.join(KEY_FILE);
    let key = StorageKey::read(&path).map_err(|error| {
        CommandError::Usage(format!(
            "cannot read {}: {error}. This command needs the hub's key: run it on the hub's machine, \
             as the user that runs the hub, and set its data directory with --data-dir DIR",
            path.display()
        ))
    })?;
    let string = HubFiles::read(dir)?.and_then(|files| files.storage).unwrap_or_default();
    let endpoint = string.split(';').find_map(|part| part.strip_prefix("BlobEndpoint="));
    let endpoint = endpoint.ok_or_else(|| ConnectionError::no_hub_in(dir))?.trim_end_matches('/');
    let resource =
        blob.map_or(Resource::Container(container), |blob| Resource::Blob(container, blob));
    let token = key.token(resource, permissions, until);
    let path =
        blob.map(|name| format!("/{}", encode(name).replace("%2F", "/"))).unwrap_or_default();
    Ok((format!("{endpoint}/{container}{path}{token}"), token))
}

/// Returns the letters without duplicates, in the order that tokens require.
fn parse_permissions(text: &str) -> Result<String, String> {
    if text.is_empty() || text.chars().any(|letter| !ALL.contains(letter)) {
        return Err(format!("must contain one or more of the letters {ALL}, and no others"));
    }
    Ok(ALL.chars().filter(|letter| text.contains(*letter)).collect())
}

/// Returns milliseconds.
fn parse_validity(text: &str) -> Result<u64, String> {
    match parse_lifetime(text)?.as_secs() {
        seconds if seconds <= DAYS_MAX * 24 * 3600 => Ok(seconds * 1000),
        _ => Err(format!("must be at most {DAYS_MAX}d")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permissions_are_sorted_letters() {
        assert_eq!(parse_permissions("lwr").unwrap(), "rwl");
        assert_eq!(parse_permissions("rcwdl").unwrap(), "rcwdl");
        for text in ["", "x", "r w", "R"] {
            assert!(parse_permissions(text).is_err(), "{text}");
        }
    }

    #[test]
    fn the_error_without_a_key_explains_where_to_run_the_command() {
        let nowhere = Path::new("no such directory");
        let name = ContainerName::new("abc").unwrap();
        let error = sign_url(nowhere, &name, None, "r", UnixMs(0)).unwrap_err().to_string();
        assert!(error.contains("blob.key") && error.contains("--data-dir"), "{error}");
    }
}
