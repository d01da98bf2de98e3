//! TLS sessions that clients can resume without a look at the server certificate. They end when the certificate
//! changes, so that each client soon shows whether it accepts the new one.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SystemRandom, generate};
use rustls::ServerConfig;
use rustls::server::{ProducesTickets, ServerSessionMemoryCache, StoresServerSessions};

use super::tls::Certificates;

/// Sessions of clients without support for tickets. The default of rustls.
const STORED_MAX: usize = 256;

/// Time for which a key encrypts new tickets. It decrypts them for twice as long, as in rustls.
const KEY_TIME: Duration = Duration::from_secs(6 * 3600);

/// A key of AES-256-GCM.
pub type TicketKey = [u8; 32];

/// The keys of session tickets. Nodes exchange them, so that a client can resume its session on any node. They are never on a
/// disk, where they would allow decrypting recorded connections later.
pub struct TicketKeys(Mutex<(Vec<TicketKey>, Instant)>);

impl Default for TicketKeys {
    fn default() -> Self {
        Self(Mutex::new((random().into_iter().collect(), Instant::now())))
    }
}

impl TicketKeys {
    /// The keys, the newest one first.
    pub fn current(&self) -> Vec<TicketKey> {
        self.0.lock().0.clone()
    }

    /// Takes over the keys of the node that renews them.
    pub fn adopt(&self, keys: Vec<TicketKey>) {
        let mut known = self.0.lock();
        if !keys.is_empty() && known.0 != keys {
            *known = (keys, Instant::now());
        }
    }

    /// Adds a key and forgets the oldest one, if it is time. Call this regularly on one node.
    pub fn renew(&self, now: Instant) {
        let (keys, since) = &mut *self.0.lock();
        if now >= *since + KEY_TIME {
            *keys = random().into_iter().chain(keys.first().copied()).collect();
            *since = now;
        }
    }
}

/// `None` if the system has no random numbers. TLS does not work at all then.
fn random<const N: usize>() -> Option<[u8; N]>
where
    [u8; N]: ring::rand::RandomlyConstructable,
{
    Some(generate(&SystemRandom::new()).ok()?.expose())
}

fn to_cipher(key: &TicketKey) -> Option<LessSafeKey> {
    Some(LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).ok()?))
}

/// The sessions of one listener.
pub(super) struct TlsSessionCache {
    certificates: Arc<Certificates>,
    keys: Arc<TicketKeys>,
    stored: Arc<dyn StoresServerSessions>,
}

impl TlsSessionCache {
    /// Lets clients of this listener resume their sessions.
    pub(super) fn install(
        certificates: Arc<Certificates>,
        keys: Arc<TicketKeys>,
        config: &mut ServerConfig,
    ) {
        let stored = ServerSessionMemoryCache::new(STORED_MAX);
        let sessions = Arc::new(Self { certificates, keys, stored });
        config.ticketer = sessions.clone();
        config.session_storage = sessions;
    }

    /// The id of a stored session, which differs for each certificate.
    fn bind(&self, id: &[u8]) -> Vec<u8> {
        [self.certificates.fingerprint().as_ref(), id].concat()
    }
}

impl fmt::Debug for TlsSessionCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sessions")
    }
}

/// A ticket is a random nonce, followed by the encrypted session. It is valid only with the same certificates.
impl ProducesTickets for TlsSessionCache {
    fn enabled(&self) -> bool {
        true
    }

    fn lifetime(&self) -> u32 {
        2 * KEY_TIME.as_secs() as u32
    }

    fn encrypt(&self, plain: &[u8]) -> Option<Vec<u8>> {
        // ring creates no arrays of 12 random bytes.
        let nonce: [u8; NONCE_LEN] = *random::<16>()?.first_chunk()?;
        let mut sealed = plain.to_vec();
        let bound = Aad::from(self.certificates.fingerprint());
        to_cipher(self.keys.current().first()?)?
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), bound, &mut sealed)
            .ok()?;
        Some([&nonce[..], &sealed].concat())
    }

    fn decrypt(&self, ticket: &[u8]) -> Option<Vec<u8>> {
        let (nonce, sealed) = ticket.split_first_chunk()?;
        self.keys.current().iter().find_map(|key| {
            let nonce = Nonce::assume_unique_for_key(*nonce);
            let bound = Aad::from(self.certificates.fingerprint());
            Some(to_cipher(key)?.open_in_place(nonce, bound, &mut sealed.to_vec()).ok()?.to_vec())
        })
    }
}

impl StoresServerSessions for TlsSessionCache {
    fn put(&self, id: Vec<u8>, value: Vec<u8>) -> bool {
        self.stored.put(self.bind(&id), value)
    }

    fn get(&self, id: &[u8]) -> Option<Vec<u8>> {
        self.stored.get(&self.bind(id))
    }

    fn take(&self, id: &[u8]) -> Option<Vec<u8>> {
        self.stored.take(&self.bind(id))
    }

    fn can_cache(&self) -> bool {
        true
    }
}
