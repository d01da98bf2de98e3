//! Random values and the current time for new and updated identities. The node that proposes a change creates them,
//! because rules must be deterministic.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ironhub_domain::auth::SymmetricKeys;
use ironhub_domain::registry::Fresh;
use ironhub_domain::time::UnixMs;
use rand::RngCore;

/// Bytes of a generated key.
const KEY_BYTES: usize = 32;

/// Generates a random key in base64.
pub(crate) fn new_key() -> String {
    let mut key = [0u8; KEY_BYTES];
    rand::rng().fill_bytes(&mut key);
    STANDARD.encode(key)
}

/// Random keys, a random ETag, and a generation id in the form of Azure IoT Hub: the time in units of 100 ns since the
/// year 1. The digits below a millisecond are random, which makes it unique.
pub(super) fn generate(now: UnixMs) -> Fresh {
    const UNIX_EPOCH_MS: u64 = 62_135_596_800_000;
    let mut random = [0u8; 8];
    rand::rng().fill_bytes(&mut random);
    let below_ms = u64::from_be_bytes(random) % 10_000;
    Fresh {
        generation: ((UNIX_EPOCH_MS + now.0) * 10_000 + below_ms).to_string(),
        etag: STANDARD.encode(random),
        keys: SymmetricKeys { primary: new_key(), secondary: new_key() },
        now,
    }
}
