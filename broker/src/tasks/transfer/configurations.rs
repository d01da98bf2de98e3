//! Exports and imports configurations together with the registry. They are imported after all devices, and are then
//! rolled out like any other change of a configuration.

use ironhub_api::requests::configurations::{GetConfiguration, ListConfigurations};
use ironhub_api::requests::tasks::ImportConfiguration;
use ironhub_domain::HubError;
use ironhub_domain::configuration::{ConfigurationFault, ConfigurationItem};
use ironhub_domain::json::TextFields;
use ironhub_domain::registry::IfMatch;
use ironhub_domain::registry::import::{LineEffect, MergeCounts, MergeOptions};

use super::group_reader::Numbered;
use super::{Stop, Work, blob_name, is_temporary, of_blob};
use crate::blob::{BlobWriter, SasContainer};
use crate::clock;

/// Writes all configurations in the order of their creation, so that the same ones win after an import. The blob
/// becomes visible only when it is complete. Returns the number of configurations.
pub(super) async fn export(
    work: &Work,
    container: &SasContainer,
    blob: &str,
) -> Result<(BlobWriter, u64), Stop> {
    let mut all = work.router.call(ListConfigurations {}).await?;
    all.sort_by(|a, b| a.created.cmp(&b.created).then_with(|| b.id.cmp(&a.id)));
    let name = blob_name(blob)?;
    let mut writer = container.write(&name, clock::now()).await.map_err(of_blob(blob))?;
    for configuration in &all {
        let line = configuration.line() + "\n";
        writer.write(line.as_bytes()).await.map_err(of_blob(blob))?;
    }
    Ok((writer, all.len() as u64))
}

/// Imports a group of lines in order. Returns the lines for the error log. Only a merge adds to `counts`.
pub(super) async fn carry_out(
    work: &Work,
    options: Option<MergeOptions>,
    group: Vec<Numbered>,
    may_be_done: bool,
    counts: &mut MergeCounts,
) -> Result<Vec<String>, Stop> {
    let mut faults = Vec::new();
    for (number, line) in group {
        let mut item = match ConfigurationItem::parse(line.as_bytes()) {
            Ok(item) => item,
            Err(fault) => {
                faults.push(fault.log_line(number));
                continue;
            }
        };
        let effect = match options {
            Some(options) => Some(plan_merge(work, options, &line, &mut item).await?),
            None => None,
        };
        let is_executed =
            effect != Some(LineEffect::Skipped) && !options.is_some_and(|merge| merge.dry_run);
        if is_executed && let Some(error) = carry_out_one(work, &item, may_be_done).await? {
            let id = item.request.id.as_str().to_owned();
            faults.push(ConfigurationFault { id, error }.log_line(number));
        } else if let Some(effect) = effect {
            counts.add(effect);
        }
    }
    Ok(faults)
}

/// Without `importMode`, the ETag in a line decides nothing: it is a counter, so those of two hubs are often equal.
async fn plan_merge(
    work: &Work,
    options: MergeOptions,
    line: &str,
    item: &mut ConfigurationItem,
) -> Result<LineEffect, Stop> {
    let has_mode = TextFields::parse(line.as_bytes())?.has("importMode");
    if !has_mode {
        item.precondition = if options.replace { IfMatch::Any } else { IfMatch::Tags(Vec::new()) };
    }
    match work.router.call(GetConfiguration { id: item.request.id.clone() }).await {
        Ok(_) if has_mode || options.replace => Ok(LineEffect::Updated),
        Ok(_) => Ok(LineEffect::Skipped),
        Err(HubError::ConfigurationNotFound(_)) => Ok(LineEffect::Created),
        Err(error) => Err(error.into()),
    }
}

/// Imports one configuration. Like with devices, temporary errors are retried until the job is cancelled.
async fn carry_out_one(
    work: &Work,
    item: &ConfigurationItem,
    mut may_be_done: bool,
) -> Result<Option<HubError>, Stop> {
    loop {
        match work.router.call(ImportConfiguration { item: item.clone() }).await {
            Ok(()) => return Ok(None),
            Err(HubError::ShuttingDown) => return Err(Stop::Interrupted),
            Err(HubError::OutcomeUnknown) => may_be_done = true,
            Err(error) if is_temporary(&error) => {}
            Err(error) => {
                if !may_be_done {
                    return Ok(Some(error));
                }
                let get = GetConfiguration { id: item.request.id.clone() };
                let is_applied = match work.router.call(get).await {
                    Ok(found) => item.is_already_applied(&found),
                    Err(HubError::ConfigurationNotFound(_)) => false,
                    Err(error) => return Err(error.into()),
                };
                return Ok((!is_applied).then_some(error));
            }
        }
        work.wait().await?;
    }
}
