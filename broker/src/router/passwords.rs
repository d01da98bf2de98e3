//! Hashes and verifies the passwords of accounts.
//!
//! A hash takes tens of milliseconds, and thousands of devices can share an account. So a node computes one hash at a time, and remembers
//! a keyed digest of each right password.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use argon2::{Algorithm, Argon2, Params, Version};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use ironhub_domain::HubError;
use ironhub_domain::topics::limits::ACCOUNTS_MAX;
use ironhub_domain::topics::{Account, PasswordHash};
use parking_lot::Mutex;
use ring::{digest, hmac, pbkdf2};
use tokio::sync::Semaphore;

use crate::net::admission::Source;

/// The minimum that OWASP recommends for Argon2id.
const KIB: u32 = 19_456;
const PASSES: u32 = 2;

/// Pause after a wrong password for the logins to the same account from the same address. It is short, because right ones wait too.
const GUESS_PAUSE: Duration = Duration::from_millis(10);
/// Places for these pairs, which are found by hash.
const PLACES: usize = 1024;

pub(crate) struct Passwords {
    hasher: RandomState,
    /// The time of the next attempt. It is locked during one.
    attempts: Vec<tokio::sync::Mutex<Instant>>,
    key: hmac::Key,
    /// By the hash. Logins wait for the lock, so that each account has at most one place in the queue for `turn`.
    known: Mutex<HashMap<String, Arc<tokio::sync::Mutex<Option<hmac::Tag>>>>>,
    turn: Arc<Semaphore>,
}

impl Default for Passwords {
    fn default() -> Self {
        Self {
            key: hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>()),
            known: Mutex::default(),
            hasher: RandomState::new(),
            attempts: (0..PLACES).map(|_| Instant::now().into()).collect(),
            turn: Arc::new(Semaphore::new(1)),
        }
    }
}

impl Passwords {
    pub(crate) async fn hash(&self, password: String) -> Result<String, HubError> {
        let salt: [u8; 16] = rand::random();
        let hash = self
            .compute(move || {
                argon2id(password.as_bytes(), &salt, Params::new(KIB, PASSES, 1, Some(32)).ok()?)
            })
            .await?;
        let hash = hash.ok_or_else(|| HubError::Internal("failed to hash a password".into()))?;
        Ok(format!(
            "$argon2id$v=19$m={KIB},t={PASSES},p=1${}${}",
            STANDARD_NO_PAD.encode(salt),
            STANDARD_NO_PAD.encode(hash)
        ))
    }

    pub(crate) async fn verify(
        &self,
        account: &Account,
        password: &[u8],
        address: IpAddr,
    ) -> Result<bool, HubError> {
        let place = self.hasher.hash_one((&account.name, Source::of(address))) as usize % PLACES;
        let mut next = self.attempts[place].lock().await;
        if Instant::now() < *next {
            tokio::time::sleep_until((*next).into()).await;
        }
        let is_right = self.compare(account, password).await?;
        if !is_right {
            *next = Instant::now() + GUESS_PAUSE;
        }
        Ok(is_right)
    }

    async fn compare(&self, account: &Account, password: &[u8]) -> Result<bool, HubError> {
        let entry = {
            let mut known = self.known.lock();
            // Changed passwords leave their entries behind.
            if known.len() > 2 * ACCOUNTS_MAX {
                known.clear();
            }
            known.entry(account.password_hash.clone()).or_default().clone()
        };
        let mut right = entry.lock().await;
        if right.is_none() {
            let (hash, given, key) =
                (PasswordHash::parse(&account.password_hash)?, password.to_vec(), self.key.clone());
            *right = self
                .compute(move || is_right(&hash, &given, &key)?.then(|| hmac::sign(&key, &given)))
                .await?;
        }
        Ok(right.is_some_and(|tag| hmac::verify(&self.key, password, tag.as_ref()).is_ok()))
    }

    /// After a failure it pauses for the same time, so that wrong passwords take at most half a core.
    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Option<T> + Send + 'static,
    ) -> Result<Option<T>, HubError> {
        // The work keeps its turn if the client leaves.
        let turn = self.turn.clone().acquire_owned().await;
        let work = move || {
            let (_turn, began, result) = (turn, Instant::now(), work());
            if result.is_none() {
                std::thread::sleep(began.elapsed());
            }
            result
        };
        tokio::task::spawn_blocking(work).await.map_err(|_| HubError::ShuttingDown)
    }
}

fn is_right(stored: &PasswordHash, password: &[u8], key: &hmac::Key) -> Option<bool> {
    let (computed, hash) = match stored {
        PasswordHash::Pbkdf2 { iterations, salt, hash } => {
            return Some(
                pbkdf2::verify(pbkdf2::PBKDF2_HMAC_SHA512, *iterations, salt, password, hash)
                    .is_ok(),
            );
        }
        PasswordHash::Sha512 { salt, hash } => {
            (digest::digest(&digest::SHA512, &[password, salt].concat()).as_ref().to_vec(), hash)
        }
        PasswordHash::Argon2id { kib, passes, lanes, salt, hash } => (
            argon2id(password, salt, Params::new(*kib, *passes, *lanes, Some(hash.len())).ok()?)?,
            hash,
        ),
    };
    // Compares in constant time.
    Some(hmac::verify(key, &computed, hmac::sign(key, hash).as_ref()).is_ok())
}

fn argon2id(password: &[u8], salt: &[u8], params: Params) -> Option<Vec<u8>> {
    let mut hash = vec![0; params.output_len()?];
    Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
        .hash_password_into(password, salt, &mut hash)
        .ok()?;
    Some(hash)
}
