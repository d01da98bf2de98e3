//! Jobs: operations on many devices and modules (service-protocols.md 2.9), and imports and exports of the registry
//! (service-protocols.md 2.10, in [`transfer`]).
//!
//! A [`Job`] is the state of the whole job, and a [`DeviceJob`] its state on one device or module. [`JobEvent`]s change
//! the state of a job. The caller finds and processes the targets.
//!
//! ```text
//!               Due              Begin            Targets, Devices, Deadline
//! scheduled ---------> queued ---------> running ----------------------------> completed
//!     |                  |                  |  \------------- Fail ----------> failed
//!     \------------------+--- Cancel -------+-------------------------------> cancelled
//! ```

pub mod admit;
pub mod device;
pub mod id;
pub mod record;
pub mod request;
pub mod status;
#[cfg(test)]
mod tests;
pub mod transfer;
pub mod transitions;
pub mod view;

pub use admit::{admit, expired_jobs, jobs_to_start};
pub use device::{DeviceJob, DeviceJobError};
pub use id::JobId;
pub use record::{DeviceChange, Job, JobAction, JobStatistics, TwinJob};
pub use request::JobRequest;
pub use status::{DeviceJobStatus, JobStatus, JobType};
pub use transitions::JobEvent;
pub use view::{JobView, TransferView};
