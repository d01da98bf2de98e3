//! The result of a valid token of a shared access policy.

use crate::HubError;
use crate::auth::key_mark::KeyMark;
use crate::auth::permission::Permissions;
use crate::auth::resource::{AnyId, RegisteredIds, Resource};
use crate::time::UnixMs;

/// A client with a valid token of a shared access policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Principal {
    pub policy: String,
    /// The key that signed the token. [`PolicySet::permissions_of`](crate::auth::PolicySet::permissions_of) tells
    /// whether it is still valid.
    pub key: KeyMark,
    pub(crate) scope: Resource,
    pub permissions: Permissions,
    pub expires: UnixMs,
}

impl Principal {
    /// Whether this client may use `path` with this permission. The path has no host, and ids in it are not encoded.
    /// The empty path means the hub itself: it requires a token for the whole hub.
    ///
    /// Ignores the ambiguity of ids, see [`AnyId`]. [`Principal::check`] does not.
    pub fn may(&self, permission: Permissions, path: &str) -> bool {
        self.check(permission, path, &AnyId).is_ok()
    }

    /// Like [`Principal::may`], but takes the registered ids into account, and returns an error.
    pub fn check(
        &self,
        permission: Permissions,
        path: &str,
        registered: &dyn RegisteredIds,
    ) -> Result<(), HubError> {
        if !self.permissions.contains(permission) {
            return Err(HubError::Forbidden(format!(
                "policy {:?} does not have the permission {permission}",
                self.policy
            )));
        }
        let segments: Vec<&str> = path.split('/').filter(|segment| !segment.is_empty()).collect();
        if !self.scope.covers(&segments, registered)? {
            return Err(HubError::Forbidden(format!("token scope does not cover {path:?}")));
        }
        Ok(())
    }
}
