//! Executes jobs on many devices (service-protocols.md 2.9): starts them at their start time and processes their
//! targets.
//!
//! One task on the node that leads the system partition manages all jobs ([`runner`]), and each running job has its own
//! task ([`work`]). All state is in records: one document for the job, and one record for each target. After a restart,
//! jobs therefore continue where they stopped. The twin of a target and its record are changed by one command, so no
//! twin is updated twice.

mod runner;
mod work;

pub(crate) use runner::run;
