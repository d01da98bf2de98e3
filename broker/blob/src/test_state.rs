//! A replicated state in memory, for tests.

use std::ops::{Bound, ControlFlow};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use ironhub_domain::blob::memory::MemoryBlobs;
use ironhub_domain::blob::{
    Blob, BlobCommand, BlobOutcome, BlobRefusal, Container, ContainerId, apply,
};
use ironhub_domain::time::UnixMs;
use parking_lot::Mutex;

use crate::error::BlobError;
use crate::state::{ReplicatedState, VisitBlob};

/// The state of a partition that every command reaches at once.
pub(crate) struct TestState {
    pub(crate) records: Mutex<MemoryBlobs>,
    /// The lease clock, in milliseconds.
    pub(crate) clock: AtomicU64,
    /// The number of applied commands.
    pub(crate) commands: AtomicU64,
}

impl TestState {
    pub(crate) fn new(now: UnixMs) -> Arc<Self> {
        Arc::new(Self {
            records: Mutex::default(),
            clock: AtomicU64::new(now.0),
            commands: AtomicU64::new(0),
        })
    }
}

impl ReplicatedState for TestState {
    fn apply(
        &self,
        command: BlobCommand,
    ) -> BoxFuture<'_, Result<Result<BlobOutcome, BlobRefusal>, BlobError>> {
        self.commands.fetch_add(1, Ordering::Relaxed);
        let Ok(outcome) = apply(command, &mut *self.records.lock());
        ready(Ok(outcome)).boxed()
    }

    fn catch_up<'c>(&'c self, _: &'c str) -> BoxFuture<'c, Result<(), BlobError>> {
        ready(Ok(())).boxed()
    }

    fn is_backup_running(&self) -> bool {
        false
    }

    fn lease_clock(&self) -> UnixMs {
        UnixMs(self.clock.load(Ordering::Relaxed))
    }

    fn container(&self, name: &str) -> Result<Option<Container>, BlobError> {
        Ok(self.records.lock().containers.get(name).cloned())
    }

    fn containers(&self) -> Result<Vec<Container>, BlobError> {
        Ok(self.records.lock().containers.values().cloned().collect())
    }

    fn deleted_containers(&self) -> Result<Vec<ContainerId>, BlobError> {
        Ok(self.records.lock().deleted.iter().cloned().collect())
    }

    fn blob(&self, container: &ContainerId, name: &str) -> Result<Option<Blob>, BlobError> {
        Ok(self.content(container, name)?.map(|(blob, _)| blob))
    }

    fn content(
        &self,
        container: &ContainerId,
        name: &str,
    ) -> Result<Option<(Blob, Bytes)>, BlobError> {
        Ok(self.records.lock().blobs.get(&(container.clone(), name.to_owned())).cloned())
    }

    fn visit_blobs(
        &self,
        container: &ContainerId,
        from: &str,
        visit: VisitBlob<'_>,
    ) -> Result<(), BlobError> {
        let records = self.records.lock();
        let from = Bound::Included((container.clone(), from.to_owned()));
        for ((id, name), (blob, _)) in records.blobs.range((from, Bound::Unbounded)) {
            if id != container || visit(name, blob.clone()) == ControlFlow::Break(()) {
                break;
            }
        }
        Ok(())
    }
}
