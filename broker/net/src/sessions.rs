//! TLS sessions that clients can resume without a look at the server certificate. They end when the certificate
//! changes, so that each client soon shows whether it accepts the new one.

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::ServerConfig;
use rustls::crypto::ring::Ticketer;
use rustls::server::{ProducesTickets, ServerSessionMemoryCache, StoresServerSessions};

use super::tls::Certificates;

/// Sessions of clients without support for tickets. The default of rustls.
const STORED_MAX: usize = 256;

/// The sessions of one listener.
pub(super) struct Sessions {
    certificates: Arc<Certificates>,
    current: ArcSwap<Generation>,
}

/// The sessions since a change of the certificate.
struct Generation {
    certificate: u64,
    tickets: Arc<dyn ProducesTickets>,
    stored: Arc<dyn StoresServerSessions>,
}

impl Generation {
    fn new(certificate: u64) -> Result<Self, rustls::Error> {
        let stored = ServerSessionMemoryCache::new(STORED_MAX);
        Ok(Self { certificate, tickets: Ticketer::new()?, stored })
    }
}

impl Sessions {
    /// Lets clients of this listener resume their sessions.
    pub(super) fn install(
        certificates: Arc<Certificates>,
        config: &mut ServerConfig,
    ) -> Result<(), rustls::Error> {
        let current = ArcSwap::from_pointee(Generation::new(certificates.changes())?);
        let sessions = Arc::new(Self { certificates, current });
        config.ticketer = sessions.clone();
        config.session_storage = sessions;
        Ok(())
    }

    fn current(&self) -> Arc<Generation> {
        let known = self.current.load_full();
        let certificate = self.certificates.changes();
        if known.certificate == certificate {
            return known;
        }
        match Generation::new(certificate) {
            // If two threads do this, some clients need another full handshake.
            Ok(new) => self.current.store(Arc::new(new)),
            Err(error) => tracing::error!(%error, "failed to create the key of TLS tickets"),
        }
        self.current.load_full()
    }
}

impl fmt::Debug for Sessions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sessions")
    }
}

impl ProducesTickets for Sessions {
    fn enabled(&self) -> bool {
        true
    }

    fn lifetime(&self) -> u32 {
        self.current().tickets.lifetime()
    }

    fn encrypt(&self, plain: &[u8]) -> Option<Vec<u8>> {
        self.current().tickets.encrypt(plain)
    }

    fn decrypt(&self, cipher: &[u8]) -> Option<Vec<u8>> {
        self.current().tickets.decrypt(cipher)
    }
}

impl StoresServerSessions for Sessions {
    fn put(&self, key: Vec<u8>, value: Vec<u8>) -> bool {
        self.current().stored.put(key, value)
    }

    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.current().stored.get(key)
    }

    fn take(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.current().stored.take(key)
    }

    fn can_cache(&self) -> bool {
        true
    }
}
