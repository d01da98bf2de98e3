//! `ironhub ca create|list|delete`: manages certificate authorities for devices. `ironhub ca download` returns those of the hub.

use std::io::Write;
use std::path::{Path, PathBuf};

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use ironhub_api::replies::management::{AuthorityProperties, AuthorityResource};

use super::CommandError;
use super::confirmation::{Confirmation, devices};
use super::connection::ConnectionArgs;
use super::output::print_json;
use super::resource::{ListArgs, Listing, allow_missing};

/// Maximum size of a certificate file. Certificates usually have less than a hundredth of it.
const FILE_BYTES_MAX: u64 = 256 * 1024;

const EXAMPLES: &str = "\
Accept device certificates that your certificate authority has signed:
  ironhub ca create factory factory-ca.pem

Create such a device. The common name of its certificate must be the device id:
  ironhub device create dev1 --auth ca";

#[derive(Clone, Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum CaCommand {
    /// Create or replace a certificate authority from its certificate
    #[command(alias = "add", after_help = CREATE_EXAMPLES)]
    Create(CreateArgs),
    /// List certificate authorities
    #[command(after_help = LIST_EXAMPLES)]
    List(ListArgs),
    /// Print the hub's own certificate authority, which clients must trust
    #[command(after_help = DOWNLOAD_EXAMPLES)]
    Download(DownloadArgs),
    /// Delete a certificate authority
    #[command(alias = "remove", after_help = DELETE_EXAMPLES)]
    Delete(DeleteArgs),
}

const CREATE_EXAMPLES: &str = "\
The file must contain one certificate in PEM format. The private key is not needed:
  ironhub ca create factory factory-ca.pem

Anyone with a certificate from this authority can connect as the device that the certificate
names. The command needs a policy with all permissions, such as iothubowner.";

const LIST_EXAMPLES: &str = "\
Print a table, or all details as JSON:
  ironhub ca list
  ironhub ca list --json | jq -r '.[].properties.expiry'";

const DELETE_EXAMPLES: &str = "\
Devices with certificates from this authority are disconnected and cannot reconnect:
  ironhub ca delete factory

The command succeeds if the certificate authority does not exist, so scripts can repeat it.";

const DOWNLOAD_EXAMPLES: &str = "\
Save the certificate authority of a hub in the same private network:
  ironhub ca download --admin hub-nodes:9600 > ca.pem

The admin listener does not use TLS, so use this command only in a network that you trust.
Elsewhere, copy DIR/ca.pem from the data directory of a node.";

#[derive(Clone, Debug, Args)]
pub struct DownloadArgs {
    /// Admin listener of a node
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:9600")]
    pub admin: String,
}

#[derive(Clone, Debug, Args)]
pub struct CreateArgs {
    /// Name of the certificate authority
    #[arg(value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub name: String,
    /// PEM file with its certificate
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// Replace another certificate with this name; the devices that it signed are disconnected
    #[arg(long)]
    pub replace: bool,
    /// Print the certificate authority as JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
    #[command(flatten)]
    pub confirmation: Confirmation,
}

#[derive(Clone, Debug, Args)]
pub struct DeleteArgs {
    /// Name of the certificate authority
    #[arg(value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub name: String,
    #[command(flatten)]
    pub connection: ConnectionArgs,
    #[command(flatten)]
    pub confirmation: Confirmation,
}

const LISTING: Listing<AuthorityResource> = Listing {
    heading: &["NAME", "SUBJECT", "EXPIRES", "VERIFIED", "THUMBPRINT"],
    row,
    empty_hint: Some("No certificate authorities. Create one: ironhub ca create NAME FILE"),
};

pub async fn run(command: &CaCommand) -> Result<(), CommandError> {
    match command {
        CaCommand::Create(args) => create(args).await,
        CaCommand::List(args) => {
            LISTING.print(&args.connection.rest()?.certificates().await?, args.json)
        }
        CaCommand::Download(args) => download(args).await,
        CaCommand::Delete(args) => delete(args).await,
    }
}

async fn download(args: &DownloadArgs) -> Result<(), CommandError> {
    let pem = ironhub_client::admin::get(&args.admin, "/ca.pem").await?;
    Ok(std::io::stdout().lock().write_all(&pem)?)
}

async fn create(args: &CreateArgs) -> Result<(), CommandError> {
    let rest = args.connection.rest()?;
    let pem = read_certificate(&args.file).map_err(|error| {
        let file = args.file.display();
        CommandError::Usage(format!(
            "cannot use {file}: {error}. A certificate in PEM format is required"
        ))
    })?;
    if args.replace {
        args.confirmation.ask(devices::end_authority(&rest, &args.name, "replaces")).await?;
    }
    let authority = rest.put_certificate(&args.name, &pem, args.replace).await?;
    if args.json {
        return print_json(&authority);
    }
    let AuthorityProperties { subject, expiry, .. } = authority.properties;
    eprintln!("added {}: {subject}, valid until {}", args.name, expiry.iso8601());
    Ok(())
}

pub(crate) fn read_certificate(file: &Path) -> std::io::Result<Vec<u8>> {
    if std::fs::metadata(file)?.len() > FILE_BYTES_MAX {
        return Err(std::io::Error::other("the file is too large for a certificate"));
    }
    std::fs::read(file)
}

async fn delete(args: &DeleteArgs) -> Result<(), CommandError> {
    let rest = args.connection.rest()?;
    args.confirmation.ask(devices::end_authority(&rest, &args.name, "deletes")).await?;
    if allow_missing(rest.delete_certificate(&args.name).await)? {
        eprintln!("removed {}", args.name);
    } else {
        eprintln!("{} not found, nothing to remove", args.name);
    }
    Ok(())
}

fn row(authority: &AuthorityResource) -> Vec<String> {
    let AuthorityProperties { subject, expiry, is_verified, thumbprint, .. } =
        authority.properties.clone();
    let verified = if is_verified { "yes" } else { "no" };
    vec![authority.name.clone(), subject, expiry.iso8601(), verified.into(), thumbprint]
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_row_shows_subject_and_expiry() {
        let time = "2030-01-01T00:00:00.000Z";
        let authority = json!({"name": "factory", "etag": "e", "properties": {
            "subject": "CN=Factory", "expiry": time, "isVerified": true, "thumbprint": "AB",
            "created": "2020-01-01T00:00:00Z", "updated": "2020-01-01T00:00:00Z", "certificate": "",
        }});
        let authority = serde_json::from_value(authority).unwrap();
        assert_eq!(row(&authority), ["factory", "CN=Factory", time, "yes", "AB"]);
    }
}
