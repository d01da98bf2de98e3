//! Jobs on many devices, and imports and exports.

use ironhub_domain::ids::IdentityId;
use ironhub_domain::job::transfer::{
    ContainerUri, TransferDirection, TransferEvent, TransferJob, TransferRequest,
};
use ironhub_domain::job::{
    DeviceChange, DeviceJob, DeviceJobError, DeviceJobStatus, Job, JobAction, JobEvent, JobId,
    JobRequest, JobStatistics, JobStatus, JobType, TwinJob,
};
use ironhub_domain::method::MethodAnswer;
use ironhub_domain::partition::{DeviceJobUpdate, JobRowsAction};
use ironhub_domain::time::UnixMs;

names!(JobType {
    1 UpdateTwin, 2 DeviceMethod, 3 Export, 4 Import, 5 DisableDevices, 6 EnableDevices, 7 DeleteDevices
});
names!(JobStatus {
    1 Enqueued, 2 Scheduled, 3 Queued, 4 Running, 5 Completed, 6 Failed, 7 Cancelled
});
names!(DeviceJobStatus { 1 Pending, 2 Scheduled, 3 Running, 4 Completed, 5 Failed, 6 Canceled });
message!(TwinJob { 1 update, 2 etag });
choice!(JobAction { 1 UpdateTwin(twin), 2 DeviceMethod(call), 3 ChangeDevice(change) });
choice!(DeviceChange { 1 Disable { 1 reason }, 2 Enable, 3 Delete });
message!(JobStatistics { 1 devices, 2 failed, 3 succeeded, 4 running, 5 pending });
message!(JobRequest { 1 id, 2 action, 3 query_condition, 4 start, 5 max_execution });
message!(Job {
    1 id, 2 action, 3 query_condition, 4 created, 5 start, 6 started, 7 end, 8 max_execution,
    9 status, 10 counted, 11 failure_reason, 12 status_message, 13 statistics, 14 unsent_event
});
choice!(JobEvent {
    1 Due,
    2 Begin,
    3 Targets { 1 devices },
    4 Devices { 1 started, 2 succeeded, 3 failed },
    5 Recount(statistics),
    6 Deadline,
    7 Fail { 1 reason },
    8 Cancel
});

message!(DeviceJobError { 1 code, 2 description });

/// Declares [`JobRow`] and its conversions from one list of the fields that it shares with [`DeviceJob`].
macro_rules! job_row {
    ($($number:literal $field:ident: $type:ty),*) => {
        /// A [`DeviceJob`] as it is stored. The key of the record contains the job and the identity.
        #[derive(Clone, Debug, PartialEq)]
        pub struct JobRow {
            $($field: $type),*
        }
        message!(JobRow { $($number $field),* });

        impl From<&DeviceJob> for JobRow {
            fn from(row: &DeviceJob) -> Self {
                let row = row.clone();
                Self { $($field: row.$field),* }
            }
        }

        impl JobRow {
            /// Adds the ids from the key.
            pub fn with_key(self, job: JobId, identity: IdentityId) -> DeviceJob {
                DeviceJob { identity, job, $($field: self.$field),* }
            }
        }
    };
}

job_row! {
    1 job_type: JobType,
    2 status: DeviceJobStatus,
    3 start: Option<UnixMs>,
    4 end: Option<UnixMs>,
    5 created: UnixMs,
    6 updated: UnixMs,
    7 outcome: Option<MethodAnswer>,
    8 error: Option<DeviceJobError>,
    9 generation: Option<String>
}

through!(
    message DeviceJob,
    ((JobId, IdentityId), JobRow),
    |row| ((row.job.clone(), row.identity.clone()), row.into()),
    |((job, identity), row)| Ok(row.with_key(job, identity))
);

/// A [`DeviceJobUpdate`]. A start has no field.
#[derive(Default)]
struct JobResult {
    answer: Option<MethodAnswer>,
    failure: Option<DeviceJobError>,
    is_complete: bool,
}
// It is inlined, and the command has its own field in the place of number 3.
message!(JobResult { 1 answer, 2 failure, 4 is_complete });
through!(
    message DeviceJobUpdate,
    JobResult,
    |update| match update.clone() {
        DeviceJobUpdate::Start => JobResult::default(),
        DeviceJobUpdate::Finish(Ok(answer)) => JobResult { answer: Some(answer), ..JobResult::default() },
        DeviceJobUpdate::Finish(Err(error)) => JobResult { failure: Some(error), ..JobResult::default() },
        DeviceJobUpdate::Complete => JobResult { is_complete: true, ..JobResult::default() },
    },
    |JobResult { answer, failure, is_complete }| Ok(match failure.map(Err).or(answer.map(Ok)) {
        Some(result) => DeviceJobUpdate::Finish(result),
        None if is_complete => DeviceJobUpdate::Complete,
        None => DeviceJobUpdate::Start,
    })
);
names!(JobRowsAction { 1 Cancel, 2 Expire, 3 Resume, 4 Delete });

through!(ContainerUri, String, |container| container.uri().to_owned(), |uri| Ok(
    ContainerUri::from_stored(uri)
));
choice!(TransferDirection {
    1 Export { 1 output, 2 blob, 3 without_keys },
    2 Import { 1 input, 2 blob, 3 output }
});
message!(TransferRequest { 1 direction, 2 configurations, 3 merge });
message!(TransferJob {
    1 id, 2 request, 3 created, 4 started, 5 end, 6 status, 7 done, 8 configurations_done,
    9 failed, 10 restarted, 11 progress, 12 failure_reason, 13 counts
});
choice!(TransferEvent {
    1 Begin,
    2 Progress { 1 done, 2 configurations_done, 3 failed, 4 percent, 5 counts },
    3 Restart,
    4 Complete,
    5 Fail { 1 reason },
    6 Cancel
});
