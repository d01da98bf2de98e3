//! The token between two pages of a result. It contains the position of the scan, and is valid only for the same hub
//! and query.
//!
//! Format: base64url of version (1 byte), hash of the query (8), partition (4, big-endian), remaining rows of the TOP
//! clause (8, or all ones without TOP), then job, device and module of the last row, each after its length (2), and a
//! truncated HMAC-SHA256 of all these bytes (16).

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use hmac::{Hmac, Mac};
use ironhub_api::views::{Cursor, RowKey};
use ironhub_domain::HubError;
use ironhub_domain::auth::{Policy, PolicySet};
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId};
use ironhub_domain::job::JobId;
use sha2::{Digest, Sha256};

const VERSION: u8 = 1;
const HASH_BYTES: usize = 8;
const SIGNATURE_BYTES: usize = 16;
/// Valid tokens are always shorter.
const CHARS_MAX: usize = 1024;

/// The position at which a query continues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Continuation {
    pub(super) at: Cursor,
    /// The remaining rows of the TOP clause.
    pub(super) rows_left: Option<u64>,
}

/// The key that signs tokens.
pub(super) struct TokenKey(Hmac<Sha256>);

impl TokenKey {
    /// Derives the key from the primary key of the policy `iothubowner`, which survives restarts and is secret. Tokens
    /// become invalid when this key is renewed. If the policy does not exist, the first policy is used.
    pub(super) fn of(policies: &PolicySet) -> Self {
        let policy = policies.get(Policy::OWNER).or_else(|| policies.iter().next());
        let secret = policy.map_or("", |policy| policy.keys.primary.as_str());
        let derived = keyed(secret.as_bytes()).chain_update("query continuation").finalize();
        Self(keyed(&derived.into_bytes()))
    }

    pub(super) fn seal(&self, continuation: &Continuation, query: &str) -> String {
        let Continuation { at, rows_left } = continuation;
        let mut bytes = vec![VERSION];
        bytes.extend_from_slice(&hash(query));
        bytes.extend_from_slice(&at.partition.to_be_bytes());
        bytes.extend_from_slice(&rows_left.unwrap_or(u64::MAX).to_be_bytes());
        let key = at.after.as_ref();
        let job = key.and_then(|k| k.job.as_ref());
        let identity = key.map(|k| &k.identity);
        let module = identity.and_then(|identity| identity.module.as_ref());
        for part in [
            job.map_or("", JobId::as_str),
            identity.map_or("", |identity| identity.device.as_str()),
            module.map_or("", ModuleId::as_str),
        ] {
            // Ids are much shorter than 64 KiB.
            bytes.extend_from_slice(&(part.len() as u16).to_be_bytes());
            bytes.extend_from_slice(part.as_bytes());
        }
        let signature = self.0.clone().chain_update(&bytes).finalize().into_bytes();
        bytes.extend_from_slice(&signature[..SIGNATURE_BYTES]);
        BASE64.encode(bytes)
    }

    pub(super) fn open(&self, token: &str, query: &str) -> Result<Continuation, HubError> {
        let refused = |why: &str| HubError::InvalidArgument(why.to_owned());
        let invalid = || refused("invalid continuation token");
        let bytes = Some(token).filter(|token| token.len() <= CHARS_MAX);
        let bytes = bytes.and_then(|token| BASE64.decode(token).ok()).ok_or_else(invalid)?;
        let at = bytes.len().checked_sub(SIGNATURE_BYTES).ok_or_else(invalid)?;
        let (signed, signature) = bytes.split_at(at);
        let verified = self.0.clone().chain_update(signed).verify_truncated_left(signature);
        verified.map_err(|_| invalid())?;
        let (of, continuation) = read(signed).ok_or_else(invalid)?;
        match of == hash(query) {
            true => Ok(continuation),
            false => Err(refused("the continuation token belongs to another query")),
        }
    }
}

fn keyed(secret: &[u8]) -> Hmac<Sha256> {
    match <Hmac<Sha256> as Mac>::new_from_slice(secret) {
        Ok(mac) => mac,
        // Unreachable, because HMAC accepts keys of any length.
        Err(_) => <Hmac<Sha256> as Mac>::new(&Default::default()),
    }
}

fn hash(query: &str) -> [u8; HASH_BYTES] {
    let mut hash = [0; HASH_BYTES];
    hash.copy_from_slice(&Sha256::digest(query)[..HASH_BYTES]);
    hash
}

fn read(bytes: &[u8]) -> Option<([u8; HASH_BYTES], Continuation)> {
    let (version, rest) = bytes.split_first()?;
    let (of, rest) = rest.split_first_chunk::<HASH_BYTES>()?;
    let (partition, rest) = rest.split_first_chunk::<4>()?;
    let (rows_left, rest) = rest.split_first_chunk::<8>()?;
    let (job, rest) = text(rest)?;
    let (device, rest) = text(rest)?;
    let (module, rest) = text(rest)?;
    if *version != VERSION || !rest.is_empty() {
        return None;
    }
    let after = match device {
        "" => None,
        device => {
            let module = Some(module).filter(|module| !module.is_empty());
            let module = module.map(ModuleId::new).transpose().ok()?;
            let identity = IdentityId { device: DeviceId::new(device).ok()?, module };
            let job = Some(job).filter(|job| !job.is_empty());
            Some(RowKey { job: job.map(JobId::new).transpose().ok()?, identity })
        }
    };
    let at = Cursor { partition: u32::from_be_bytes(*partition), after };
    let rows_left = Some(u64::from_be_bytes(*rows_left)).filter(|rows| *rows != u64::MAX);
    Some((*of, Continuation { at, rows_left }))
}

fn text(bytes: &[u8]) -> Option<(&str, &[u8])> {
    let (length, rest) = bytes.split_first_chunk::<2>()?;
    let (text, rest) = rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
    Some((std::str::from_utf8(text).ok()?, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUERY: &str = "SELECT * FROM devices";

    fn key(secret: &str) -> TokenKey {
        TokenKey::of(&PolicySet::defaults(|| secret.to_owned()))
    }

    fn after(job: Option<&str>, device: &str, module: Option<&str>) -> Continuation {
        let identity = IdentityId {
            device: DeviceId::new(device).unwrap(),
            module: module.map(|module| ModuleId::new(module).unwrap()),
        };
        let job = job.map(|job| JobId::new(job).unwrap());
        let at = Cursor { partition: 3, after: Some(RowKey { job, identity }) };
        Continuation { at, rows_left: Some(7) }
    }

    #[test]
    fn a_token_contains_the_position() {
        let long = "x".repeat(128);
        for continuation in [
            Continuation { at: Cursor::default(), rows_left: None },
            after(None, "d", None),
            after(None, &long, Some(&long)),
            after(Some("job-1"), "d", None),
        ] {
            let token = key("k").seal(&continuation, QUERY);
            assert_eq!(key("k").open(&token, QUERY), Ok(continuation));
        }
    }

    #[test]
    fn a_token_is_valid_only_for_its_query_and_hub() {
        let token = key("k").seal(&after(None, "d", None), QUERY);
        let error =
            |key: TokenKey, token: &str, query| key.open(token, query).unwrap_err().to_string();
        assert!(error(key("k"), &token, "SELECT * FROM devices.modules").contains("another query"));
        assert!(error(key("l"), &token, QUERY).contains("invalid continuation token"));
        for forged in ["", "x", "AAAA", "not base64!", &token[1..], &"A".repeat(5000)] {
            assert!(
                error(key("k"), forged, QUERY).contains("invalid continuation token"),
                "{forged}"
            );
        }
        let bytes = BASE64.decode(&token).unwrap();
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            let changed = BASE64.encode(changed);
            assert!(
                error(key("k"), &changed, QUERY).contains("invalid continuation token"),
                "byte {at}"
            );
        }
    }
}
