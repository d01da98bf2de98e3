//! The valid tokens of a connection, whose permissions add up (service-protocols.md 3.3, device-protocols.md 3.3).

use ironhub_domain::auth::{CredentialMark, Permissions, PolicySet, Principal};
use ironhub_domain::ids::IdentityId;
use ironhub_domain::time::UnixMs;
use ironhub_wire::amqp::limits::LINKS_MAX;

use super::token_validator::ValidToken;

/// Maximum number of tokens of a connection. .NET sends one for each link. Their size counts towards the memory limit
/// of the connection.
pub(super) const GRANTS_MAX: usize = LINKS_MAX;

/// The connection has the maximum number of tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many tokens, the maximum is {GRANTS_MAX} per connection")]
pub(super) struct TooManyTokens;

/// The identity or policy of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Bearer {
    Policy(Principal),
    /// A device or module.
    Identity(IdentityId),
}

impl Bearer {
    /// Whether it may act as this identity.
    pub(super) fn may_act_as(&self, identity: &IdentityId) -> bool {
        match self {
            Self::Identity(own) => own == identity,
            Self::Policy(principal) => principal.may(Permissions::DEVICE_CONNECT, &identity.path()),
        }
    }

    /// Whether a new token for the same audience replaces this one.
    fn is_replaced_by(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Policy(_), Self::Policy(_)) => true,
            (Self::Identity(old), Self::Identity(new)) => old == new,
            (Self::Policy(_), Self::Identity(_)) | (Self::Identity(_), Self::Policy(_)) => false,
        }
    }
}

#[derive(Debug)]
struct Grant {
    audience: Box<str>,
    bearer: Bearer,
    /// See [`ValidToken::credential`].
    credential: Option<CredentialMark>,
    /// See [`ValidToken::gateway`].
    gateway: Option<Box<IdentityId>>,
    /// The text of the token, for the device actor. `None` if the token does not permit device access.
    token: Option<Box<str>>,
    ends: UnixMs,
    /// When the device links that depend on it are detached. Not before `ends`.
    device_links_end: UnixMs,
}

impl Grant {
    fn bytes(&self) -> usize {
        let token = self.token.as_ref().map_or(0, |token| token.len());
        size_of::<Self>() + self.audience.len() + token
    }
}

/// The tokens of a connection.
#[derive(Debug)]
pub(super) struct Grants {
    grants: Vec<Grant>,
    /// Memory of `grants`, updated by [`Grants::put`].
    bytes: usize,
    /// Time for which an expired token is still accepted, because clocks differ. Tokens that are valid when they arrive
    /// end at their expiry time.
    grace_ms: u64,
    /// Time for which device links stay open after their token has expired.
    device_grace_ms: u64,
}

impl Grants {
    pub(super) fn new(grace_ms: u64, device_grace_ms: u64) -> Self {
        Self { grants: Vec::new(), bytes: 0, grace_ms, device_grace_ms }
    }

    /// Adds a verified token. It replaces an older one for the same audience, so links stay open when a token is
    /// renewed.
    pub(super) fn put(
        &mut self,
        valid_token: &ValidToken,
        now: UnixMs,
    ) -> Result<(), TooManyTokens> {
        let ValidToken { audience, token, bearer, credential, gateway, expires, .. } = valid_token;
        self.grants.retain(|grant| {
            let same = grant.audience.eq_ignore_ascii_case(audience);
            !(same && grant.bearer.is_replaced_by(bearer)) && now < grant.device_links_end
        });
        if self.grants.len() >= GRANTS_MAX {
            return Err(TooManyTokens);
        }
        let for_devices = match bearer {
            Bearer::Identity(_) => true,
            Bearer::Policy(principal) => {
                principal.permissions.contains(Permissions::DEVICE_CONNECT)
            }
        };
        if self.grants.is_empty() {
            // Most connections have one token, but a vector allocates space for four.
            self.grants.reserve_exact(1);
        }
        let ends = if now < *expires { *expires } else { after(*expires, self.grace_ms) };
        let device_grace_ms = if for_devices { self.device_grace_ms } else { 0 };
        self.grants.push(Grant {
            audience: audience.as_str().into(),
            bearer: bearer.clone(),
            credential: *credential,
            gateway: gateway.clone(),
            token: for_devices.then(|| token.as_str().into()),
            ends,
            device_links_end: ends.max(after(*expires, device_grace_ms)),
        });
        self.bytes = self.grants.iter().map(Grant::bytes).sum();
        Ok(())
    }

    /// Memory of the tokens.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Removes tokens whose key was deleted, or whose policy has no permission for AMQP left. Updates the permissions
    /// of the others.
    pub(super) fn review(&mut self, policies: &PolicySet) {
        self.grants.retain_mut(|grant| match &mut grant.bearer {
            Bearer::Identity(_) => true,
            Bearer::Policy(principal) => {
                principal.permissions = policies.permissions_of(principal.key);
                let useful = [Permissions::SERVICE_CONNECT, Permissions::DEVICE_CONNECT];
                useful.into_iter().any(|permission| principal.permissions.contains(permission))
            }
        });
    }

    /// The credentials of all valid tokens, with the identities that own them. `None` if a valid token needs no such credential.
    pub(super) fn list_credentials(
        &self,
        now: UnixMs,
    ) -> Option<Vec<(IdentityId, CredentialMark)>> {
        let credentials = self.live(now).map(|grant| match &grant.bearer {
            Bearer::Identity(identity) => {
                Some((grant.gateway.as_deref().unwrap_or(identity).clone(), grant.credential?))
            }
            Bearer::Policy(_) => None,
        });
        credentials.collect()
    }

    /// Whether any token belongs to a device or module.
    pub(super) fn any_of_identity(&self) -> bool {
        self.first_identity().is_some()
    }

    pub(super) fn first_identity(&self) -> Option<&IdentityId> {
        self.grants.iter().find_map(|grant| match &grant.bearer {
            Bearer::Identity(identity) => Some(identity),
            Bearer::Policy(_) => None,
        })
    }

    pub(super) fn len(&self) -> usize {
        self.grants.len()
    }

    /// Whether any token is valid.
    pub(super) fn any(&self, now: UnixMs) -> bool {
        self.live(now).next().is_some()
    }

    /// Whether any valid token has this permission for one of the paths, which are all names of the same node.
    pub(super) fn allow(&self, permission: Permissions, paths: &[&str], now: UnixMs) -> bool {
        self.live(now).any(|grant| match &grant.bearer {
            Bearer::Policy(principal) => paths.iter().any(|path| principal.may(permission, path)),
            Bearer::Identity(_) => false,
        })
    }

    /// Returns the newest valid token that permits its owner to act as this identity.
    pub(super) fn token_of(&self, identity: &IdentityId, now: UnixMs) -> Option<&str> {
        let mut live = self.live(now);
        live.rfind(|grant| grant.bearer.may_act_as(identity))?.token.as_deref()
    }

    /// Whether the device links of this identity can stay open: a token permits them, or expired less than the grace
    /// period ago.
    pub(super) fn keep_links_of(&self, identity: &IdentityId, now: UnixMs) -> bool {
        let mut recent = self.grants.iter().filter(|grant| now < grant.device_links_end);
        recent.any(|grant| grant.bearer.may_act_as(identity))
    }

    /// When the next token expires, or the next grace period for device links ends.
    pub(super) fn next_end(&self, now: UnixMs) -> Option<UnixMs> {
        let ends = self.grants.iter().flat_map(|grant| [grant.ends, grant.device_links_end]);
        ends.filter(|end| now < *end).min()
    }

    fn live(&self, now: UnixMs) -> impl DoubleEndedIterator<Item = &Grant> {
        self.grants.iter().filter(move |grant| now < grant.ends)
    }
}

fn after(time: UnixMs, ms: u64) -> UnixMs {
    UnixMs(time.0.saturating_add(ms))
}

#[cfg(test)]
mod tests {
    use ironhub_domain::ids::DeviceId;

    use super::*;

    const TOKEN_GRACE: u64 = 300;
    const DEVICE_GRACE: u64 = 600;

    #[test]
    fn open_device_links_stay_for_a_grace_period() {
        let device = IdentityId::device(DeviceId::new("dev1").expect("an id"));
        let valid_token = |expires| ValidToken {
            audience: "hub/devices/dev1".into(),
            token: "token".into(),
            bearer: Bearer::Identity(device.clone()),
            group: None,
            credential: None,
            gateway: None,
            expires: UnixMs(expires),
        };
        // (expiry, time of the request, last millisecond for new links, last millisecond for open links)
        for (expires, now, new_links, open_links) in [
            (1000, 0, 999, 1599),
            // An expired token, accepted because clocks differ.
            (1000, 1100, 1299, 1599),
        ] {
            let mut grants = Grants::new(TOKEN_GRACE, DEVICE_GRACE);
            grants.put(&valid_token(expires), UnixMs(now)).expect("there is room");
            assert_eq!(grants.next_end(UnixMs(now)), Some(UnixMs(new_links + 1)));
            for (time, new, open) in [
                (new_links, true, true),
                (new_links + 1, false, true),
                (open_links, false, true),
                (open_links + 1, false, false),
            ] {
                let time = UnixMs(time);
                assert_eq!(grants.token_of(&device, time).is_some(), new, "{time:?}");
                assert_eq!(grants.keep_links_of(&device, time), open, "{time:?}");
            }
            assert_eq!(grants.next_end(UnixMs(new_links + 1)), Some(UnixMs(open_links + 1)));
            assert_eq!(grants.next_end(UnixMs(open_links + 1)), None);
        }
    }
}
