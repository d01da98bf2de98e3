//! Sessions of the console. A session is a cookie that a key of a shared access policy has signed. The hub stores nothing,
//! so every node accepts it, and it ends with the key. It is no SAS token, so it works only for the console.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use hmac::{Hmac, Mac};
use serde_json::{Value, json};
use sha2::Sha256;
use subtle::ConstantTimeEq;

use super::{OidcSettings, Role};
use crate::HubError;
use crate::auth::{Policy, PolicySet};
use crate::time::UnixMs;

/// With this prefix, browsers accept the cookie only from the hub itself, over HTTPS.
pub const SESSION_COOKIE: &str = "__Host-ironhub";
/// The longest session: a working day.
pub const SESSION_MS: u64 = 8 * 3600 * 1000;

/// A person whom a provider of OpenID Connect has identified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Person {
    /// The claim `sub`, which alone is unique and stable (OpenID Connect Core 1.0 section 5.7).
    pub subject: String,
    /// Only for display, because people can often choose it.
    pub name: String,
}

/// A person who has signed in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsoleSession {
    /// The shared access policy whose key signs the session.
    pub policy: String,
    /// [`ConsoleSession::open`] lowers it to the role of the policy.
    pub role: Role,
    /// Known from OpenID Connect. Only sessions of [`Policy::OWNER`] can have one, because the holder of any key could
    /// sign a name.
    pub person: Option<Person>,
    /// The end of the session.
    pub expires: UnixMs,
}

impl ConsoleSession {
    /// Returns the value of the cookie. The session of a person ends when `oidc` changes, because that may change the role.
    pub fn seal(&self, key: &str, oidc: &OidcSettings) -> String {
        let person = self.person.as_ref().map(|person| [&person.subject, &person.name]);
        let claims = json!([self.policy, self.role.as_str(), person, self.expires.0]);
        let claims = BASE64.encode(claims.to_string());
        format!("{claims}.{}", self.sign(&claims, key, oidc))
    }

    /// Checks the value of a cookie. Returns the session and the key that has signed it, or `Unauthorized`.
    pub fn open<'p>(
        cookie: &str,
        policies: &'p PolicySet,
        oidc: &OidcSettings,
        now: UnixMs,
    ) -> Result<(Self, &'p str), HubError> {
        Self::verify(cookie, policies, oidc)
            .filter(|(session, _)| now < session.expires)
            .ok_or_else(|| HubError::Unauthorized("the session has ended; sign in again".into()))
    }

    fn verify<'p>(
        cookie: &str,
        policies: &'p PolicySet,
        oidc: &OidcSettings,
    ) -> Option<(Self, &'p str)> {
        let (claims, signature) = cookie.split_once('.')?;
        let fields: Value = serde_json::from_slice(&BASE64.decode(claims).ok()?).ok()?;
        let policy = policies.get(fields[0].as_str()?)?;
        let role = Role::ALL.into_iter().find(|role| fields[1] == role.as_str())?;
        let person = fields[2][0].as_str().zip(fields[2][1].as_str());
        let session = Self {
            policy: policy.name.clone(),
            role: role.min(Role::of_policy(policy.permissions)?),
            person: person
                .map(|(subject, name)| Person { subject: subject.into(), name: name.into() }),
            expires: UnixMs(fields[3].as_u64()?),
        };
        let key = [&policy.keys.primary, &policy.keys.secondary].into_iter().find(|key| {
            let expected = session.sign(claims, key, oidc);
            !key.is_empty() && bool::from(expected.as_bytes().ct_eq(signature.as_bytes()))
        })?;
        (session.person.is_none() || policy.name == Policy::OWNER).then_some((session, key))
    }

    fn sign(&self, claims: &str, key: &str, oidc: &OidcSettings) -> String {
        let OidcSettings { issuer, client_id, groups_claim, viewers, operators, owners, .. } = oidc;
        let rules = self.person.is_some().then(|| {
            json!([issuer, client_id, groups_claim, viewers, operators, owners]).to_string()
        });
        let mut mac = Hmac::<Sha256>::new_from_slice(key.as_bytes()).expect("HMAC accepts any key");
        // The text that a SAS token signs ends with a number, so no signature is valid for both.
        mac.update(format!("console\n{claims}\n{}\nsession", rules.unwrap_or_default()).as_bytes());
        BASE64.encode(mac.finalize().into_bytes())
    }
}
