//! Which devices accept the server certificate of the hub's new certificate authority, as far as the hub can know it.

use std::collections::{BTreeMap, HashSet};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::{Entry, Gate, Identity, Login};

/// Most addresses whose refusals are remembered.
const ADDRESSES_MAX: usize = 1000;

/// Filled only between the switch to a new authority and the end of the old one.
#[derive(Debug, Default)]
pub(super) struct Acceptance {
    /// The number of the current observation: odd while it lasts, and even between two of them. Connections that are
    /// admitted meanwhile have verified the certificate, because TLS sessions end when it changes.
    observation: AtomicU64,
    /// Hashes of devices.
    devices: Mutex<HashSet<u64>>,
    /// Refused handshakes by address.
    refusals: Mutex<BTreeMap<IpAddr, u64>>,
}

impl Acceptance {
    pub(super) fn observation(&self) -> u64 {
        self.observation.load(Ordering::Relaxed)
    }
}

fn is_observed(observation: u64) -> bool {
    !observation.is_multiple_of(2)
}

impl Gate {
    /// Begins to observe which devices accept the current certificate, or ends it.
    pub fn observe_certificate(&self, begin: bool) {
        let Acceptance { observation, devices, refusals } = &self.acceptance;
        let is_active = is_observed(observation.load(Ordering::Relaxed));
        // Numbers are not used again, so that earlier connections do not count.
        observation.fetch_add(if is_active == begin { 2 } else { 1 }, Ordering::Relaxed);
        devices.lock().clear();
        refusals.lock().clear();
    }

    /// Whether this device has logged in since the observation began.
    pub fn has_accepted_certificate(&self, device: &str) -> bool {
        self.acceptance.devices.lock().contains(&self.hash(Identity::Device(device)))
    }

    /// Addresses whose clients refused the certificate since the observation began, with the number of attempts.
    pub fn certificate_refusals(&self) -> BTreeMap<IpAddr, u64> {
        self.acceptance.refusals.lock().clone()
    }
}

impl Login {
    fn observed_entry(&self) -> Option<&Entry> {
        self.0.as_deref().filter(|entry| is_observed(entry.observation))
    }

    /// Registers a login on a connection whose client has accepted the certificate.
    pub(super) fn note_acceptance(&self, identity: Identity<'_>) {
        let Some(entry) = self.observed_entry() else { return };
        let acceptance = &entry.gate.acceptance;
        if matches!(identity, Identity::Device(_)) && entry.observation == acceptance.observation()
        {
            acceptance.devices.lock().insert(entry.gate.hash(identity));
        }
    }

    /// Registers a client that refused the certificate.
    pub(crate) fn note_refusal(&self, address: IpAddr) {
        let Some(entry) = self.observed_entry() else { return };
        let mut refusals = entry.gate.acceptance.refusals.lock();
        if refusals.len() < ADDRESSES_MAX || refusals.contains_key(&address) {
            *refusals.entry(address).or_default() += 1;
        }
    }
}
