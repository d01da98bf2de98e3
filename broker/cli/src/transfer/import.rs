//! `ironhub import`.

use std::io::{self, BufRead, BufReader};
use std::path::PathBuf;

use clap::Args;
use ironhub_client::blobs::BlobContainer;
use ironhub_domain::job::transfer::{
    CONFIGURATION_ERRORS_BLOB, CONFIGURATIONS_BLOB, DEVICES_BLOB, ERRORS_BLOB,
};
use ironhub_domain::job::{JobStatus, TransferView};
use ironhub_domain::registry::ImportMode;
use ironhub_domain::registry::import::fault::{LoggedError, LoggedIdentity};
use ironhub_domain::registry::import::{MergeCounts, MergeLine};
use serde_json::{Value, json};

use super::TransferArgs;
use super::split::DeviceLines;
use super::watch::{check_end, run_job};
use crate::confirmation::{Confirmation, Effect, count};
use crate::connection::HubConnection;
use crate::output::{escape, print_json};
use crate::{CommandError, blob_file};

const EXAMPLES: &str = "\
Import a file that another hub or Azure IoT Hub has exported:
  ironhub import devices.txt

Import from a container in Azure Blob Storage:
  ironhub import --container-uri 'https://account.blob.core.windows.net/registry?sv=…&sig=…'

Count the devices that a file would create or replace:
  ironhub import --replace --dry-run devices.txt

Each line contains a device or module. If one is invalid, nothing is imported. The command creates
missing devices and skips existing ones, unless you pass --replace or the line has an importMode:
create, update, createOrUpdate, delete, updateTwin and others. An update keeps the status, the
credentials and the twin sections that its line omits.";

#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ImportArgs {
    /// Input file with one JSON object per line; - reads standard input
    #[arg(value_name = "FILE", required_unless_present = "container_uri")]
    pub file: Option<PathBuf>,
    /// Update devices, modules and configurations that exist, instead of skipping them
    #[arg(long)]
    pub replace: bool,
    /// Check and count the lines, but change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Import configurations, too: those in the file, or in the blob configurations.txt of a container
    #[arg(long)]
    pub include_configurations: bool,
    /// Source and connection.
    #[command(flatten)]
    pub transfer: TransferArgs,
    #[command(flatten)]
    pub confirmation: Confirmation,
}

pub async fn import(args: &ImportArgs) -> Result<(), CommandError> {
    let hub = HubConnection::find(&args.transfer.connection)?;
    args.confirmation.ask(async { describe_effect(args) }).await?;
    let Some(file) = &args.file else {
        let uri = args.transfer.container_uri.as_deref().unwrap_or_default();
        let request = request(args, uri, &args.transfer.blob);
        let job = run_job(&hub.rest(), &request, "Importing").await?;
        if args.transfer.json {
            print_json(&job)?;
        }
        let logs = if args.include_configurations {
            format!("{ERRORS_BLOB} and {CONFIGURATION_ERRORS_BLOB}")
        } else {
            ERRORS_BLOB.to_owned()
        };
        return conclude(args, &job, &format!(", see {logs} in the container"));
    };
    // Open the file first, so that an error leaves nothing to clean up.
    let (source, length) = blob_file::open(file)?;
    let mut container = args.transfer.temporary(&hub).await?;
    let outcome = async {
        let mut lines = DeviceLines::new(source);
        blob_file::upload(&mut container, DEVICES_BLOB, &mut lines, length, file).await?;
        let mut configurations = lines.configurations.as_slice();
        match (args.include_configurations, configurations.is_empty()) {
            (true, true) => eprintln!("warning: the file contains no configurations"),
            (false, false) => eprintln!("warning: skipped the configurations in the file; --include-configurations imports them"),
            _ => {}
        }
        if args.include_configurations {
            blob_file::upload(&mut container, CONFIGURATIONS_BLOB, &mut configurations, 0, file).await?;
        }
        let request = request(args, &container.url(), DEVICES_BLOB);
        let job = run_job(&hub.rest(), &request, "Importing").await?;
        report(args, &mut container, job).await
    }
    .await;
    // Delete the container even after an error.
    let removed = container.delete().await;
    let job = outcome?;
    removed?;
    conclude(args, &job, "")
}

fn describe_effect(args: &ImportArgs) -> Effect {
    const ENABLES: &str = "A line with the status enabled lets a disabled device back in.";
    if args.dry_run {
        return Ok(None);
    }
    // A pipe can be read only once.
    let Some(file) = args.file.as_deref().filter(|file| file.is_file()) else {
        let lines = if args.replace { "that it names" } else { "whose lines have an importMode" };
        return Ok(Some(format!(
            "The import updates or deletes the existing devices {lines}. {ENABLES}"
        )));
    };
    let mut deleted = 0;
    let mut replaced = 0;
    for line in BufReader::new(DeviceLines::new(blob_file::open(file)?.0)).split(b'\n') {
        let line = line.map_err(|error| blob_file::unreadable(file, &error))?;
        let line = MergeLine::parse(&line).ok().filter(|line| line.has_mode || args.replace);
        match line.map(|line| line.item.mode) {
            Some(ImportMode::Create) | None => {}
            Some(ImportMode::Delete | ImportMode::DeleteIfMatch) => deleted += 1,
            Some(_) => replaced += 1,
        }
    }
    Ok((deleted + replaced > 0).then(|| {
        let [deleted, replaced] = [deleted, replaced].map(|number| count(number, "line"));
        format!("The file deletes a device or module in {deleted}, and can overwrite its keys or twin in {replaced}. {ENABLES}")
    }))
}

fn request(args: &ImportArgs, uri: &str, blob: &str) -> Value {
    json!({
        "type": "merge",
        "replace": args.replace,
        "dryRun": args.dry_run,
        "inputBlobContainerUri": uri,
        "inputBlobName": blob,
        "outputBlobContainerUri": uri,
        "includeConfigurations": args.include_configurations,
    })
}

/// Prints the errors, or adds them to the job with `--json`.
async fn report(
    args: &ImportArgs,
    container: &mut BlobContainer,
    job: TransferView,
) -> Result<TransferView, CommandError> {
    let mut lines = LogLines::default();
    let mut errors = Vec::new();
    let has_failed = job.failed_count > 0;
    let logs = [
        (ERRORS_BLOB, has_failed),
        (CONFIGURATION_ERRORS_BLOB, has_failed && args.include_configurations),
    ];
    for (log, _) in logs.into_iter().filter(|(_, is_needed)| *is_needed) {
        container
            .download(log, &mut |piece| {
                lines.read(piece, &mut |error| {
                    if args.transfer.json {
                        errors.push(error);
                    } else {
                        eprintln!("{}", format_error(&error));
                    }
                })
            })
            .await?;
    }
    if args.transfer.json {
        let mut shown = json!(job);
        shown["errors"] = json!(errors);
        print_json(&shown)?;
    }
    Ok(job)
}

/// Splits the error log into lines, for any size of the downloaded pieces.
#[derive(Default)]
struct LogLines {
    incomplete: Vec<u8>,
}

impl LogLines {
    fn read(&mut self, piece: &[u8], take: &mut dyn FnMut(LoggedError)) -> io::Result<()> {
        for part in piece.split_inclusive(|byte| *byte == b'\n') {
            self.incomplete.extend_from_slice(part);
            if part.ends_with(b"\n") {
                let line = std::mem::take(&mut self.incomplete);
                take(serde_json::from_slice(&line)?);
            }
        }
        Ok(())
    }
}

fn format_error(error: &LoggedError) -> String {
    let identity = match &error.identity {
        Some(LoggedIdentity { device_id, module_id: Some(module) }) => {
            format!(" {device_id}/{module}:")
        }
        Some(LoggedIdentity { device_id, module_id: None }) => format!(" {device_id}:"),
        None => String::new(),
    };
    let place = match &error.configuration_id {
        Some(id) => format!("configuration {id}"),
        None => format!("line {}", error.line),
    };
    escape(&format!("{place}:{identity} {} ({})", error.error_status, error.error_code))
}

fn conclude(
    args: &ImportArgs,
    job: &TransferView,
    where_to_look: &str,
) -> Result<(), CommandError> {
    let TransferView { processed_count: lines, failed_count: failed, .. } = *job;
    let MergeCounts { created, updated, deleted, skipped } = job.counts.unwrap_or_default();
    if job.status == JobStatus::Completed || lines > 0 {
        let mode = if args.dry_run { "dry run: " } else { "" };
        eprintln!(
            "{mode}created {created}, updated {updated}, deleted {deleted}, skipped {skipped} that exist"
        );
    }
    if let (Some(reason), 1..) = (&job.failure_reason, failed) {
        return Err(CommandError::Refused(format!("{reason}{where_to_look}")));
    }
    check_end(job)?;
    if failed > 0 {
        let why = format!("{failed} of {lines} lines failed{where_to_look}");
        return Err(CommandError::Refused(why));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_shown_with_its_line() {
        let error = json!({"line": 7, "deviceId": "d", "moduleId": null, "errorCode": 409_001, "errorStatus": "it\nis"});
        assert_eq!(
            format_error(&serde_json::from_value(error).unwrap()),
            "line 7: d: it\\nis (409001)"
        );
        let unread = json!({"line": 1, "errorCode": 400_012, "errorStatus": "?"});
        assert_eq!(format_error(&serde_json::from_value(unread).unwrap()), "line 1: ? (400012)");
    }

    #[test]
    fn lines_are_joined_from_pieces_of_any_size() {
        let line = |number| json!({"line": number, "errorCode": 400_012, "errorStatus": "?"});
        let text = format!("{}\n{}\n", line(1), line(2)).into_bytes();
        for size in 1..=text.len() {
            let mut lines = LogLines::default();
            let mut found = Vec::new();
            for piece in text.chunks(size) {
                lines.read(piece, &mut |error| found.push(error.line)).unwrap();
            }
            assert_eq!(found, [1, 2], "in pieces of {size}");
        }
    }
}
