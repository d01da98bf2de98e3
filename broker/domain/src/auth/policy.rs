//! Shared access policies: named pairs of keys with permissions (service-protocols.md 1.1).

use std::fmt;

use crate::auth::key_mark::KeyMark;
use crate::auth::permission::Permissions;
use crate::auth::symmetric_keys::SymmetricKeys;
use crate::error::{HubError, refuse};
use crate::limits::POLICY_NAME_CHARS_MAX;
use crate::registry::derive_etag;

/// A shared access policy. Its keys are stored as text, because Event Hubs SDKs use the text itself as HMAC key.
#[derive(Clone, PartialEq, Eq)]
pub struct Policy {
    /// Case-sensitive; the field `skn` of tokens.
    pub name: String,
    /// The keys in base64.
    pub keys: SymmetricKeys,
    /// The permissions of tokens that were signed with these keys.
    pub permissions: Permissions,
}

impl Policy {
    /// The policy with all permissions.
    pub const OWNER: &'static str = "iothubowner";

    /// Checks the name (1 to 64 letters, digits and `- . _`), the permissions, and the size of the keys
    /// (service-protocols.md 1.1).
    pub fn validate(&self) -> Result<(), HubError> {
        let is_valid_name = (1..=POLICY_NAME_CHARS_MAX).contains(&self.name.len())
            && self.name.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
        if !is_valid_name {
            return refuse(format!(
                "the name of a policy must have 1 to {POLICY_NAME_CHARS_MAX} letters, digits and - . _"
            ));
        }
        if self.permissions == Permissions::NONE {
            return refuse("a policy must have at least one permission");
        }
        if self.name == Self::OWNER && !self.permissions.contains(Permissions::ALL) {
            return refuse(format!("policy {:?} must have all permissions", Self::OWNER));
        }
        self.keys.validate()
    }

    /// The mark of a key of this policy. It depends on the name of the policy, too. If a policy is deleted and created
    /// again, the mark changes only if the keys do.
    pub fn mark(&self, key: &str) -> KeyMark {
        KeyMark::new(&[&self.name, key])
    }

    fn has_key(&self, mark: KeyMark) -> bool {
        [&self.keys.primary, &self.keys.secondary].into_iter().any(|key| self.mark(key) == mark)
    }
}

impl fmt::Debug for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Policy({:?}, {})", self.name, self.permissions)
    }
}

/// All shared access policies of the hub, in the order in which they were created.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PolicySet(Vec<Policy>);

/// The names and permissions of the policies of a new hub.
pub const DEFAULT_POLICIES: [(&str, Permissions); 5] = [
    ("iothubowner", Permissions::ALL),
    ("service", Permissions::SERVICE_CONNECT),
    ("device", Permissions::DEVICE_CONNECT),
    ("registryRead", Permissions::REGISTRY_READ),
    (
        "registryReadWrite",
        Permissions::from_bits(
            Permissions::REGISTRY_READ.bits() | Permissions::REGISTRY_WRITE.bits(),
        ),
    ),
];

impl PolicySet {
    /// If two policies have the same name, the first one is used.
    pub fn new(policies: Vec<Policy>) -> Self {
        Self(policies)
    }

    /// One ETag covers all policies, as one covers all routes.
    pub fn etag(&self) -> String {
        derive_etag(self.iter().flat_map(|Policy { name, keys, permissions }| {
            [name.clone(), keys.primary.clone(), keys.secondary.clone(), permissions.to_string()]
        }))
    }

    /// The policies of a new hub. `new_key` returns a new random key in base64.
    pub fn defaults(mut new_key: impl FnMut() -> String) -> Self {
        let policies = DEFAULT_POLICIES.map(|(name, permissions)| Policy {
            name: name.to_owned(),
            keys: SymmetricKeys { primary: new_key(), secondary: new_key() },
            permissions,
        });
        Self(policies.into())
    }

    pub fn get(&self, name: &str) -> Option<&Policy> {
        self.0.iter().find(|policy| policy.name == name)
    }

    /// The current permissions of tokens that were signed with this key. Empty if the key or the policy was removed.
    pub fn permissions_of(&self, mark: KeyMark) -> Permissions {
        let signer = self.0.iter().find(|policy| policy.has_key(mark));
        signer.map_or(Permissions::NONE, |policy| policy.permissions)
    }

    pub fn put(&mut self, policy: Policy) {
        match self.0.iter_mut().find(|known| known.name == policy.name) {
            Some(known) => *known = policy,
            None => self.0.push(policy),
        }
    }

    /// Removes a policy. Returns whether it existed.
    pub fn remove(&mut self, name: &str) -> bool {
        let before = self.0.len();
        self.0.retain(|policy| policy.name != name);
        self.0.len() < before
    }

    pub fn iter(&self) -> impl Iterator<Item = &Policy> {
        self.0.iter()
    }
}
