//! Imports identities from the lines of a blob. The lines of one device are processed in order, and different devices
//! in parallel.
//!
//! Lines are processed in groups. After each group, its errors are written to disk and the document of the job counts
//! its lines. After a restart, only the first group can contain operations that were already executed. These do not
//! cause errors
//! ([`RegistryOperation::is_already_applied`](ironhub_domain::registry::RegistryOperation::is_already_applied)).

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::try_join_all;
use ironhub_api::requests::tasks::{ImportIdentity, IsImported, IsOrphaned, ReleaseDevice};
use ironhub_domain::HubError;
use ironhub_domain::ids::DeviceId;
use ironhub_domain::job::transfer::{TransferEvent, TransferJob};
use ironhub_domain::registry::{ImportItem, ItemFault};

use super::error_log::ErrorLog;
use super::export::percent;
use super::group_reader::{GroupReader, Numbered};
use super::{Stop, Work, is_temporary};
use crate::blob::SasContainer;

pub(super) async fn run(
    work: &Work,
    job: &TransferJob,
    (input, blob): (&SasContainer, &str),
    output: &SasContainer,
) -> Result<(), Stop> {
    let (mut log, job) = begin(work, job).await?;
    if job.started.is_none() {
        // Report an invalid output container now and not after the last line.
        log.publish(output).await?;
    }
    let mut devices = GroupReader::open(input, blob).await?;
    let mut configurations = match &job.request.configurations {
        Some(blob) => Some(GroupReader::open(input, blob).await?),
        None => None,
    };
    let bytes = devices.bytes() + configurations.as_ref().map_or(0, GroupReader::bytes);
    // Whether operations may already be executed: those of the first group, or all.
    let mut may_be_done = job.started.is_some();
    devices.skip(job.done).await?;
    // After a restart, it is unknown whether earlier lines had missing parents.
    let is_orphaned = AtomicBool::new(job.started.is_some());
    while let Some(group) = devices.group().await? {
        let faults = carry_out(work, group, may_be_done, &is_orphaned).await?;
        may_be_done = job.restarted;
        log.append(&faults).await?;
        let event = TransferEvent::Progress {
            done: devices.number(),
            configurations_done: job.configurations_done,
            failed: log.lines(),
            percent: percent(devices.read(), bytes),
        };
        work.advance(job.id.as_str(), event).await?;
    }
    if is_orphaned.into_inner() {
        super::parents::check(work, &job, (input, blob), devices.number(), &mut log).await?;
    }
    if let Some(configurations) = &mut configurations {
        configurations.skip(job.configurations_done).await?;
        while let Some(group) = configurations.group().await? {
            let faults = super::configurations::carry_out(work, group, may_be_done).await?;
            may_be_done = job.restarted;
            log.append(&faults).await?;
            let event = TransferEvent::Progress {
                done: devices.number(),
                configurations_done: configurations.number(),
                failed: log.lines(),
                percent: percent(devices.read() + configurations.read(), bytes),
            };
            work.advance(job.id.as_str(), event).await?;
        }
    }
    tracing::info!(
        job = %job.id,
        lines = devices.number(),
        configurations = configurations.as_ref().map_or(0, GroupReader::number),
        failed = log.lines(),
        "import completed"
    );
    Ok(())
}

/// Opens the error log and returns the job. If this node does not have all errors of the job, the import starts again
/// from the first line.
async fn begin(work: &Work, job: &TransferJob) -> Result<(ErrorLog, TransferJob), Stop> {
    let id = job.id.as_str();
    if let Some(log) = ErrorLog::open(&work.dir, id, job.failed).await? {
        return Ok((log, job.clone()));
    }
    tracing::warn!(
        job = id,
        failed = job.failed,
        "the error log of an import is incomplete; the import starts again"
    );
    let job = work.advance(id, TransferEvent::Restart).await?;
    let log = ErrorLog::open(&work.dir, id, 0).await?;
    Ok((log.ok_or_else(|| Stop::Failed("failed to create the error log".into()))?, job))
}

/// Imports a group of lines and returns the errors for the log, in the order of the lines. Sets `is_orphaned` if the
/// parent of a device does not exist, or does not exist yet.
async fn carry_out(
    work: &Work,
    group: Vec<Numbered>,
    may_be_done: bool,
    is_orphaned: &AtomicBool,
) -> Result<Vec<String>, Stop> {
    let mut faults = Vec::new();
    let mut devices: HashMap<DeviceId, Vec<(u64, ImportItem)>> = HashMap::new();
    for (number, line) in group {
        match ImportItem::parse(line.as_bytes()) {
            Ok(item) => {
                let device = item.operation.identity().device;
                devices.entry(device).or_default().push((number, item));
            }
            Err(fault) => faults.push((number, fault)),
        }
    }
    let carried = try_join_all(devices.into_iter().map(|(device, items)| async move {
        let mut faults = Vec::new();
        for (number, item) in items {
            if let Some(error) = carry_out_one(work, &item, may_be_done).await? {
                faults.push((number, ItemFault::of(&item, error)));
            } else if work.router.call(IsOrphaned { operation: item.operation }).await? {
                is_orphaned.store(true, Ordering::Relaxed);
            }
        }
        work.router.call(ReleaseDevice { device }).await?;
        Ok::<_, Stop>(faults)
    }));
    faults.extend(carried.await?.into_iter().flatten());
    faults.sort_by_key(|(number, _)| *number);
    Ok(faults.into_iter().map(|(number, fault)| fault.log_line(number)).collect())
}

/// Imports one line and returns its error, if any. Temporary errors are retried until the job is cancelled.
async fn carry_out_one(
    work: &Work,
    item: &ImportItem,
    mut may_be_done: bool,
) -> Result<Option<HubError>, Stop> {
    loop {
        let operation = item.operation.clone();
        if may_be_done && work.router.call(IsImported { operation: operation.clone() }).await? {
            return Ok(None);
        }
        match work.router.call(ImportIdentity { operation }).await {
            Ok(()) => return Ok(None),
            Err(HubError::ShuttingDown) => return Err(Stop::Interrupted),
            Err(HubError::OutcomeUnknown) => may_be_done = true,
            Err(error) if is_temporary(&error) => {}
            Err(error) => return Ok(Some(error)),
        }
        work.wait().await?;
    }
}
