//! Logins with the name and the key of a shared access policy.

use ironhub_domain::HubError;
use ironhub_domain::auth::{Principal, SasToken, authenticate_policy};
use ironhub_domain::time::UnixMs;
use ironhub_wire::mqtt::percent;

use crate::client::sas::{KeyForm, token};
use crate::router::Router;

/// Validity of a login with the key of a policy, in milliseconds. Longer than any connection lasts.
const KEY_LOGIN_MS: u64 = 10 * 365 * 24 * 3600 * 1000;

/// Creates a token from the key of a policy, so that all checks of tokens, including revocation, also apply to logins
/// with a key. The key may still be percent-encoded if the client took it from a URL.
pub(super) fn login_with_key(
    policy: &str,
    key: &str,
    router: &Router,
    now: UnixMs,
) -> Result<(String, Principal), HubError> {
    let expiry = (now.0 + KEY_LOGIN_MS) / 1000;
    let token = token(router.hub_host(), policy, &percent::decode(key), KeyForm::Decoded, expiry)
        .map_err(|_| wrong_key())?;
    let principal =
        authenticate_policy(&SasToken::parse(&token)?, router.hub_host(), &router.policies(), now);
    Ok((token, principal.map_err(|_| wrong_key())?))
}

fn wrong_key() -> HubError {
    HubError::Unauthorized("unknown policy or wrong key".to_owned())
}
