//! The threads that read stored events for all readers of this node.
//!
//! The allocator keeps some megabytes for each thread that has allocated events. With a thread for each waiting reader, a few dozen
//! readers of a backlog would exceed the memory limit.

use std::io;
use std::sync::LazyLock;

use ironhub_domain::HubError;
use tokio::runtime::{Builder, Runtime};

use crate::leader::internal_error;

/// Reads mostly decode cached pages, so more threads than cores would not be faster.
const THREADS_MIN: usize = 2;
const THREADS_MAX: usize = 8;

/// Only its pool of blocking threads is used.
static POOL: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    Builder::new_current_thread()
        .thread_name("event-reader")
        .max_blocking_threads(cores.clamp(THREADS_MIN, THREADS_MAX))
        .build()
});

/// Starts a read at once, or after the earlier ones. It does not depend on the future, so a stalled reader delays no other.
pub(crate) fn read_stored<T: Send + 'static, F>(
    read: F,
) -> impl Future<Output = Result<T, HubError>> + use<T, F>
where
    F: FnOnce() -> Result<T, HubError> + Send + 'static,
{
    let task = POOL.as_ref().map(|pool| pool.spawn_blocking(read)).map_err(internal_error);
    async move { task?.await.map_err(internal_error)? }
}
