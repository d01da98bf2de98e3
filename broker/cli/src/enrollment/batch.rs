//! Creates the keys and certificate requests of many devices, for a factory.

use std::fs::{self, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use clap::Args;
use ironhub_client::provisioning::Collection;
use ironhub_domain::provisioning::{RegistrationId, derive_key};
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};

use super::record::primary_key;
use crate::connection::ConnectionArgs;
use crate::{CommandError, blob_file};

pub(super) const KEYS_EXAMPLES: &str = "\
Print the id and the key of each device, separated by a tab:
  ironhub enrollment derive-keys sensors sn-001 sn-002
  seq -f 'sn-%06g' 10000 | ironhub enrollment derive-keys sensors --file - > keys.tsv

Give each device only its own key. With the key of the group, it could register as any device.";

#[derive(Clone, Debug, Args)]
struct Batch {
    /// Registration ids of the devices
    #[arg(value_name = "ID", required_unless_present = "file")]
    ids: Vec<String>,
    /// File with one registration id in each line, or - for standard input
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
}

#[derive(Clone, Debug, Args)]
pub struct KeysArgs {
    /// Id of the enrollment group
    #[arg(value_name = "GROUP")]
    group: String,
    #[command(flatten)]
    batch: Batch,
    #[command(flatten)]
    connection: ConnectionArgs,
}

#[derive(Clone, Debug, Args)]
pub struct RequestArgs {
    #[command(flatten)]
    batch: Batch,
    /// Folder for the files ID.key and ID.csr
    #[arg(long, value_name = "DIR", default_value = ".")]
    out: PathBuf,
}

impl Batch {
    /// Checks all ids before the first one is used.
    fn read(&self) -> Result<Vec<RegistrationId>, CommandError> {
        let text = self.file.as_deref().map(read_text).transpose()?.unwrap_or_default();
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        let ids = self.ids.iter().map(String::as_str).chain(lines).map(|id| {
            RegistrationId::new(id).map_err(|error| CommandError::Usage(format!("{id:?}: {error}")))
        });
        ids.collect()
    }
}

/// Reads a file, or standard input for `-`.
pub(super) fn read_text(file: &Path) -> Result<String, CommandError> {
    blob_file::read_text(file).map_err(|error| blob_file::unreadable(file, &error))
}

pub(super) async fn derive_keys(args: &KeysArgs) -> Result<(), CommandError> {
    let ids = args.batch.read()?;
    let group_key = primary_key(&args.connection.rest()?, Collection::Groups, &args.group).await?;
    let mut out = BufWriter::new(io::stdout().lock());
    for id in ids {
        let key = derive_key(&group_key, id.as_str());
        let key =
            key.ok_or_else(|| CommandError::Refused("the key of the group is not base64".into()))?;
        writeln!(out, "{id}\t{key}")?;
    }
    Ok(out.flush()?)
}

/// Needs no hub: the private keys never leave this machine.
pub(super) fn create_requests(args: &RequestArgs) -> Result<(), CommandError> {
    let ids = args.batch.read()?;
    fs::create_dir_all(&args.out).map_err(|error| file_error(&args.out, &error))?;
    for id in &ids {
        let (key, request) =
            create_request(id).map_err(|error| CommandError::Refused(error.to_string()))?;
        write_new(&args.out.join(format!("{id}.key")), &key, 0o600)?;
        write_new(&args.out.join(format!("{id}.csr")), &request, 0o644)?;
    }
    eprintln!("created {} keys and requests in {}", ids.len(), args.out.display());
    Ok(())
}

/// Returns a key for ECDSA with P-256 and its certificate request, both in PEM.
fn create_request(id: &RegistrationId) -> Result<(String, String), rcgen::Error> {
    let key = KeyPair::generate()?;
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, id.as_str());
    Ok((key.serialize_pem(), params.serialize_request(&key)?.pem()?))
}

/// Never replaces a file, because a device may already have its key.
fn write_new(path: &Path, text: &str, mode: u32) -> Result<(), CommandError> {
    let file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path);
    file.and_then(|mut file| file.write_all(text.as_bytes()))
        .map_err(|error| file_error(path, &error))
}

fn file_error(path: &Path, error: &io::Error) -> CommandError {
    CommandError::Refused(format!("cannot create {}: {error}", path.display()))
}
