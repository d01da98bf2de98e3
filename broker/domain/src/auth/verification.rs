//! Caches the result of verifying a certificate chain.

use std::sync::{Mutex, PoisonError};

use crate::time::UnixMs;

/// A result is valid for this time, in milliseconds. Certificates that expire are noticed after it.
const OUTCOME_MS: u64 = 60_000;

/// A connection can alternate between the authorities of the hub, the issuers of enrollment groups, and copies of those.
const OUTCOMES_MAX: usize = 3;

/// The thumbprint of the authority that signed the client's certificate, or the reason why the chain is not valid.
pub type Verdict = Result<String, String>;

/// Caches the latest results, because verifying signatures is expensive and a client may authenticate with every
/// request.
#[derive(Debug, Default)]
pub struct Verification(Mutex<Vec<Latest>>);

#[derive(Debug)]
struct Latest {
    authorities: u64,
    until: UnixMs,
    outcome: Verdict,
}

impl Verification {
    /// Returns the cached result if it is recent and `authorities` has not changed. Otherwise calls `verify`.
    /// `authorities` is a hash of the registered certificate authorities.
    pub fn outcome(
        &self,
        authorities: u64,
        now: UnixMs,
        verify: impl FnOnce() -> Verdict,
    ) -> Verdict {
        // The lock is not held during the verification, because other requests on this connection would block their
        // thread.
        if let Some(latest) = self.latest().iter().find(|cached| cached.authorities == authorities)
            && now < latest.until
        {
            return latest.outcome.clone();
        }
        let outcome = verify();
        let until = UnixMs(now.0.saturating_add(OUTCOME_MS));
        let mut latest = self.latest();
        latest.retain(|cached| cached.authorities != authorities);
        latest.truncate(OUTCOMES_MAX - 1);
        latest.reserve_exact(1);
        latest.insert(0, Latest { authorities, until, outcome: outcome.clone() });
        outcome
    }

    fn latest(&self) -> std::sync::MutexGuard<'_, Vec<Latest>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chain_is_verified_again_after_a_minute_or_if_authorities_change() {
        let verification = Verification::default();
        let verified = |authorities, now| {
            let mut is_new = false;
            let outcome = verification.outcome(authorities, UnixMs(now), || {
                is_new = true;
                Err(format!("{authorities} {now}"))
            });
            (is_new, outcome.unwrap_err())
        };
        assert_eq!(verified(1, 0), (true, "1 0".into()));
        assert_eq!(verified(1, OUTCOME_MS - 1), (false, "1 0".into()));
        assert_eq!(verified(1, OUTCOME_MS), (true, "1 60000".into()));
        assert_eq!(verified(2, OUTCOME_MS), (true, "2 60000".into()));
    }
}
