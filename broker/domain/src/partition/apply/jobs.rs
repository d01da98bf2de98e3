//! The rows of jobs in this partition.

use super::ApplyError::Refused;
use super::{ApplyResult, catch_refusal, refuse, twins};
use crate::HubError;
use crate::ids::IdentityId;
use crate::job::{DeviceJob, DeviceJobError, JobId, JobType};
use crate::limits::JOB_ROWS_AT_ONCE;
use crate::partition::job_command::{DeviceJobUpdate, JobCommand, JobRowsAction};
use crate::partition::outcome::Outcome;
use crate::partition::payloads::UpdateTwin;
use crate::partition::records::Records;
use crate::time::UnixMs;

pub(in crate::partition) fn apply<R: Records>(
    command: JobCommand,
    records: &mut R,
) -> ApplyResult<R> {
    match command {
        JobCommand::Target { job, job_type, identities, now, notes_generations } => {
            target(&job, job_type, identities, now, notes_generations, records)
        }
        JobCommand::UpdateTwin { job, update } => update_twin(&job, *update, records),
        JobCommand::UpdateDeviceJob { job, identity, update, now } => {
            update_device_job(&job, &identity, update, now, records)
        }
        JobCommand::UpdateRows { job, action, after, now } => {
            update_rows(&job, action, after.as_ref(), now, records)
        }
    }
}

fn target<R: Records>(
    job: &JobId,
    job_type: JobType,
    identities: Vec<IdentityId>,
    now: UnixMs,
    notes_generations: bool,
    records: &mut R,
) -> ApplyResult<R> {
    if identities.len() > JOB_ROWS_AT_ONCE {
        let why = format!("too many targets in one command, the maximum is {JOB_ROWS_AT_ONCE}");
        return refuse(why);
    }
    let mut created = 0;
    for identity in identities {
        if records.device_job(job, &identity)?.is_none() {
            let mut row = DeviceJob::new(job.clone(), job_type, identity, now);
            if notes_generations {
                let device = records.device(&row.identity.device)?;
                row.generation = Some(device.map(|device| device.generation).unwrap_or_default());
            }
            records.put_device_job(&row)?;
            created += 1;
        }
    }
    Ok(Outcome::Affected(created))
}

/// Updates the twin and the row in one step. The job may repeat this command: the twin is updated only if the row is
/// not final, otherwise the outcome is `JobFinished`. If the rules for twins refuse the update, the row fails.
fn update_twin<R: Records>(job: &JobId, update: UpdateTwin, records: &mut R) -> ApplyResult<R> {
    let open = records.device_job(job, &update.identity)?.filter(|row| !row.status.is_final());
    let Some(mut row) = open else {
        return Err(Refused(HubError::JobFinished(job.as_str().to_owned())));
    };
    let now = update.now;
    let outcome = match find_successor(&row, records)? {
        Some(refusal) => Err(refusal),
        None => catch_refusal(twins::update(update, records))?,
    };
    row.start(now);
    let (result, outcome) = match outcome {
        Err(refusal) => (Err(DeviceJobError::new(&refusal)), Outcome::Done),
        Ok(changed) => (Ok(None), changed),
    };
    row.finish(result, now);
    records.put_device_job(&row)?;
    Ok(outcome)
}

/// Returns the error for a target whose id now belongs to another device.
fn find_successor<R: Records>(row: &DeviceJob, records: &R) -> Result<Option<HubError>, R::Error> {
    let device = records.device(&row.identity.device)?.filter(|device| !row.has_selected(device));
    Ok(device.map(|device| HubError::DeviceNotFound(device.id.to_string())))
}

fn update_device_job<R: Records>(
    job: &JobId,
    identity: &IdentityId,
    update: DeviceJobUpdate,
    now: UnixMs,
    records: &mut R,
) -> ApplyResult<R> {
    let Some(mut row) = records.device_job(job, identity)? else {
        return Ok(Outcome::Affected(0));
    };
    if update == DeviceJobUpdate::Start
        && let Some(refusal) = find_successor(&row, records)?
    {
        if row.finish(Err(DeviceJobError::new(&refusal)), now) {
            records.put_device_job(&row)?;
        }
        // The caller must not call the method.
        return Ok(Outcome::Affected(0));
    }
    let changed = match update {
        DeviceJobUpdate::Start => row.start(now),
        DeviceJobUpdate::Complete => row.finish(Ok(None), now),
        DeviceJobUpdate::Finish(result) => row.finish(result.map(Some), now),
    };
    if changed {
        records.put_device_job(&row)?;
    }
    Ok(Outcome::Affected(changed.into()))
}

fn update_rows<R: Records>(
    job: &JobId,
    action: JobRowsAction,
    after: Option<&IdentityId>,
    now: UnixMs,
    records: &mut R,
) -> ApplyResult<R> {
    let rows = records.device_jobs(job, after, JOB_ROWS_AT_ONCE)?;
    let is_last = rows.len() < JOB_ROWS_AT_ONCE;
    let last = rows.last().filter(|_| !is_last).map(|row| row.identity.clone());
    let mut changed = 0;
    for mut row in rows {
        let changes = match action {
            JobRowsAction::Cancel => row.cancel(now),
            JobRowsAction::Expire => row.expire(now),
            JobRowsAction::Resume => row.resume(now),
            JobRowsAction::Delete => {
                records.delete_device_job(&row)?;
                changed += 1;
                continue;
            }
        };
        if changes {
            records.put_device_job(&row)?;
            changed += 1;
        }
    }
    Ok(Outcome::JobRows { changed, last })
}
