//! Scans are executed in short steps, and only a limited number of steps runs at the same time. The other processors
//! remain available, regardless of the number of scans.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use ironhub_api::requests::reads::ScanReply;
use ironhub_domain::HubError;
use ironhub_domain::query::Row;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};

use super::policy_limits::QueryPermit;
use super::scan::{Progress, RowSink, STEP_ROWS, Scan};

/// Time limit for the request of a service. It then returns the rows that were found, or [`HubError::Busy`] if no rows
/// were found. This is shorter than the timeouts of SDKs (24 s in the Java service client).
pub(super) const TIME_MAX: Duration = Duration::from_secs(10);
/// Time after which a leader replies with the progress of a scan.
const REPLY_TIME: Duration = Duration::from_millis(100);

/// The caller of a scan.
pub(super) enum Caller {
    /// A service that waits for the response. Its first step does not wait for other scans.
    Service {
        permit: QueryPermit,
        deadline: Instant,
        /// The rows that it has read. The first [`STEP_ROWS`] are its first step.
        read: AtomicUsize,
        /// Its permit for the further steps, or `None` if it got none in time.
        scan: OnceCell<Option<OwnedSemaphorePermit>>,
    },
    /// A job or configuration, which has this permit.
    Hub { _permit: OwnedSemaphorePermit },
}

impl Caller {
    pub(super) fn of_service(permit: QueryPermit) -> Self {
        Self::Service {
            permit,
            deadline: Instant::now() + TIME_MAX,
            read: 0.into(),
            scan: OnceCell::new(),
        }
    }

    /// Returns the kind of the next step. Fails with `Busy` if a service has waited [`TIME_MAX`] for the other scans of its policy.
    pub(super) async fn wait_for_turn(&self) -> Result<StepKind, HubError> {
        let Self::Service { permit, deadline, read, scan } = self else {
            return Ok(StepKind::Scan);
        };
        if read.load(Ordering::Relaxed) < STEP_ROWS {
            return Ok(StepKind::Short);
        }
        let scan = scan.get_or_init(|| permit.scan(*deadline)).await;
        scan.as_ref().map(|_| StepKind::Scan).ok_or(HubError::Busy)
    }

    /// Counts the work for a reply. A step that has run out of time counts as a whole one.
    pub(super) fn note(&self, reply: &ScanReply) {
        if let Self::Service { read, .. } = self {
            let is_whole = reply.next.is_some() && !reply.is_full;
            read.fetch_add(if is_whole { STEP_ROWS } else { reply.read }, Ordering::Relaxed);
        }
    }

    /// Whether a service has waited for [`TIME_MAX`].
    pub(super) fn is_late(&self) -> bool {
        matches!(self, Self::Service { deadline, .. } if Instant::now() >= *deadline)
    }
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
    /// Executes one short step of a scan, or several others, on the blocking pool. If the caller no longer waits, the scan ends after
    /// the current step.
    pub(super) async fn run<T: RowSink + Into<ScanReply> + Send + 'static>(
        &self,
        mut scan: Scan,
        mut sink: T,
        kind: StepKind,
    ) -> Result<ScanReply, HubError> {
        let deadline = Instant::now() + REPLY_TIME;
        loop {
            let step = self.one(kind, move || {
                let progress = scan.step(&mut sink);
                (scan, sink, progress)
            });
            let progress;
            (scan, sink, progress) = step.await?;
            match progress? {
                Progress::More if kind == StepKind::Scan && Instant::now() < deadline => {}
                progress => return Ok(scan.add_position(sink.into(), progress)),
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
