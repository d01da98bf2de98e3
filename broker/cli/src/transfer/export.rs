//! `ironhub export`.

use std::path::{Path, PathBuf};

use clap::Args;
use ironhub_domain::job::TransferView;
use ironhub_domain::job::transfer::{CONFIGURATIONS_BLOB, DEVICES_BLOB};
use serde_json::{Value, json};

use super::TransferArgs;
use super::watch::{check_end, run_job};
use crate::blob_file::{self, DASH};
use crate::connection::HubConnection;
use crate::output::print_json;
use crate::{CommandError, hint};

const EXAMPLES: &str = "\
Export all devices with their keys to a file that only you can read:
  ironhub export devices.txt

Add the automatic device configurations:
  ironhub export --include-configurations registry.txt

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
    /// Export configurations, too: at the end of the file, or in the blob configurations.txt of a container
    #[arg(long)]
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
        check_end(&job)?;
        return conclude(args, &job);
    }
    let mut container = args.transfer.temporary(&hub).await?;
    let outcome = async {
        let request = request(args, &container.url(), DEVICES_BLOB);
        let job = run_job(&hub.rest(), &request, "Exporting").await?;
        check_end(&job)?;
        let blobs: &[&str] = if args.include_configurations {
            &[DEVICES_BLOB, CONFIGURATIONS_BLOB]
        } else {
            &[DEVICES_BLOB]
        };
        blob_file::download(&mut container, blobs, &args.file).await?;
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

fn conclude(args: &ExportArgs, job: &TransferView) -> Result<(), CommandError> {
    let to_stdout = args.transfer.container_uri.is_none() && args.file == Path::new(DASH);
    if args.transfer.json && !to_stdout {
        return print_json(job);
    }
    let kinds = if args.include_configurations {
        "devices, modules and configurations"
    } else {
        "devices and modules"
    };
    hint(&format!("{} {kinds} exported.", job.processed_count));
    Ok(())
}
