//! Accounts, which log in with a user name and a password, and the other owners of sessions.

use std::num::NonZeroU32;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};

use super::limits::{ACCOUNT_GROUPS_MAX, ACCOUNT_NAME_BYTES_MAX};
use crate::error::{HubError, invalid, refuse, truncate};
use crate::ids::{DeviceId, IdentityId};
use crate::partition::KeyHash;
use crate::registry::derive_etag;

/// Anybody who knows a name can make a node compute its hash, so these limit the work to about a second.
const PBKDF2_ITERATIONS_MAX: u32 = 1_000_000;
const ARGON2_KIB_MAX: u32 = 65_536;
const ARGON2_PASSES_MAX: u32 = 10;
const HASH_BYTES_MAX: usize = 512;
const IDENTITY_PREFIX: &str = "$account:";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Account {
    pub name: String,
    /// Random, so that a later account with the same name gets none of the sessions.
    pub generation: String,
    /// The text of a [`PasswordHash`].
    pub password_hash: String,
    /// Names by which rules refer to several accounts.
    pub groups: Vec<String>,
    /// As in mosquitto, every filter is granted and delivers the topics that the rules allow.
    pub has_wide_filters: bool,
}

impl Account {
    /// The user name of a device has a `/`, and that of Microsoft's MQTT 5 profile a `=`.
    pub fn check_name(name: &str) -> Result<(), HubError> {
        if name.len() <= ACCOUNT_NAME_BYTES_MAX
            && DeviceId::new(name).is_ok()
            && !name.contains(['=', '+', '#'])
        {
            return Ok(());
        }
        refuse(format!(
            "the name {:?} must have 1 to {ACCOUNT_NAME_BYTES_MAX} ASCII letters, digits or - _ . : @ % * ? ! ( ) , $ '",
            truncate(name, ACCOUNT_NAME_BYTES_MAX)
        ))
    }

    pub fn check(&self) -> Result<(), HubError> {
        if self.groups.len() > ACCOUNT_GROUPS_MAX {
            return refuse(format!("too many groups, the maximum is {ACCOUNT_GROUPS_MAX}"));
        }
        self.groups.iter().chain([&self.name]).try_for_each(|name| Self::check_name(name))?;
        PasswordHash::parse(&self.password_hash).map(drop)
    }

    /// Whether the id is one by which an account appears in routed messages. A device with such an id gets no free topics, so it cannot
    /// pass for the account.
    pub fn is_identity(device: &DeviceId) -> bool {
        device.as_str().starts_with(IDENTITY_PREFIX)
    }

    pub fn etag(&self) -> String {
        let Self { name, generation, password_hash, groups, has_wide_filters } = self;
        let parts = [name, generation, password_hash, &has_wide_filters.to_string()];
        derive_etag(parts.into_iter().chain(groups))
    }

    /// Changes with the password.
    pub fn credential(&self) -> KeyHash {
        KeyHash::of(&self.password_hash)
    }
}

/// A hash in one of the formats of mosquitto's password file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PasswordHash {
    /// `$6$SALT$HASH`
    Sha512 { salt: Vec<u8>, hash: Vec<u8> },
    /// `$7$ITERATIONS$SALT$HASH`, with SHA-512.
    Pbkdf2 { iterations: NonZeroU32, salt: Vec<u8>, hash: Vec<u8> },
    /// `$argon2id$v=19$m=KIB,t=PASSES,p=LANES$SALT$HASH`
    Argon2id { kib: u32, passes: u32, lanes: u32, salt: Vec<u8>, hash: Vec<u8> },
}

impl PasswordHash {
    pub fn parse(text: &str) -> Result<Self, HubError> {
        Some(text).filter(|text| text.len() <= HASH_BYTES_MAX).and_then(Self::read).ok_or_else(|| {
            invalid(format!(
                "the password hash must be one of mosquitto: $6$, $7$ with at most {PBKDF2_ITERATIONS_MAX} iterations, or $argon2id$ with at most \
                 m={ARGON2_KIB_MAX},t={ARGON2_PASSES_MAX}"
            ))
        })
    }

    fn read(text: &str) -> Option<Self> {
        let fields = Vec::from_iter(text.strip_prefix('$')?.split('$'));
        let (kind, encoded) = fields.split_last_chunk()?;
        let [salt, hash] = encoded
            .map(|text| STANDARD.decode(text).or_else(|_| STANDARD_NO_PAD.decode(text)).ok());
        let (salt, hash) = (salt?, hash.filter(|hash| (16..=64).contains(&hash.len()))?);
        match kind {
            ["6"] if hash.len() == 64 => Some(Self::Sha512 { salt, hash }),
            ["7", iterations] => Some(Self::Pbkdf2 {
                iterations: NonZeroU32::new(parse_cost(iterations, PBKDF2_ITERATIONS_MAX)?)?,
                salt,
                hash,
            }),
            ["argon2id", "v=19", costs] if salt.len() >= 8 => {
                let (kib, rest) = costs.strip_prefix("m=")?.split_once(",t=")?;
                let (passes, lanes) = rest.split_once(",p=")?;
                let (kib, passes) =
                    (parse_cost(kib, ARGON2_KIB_MAX)?, parse_cost(passes, ARGON2_PASSES_MAX)?);
                Some(Self::Argon2id { kib, passes, lanes: parse_cost(lanes, kib / 8)?, salt, hash })
            }
            _ => None,
        }
    }
}

fn parse_cost(text: &str, max: u32) -> Option<u32> {
    text.parse().ok().filter(|cost| (1..=max).contains(cost))
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner {
    Account(String),
    Device(IdentityId),
    /// The session is the queue of a shared subscription.
    Group,
    /// The session collects messages for people who watch a filter.
    Watch,
}

impl Owner {
    /// The name for quotas. A device shares them with its modules.
    pub fn label(&self) -> String {
        match self {
            Self::Account(name) => format!("account:{name}"),
            Self::Device(identity) => format!("device:{}", identity.device),
            Self::Group => "shared".into(),
            Self::Watch => "watch".into(),
        }
    }

    /// The sender in routed messages and in the device log: `$account:NAME` for an account.
    pub fn identity(&self) -> Option<IdentityId> {
        match self {
            Self::Account(name) => {
                DeviceId::new(&format!("{IDENTITY_PREFIX}{name}")).ok().map(IdentityId::device)
            }
            Self::Device(identity) => Some(identity.clone()),
            Self::Group | Self::Watch => None,
        }
    }

    pub(super) fn is_client(&self) -> bool {
        matches!(self, Self::Account(_) | Self::Device(_))
    }
}

/// Identifies a session. Two accounts can use the same client id.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionKey {
    pub owner: Owner,
    /// For a group or a watch, its filter.
    pub client_id: String,
}

impl SessionKey {
    pub fn of_device(identity: IdentityId) -> Self {
        Self { client_id: identity.to_string(), owner: Owner::Device(identity) }
    }

    /// The reverse of [`Owner::label`].
    pub fn parse(owner: &str, client_id: &str) -> Result<Self, HubError> {
        let owner = match owner.split_once(':').unwrap_or((owner, "")) {
            ("account", name) => Account::check_name(name).map(|()| Owner::Account(name.into()))?,
            ("device", device) => {
                let module = client_id
                    .split_once('/')
                    .map(|(_, module)| crate::ids::ModuleId::new(module))
                    .transpose()?;
                return Ok(Self::of_device(IdentityId { device: DeviceId::new(device)?, module }));
            }
            ("shared", "") => Owner::Group,
            _ => return refuse("the owner must be account:NAME, device:ID or shared"),
        };
        Ok(Self { owner, client_id: client_id.into() })
    }

    /// Selects the partition.
    pub fn place(&self) -> KeyHash {
        match &self.owner {
            Owner::Device(identity) => KeyHash::of(identity.device.as_str()),
            _ => self.fingerprint(),
        }
    }

    /// Marks the messages of this session.
    pub fn fingerprint(&self) -> KeyHash {
        KeyHash::of(format!("{}/{}", self.owner.label(), self.client_id))
    }
}
