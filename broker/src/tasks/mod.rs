//! Long-running work that a service has requested. Like a frontend, a task reaches devices only through the
//! [router](crate::router).

pub(crate) mod jobs;
pub(crate) mod transfer;
