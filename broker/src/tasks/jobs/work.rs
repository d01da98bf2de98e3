//! Processes one job, from finding its targets to its end.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{join_all, ready};
use futures_util::{StreamExt, stream};
use ironhub_api::requests::tasks::{
    AddTargets, CallMethodOfJob, ChangeDeviceOfJob, ChangeJob, CountJob, FindTargets,
    ListUnfinished, ReadJob, UpdateDeviceJob, UpdateJobRows, UpdateTwinOfJob,
};
use ironhub_domain::HubError;
use ironhub_domain::ids::{IdentityId, PartitionId};
use ironhub_domain::job::{
    DeviceJobError, Job, JobAction, JobEvent, JobId, JobStatistics, JobStatus,
};
use ironhub_domain::limits::JOB_ROWS_AT_ONCE;
use ironhub_domain::method::MethodCall;
use ironhub_domain::partition::{DeviceJobUpdate, JobRowsAction};
use tokio::sync::watch;

use crate::clock;
use crate::router::Router;

/// Maximum number of twins that one job updates at the same time, in all partitions. This is enough to fill a log
/// write.
const TWINS_UNDER_WAY_MAX: usize = 256;
/// Maximum number of methods that one job calls at the same time. Most of the time is spent waiting for devices.
const METHODS_UNDER_WAY_MAX: usize = 1024;
/// Delay before a job retries targets that were refused because the hub was busy.
const RETRY: Duration = Duration::from_secs(1);
/// Maximum attempts to store the start or the result of a method. After that, its outcome is unknown.
const UPDATE_ATTEMPTS_MAX: u32 = 10;

/// Processes a job from its current state to its end. If the node stops, the state of the job does not change.
pub(super) async fn carry_out(router: &Router, id: &JobId, stopped: watch::Receiver<bool>) {
    loop {
        match attempt(router, id, &stopped).await {
            Ok(()) | Err(HubError::ShuttingDown | HubError::JobNotFound(_)) => return,
            Err(error) => {
                tracing::warn!(job = %id, %error, "failed to process a job; it will be retried");
                tokio::time::sleep(RETRY).await;
            }
        }
    }
}

async fn attempt(
    router: &Router,
    id: &JobId,
    stopped: &watch::Receiver<bool>,
) -> Result<(), HubError> {
    let job = router.call(ReadJob { id: id.clone() }).await?;
    let Some(deadline) = job.deadline() else { return settle(router, &job).await };
    let left = Duration::from_millis(deadline.0.saturating_sub(clock::now().0));
    let mut work = pin!(work(router, &job, stopped));
    let mut stop = stopped.clone();
    tokio::select! {
        done = &mut work => done?,
        () = wait_for_stop(&mut stop) => {
            // Calls that are already running continue to their end.
            let (updated, done) = tokio::join!(update_rows(router, id, JobRowsAction::Cancel), work);
            return updated.and(done);
        }
        () = tokio::time::sleep(left) => {
            change(router, id, JobEvent::Deadline).await?;
            return update_rows(router, id, JobRowsAction::Expire).await;
        }
    }
    let statistics = count(router, id).await?;
    let job = change(router, id, JobEvent::Recount(statistics)).await?;
    tracing::info!(job = %id, status = job.status.as_str(), targets = statistics.devices, "job completed");
    Ok(())
}

/// Resolves when the job must stop, and never if the sender is gone. It must not return the `Ref` of the channel:
/// holding it would block the next send of the runner, whose thread also runs other tasks.
async fn wait_for_stop(stop: &mut watch::Receiver<bool>) {
    if stop.wait_for(|stopped| *stopped).await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Sets the final status of the targets that a completed job has left unfinished.
pub(super) async fn settle(router: &Router, job: &Job) -> Result<(), HubError> {
    let counts = count(router, &job.id).await?;
    if counts.pending + counts.running == 0 {
        return Ok(());
    }
    match job.status {
        JobStatus::Cancelled => {
            update_rows(router, &job.id, JobRowsAction::Resume).await?;
            update_rows(router, &job.id, JobRowsAction::Cancel).await
        }
        JobStatus::Completed | JobStatus::Failed => {
            update_rows(router, &job.id, JobRowsAction::Expire).await
        }
        JobStatus::Enqueued | JobStatus::Scheduled | JobStatus::Queued | JobStatus::Running => {
            Ok(())
        }
    }
}

/// Finds the targets, and processes them until all are finished or the job is stopped.
async fn work(router: &Router, job: &Job, stopped: &watch::Receiver<bool>) -> Result<(), HubError> {
    let id = &job.id;
    if !job.counted {
        find_targets(router, job, stopped).await?;
        if *stopped.borrow() {
            return Ok(());
        }
        let devices = count(router, id).await?.devices;
        change(router, id, JobEvent::Targets { devices }).await?;
    }
    loop {
        let counts = count(router, id).await?;
        if counts.pending + counts.running == 0 || *stopped.borrow() {
            return Ok(());
        }
        if counts.running > 0 {
            // No calls are running between two passes, so these were interrupted by a restart.
            update_rows(router, id, JobRowsAction::Resume).await?;
        }
        let partitions = PartitionId::devices(router.partitions());
        join_all(partitions.map(|partition| pass(router, job, partition, stopped))).await;
        if router.is_stopping() {
            return Err(HubError::ShuttingDown);
        }
        let after = count(router, id).await?;
        if after.pending + after.running > 0 && !*stopped.borrow() {
            tokio::time::sleep(RETRY).await;
        }
    }
}

async fn find_targets(
    router: &Router,
    job: &Job,
    stopped: &watch::Receiver<bool>,
) -> Result<(), HubError> {
    let mut from = None;
    loop {
        let condition = job.query_condition.clone();
        let find = FindTargets { condition, from, max: JOB_ROWS_AT_ONCE };
        let (identities, next) = match router.call(find).await {
            Ok(found) => found,
            // The condition was valid when the job was created, but possibly by another version of the hub.
            Err(HubError::InvalidArgument(reason)) => {
                return change(router, &job.id, JobEvent::Fail { reason }).await.map(|_| ());
            }
            Err(error) => return Err(error),
        };
        let id = job.id.clone();
        let job_type = job.action.job_type();
        router.call(AddTargets { job: id, job_type, identities }).await?;
        from = next;
        if from.is_none() || *stopped.borrow() {
            return Ok(());
        }
    }
}

async fn count(router: &Router, id: &JobId) -> Result<JobStatistics, HubError> {
    router.call(CountJob { id: id.clone() }).await
}

async fn change(router: &Router, id: &JobId, event: JobEvent) -> Result<Job, HubError> {
    router.call(ChangeJob { id: id.clone(), event }).await
}

async fn update_rows(router: &Router, id: &JobId, action: JobRowsAction) -> Result<(), HubError> {
    router.call(UpdateJobRows { job: id.clone(), action }).await
}

async fn update_row(
    router: &Router,
    id: &JobId,
    identity: &IdentityId,
    update: DeviceJobUpdate,
) -> Result<bool, HubError> {
    let job = id.clone();
    let identity = identity.clone();
    router.call(UpdateDeviceJob { job, identity, update }).await
}

/// Processes the unfinished targets of one partition once.
async fn pass(router: &Router, job: &Job, partition: PartitionId, stopped: &watch::Receiver<bool>) {
    let at_once = match &job.action {
        JobAction::UpdateTwin(_) | JobAction::ChangeDevice(_) => TWINS_UNDER_WAY_MAX,
        JobAction::DeviceMethod(_) => METHODS_UNDER_WAY_MAX,
    };
    let at_once = (at_once / router.partitions().max(1) as usize).max(1);
    let chunks = stream::unfold(Some(None), |at| async move {
        let list =
            ListUnfinished { partition, job: job.id.clone(), after: at?, max: JOB_ROWS_AT_ONCE };
        let (rows, next) = match router.call(list).await {
            Ok(chunk) => chunk,
            Err(error) => {
                tracing::warn!(job = %job.id, %error, "failed to read the targets of a job");
                return None;
            }
        };
        Some((stream::iter(rows), next.map(Some)))
    });
    chunks
        .flatten()
        .take_while(|_| ready(!*stopped.borrow() && !router.is_stopping()))
        .for_each_concurrent(at_once, |identity| async move {
            let done = match &job.action {
                JobAction::UpdateTwin(twin) => {
                    let job = job.id.clone();
                    let twin = twin.clone();
                    let identity = identity.clone();
                    router.call(UpdateTwinOfJob { job, identity, twin }).await
                }
                JobAction::ChangeDevice(change) => {
                    let (job, identity) = (job.id.clone(), identity.clone());
router.call(ChangeDeviceOfJob { job, identity, change: change.clone() }).await
                }
                JobAction::DeviceMethod(call) => {
                    call_method(router, &job.id, &identity, call, stopped).await
                }
            };
            if let Err(error) = done {
                // The target remains unfinished, and the next pass retries it.
                tracing::debug!(job = %job.id, %identity, %error, "failed to process a target of a job; it will be retried");
            }
        })
        .await;
}

/// Returns whether this runner has started the row. If the outcome stayed unknown, the next pass would fail a device that was
/// never called.
async fn start_row(
    router: &Router,
    id: &JobId,
    identity: &IdentityId,
    stopped: &watch::Receiver<bool>,
) -> Result<bool, HubError> {
    let mut may_have_started = false;
    for _ in 0..UPDATE_ATTEMPTS_MAX {
        match update_row(router, id, identity, DeviceJobUpdate::Start).await {
            // Only a cancellation can have changed the row instead.
            Ok(has_changed) => return Ok(has_changed || may_have_started && !*stopped.borrow()),
            Err(HubError::OutcomeUnknown) => may_have_started = true,
            Err(HubError::NoLeader { .. } | HubError::Busy) if may_have_started => {}
            Err(error) => return Err(error),
        }
        tokio::time::sleep(RETRY / 4).await;
    }
    Err(HubError::OutcomeUnknown)
}

/// The start of the call is stored before the device receives it, so no method is called twice.
async fn call_method(
    router: &Router,
    id: &JobId,
    identity: &IdentityId,
    call: &MethodCall,
    stopped: &watch::Receiver<bool>,
) -> Result<(), HubError> {
    if !start_row(router, id, identity, stopped).await? {
        return Ok(());
    }
    let answer =
        router.call(CallMethodOfJob { identity: identity.clone(), call: call.clone() }).await;
    if answer.is_err() && router.is_stopping() {
        // The call failed because of the shutdown. Its record does not change, and after the restart the outcome is
        // unknown.
        return Err(HubError::ShuttingDown);
    }
    let end = DeviceJobUpdate::Finish(answer.map_err(|error| DeviceJobError::new(&error)));
    for _ in 1..UPDATE_ATTEMPTS_MAX {
        match update_row(router, id, identity, end.clone()).await {
            Ok(_) => return Ok(()),
            Err(HubError::ShuttingDown) => break,
            Err(_) => tokio::time::sleep(RETRY / 4).await,
        }
    }
    update_row(router, id, identity, end).await.map(|_| ())
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn waiting_for_the_stop_signal_does_not_block_the_runner() {
        let (stop, stopped) = watch::channel(false);
        let mut stopped = stopped.clone();
        stop.send_replace(true);
        let send_again = async { stop.send_replace(true) };
        tokio::select! {
            () = wait_for_stop(&mut stopped) => assert!(send_again.await),
        }
        drop(stop);
        let (stop, mut stopped) = watch::channel(false);
        drop(stop);
        assert!(
            wait_for_stop(&mut stopped).now_or_never().is_none(),
            "the signal never resolves without a sender"
        );
    }
}
