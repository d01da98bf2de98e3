//! `ironhub export`.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use clap::Args;
use ironhub_client::blobs::BlobContainer;
use ironhub_domain::job::transfer::DEVICES_BLOB;
use serde_json::{Value, json};

use super::watch::run_job;
use super::{DASH, TransferArgs};
use crate::connection::HubConnection;
use crate::output::print_json;
use crate::{CommandError, hint};

const EXAMPLES: &str = "\
Export all devices with their keys to a file that only you can read:
  ironhub export devices.txt

List all devices without keys:
  ironhub export --exclude-keys | jq -r .id

Export to a container in Azure Blob Storage:
  ironhub export --container-uri 'https://account.blob.core.windows.net/registry?sv=…&sig=…'";

#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ExportArgs {
    /// Output file with one JSON object per line; - writes to standard output
    #[arg(value_name = "FILE", default_value = DASH)]
    pub file: PathBuf,
    /// Omit the keys of devices and modules
    #[arg(long)]
    pub exclude_keys: bool,
    /// Export configurations, too, to the blob configurations.txt; only with --container-uri
    #[arg(long, requires = "container_uri")]
    pub include_configurations: bool,
    /// Destination and connection.
    #[command(flatten)]
    pub transfer: TransferArgs,
}

pub async fn export(args: &ExportArgs) -> Result<(), CommandError> {
    let hub = HubConnection::find(&args.transfer.connection)?;
    if let Some(uri) = &args.transfer.container_uri {
        let request = request(args, uri, &args.transfer.blob);
        let job = run_job(&hub.rest(), &request, "Exporting").await?;
        return conclude(args, &job);
    }
    let mut container = args.transfer.temporary(&hub).await?;
    let outcome = async {
        let request = request(args, &container.url(), DEVICES_BLOB);
        let job = run_job(&hub.rest(), &request, "Exporting").await?;
        fetch(&mut container, &args.file).await?;
        Ok::<_, CommandError>(job)
    }
    .await;
    // Delete the container even after an error.
    let removed = container.delete().await;
    let job = outcome?;
    removed?;
    conclude(args, &job)
}

fn request(args: &ExportArgs, uri: &str, blob: &str) -> Value {
    json!({
        "type": "export",
        "outputBlobContainerUri": uri,
        "outputBlobName": blob,
        "excludeKeysInExport": args.exclude_keys,
        "includeConfigurations": args.include_configurations,
    })
}

fn conclude(args: &ExportArgs, job: &Value) -> Result<(), CommandError> {
    let to_stdout = args.transfer.container_uri.is_none() && args.file == Path::new(DASH);
    if args.transfer.json && !to_stdout {
        return print_json(job);
    }
    hint(&format!("{} devices and modules exported.", job["processedCount"]));
    Ok(())
}

/// Downloads the exported file. Unless the download succeeds, `file` is not changed.
async fn fetch(container: &mut BlobContainer, file: &Path) -> Result<(), CommandError> {
    if file == Path::new(DASH) {
        let mut out = io::stdout().lock();
        container.download(DEVICES_BLOB, &mut |piece| out.write_all(piece)).await?;
        return Ok(out.flush()?);
    }
    let mut temporary = file.as_os_str().to_owned();
    temporary.push(".part");
    let mut part = private(Path::new(&temporary)).map_err(|error| unwritable(file, &error))?;
    container.download(DEVICES_BLOB, &mut |piece| part.write_all(piece)).await?;
    part.sync_all().map_err(|error| unwritable(file, &error))?;
    std::fs::rename(&temporary, file).map_err(|error| unwritable(file, &error))
}

/// Creates a file that only its owner can read, because it will contain keys.
fn private(path: &Path) -> io::Result<File> {
    let _ = std::fs::remove_file(path);
    OpenOptions::new().create_new(true).write(true).mode(0o600).open(path)
}

fn unwritable(file: &Path, error: &io::Error) -> CommandError {
    CommandError::Usage(format!("cannot write {}: {error}", file.display()))
}
