//! Scans are executed in short steps, and only a limited number of steps runs at the same time. The other processors
//! remain available, regardless of the number of scans.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ironhub_api::views::Cursor;
use ironhub_domain::HubError;
use ironhub_domain::query::Row;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::policy_limits::QueryPermit;
use super::scan::{Progress, RowSink, Scan};

/// Time limit for the request of a service. It then returns the rows that were found, or [`HubError::Busy`] if no rows
/// were found. This is shorter than the timeouts of SDKs (24 s in the Java service client).
pub(super) const TIME_MAX: Duration = Duration::from_secs(10);

/// The caller of a scan.
pub(super) enum Caller {
    /// A service that waits for the response. Its first step does not wait for other scans.
    Service(QueryPermit),
    /// A job or configuration, which has this permit.
    Hub { _permit: OwnedSemaphorePermit },
}

/// The kind of a step. Each kind has its own limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StepKind {
    /// A short read.
    Short,
    /// A part of a scan.
    Scan,
}

/// Receives counts of rows instead of the rows themselves.
pub(super) trait CountSink {
    /// Adds a number of rows that have the same values in all columns that the query uses.
    fn add_count(&mut self, row: &dyn Row, rows: u64) -> Result<(), HubError>;
}

/// The result of a scan: the sink, and the position at which to continue, or `None` at the end.
pub(super) struct ScanResult<T> {
    pub(super) sink: T,
    pub(super) at: Option<Cursor>,
}

/// Limits the concurrent steps of a node: half of its processors for scans and half for short reads, and at least one
/// each.
pub(super) struct Steps {
    pub(super) scan_slots: Arc<Semaphore>,
    short_slots: Arc<Semaphore>,
}

impl Default for Steps {
    fn default() -> Self {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let slots = (processors / 2).max(1);
        Self {
            scan_slots: Arc::new(Semaphore::new(slots)),
            short_slots: Arc::new(Semaphore::new(slots)),
        }
    }
}

impl Steps {
    /// Executes a scan step by step on the blocking pool. If the caller no longer waits, the scan ends after the
    /// current step.
    ///
    /// If `is_partial` is set, a scan for a service may end early, after [`TIME_MAX`].
    pub(super) async fn run<T: RowSink + Send + 'static>(
        &self,
        mut scan: Scan,
        mut sink: T,
        caller: &Caller,
        is_partial: bool,
    ) -> Result<ScanResult<T>, HubError> {
        let deadline = Instant::now() + TIME_MAX;
        let mut kind = match caller {
            Caller::Service(_) => StepKind::Short,
            Caller::Hub { .. } => StepKind::Scan,
        };
        let mut running = None;
        loop {
            let step = self.one(kind, move || {
                let progress = scan.step(&mut sink);
                (scan, sink, progress)
            });
            let progress;
            (scan, sink, progress) = step.await?;
            kind = StepKind::Scan;
            match progress? {
                Progress::Ended => return Ok(ScanResult { sink, at: None }),
                Progress::Full => return Ok(ScanResult { sink, at: Some(scan.into_cursor()) }),
                Progress::More => {}
            }
            let Caller::Service(permit) = caller else { continue };
            if running.is_none() {
                running = permit.scan(deadline).await;
                if running.is_none() && !is_partial {
                    return Err(HubError::Busy);
                }
            }
            if is_partial && Instant::now() >= deadline {
                return Ok(ScanResult { sink, at: Some(scan.into_cursor()) });
            }
        }
    }

    /// Executes one step on the blocking pool when its kind has a free slot. The slot is occupied until the step ends,
    /// even if the caller no longer waits.
    pub(super) async fn one<R: Send + 'static>(
        &self,
        kind: StepKind,
        step: impl FnOnce() -> R + Send + 'static,
    ) -> Result<R, HubError> {
        let slots = match kind {
            StepKind::Short => &self.short_slots,
            StepKind::Scan => &self.scan_slots,
        };
        let slot = slots.clone().acquire_owned().await.map_err(|_| HubError::ShuttingDown)?;
        let task = tokio::task::spawn_blocking(move || {
            let _slot = slot;
            step()
        });
        task.await.map_err(|error| HubError::Internal(error.to_string()))
    }
}
