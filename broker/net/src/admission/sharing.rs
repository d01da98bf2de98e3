//! Which connections share the time of a thread ([`turns`]).

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use tokio::task::JoinHandle;

use super::{Entry, Login, PENDING, Slot, is_policy};
use crate::background::note_device_turn;
use crate::turns::{self, Group, Kind};

/// Bytes that a client may send before its login. The streams of an adapter can have 2 MB on their way.
const ANONYMOUS_BYTES_MAX: usize = 4 * 1024 * 1024;

impl Entry {
    /// The connections of an identity belong together, and those of an address without a login.
    fn group(&self) -> Group {
        match self.identity.load(Ordering::Relaxed) {
            PENDING => Group { hash: self.source.load(Ordering::Relaxed), kind: Kind::Stranger },
            // The last bits are flags.
            identity if is_policy(identity) => Group { hash: identity >> 2, kind: Kind::Policy },
            identity => Group { hash: identity >> 2, kind: Kind::Device },
        }
    }
}

impl Slot {
    /// Lets the session of this connection work, if it has time left.
    pub(crate) fn poll_turn<T>(
        &mut self,
        context: &mut Context<'_>,
        work: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        if self.entry.bulk_transfers.load(Ordering::Relaxed) > 0 {
            return self.ticket.get_or_insert_default().poll(context, work);
        }
        let group = self.entry.group();
        if self.pending.is_none() && group.kind != Kind::Policy {
            note_device_turn();
        }
        let result = turns::poll(group, context, work);
        if let Some(pending) = &mut self.pending
            && self.entry.identity.load(Ordering::Relaxed) == PENDING
        {
            pending.received += turns::received_bytes();
            if pending.received > ANONYMOUS_BYTES_MAX {
                self.entry.gate.ledger.lock().displace(self.entry.number);
            }
        }
        result
    }
}

/// Keeps a connection in the [background](crate::background) until it is dropped.
pub struct BulkTransfer(Arc<Entry>);

impl Drop for BulkTransfer {
    fn drop(&mut self) {
        self.0.bulk_transfers.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Login {
    /// A hash of the client's address, or of its IPv6 network.
    pub(crate) fn source(&self) -> u64 {
        self.0.as_ref().map_or(0, |entry| entry.source.load(Ordering::Relaxed))
    }

    /// Moves this connection to the background, for example while it sends a large file.
    pub fn begin_bulk_transfer(&self) -> Option<BulkTransfer> {
        let entry = self.0.clone()?;
        entry.bulk_transfers.fetch_add(1, Ordering::Relaxed);
        Some(BulkTransfer(entry))
    }

    /// Starts a further task of this connection, which runs in the time of its identity.
    pub fn spawn<F>(&self, task: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        match self.0 {
            Some(_) => actix_rt::spawn(self.clone().share_time(Box::pin(task))),
            // Only the connections of a gate run on a worker thread.
            None => tokio::spawn(task),
        }
    }

    /// Runs a further task of this connection in the time of its identity.
    pub async fn share_time<F: Future>(self, task: F) -> F::Output {
        let mut task = pin!(task);
        poll_fn(|context| match &self.0 {
            Some(entry) => {
                turns::poll(entry.group(), context, |context| task.as_mut().poll(context))
            }
            None => task.as_mut().poll(context),
        })
        .await
    }
}
