//! `ironhub enrollment import`: reads the JSON that `az iot dps` prints.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;
use ironhub_client::provisioning::Collection;
use ironhub_domain::limits::BULK_ITEMS_MAX;
use ironhub_domain::provisioning::service_api::BULK_BYTES_MAX;
use serde_json::{Deserializer, Value};

use super::batch::read_text;
use crate::CommandError;
use crate::confirmation::{Confirmation, count};
use crate::connection::ConnectionArgs;
use crate::output::{escape, text};

pub(super) const EXAMPLES: &str = "\
Only `show --show-keys` prints the keys, so export one record after the other:
  for id in $(az iot dps enrollment-group list -n DPS --query '[].enrollmentGroupId' -o tsv); do
    az iot dps enrollment-group show -n DPS --enrollment-id \"$id\" --show-keys
  done > groups.json
  ironhub enrollment import groups.json

The file may contain any number of JSON objects and arrays, with enrollments and groups. Hubs that
are not linked are removed from the records, so that their devices are assigned to this hub.";

/// The code of the error that a record exists.
const ALREADY_EXISTS: u32 = 409_201;

#[derive(Clone, Debug, Args)]
pub struct ImportArgs {
    /// File with JSON, or - for standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Replace enrollments that exist, instead of skipping them
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    connection: ConnectionArgs,
}

pub(super) async fn run(args: &ImportArgs) -> Result<(), CommandError> {
    let mut records = parse(&read_text(&args.file)?).map_err(|why| {
        CommandError::Usage(format!("cannot import {}: {why}", args.file.display()))
    })?;
    let total = records.len();
    let rest = args.connection.rest()?;
    let status = rest.provisioning().await?;
    let hubs = [status.linked_hubs, vec![status.host_name]].concat();
    let unknown: BTreeSet<String> =
        records.iter_mut().flat_map(|record| remove_unknown_hubs(record, &hubs)).collect();
    for hub in unknown {
        eprintln!("{} is not linked, and was removed from the permitted hubs", escape(&hub));
    }
    // The hub would generate other keys, with which no device could register.
    for record in records.extract_if(.., |record| lacks_keys(record)) {
        eprintln!("{}: the keys are missing; export it with show --show-keys", name(&record));
    }
    if args.replace {
        let effect = format!(
            "This can replace {} with their keys, and enable disabled ones. Devices with other credentials can no longer register: up to {}.",
            count(records.len() as u64, "enrollment"),
            count(status.registrations, "registered device"),
        );
        args.confirmation.ask(async { Ok(Some(effect)) }).await?;
    }
    let mut failed = total - records.len();
    let mut skipped = 0;
    let mode = if args.replace { "createOrUpdate" } else { "create" };
    let (groups, individual): (Vec<Value>, Vec<Value>) =
        records.into_iter().partition(|record| record["enrollmentGroupId"].is_string());
    for (collection, records) in
        [(Collection::Groups, groups), (Collection::Enrollments, individual)]
    {
        let largest = records.iter().map(|record| record.to_string().len()).max().unwrap_or(1);
        for batch in records.chunks((BULK_BYTES_MAX / 2 / largest).clamp(1, BULK_ITEMS_MAX)) {
            for error in rest.change_enrollments(collection, mode, batch).await? {
                if error.error_code == ALREADY_EXISTS {
                    skipped += 1;
                } else {
                    failed += 1;
                    eprintln!("{}: {}", escape(error.id.as_str()), escape(&error.error_status));
                }
            }
        }
    }
    eprintln!("imported {}, skipped {skipped} that exist", total - failed - skipped);
    if failed > 0 {
        return Err(CommandError::Refused(format!(
            "{failed} of {total} records were not imported"
        )));
    }
    Ok(())
}

/// Returns the objects of a sequence of JSON objects and arrays.
fn parse(text: &str) -> Result<Vec<Value>, String> {
    let mut records = Vec::new();
    // PowerShell starts its files with a byte order mark.
    for value in Deserializer::from_str(text.trim_start_matches('\u{feff}')).into_iter() {
        match value.map_err(|error| error.to_string())? {
            Value::Array(several) => records.extend(several),
            one => records.push(one),
        }
    }
    if records.is_empty() || !records.iter().all(|record| record["attestation"].is_object()) {
        return Err("it must contain enrollments or enrollment groups".into());
    }
    Ok(records)
}

fn name(record: &Value) -> String {
    let id = record["enrollmentGroupId"].as_str().or(record["registrationId"].as_str());
    escape(id.unwrap_or_default())
}

fn lacks_keys(record: &Value) -> bool {
    let attestation = &record["attestation"];
    attestation["type"] == "symmetricKey"
        && text(&attestation["symmetricKey"]["primaryKey"]).is_empty()
}

/// Keeps only the `known` hubs in a record, and returns the others.
fn remove_unknown_hubs(record: &mut Value, known: &[String]) -> Vec<String> {
    let single = record["iotHubHostName"].take();
    let mut named = record["iotHubs"].as_array().cloned().unwrap_or_default();
    if named.is_empty() {
        named.push(single);
    }
    let named = named.iter().map(text).filter(|hub| !hub.is_empty());
    let (kept, removed): (Vec<String>, Vec<String>) =
        named.partition(|hub| known.iter().any(|known| known.eq_ignore_ascii_case(hub)));
    record["iotHubs"] = kept.into();
    removed
}
