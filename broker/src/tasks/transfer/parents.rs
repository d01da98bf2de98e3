//! Checks the parents of imported devices. A child can precede its parent in the blob, so this happens after the last
//! line.

use std::collections::BTreeSet;

use ironhub_api::requests::tasks::{IsOrphaned, RemoveParent};
use ironhub_domain::HubError;
use ironhub_domain::job::transfer::{TransferEvent, TransferJob};
use ironhub_domain::registry::{ImportItem, ItemFault};

use super::error_log::ErrorLog;
use super::group_reader::GroupReader;
use super::{Stop, Work, is_temporary};
use crate::blob::SasContainer;

/// Reads all lines again and removes missing parents from their devices. Each one is an error in the log, but the
/// device remains. `done` is the number of imported lines. `orphans` has the lines since the last restart whose parent was missing.
pub(super) async fn check(
    work: &Work,
    job: &TransferJob,
    (input, blob): (&SasContainer, &str),
    (done, orphans): (u64, &BTreeSet<u64>),
    log: &mut ErrorLog,
) -> Result<(), Stop> {
    let mut lines = GroupReader::open(input, blob).await?;
    while let Some(group) = lines.group().await? {
        let mut faults = Vec::new();
        for (number, line) in group {
            if number > job.done && !orphans.contains(&number) {
                continue;
            }
            let Ok(item) = ImportItem::parse(line.as_bytes()) else { continue };
            if let Some(error) = remove_missing(work, &item).await? {
                faults.push(ItemFault::of(&item, error).log_line(number));
            }
        }
        if faults.is_empty() {
            continue;
        }
        log.append(&faults).await?;
        let event = TransferEvent::Progress {
            done,
            configurations_done: job.configurations_done,
            failed: log.lines(),
            // The percentage does not change.
            percent: 0,
            counts: None,
        };
        work.advance(job.id.as_str(), event).await?;
    }
    Ok(())
}

async fn remove_missing(work: &Work, item: &ImportItem) -> Result<Option<HubError>, Stop> {
    loop {
        let operation = item.operation.clone();
        let removed = match work.router.call(IsOrphaned { operation: operation.clone() }).await {
            Ok(false) => return Ok(None),
            Ok(true) => work.router.call(RemoveParent { operation }).await,
            Err(error) => Err(error),
        };
        match removed {
            Ok(fault) => return Ok(fault),
            Err(HubError::OutcomeUnknown) => {}
            Err(error) if is_temporary(&error) => {}
            Err(error) => return Err(error.into()),
        }
        work.wait().await?;
    }
}
