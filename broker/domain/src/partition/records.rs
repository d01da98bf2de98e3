//! The interface to the store of a partition.

use crate::auth::{Authority, PolicySet};
use crate::blob::BlobRecords;
use crate::c2d::{C2dMessage, Queue};
use crate::device::{DeviceIdentity, ModuleIdentity, Presence, StoredSession};
use crate::document::{Document, DocumentKind};
use crate::ids::{DeviceId, IdentityId, ModuleId};
use crate::job::{DeviceJob, JobId};
use crate::notice::{Notice, NoticeKind};
use crate::partition::event_log::{EventLog, Stream};
use crate::partition::hub::{ConsumerGroup, HubInfo};
use crate::partition::restore::RestoreTime;
use crate::twin::Twin;
use crate::upload::UploadTicket;

/// The records of a partition, including the changes of the command that is being applied.
pub trait Records {
    /// The error if a record cannot be read. It stops the partition.
    type Error;

    /// The counters of an event log. The implementation stores them if they have changed.
    fn event_log(&mut self, stream: Stream) -> &mut EventLog;
    /// Deletes the events of a log with sequence numbers in `from..to`.
    fn drop_events(&mut self, stream: Stream, from: u64, to: u64);
    /// Deletes the counters, the cursor and all events of a log.
    fn delete_stream(&mut self, stream: Stream);
    /// The first event of a log that is not delivered; 0 if none was delivered.
    fn cursor(&self, stream: Stream) -> Result<u64, Self::Error>;
    fn put_cursor(&mut self, stream: Stream, sequence: u64);

    fn device(&self, id: &DeviceId) -> Result<Option<DeviceIdentity>, Self::Error>;
    /// Stores a device identity. Like all methods that change records, it also updates the counters and indexes.
    fn put_device(&mut self, device: &DeviceIdentity) -> Result<(), Self::Error>;
    fn delete_device(&mut self, id: &DeviceId) -> Result<(), Self::Error>;

    /// The connection state of an identity; `None` if it never connected.
    fn presence(&self, identity: &IdentityId) -> Result<Option<Presence>, Self::Error>;
    fn put_presence(
        &mut self,
        identity: &IdentityId,
        presence: &Presence,
    ) -> Result<(), Self::Error>;
    fn delete_presence(&mut self, identity: &IdentityId) -> Result<(), Self::Error>;
    /// Sets the indexed tags, and builds the index again.
    fn set_indexed_tags(&mut self, paths: &[String]) -> Result<(), Self::Error>;

    fn document(&self, kind: DocumentKind, id: &str) -> Result<Option<Document>, Self::Error>;
    /// Counts the documents with a [label](Document::label), or all if it is empty.
    fn count_documents(&self, kind: DocumentKind, label: &str) -> Result<usize, Self::Error>;
    /// Stores the number of documents of a partitioned kind, which are too many to count them.
    fn put_document_count(&mut self, kind: DocumentKind, label: &str, count: usize);

    fn put_document(&mut self, kind: DocumentKind, document: &Document);
    fn delete_document(&mut self, kind: DocumentKind, id: &str);

    fn hub(&self) -> Result<Option<HubInfo>, Self::Error>;
    fn put_hub(&mut self, hub: &HubInfo);
    fn policies(&self) -> Result<Option<PolicySet>, Self::Error>;
    fn put_policies(&mut self, policies: &PolicySet);
    /// All consumer groups except `$Default`, in the order in which they were created.
    fn consumer_groups(&self) -> Result<Vec<ConsumerGroup>, Self::Error>;
    /// Replaces the list of consumer groups.
    fn put_consumer_groups(&mut self, groups: &[ConsumerGroup]);
    /// The certificate authorities, in the order in which they were created.
    fn authorities(&self) -> Result<Vec<Authority>, Self::Error>;
    /// Replaces the list of certificate authorities.
    fn put_authorities(&mut self, authorities: &[Authority]);

    fn module(
        &self,
        device: &DeviceId,
        module: &ModuleId,
    ) -> Result<Option<ModuleIdentity>, Self::Error>;
    /// The modules of a device, sorted by id.
    fn modules(&self, device: &DeviceId) -> Result<Vec<ModuleIdentity>, Self::Error>;
    fn put_module(&mut self, module: &ModuleIdentity);
    fn delete_module(&mut self, device: &DeviceId, module: &ModuleId);

    /// A twin; `None` if it was never changed.
    fn twin(&self, identity: &IdentityId) -> Result<Option<Twin>, Self::Error>;
    fn put_twin(&mut self, identity: &IdentityId, twin: &Twin) -> Result<(), Self::Error>;
    /// Like [`put_twin`](Self::put_twin), for a twin whose tags have not changed. Indexes of tags need no update.
    fn put_twin_properties(&mut self, identity: &IdentityId, twin: &Twin);
    fn delete_twin(&mut self, identity: &IdentityId) -> Result<(), Self::Error>;

    /// The row of a job for one target.
    fn device_job(
        &self,
        job: &JobId,
        identity: &IdentityId,
    ) -> Result<Option<DeviceJob>, Self::Error>;
    /// Up to `max` rows of a job after `after`, sorted by identity.
    fn device_jobs(
        &self,
        job: &JobId,
        after: Option<&IdentityId>,
        max: usize,
    ) -> Result<Vec<DeviceJob>, Self::Error>;
    /// Stores a row of a job, and updates the counters of the job.
    fn put_device_job(&mut self, row: &DeviceJob) -> Result<(), Self::Error>;
    /// Deletes a row of a job, and updates the counters of the job.
    fn delete_device_job(&mut self, row: &DeviceJob) -> Result<(), Self::Error>;

    /// The index of a queue; `None` if it never contained a message.
    fn c2d_queue(&self, identity: &IdentityId) -> Result<Option<Queue>, Self::Error>;
    /// Stores the index of a queue, and the time of its next sweep.
    fn put_c2d_queue(&mut self, identity: &IdentityId, queue: &Queue) -> Result<(), Self::Error>;
    /// Deletes the index of a queue. The messages are deleted separately.
    fn delete_c2d_queue(&mut self, identity: &IdentityId) -> Result<(), Self::Error>;
    fn c2d_message(
        &self,
        identity: &IdentityId,
        sequence: u64,
    ) -> Result<Option<C2dMessage>, Self::Error>;
    fn put_c2d_message(&mut self, identity: &IdentityId, sequence: u64, message: &C2dMessage);
    fn delete_c2d_message(&mut self, identity: &IdentityId, sequence: u64);

    fn session(&self, identity: &IdentityId) -> Result<Option<StoredSession>, Self::Error>;
    fn put_session(&mut self, identity: &IdentityId, session: &StoredSession);
    fn delete_session(&mut self, identity: &IdentityId);

    /// The unfinished uploads of a device, the oldest first.
    fn uploads(&self, device: &DeviceId) -> Result<Vec<UploadTicket>, Self::Error>;
    /// Stores the unfinished uploads of a device. An empty list deletes the record.
    fn put_uploads(&mut self, device: &DeviceId, uploads: &[UploadTicket]);

    /// Adds a notification. Before version 0.3, also deletes the oldest one of its kind if there are more than
    /// [`NOTICES_MAX`](crate::limits::NOTICES_MAX).
    fn push_notice(&mut self, notice: &Notice) -> Result<(), Self::Error>;
    /// Lets the numbers of later notifications jump, unless they have.
    fn skip_notice_numbers(&mut self, time: RestoreTime) -> Result<(), Self::Error>;
    /// Deletes notifications, and ignores those that do not exist.
    fn drop_notices(&mut self, kind: NoticeKind, sequences: &[u64]) -> Result<(), Self::Error>;
    /// Deletes feedback for a device and its modules that no service has received yet.
    fn drop_feedback_of(&mut self, device: &DeviceId) -> Result<(), Self::Error>;

    /// Containers and small blobs.
    fn blobs(&mut self) -> &mut dyn BlobRecords<Error = Self::Error>;
}
