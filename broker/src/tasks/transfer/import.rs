//! Imports identities from the lines of a blob. The lines of one device are processed in order, and different devices
//! in parallel.
//!
//! Lines are processed in groups. After each group, its errors are written to disk and the document of the job counts
//! its lines. After a restart, only the first group can contain operations that were already executed. These do not
//! cause errors
//! ([`RegistryOperation::is_already_applied`](ironhub_domain::registry::RegistryOperation::is_already_applied)).

use std::collections::{BTreeSet, HashMap};

use futures_util::future::try_join_all;
use ironhub_api::requests::tasks::{ImportIdentity, IsImported, IsOrphaned, ReleaseDevice};
use ironhub_domain::HubError;
use ironhub_domain::ids::DeviceId;
use ironhub_domain::job::transfer::{TransferEvent, TransferJob};
use ironhub_domain::registry::import::{LineEffect, MergeCounts, MergeLine};
use ironhub_domain::registry::{ImportItem, ItemFault, RegistryOperation};

use super::error_log::ErrorLog;
use super::export::percent;
use super::group_reader::{GroupReader, Numbered};
use super::merge::{self, Merger};
use super::{Stop, Work, is_temporary};
use crate::blob::SasContainer;

/// The results of the lines so far.
struct Tally {
    counts: MergeCounts,
    /// The lines with a parent that does not exist, or does not exist yet.
    orphans: BTreeSet<u64>,
}

/// A valid line.
enum Line<'a> {
    Import(ImportItem),
    Merge(&'a Merger<'a>, MergeLine),
}

impl Line<'_> {
    fn item(&self) -> &ImportItem {
        match self {
            Self::Import(item) | Self::Merge(_, MergeLine { item, .. }) => item,
        }
    }
}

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
    let options = job.request.merge;
    if options.is_some() && job.done + job.configurations_done == 0 {
        merge::check(work, &job, (input, blob), &mut log).await?;
    }
    let merger = options.map(|options| Merger::new(work, &job, options));
    let mut tally = Tally { counts: job.counts.unwrap_or_default(), orphans: BTreeSet::new() };
    let mut devices = GroupReader::open(input, blob).await?;
    let mut configurations = match &job.request.configurations {
        Some(blob) => Some(GroupReader::open(input, blob).await?),
        None => None,
    };
    let bytes = devices.bytes() + configurations.as_ref().map_or(0, GroupReader::bytes);
    // Whether operations may already be executed: those of the first group, or all.
    let mut may_be_done = job.started.is_some();
    devices.skip(job.done).await?;
    while let Some(group) = devices.group().await? {
        let faults = carry_out(work, merger.as_ref(), group, may_be_done, &mut tally).await?;
        may_be_done = job.restarted;
        log.append(&faults).await?;
        let event = TransferEvent::Progress {
            done: devices.number(),
            configurations_done: job.configurations_done,
            failed: log.lines(),
            percent: percent(devices.read(), bytes),
            counts: options.map(|_| tally.counts),
        };
        work.advance(job.id.as_str(), event).await?;
    }
    // After a restart, it is unknown whether earlier lines had missing parents.
    if (job.done > 0 || !tally.orphans.is_empty()) && !options.is_some_and(|merge| merge.dry_run) {
        let lines = (devices.number(), &tally.orphans);
        super::parents::check(work, &job, (input, blob), lines, &mut log).await?;
    }
    if let Some(configurations) = &mut configurations {
        configurations.skip(job.configurations_done).await?;
        while let Some(group) = configurations.group().await? {
            let faults = super::configurations::carry_out(
                work,
                options,
                group,
                may_be_done,
                &mut tally.counts,
            )
            .await?;
            may_be_done = job.restarted;
            log.append(&faults).await?;
            let event = TransferEvent::Progress {
                done: devices.number(),
                configurations_done: configurations.number(),
                failed: log.lines(),
                percent: percent(devices.read() + configurations.read(), bytes),
                counts: options.map(|_| tally.counts),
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

/// Imports a group of lines and returns the errors for the log, in the order of the lines.
async fn carry_out<'a>(
    work: &Work,
    merger: Option<&'a Merger<'a>>,
    group: Vec<Numbered>,
    may_be_done: bool,
    tally: &mut Tally,
) -> Result<Vec<String>, Stop> {
    let mut faults = Vec::new();
    let mut devices: HashMap<DeviceId, Vec<(u64, Line<'_>)>> = HashMap::new();
    for (number, text) in group {
        let line = match merger {
            None => ImportItem::parse(text.as_bytes()).map(Line::Import),
            Some(merger) => MergeLine::parse(text.as_bytes()).map(|line| Line::Merge(merger, line)),
        };
        match line {
            Ok(line) => {
                let device = line.item().operation.device().clone();
                devices.entry(device).or_default().push((number, line));
            }
            Err(fault) => faults.push((number, fault)),
        }
    }
    let carried = try_join_all(devices.into_iter().map(|(device, lines)| async move {
        let mut results = Vec::new();
        for (number, line) in lines {
            results.push((number, carry_out_one(work, &line, may_be_done).await?));
        }
        work.router.call(ReleaseDevice { device }).await?;
        Ok::<_, Stop>(results)
    }));
    for (number, result) in carried.await?.into_iter().flatten() {
        match result {
            Ok((effect, is_orphaned)) => {
                tally.counts.add(effect);
                tally.orphans.extend(is_orphaned.then_some(number));
            }
            Err(fault) => faults.push((number, fault)),
        }
    }
    faults.sort_by_key(|(number, _)| *number);
    Ok(faults.into_iter().map(|(number, fault)| fault.log_line(number)).collect())
}

/// Returns the effect of a line, which only a merge reports, and whether the parent of its device is missing.
async fn carry_out_one(
    work: &Work,
    line: &Line<'_>,
    may_be_done: bool,
) -> Result<Result<(LineEffect, bool), ItemFault>, Stop> {
    let result = match line {
        Line::Import(item) => {
            execute(work, &item.operation, may_be_done).await?.map_or(Ok(LineEffect::Updated), Err)
        }
        Line::Merge(merger, line) => merger.merge(line, may_be_done).await?,
    };
    Ok(match result {
        Ok(LineEffect::Skipped) => Ok((LineEffect::Skipped, false)),
        Ok(effect) => {
            let operation = line.item().operation.clone();
            Ok((effect, work.router.call(IsOrphaned { operation }).await?))
        }
        Err(error) => Err(ItemFault::of(line.item(), error)),
    })
}

/// Executes an operation and returns its error, if any. Temporary errors are retried until the job is cancelled.
pub(super) async fn execute(
    work: &Work,
    operation: &RegistryOperation,
    mut may_be_done: bool,
) -> Result<Option<HubError>, Stop> {
    loop {
        let operation = operation.clone();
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
