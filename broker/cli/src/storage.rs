//! `ironhub storage`: creates SAS URLs for containers in the hub's own storage, and renews its account key.

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use clap::{Args, Subcommand};
use ironhub_client::container_name::ContainerName;
use ironhub_client::storage_key::{ALL, KEY_FILE, Resource, StorageKey};
use ironhub_domain::time::UnixMs;
use serde_json::json;

use super::connection::{ConnectionArgs, ConnectionError, LocalArgs};
use super::hub_files::HubFiles;
use super::output::{print_json, println};
use super::{CommandError, hint};

/// Maximum validity of a SAS. For permanent access, use the connection string.
const DAYS_MAX: u64 = 365;

const EXAMPLES: &str = "\
Create a URL that permits reading from a container for one day:
  ironhub storage sas --container exports --permissions rl --expires 24h

For everything else, use a client for Azure Blob Storage with the connection string in
DIR/hub.env.";

#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES, arg_required_else_help = true)]
pub struct StorageArgs {
    #[command(subcommand)]
    pub command: StorageCommand,
}

#[derive(Clone, Debug, Subcommand)]
pub enum StorageCommand {
    /// Create a SAS URL for a container
    #[command(after_help = SAS_EXAMPLES)]
    Sas(SasArgs),
    /// Renew the account key of the hub's own storage
    #[command(after_help = RENEW_NOTES)]
    RenewKey(ConnectionArgs),
}

const RENEW_NOTES: &str = "\
The old key becomes invalid, and with it the storage connection string and all URLs of containers
and uploads. Within seconds, the hub writes the new connection string to DIR/hub.env on all nodes.";

const SAS_EXAMPLES: &str = "\
Create a URL for exporting and importing devices:
  ironhub storage sas --container exports

This command uses the key in DIR/blob.key. Run it on the hub's machine, as the user that runs the
hub. The hub does not have to be running.

If the permissions include `c`, the URL can also be used to create the container.";

#[derive(Clone, Debug, Args)]
pub struct SasArgs {
    /// Container name
    #[arg(long, value_name = "NAME", value_parser = parse_container)]
    pub container: ContainerName,
    /// Permissions: r(ead), c(reate), w(rite), d(elete), l(ist)
    #[arg(long, value_name = "LETTERS", default_value = ALL, value_parser = parse_permissions)]
    pub permissions: String,
    /// Validity, such as 30m, 24h or 7d
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_validity)]
    pub expires: u64,
    /// Print the URL, token and expiry time as JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub local: LocalArgs,
}

pub async fn run(args: &StorageArgs) -> Result<(), CommandError> {
    match &args.command {
        StorageCommand::Sas(args) => sas(args, now()),
        StorageCommand::RenewKey(args) => renew_key(args).await,
    }
}

fn now() -> UnixMs {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    UnixMs(u64::try_from(now.as_millis()).unwrap_or(u64::MAX))
}

async fn renew_key(args: &ConnectionArgs) -> Result<(), CommandError> {
    args.rest()?.regenerate_storage_key().await?;
    hint("The hub writes the new storage connection string to hub.env on all nodes.");
    Ok(())
}

fn sas(args: &SasArgs, now: UnixMs) -> Result<(), CommandError> {
    let dir = args.local.dir()?;
    let until = UnixMs(now.0.saturating_add(args.expires));
    let (url, token) = sign_url(&dir, &args.container, &args.permissions, until)?;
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
    hint("Anyone with this URL can access the container. Keep it secret.");
    Ok(())
}

/// Returns the URL and its SAS, signed with the key in the data directory `dir`.
fn sign_url(
    dir: &Path,
    container: &ContainerName,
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
    let token = key.token(Resource::Container(container), permissions, until);
    Ok((format!("{endpoint}/{container}{token}"), token))
}

fn parse_container(text: &str) -> Result<ContainerName, String> {
    ContainerName::new(text).map_err(|error| error.to_string())
}

/// Returns the letters without duplicates, in the order that tokens require.
fn parse_permissions(text: &str) -> Result<String, String> {
    if text.is_empty() || text.chars().any(|letter| !ALL.contains(letter)) {
        return Err(format!("must contain one or more of the letters {ALL}, and no others"));
    }
    Ok(ALL.chars().filter(|letter| text.contains(*letter)).collect())
}

/// Parses a validity such as `90m`, `1h` or `30d` to milliseconds.
fn parse_validity(text: &str) -> Result<u64, String> {
    const MINUTE: u64 = 60_000;
    [('m', MINUTE), ('h', 60 * MINUTE), ('d', 24 * 60 * MINUTE)]
        .into_iter()
        .find_map(|(unit, factor)| {
            text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(factor)
        })
        .filter(|ms| (MINUTE..=DAYS_MAX * 24 * 60 * MINUTE).contains(ms))
        .ok_or_else(|| format!("must be a time such as 90m, 1h or 30d, at most {DAYS_MAX}d"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_validity_is_a_number_with_a_unit() {
        for (text, ms) in
            [("1m", 60_000), ("90m", 5_400_000), ("1h", 3_600_000), ("365d", 31_536_000_000)]
        {
            assert_eq!(parse_validity(text), Ok(ms), "{text}");
        }
        for text in
            ["", "1", "h", "0m", "-1h", "1.5h", "366d", "1hh", "1 h", "99999999999999999999d"]
        {
            assert!(parse_validity(text).is_err(), "{text}");
        }
    }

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
        let error = sign_url(nowhere, &name, "r", UnixMs(0)).unwrap_err().to_string();
        assert!(error.contains("blob.key") && error.contains("--data-dir"), "{error}");
    }
}
