//! The token between two pages of a result. It contains the position of the scan, and is valid only for the same hub
//! and query.
//!
//! A token is the hash of the query and the [`Continuation`], followed by a truncated HMAC-SHA256, in base64url.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use bytes::Bytes;
use hmac::{Hmac, Mac};
use ironhub_api::views::Cursor;
use ironhub_api::{message, wire};
use ironhub_domain::HubError;
use ironhub_domain::auth::{Policy, PolicySet};
use sha2::{Digest, Sha256};

const SIGNATURE_BYTES: usize = 16;
/// Valid tokens are always shorter.
const CHARS_MAX: usize = 1024;

/// The position at which a query continues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Continuation {
    pub(crate) at: Cursor,
    /// The remaining rows of the TOP clause.
    pub(crate) rows_left: Option<u64>,
    /// The number of partitions that had devices.
    pub(crate) partitions: u32,
}
message!(Continuation { 1 at, 2 rows_left, 3 partitions });

/// The key that signs tokens.
pub(super) struct TokenKey(Hmac<Sha256>);

impl TokenKey {
    /// Derives the key from the primary key of the policy `iothubowner`, which survives restarts and is secret. Tokens
    /// become invalid when this key is renewed. If the policy does not exist, the first policy is used.
    pub(super) fn of(policies: &PolicySet) -> Self {
        let policy = policies.get(Policy::OWNER).or_else(|| policies.iter().next());
        let secret = policy.map_or("", |policy| policy.keys.primary.as_str());
        let derived = new_hmac(secret.as_bytes()).chain_update("query continuation").finalize();
        Self(new_hmac(&derived.into_bytes()))
    }

    pub(super) fn seal(&self, continuation: &Continuation, query: &str) -> String {
        let mut bytes = wire::encode(&(hash(query), continuation.clone()));
        let signature = self.0.clone().chain_update(&bytes).finalize().into_bytes();
        bytes.extend_from_slice(&signature[..SIGNATURE_BYTES]);
        BASE64.encode(bytes)
    }

    pub(super) fn open(&self, token: &str, query: &str) -> Result<Continuation, HubError> {
        let Some((query_hash, continuation)) = self.verify(token) else {
            return Err(HubError::InvalidArgument("invalid continuation token".into()));
        };
        if query_hash != hash(query) {
            let reason = "the continuation token belongs to another query";
            return Err(HubError::InvalidArgument(reason.into()));
        }
        Ok(continuation)
    }

    /// Returns the content of a token with a valid signature.
    fn verify(&self, token: &str) -> Option<(u64, Continuation)> {
        if token.len() > CHARS_MAX {
            return None;
        }
        let bytes = BASE64.decode(token).ok()?;
        let (content, signature) = bytes.split_last_chunk::<SIGNATURE_BYTES>()?;
        self.0.clone().chain_update(content).verify_truncated_left(signature).ok()?;
        wire::decode(Bytes::copy_from_slice(content)).ok()
    }
}

fn new_hmac(secret: &[u8]) -> Hmac<Sha256> {
    match <Hmac<Sha256> as Mac>::new_from_slice(secret) {
        Ok(mac) => mac,
        // Unreachable, because HMAC accepts keys of any length.
        Err(_) => <Hmac<Sha256> as Mac>::new(&Default::default()),
    }
}

/// The first 8 bytes of the SHA-256.
fn hash(query: &str) -> u64 {
    Sha256::digest(query).first_chunk().copied().map_or(0, u64::from_be_bytes)
}

#[cfg(test)]
mod tests {
    use ironhub_api::views::RowKey;
    use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId, PartitionId};
    use ironhub_domain::job::JobId;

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
        let at =
            Cursor { partition: PartitionId::Device(3), after: Some(RowKey { job, identity }) };
        Continuation { at, rows_left: Some(7), partitions: 4 }
    }

    #[test]
    fn a_token_contains_the_position() {
        let long = "x".repeat(128);
        for continuation in [
            Continuation { at: Cursor::default(), rows_left: None, partitions: 4 },
            after(None, "d", None),
            after(None, &long, Some(&long)),
            after(Some("job-1"), "d", None),
        ] {
            let token = key("k").seal(&continuation, QUERY);
            assert_eq!(key("k").open(&token, QUERY).as_ref(), Ok(&continuation));
        }
    }

    #[test]
    fn a_token_is_valid_only_for_its_query_and_hub() {
        let token = key("k").seal(&after(None, "d", None), QUERY);
        let error =
            |key: TokenKey, token: &str, query| key.open(token, query).unwrap_err().to_string();
        assert!(error(key("k"), &token, "SELECT * FROM devices.modules").contains("another query"));
        let is_invalid =
            |key, token: &str| error(key, token, QUERY).contains("invalid continuation token");
        assert!(is_invalid(key("l"), &token));
        for forged in ["", "x", "AAAA", "not base64!", &token[1..], &"A".repeat(5000)] {
            assert!(is_invalid(key("k"), forged), "{forged}");
        }
        let bytes = BASE64.decode(&token).unwrap();
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            let changed = BASE64.encode(changed);
            assert!(is_invalid(key("k"), &changed), "byte {at}");
        }
    }
}
