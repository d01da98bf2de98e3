//! Checks the ID token of a provider (OpenID Connect Core 1.0 section 3.1.3.7). No I/O.
//!
//! The hub gets the token from the provider itself, over TLS, so the signature is a second line of defense. The current
//! libraries for JSON Web Tokens would each add another implementation of cryptography to the program.

use anyhow::{Context, ensure};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use ironhub_domain::console::OidcSettings;
use ironhub_domain::time::UnixMs;
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;

/// The clocks of the hub and the provider may differ by this much.
const CLOCK_SKEW_SECONDS: f64 = 60.0;

/// Returns the claims, which are a JSON object. `keys` is the key set of the provider.
pub(super) fn verify(
    token: &str,
    keys: &Value,
    oidc: &OidcSettings,
    nonce: &str,
    now: UnixMs,
) -> anyhow::Result<Value> {
    let (signed, signature) = token.rsplit_once('.').context("the ID token is malformed")?;
    let (header, claims) = signed.split_once('.').context("the ID token is malformed")?;
    let header: Value = serde_json::from_slice(&BASE64.decode(header)?)?;
    let claims: Value = serde_json::from_slice(&BASE64.decode(claims)?)?;
    let algorithm = header["alg"].as_str().unwrap_or_default();
    let signature = BASE64.decode(signature)?;
    let mut keys = keys["keys"].as_array().into_iter().flatten();
    ensure!(
        keys.any(|key| check_signature(algorithm, key, signed.as_bytes(), &signature).is_some()),
        "the ID token has no valid signature with RS256, PS256, ES256 or EdDSA"
    );
    let client = oidc.client_id.as_str();
    let is_for_hub = match &claims["aud"] {
        Value::Array(all) => {
            all.iter().any(|audience| audience == client)
                && (all.len() == 1 || claims["azp"] == client)
        }
        one => one == client,
    };
    let expiry = claims["exp"].as_f64().unwrap_or_default() + CLOCK_SKEW_SECONDS;
    ensure!(claims["iss"] == oidc.issuer.as_str(), "the ID token is from another issuer");
    ensure!(is_for_hub, "the ID token is for another client");
    ensure!(claims["nonce"] == nonce, "the ID token is for another sign-in");
    ensure!(expiry > now.0 as f64 / 1000.0, "the ID token has expired; check the clocks");
    ensure!(claims["sub"].is_string(), "the ID token names no person");
    Ok(claims)
}

/// `key` is a JSON Web Key (RFC 7518 section 6).
fn check_signature(algorithm: &str, key: &Value, message: &[u8], signature: &[u8]) -> Option<()> {
    let part = |name: &str| BASE64.decode(key[name].as_str()?).ok();
    let rsa = || Some(RsaPublicKeyComponents { n: part("n")?, e: part("e")? });
    let result = match algorithm {
        "RS256" => rsa()?.verify(&signature::RSA_PKCS1_2048_8192_SHA256, message, signature),
        "PS256" => rsa()?.verify(&signature::RSA_PSS_2048_8192_SHA256, message, signature),
        "ES256" => {
            let point = [vec![4], part("x")?, part("y")?].concat();
            UnparsedPublicKey::new(&signature::ECDSA_P256_SHA256_FIXED, point)
                .verify(message, signature)
        }
        "EdDSA" => {
            UnparsedPublicKey::new(&signature::ED25519, part("x")?).verify(message, signature)
        }
        _ => return None,
    };
    result.ok()
}

/// The groups of a person, or `None` without this claim. Its name can be a URL, or a path such as `realm_access.roles`.
pub(super) fn find_groups<'c>(claims: &'c Value, name: &str) -> Option<Vec<&'c str>> {
    match claims
        .get(name)
        .or_else(|| name.split('.').try_fold(claims, |claim, part| claim.get(part)))?
    {
        Value::Array(groups) => Some(groups.iter().filter_map(Value::as_str).collect()),
        one => Some(vec![one.as_str()?]),
    }
}

#[cfg(test)]
mod tests {
    use ring::signature::{Ed25519KeyPair, KeyPair};
    use serde_json::json;

    use super::*;

    fn is_accepted(algorithm: &str, seed: u8, changes: Value) -> bool {
        let pair = |seed| Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap();
        let keys = json!({"keys": [{"n": "AQ"}, {"x": BASE64.encode(pair(1).public_key())}]});
        let mut claims =
            json!({"iss": "https://id", "aud": "hub", "nonce": "n", "exp": 1000, "sub": "ada"});
        claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        let signed = [json!({"alg": algorithm}), claims]
            .map(|part| BASE64.encode(part.to_string()))
            .join(".");
        let token = format!("{signed}.{}", BASE64.encode(pair(seed).sign(signed.as_bytes())));
        let oidc = OidcSettings {
            issuer: "https://id".into(),
            client_id: "hub".into(),
            ..Default::default()
        };
        verify(&token, &keys, &oidc, "n", UnixMs(1_000_000)).is_ok()
    }

    #[test]
    fn only_a_current_token_of_the_provider_for_this_sign_in_is_accepted() {
        assert!(is_accepted("EdDSA", 1, json!({})));
        assert!(is_accepted("EdDSA", 1, json!({"aud": ["api", "hub"], "azp": "hub"})));
        for (algorithm, seed) in [("EdDSA", 2), ("none", 1), ("HS256", 1), ("RS256", 1)] {
            assert!(!is_accepted(algorithm, seed, json!({})), "{algorithm} with key {seed}");
        }
        for changes in [
            json!({"iss": "https://other"}),
            json!({"aud": "api"}),
            json!({"aud": ["api", "hub"]}),
            json!({"nonce": null}),
            json!({"exp": 940}),
            json!({"exp": "9999"}),
            json!({"sub": null}),
        ] {
            assert!(!is_accepted("EdDSA", 1, changes.clone()), "{changes}");
        }
    }

    #[test]
    fn groups_are_found_by_name_or_by_path() {
        let claims = json!({"https://a.b/groups": ["x", 1], "realm": {"roles": "y"}});
        assert_eq!(find_groups(&claims, "https://a.b/groups"), Some(vec!["x"]));
        assert_eq!(find_groups(&claims, "realm.roles"), Some(vec!["y"]));
        assert_eq!(find_groups(&claims, "groups"), None);
    }
}
