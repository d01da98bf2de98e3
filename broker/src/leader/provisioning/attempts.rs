//! The recent registrations that this node has received, and their results.

use std::collections::VecDeque;
use std::net::IpAddr;

use ironhub_api::requests::provisioning::{RegistrationAttempt, select_attempts};
use ironhub_domain::provisioning::{RefusalCause, RegistrationId};
use parking_lot::Mutex;

/// Entries of each queue.
const ENTRIES_MAX: usize = 1000;

/// In a full queue, an address with this many entries displaces only its own.
const ADDRESS_ENTRIES_MAX: usize = 100;

/// Has separate queues for routine results, for problems of enrolled devices, and for clients without valid credentials.
/// Neither a storm nor a stranger can then displace the problems of devices.
#[derive(Default)]
pub(super) struct AttemptLog(Mutex<[VecDeque<RegistrationAttempt>; 3]>);

impl AttemptLog {
    pub(super) fn push(&self, attempt: RegistrationAttempt) {
        let queue = match attempt.result.as_ref().map_err(|refusal| refusal.cause) {
            Ok(_) | Err(RefusalCause::Throttled) => 0,
            Err(cause) if cause.is_authenticated() => 1,
            Err(_) => 2,
        };
        let queue = &mut self.0.lock()[queue];
        if queue.len() >= ENTRIES_MAX {
            let address = find_address(&attempt);
            let own =
                queue.iter().enumerate().filter(|(_, attempt)| find_address(attempt) == address);
            let oldest = own.skip(ADDRESS_ENTRIES_MAX - 1).last().map(|(at, _)| at);
            queue.remove(oldest.unwrap_or(ENTRIES_MAX - 1));
        }
        queue.push_front(attempt);
    }

    /// The entries that [`select_attempts`] keeps.
    pub(super) fn list(&self, id: Option<&RegistrationId>, max: usize) -> Vec<RegistrationAttempt> {
        let queues = self.0.lock();
        let entries = queues.iter().flatten();
        let mut entries: Vec<_> =
            entries.filter(|attempt| id.is_none() || attempt.id.as_ref() == id).collect();
        select_attempts(&mut entries, max, |entry| *entry);
        entries.into_iter().cloned().collect()
    }
}

fn find_address(attempt: &RegistrationAttempt) -> Option<IpAddr> {
    attempt.client.map(|client| client.address.ip())
}
