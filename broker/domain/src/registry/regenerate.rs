//! `POST /devices/keys/regenerate`: new keys for several devices and modules (service-protocols.md 2.3).

use std::collections::HashSet;

use serde_json::{Value, json};

use crate::auth::SymmetricKeys;
use crate::device::Authentication;
use crate::error::{HubError, check_size, invalid, refuse};
use crate::ids::{IdentityId, ModuleId};
use crate::json::{self, ValueFields};
use crate::limits::{BULK_ITEMS_MAX, REGENERATE_JSON_BYTES_MAX};
use crate::registry::import::ItemFault;
use crate::registry::import::item::read_identity;
use crate::twin::Object;

/// `policyKey`: the keys to replace. The names are those of the service client in the `az iot` extension.
/// [`PolicyKey::parse`] also accepts the short names of its command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PolicyKey {
    /// `primaryKey`: a new primary key.
    Primary,
    /// `secondaryKey`: a new secondary key.
    Secondary,
    /// `both`: two new keys.
    Both,
    /// `swap`: exchanges the primary and the secondary key.
    Swap,
}

impl PolicyKey {
    /// The value in JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Primary => "primaryKey",
            Self::Secondary => "secondaryKey",
            Self::Both => "both",
            Self::Swap => "swap",
        }
    }

    /// Parses a name with or without `Key` at the end, ignoring letter case.
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Primary, Self::Secondary, Self::Both, Self::Swap].into_iter().find(|key| {
            let name = key.as_str();
            let short = name.strip_suffix("Key").unwrap_or(name);
            text.eq_ignore_ascii_case(name) || text.eq_ignore_ascii_case(short)
        })
    }

    /// The keys after the operation. `fresh` are newly generated keys. Fails for identities without keys.
    pub fn rotate(
        self,
        current: &Authentication,
        fresh: &SymmetricKeys,
    ) -> Result<SymmetricKeys, HubError> {
        let Authentication::Sas(SymmetricKeys { primary, secondary }) = current else {
            return refuse(format!("authentication type {} has no keys", current.type_name()));
        };
        let (primary, secondary) = match self {
            Self::Primary => (&fresh.primary, secondary),
            Self::Secondary => (primary, &fresh.secondary),
            Self::Both => (&fresh.primary, &fresh.secondary),
            Self::Swap => (secondary, primary),
        };
        Ok(SymmetricKeys { primary: primary.clone(), secondary: secondary.clone() })
    }
}

/// A request for new keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegenerateRequest {
    /// The keys to replace.
    pub policy_key: PolicyKey,
    /// The devices and modules, with errors for invalid items.
    pub identities: Vec<Result<IdentityId, ItemFault>>,
}

/// The keys of a device or module after the operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RotatedKeys {
    pub identity: IdentityId,
    /// Both keys, including an unchanged one.
    pub keys: SymmetricKeys,
}

impl RegenerateRequest {
    /// Parses the body: `policyKey`, and in `devices` 1 to [`BULK_ITEMS_MAX`] objects with `id` and `moduleId`.
    pub fn parse(body: &[u8]) -> Result<Self, HubError> {
        check_size(body.len(), REGENERATE_JSON_BYTES_MAX)?;
        let body = json::parse(body, "a JSON object")?;
        let body = ValueFields::new(&body);
        let policy_key = body.text("policyKey")?.as_deref().and_then(PolicyKey::parse);
        let policy_key = policy_key.ok_or_else(|| {
            invalid("policyKey must be one of: primaryKey, secondaryKey, both, swap")
        })?;
        let items = body.list("devices")?;
        if items.is_empty() {
            return refuse("devices must be an array with at least one element");
        }
        if items.len() > BULK_ITEMS_MAX {
            return Err(HubError::TooManyItems { max: BULK_ITEMS_MAX });
        }
        let mut seen = HashSet::new();
        let no_members = Object::new();
        let identities = items.iter().map(|item| {
            let item = ValueFields::new(item.as_object().unwrap_or(&no_members)).in_item();
            read_unique(&item, &mut seen).map_err(|error| fault(&item, error))
        });
        Ok(Self { policy_key, identities: identities.collect() })
    }

    /// The response body. Without `may_read` it contains new keys only: existing ones need `RegistryRead`.
    pub fn result_json(
        &self,
        rotated: &[RotatedKeys],
        faults: &[ItemFault],
        may_read: bool,
    ) -> Value {
        let primary = may_read || matches!(self.policy_key, PolicyKey::Primary | PolicyKey::Both);
        let secondary =
            may_read || matches!(self.policy_key, PolicyKey::Secondary | PolicyKey::Both);
        let rotated = rotated.iter().map(|one| {
            json!({
                "id": one.identity.device.as_str(),
                "moduleId": one.identity.module.as_ref().map(ModuleId::as_str),
                "primaryKey": primary.then_some(&one.keys.primary),
                "secondaryKey": secondary.then_some(&one.keys.secondary),
            })
        });
        json!({
            "policyKey": self.policy_key.as_str(),
            "rotatedKeys": rotated.collect::<Vec<_>>(),
            "errors": faults.iter().map(ItemFault::regenerate_json).collect::<Vec<_>>(),
        })
    }
}

/// Reads the identity in an item. Fails if an earlier item has the same one, because the response could not tell which
/// of the two new keys is valid.
fn read_unique(
    item: &ValueFields<'_>,
    seen: &mut HashSet<IdentityId>,
) -> Result<IdentityId, HubError> {
    let identity = read_identity(item)?;
    if !seen.insert(identity.clone()) {
        return Err(HubError::DefinedTwice(identity.to_string()));
    }
    Ok(identity)
}

fn fault(item: &ValueFields<'_>, error: HubError) -> ItemFault {
    ItemFault {
        device: item.text("id").ok().flatten().unwrap_or_default(),
        module: item.nonempty_text("moduleId").ok().flatten(),
        mode: None,
        error,
    }
}
