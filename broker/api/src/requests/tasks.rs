//! Requests of the tasks that execute jobs, imports and exports. These tasks run on the leader of the system partition.

use ironhub_domain::HubError;
use ironhub_domain::configuration::ConfigurationItem;
use ironhub_domain::ids::{DeviceId, IdentityId, PartitionId};
use ironhub_domain::job::transfer::{TransferEvent, TransferJob};
use ironhub_domain::job::{DeviceChange, Job, JobEvent, JobId, JobStatistics, JobType, TwinJob};
use ironhub_domain::method::{MethodAnswer, MethodCall};
use ironhub_domain::partition::{DeviceJobUpdate, JobRowsAction};
use ironhub_domain::registry::RegistryOperation;

use crate::Place;
use crate::views::{Cursor, RegistryEntries};

request! {
    /// Disables, enables or deletes a target of a job, and stores the result. Since version 0.2.
    103 ChangeDeviceOfJob { 1 job: JobId, 2 identity: IdentityId, 3 change: DeviceChange } -> (),
    Change at |request| Place::Device(&request.identity.device);

    /// Returns all jobs as they are stored, without their progress.
    90 ReadJobs {} -> Vec<Job>, Read at |_| Place::Hub;

    /// Returns a job without its progress.
    91 ReadJob { 1 id: JobId } -> Job, Read at |_| Place::Hub;

    /// Applies an event to a job and returns the changed job. Its lifecycle event is stored, too.
    92 ChangeJob { 1 id: JobId, 2 event: JobEvent } -> Job, Change at |_| Place::Hub;

    /// Stores the lifecycle event of a job that an interrupted change has left out.
    93 StoreMissingEvent { 1 id: JobId } -> (), Change at |_| Place::Hub;

    /// Deletes a job with its results.
    94 DeleteJob { 1 id: JobId } -> (), Change at |_| Place::Hub;

    /// Returns the sum of the results of a job in all partitions.
    95 CountJob { 1 id: JobId } -> JobStatistics, Read at |_| Place::Hub;

    /// Applies an action to all targets of a job.
    96 UpdateJobRows { 1 job: JobId, 2 action: JobRowsAction } -> (), Change at |_| Place::Here;

    /// Finds identities that meet the condition of a job. Also returns the position at which to continue.
    97 FindTargets {
        /// The query condition of the job.
        1 condition: String,
        /// The position from the previous reply.
        2 from: Option<Cursor>,
        /// The maximum number of identities.
        3 max: usize,
    } -> (Vec<IdentityId>, Option<Cursor>), Read at |_| Place::Hub;

    /// Adds targets to a job.
    98 AddTargets {
        /// The job.
        1 job: JobId,
        /// Its type.
        2 job_type: JobType,
        /// At most [`JOB_ROWS_AT_ONCE`](ironhub_domain::limits::JOB_ROWS_AT_ONCE).
        3 identities: Vec<IdentityId>,
    } -> (), Change at |_| Place::Here;

    /// Returns unfinished targets of a job in one partition, and the position at which to continue if there are more.
    99 ListUnfinished {
        /// A device partition.
        1 partition: PartitionId,
        /// The job.
        2 job: JobId,
        /// Starts after this identity.
        3 after: Option<IdentityId>,
        /// The maximum number of identities.
        4 max: usize,
    } -> (Vec<IdentityId>, Option<IdentityId>), Read at |request| Place::Partition(request.partition);

    /// Updates the result of a job for one identity. Returns whether the record changed.
    100 UpdateDeviceJob { 1 job: JobId, 2 identity: IdentityId, 3 update: DeviceJobUpdate } -> bool,
    Change at |request| Place::Device(&request.identity.device);

    /// Updates the twin of a target, unless the job has already done so, and stores the result.
    101 UpdateTwinOfJob { 1 job: JobId, 2 identity: IdentityId, 3 twin: TwinJob } -> (),
    Change at |request| Place::Device(&request.identity.device);

    /// Calls a method on a target of a job.
    102 CallMethodOfJob { 1 identity: IdentityId, 2 call: MethodCall } -> MethodAnswer,
    Change at |_| Place::Here;

    /// Applies an event to an import or export job, and returns the changed job.
    110 AdvanceTransfer { 1 id: String, 2 event: TransferEvent } -> TransferJob, Change at |_| Place::Hub;

    /// Returns some identities of a partition with their twins, in the order of the device ids.
    111 ReadEntries {
        /// A device partition.
        1 partition: PartitionId,
        /// Starts after this device.
        2 after: Option<DeviceId>,
    } -> RegistryEntries, Read at |request| Place::Partition(request.partition);

    /// Executes an operation of an import. An identity and its twin are changed together or not at all.
    112 ImportIdentity { 1 operation: RegistryOperation } -> (), Change at |request| place_of_import(&request.operation);

    /// Whether the registry already contains the result of an operation.
    113 IsImported { 1 operation: RegistryOperation } -> bool, Read at |request| Place::Device(request.operation.device());

    /// Whether an imported device has a parent that does not exist, or does not exist yet.
    114 IsOrphaned { 1 operation: RegistryOperation } -> bool, Read at |_| Place::Here;

    /// Removes the missing parent of an imported device and returns the error for the import. Returns `None` if the
    /// device was deleted or has another parent by now.
    115 RemoveParent { 1 operation: RegistryOperation } -> Option<HubError>, Change at |_| Place::Here;

    /// Tells the hub that no more requests for this device will follow soon.
    116 ReleaseDevice { 1 device: DeviceId } -> (), Repeatable at |request| Place::Device(&request.device);

    /// Imports a configuration: creates it, or updates it if the precondition of the line is met.
    117 ImportConfiguration { 1 item: ConfigurationItem } -> (), Change at |_| Place::Hub;
}

fn place_of_import(operation: &RegistryOperation) -> Place<'_> {
    match operation {
        RegistryOperation::PutDevice { request, .. } => super::registry::place_of_put(request),
        _ => Place::Here,
    }
}
