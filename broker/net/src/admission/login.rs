//! The handle by which the protocols tell the gate who their client is.

use std::hash::BuildHasher;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ironhub_domain::HubError;
use ironhub_domain::device::GroupTag;
use tokio::time::Instant;

use super::ledger::{Refused, Source};
use super::{ANONYMOUS_REQUESTS_MAX, Entry, Identity, PENDING, is_enrollment, may_replace};
use crate::metrics::connections;

/// Reports a connection's login to its gate. Cheap to clone; without a gate, as in tests, it accepts everything.
#[derive(Clone, Debug, Default)]
pub struct Login(pub(super) Option<Arc<Entry>>);

impl Login {
    /// Counts the connection for `identity` from now on. Only the first login of a connection has an effect, unless it
    /// is that of an enrollment.
    ///
    /// Errors: `Busy` if the identity has reached its limit, or if this connection is being closed.
    pub fn complete(&self, identity: Identity<'_>) -> Result<(), HubError> {
        self.complete_in(identity, None)
    }

    /// Like [`Login::complete`], and also counts the connection for an enrollment group, which has a limit, too.
    pub fn complete_in(
        &self,
        identity: Identity<'_>,
        group: Option<GroupTag>,
    ) -> Result<(), HubError> {
        let Some(entry) = &self.0 else { return Ok(()) };
        self.note_acceptance(identity);
        if !may_replace(entry.identity.load(Ordering::Relaxed), identity) {
            return Ok(());
        }
        let hash = entry.gate.hash(identity);
        let mut ledger = entry.gate.ledger.lock();
        // HTTP/2 requests of one connection may log in at the same time.
        let former = entry.identity.load(Ordering::Relaxed);
        if !may_replace(former, identity) {
            return Ok(());
        }
        let has_room = group.is_none_or(|group| ledger.has_room(group, entry.gate.memory.is_low()));
        if !has_room || !ledger.log_in(entry.number, former, hash) {
            // A device that registers continues with the limits of a pending connection.
            if !is_enrollment(hash) {
                connections::count_refusal("identity");
            }
            return Err(HubError::Busy);
        }
        ledger.change_group(entry, group);
        entry.is_surplus.store(ledger.is_crowded(hash), Ordering::Relaxed);
        entry.identity.store(hash, Ordering::Relaxed);
        drop(ledger);
        crate::turns::note_login(self.source());
        if entry.memory.reported.swap(0, Ordering::Relaxed) != 0 {
            entry.gate.memory.remove(former, entry);
        }
        // Requests that logged in at the same time may wait for a long time.
        entry.report(entry.memory.bytes.load(Ordering::Relaxed));
        Ok(())
    }

    /// Whether a device or a service has logged in. Only their work may continue after the connection has ended.
    pub fn is_complete(&self) -> bool {
        let identity = self.0.as_ref().map(|entry| entry.identity.load(Ordering::Relaxed));
        identity.is_none_or(|identity| identity != PENDING && !is_enrollment(identity))
    }

    /// Sets the time from accept to login, for protocols that allow more time than the gate.
    pub fn allow(&self, time: Duration) {
        if let Some(entry) = &self.0 {
            let ms = u32::try_from(time.as_millis()).unwrap_or(u32::MAX);
            entry.login_ms.store(ms, Ordering::Relaxed);
        }
    }

    /// Whether HTTP should close the connection after its response. The Java SDK opens a connection for each request
    /// and does not close it, so idle connections would soon reach the limit of a device.
    pub fn is_surplus(&self) -> bool {
        self.0.as_ref().is_some_and(|entry| entry.is_surplus.load(Ordering::Relaxed))
    }

    /// Counts an HTTP request. Closes the connection if it sent too many requests before its login.
    pub fn request(&self) {
        let Some(entry) = &self.0 else { return };
        if entry.identity.load(Ordering::Relaxed) == PENDING
            && entry.requests.fetch_add(1, Ordering::Relaxed) >= ANONYMOUS_REQUESTS_MAX
        {
            entry.gate.ledger.lock().displace(entry.number);
        }
    }

    /// Sets the address that a load balancer named for this connection.
    pub(crate) fn set_address(&self, address: IpAddr) -> Result<(), Refused> {
        let Some(entry) = &self.0 else { return Ok(()) };
        let source = Source::of(address);
        entry.source.store(entry.gate.hasher.hash_one(Some(source)), Ordering::Relaxed);
        entry.gate.ledger.lock().set_source(entry.number, source, Instant::now())
    }
}
