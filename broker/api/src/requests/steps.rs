//! Requests about one partition, from which a node composes the requests that concern several.

use std::time::Duration;

use ironhub_domain::auth::CredentialMark;
use ironhub_domain::blob::{BlobCommand, BlobOutcome, BlobRefusal};
use ironhub_domain::configuration::Configuration;
use ironhub_domain::ids::{DeviceId, IdentityId, NodeId, PartitionId};
use ironhub_domain::job::Job;
use ironhub_domain::method::{MethodAnswer, MethodCall};
use ironhub_domain::notice::NoticeKind;
use ironhub_domain::partition::{JobCommand, Stream};
use ironhub_domain::registry::import::RegistryOperation;
use ironhub_domain::registry::{DeviceRequest, PutMode};

use crate::Place;
use crate::session::EndedSession;
use crate::views::{Connected, Credentials, DeviceView};

request! {
    /// Returns the leader of a partition, and the log index that includes all acknowledged changes.
    140 GetAppliedIndex { 1 partition: PartitionId } -> (NodeId, u64),
        Read at |request| Place::leader_of(request.partition);

    /// Creates or updates a device whose parent the caller has checked.
    141 StoreDevice { 1 mode: PutMode, 2 request: DeviceRequest } -> DeviceView,
        Change at |request| Place::Device(&request.request.id);

    /// Executes an operation of an import whose parent the caller has checked.
    142 StoreOperation { 1 operation: RegistryOperation } -> (),
        Change at |request| Place::Device(request.operation.device());

    /// Verifies the credentials of an identity. Unlike a login, it reveals why they are refused.
    143 VerifyCredentials { 1 identity: IdentityId, 2 credentials: Credentials } -> Connected,
        Repeatable at |request| Place::Device(&request.identity.device);

    /// Whether a verified credential is still valid.
    144 CheckCredential { 1 identity: IdentityId, 2 credential: CredentialMark } -> bool,
        Read at |request| Place::Device(&request.identity.device);

    /// Closes the sessions of the children of an edge device in one partition whose gateway may no longer connect them.
    /// Returns the scopes of the children that are edge devices.
    145 ReviewChildren { 1 partition: PartitionId, 2 scope: String } -> Vec<String>,
        Repeatable at |request| Place::Partition(request.partition);

    /// Returns the identities whose disconnects are not stored yet. A new leader begins to store them. Since version 0.3.
    470 ConfirmDisconnects { 1 partition: PartitionId, 2 node: NodeId, 3 sessions: Vec<EndedSession> } -> Vec<IdentityId>,
        Repeatable at |request| Place::Partition(request.partition);

    /// Sends a method call to the live session, and waits for the response.
    146 DispatchMethod {
        /// The device or module.
        1 identity: IdentityId,
        /// With the remaining times.
        2 call: MethodCall,
        /// Random, and the same in each attempt.
        3 id: u64,
        /// The time since the first attempt, if that may have reached the session.
        4 repeated_after: Option<Duration>,
    } -> MethodAnswer, Change at |request| Place::Device(&request.identity.device);

    /// Updates the twins of a partition that the configuration with this id targets, or was applied to.
    154 RollOut { 1 partition: PartitionId, 2 configuration: String } -> (),
        Repeatable at |request| Place::Partition(request.partition);

    /// Gives the values of a rollout to waiting targets in a partition, unless it has changed. Returns their number. Since version 0.3.
    460 AdmitToRollout {
        /// A device partition.
        1 partition: PartitionId,
        /// The rollout as it was counted.
        2 rollout: Configuration,
        /// Only targets below this position.
        3 threshold: u64,
        /// The maximum number of targets.
        4 max: u64,
    } -> u64, Change at |request| Place::Partition(request.partition);

    /// Adds or updates rows of a job. Returns the last row if more follow.
    148 ChangeJobRows { 1 partition: PartitionId, 2 command: JobCommand } -> Option<IdentityId>,
        Repeatable at |request| Place::Partition(request.partition);

    /// Stores the lifecycle event of a job in the partition of `key`.
    149 StoreJobEvent { 1 key: DeviceId, 2 job: Job, 3 correlation_id: String } -> (),
        Change at |request| Place::Device(&request.key);

    /// Deletes feedback or file upload notifications.
    150 DropNotices { 1 partition: PartitionId, 2 kind: NoticeKind, 3 sequences: Vec<u64> } -> (),
        Repeatable at |request| Place::Partition(request.partition);

    /// Deletes the event log of a deleted endpoint.
    151 DeleteEventLog { 1 partition: PartitionId, 2 stream: Stream } -> (),
        Repeatable at |request| Place::Partition(request.partition);

    /// Changes a container or a blob.
    152 ChangeBlob { 1 partition: PartitionId, 2 command: BlobCommand } -> Result<BlobOutcome, BlobRefusal>,
        Change at |request| Place::Partition(request.partition);
}
