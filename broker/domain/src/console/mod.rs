//! The rules of the web console (docs/features/console.md): roles, sessions, and the settings for OpenID Connect.

mod session;
#[cfg(test)]
mod tests;

use crate::auth::Permissions;

pub use session::{ConsoleSession, Person, SESSION_COOKIE, SESSION_MS};

/// The rights of a person in the console. Each role includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Sees the state of the hub and its devices, without message bodies, twins and keys.
    Viewer,
    /// Also reads messages and twins, and acts on devices.
    Operator,
    /// Also changes the hub, and sees the keys of devices.
    Owner,
}

impl Role {
    /// The highest role first.
    const ALL: [Self; 3] = [Self::Owner, Self::Operator, Self::Viewer];

    /// The name in JSON and in errors.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Owner => "owner",
        }
    }

    /// The permissions that a shared access policy needs for this role.
    pub fn permissions(self) -> Permissions {
        match self {
            Self::Viewer => Permissions::REGISTRY_READ,
            Self::Operator => {
                Permissions::REGISTRY_READ
                    | Permissions::REGISTRY_WRITE
                    | Permissions::SERVICE_CONNECT
            }
            Self::Owner => Permissions::ALL,
        }
    }

    /// The highest role of a policy with these permissions.
    pub fn of_policy(permissions: Permissions) -> Option<Self> {
        Self::ALL.into_iter().find(|role| permissions.contains(role.permissions()))
    }
}

/// The settings `console.oidc.…`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OidcSettings {
    /// The URL of the provider. Empty if OpenID Connect is off.
    pub issuer: String,
    /// The id of the hub at the provider.
    pub client_id: String,
    /// The scopes to request, separated by spaces.
    pub scopes: String,
    /// The claim that lists the groups of a person. Dots lead into objects.
    pub groups_claim: String,
    /// The groups of each role.
    pub viewers: Vec<String>,
    /// See `viewers`.
    pub operators: Vec<String>,
    /// See `viewers`.
    pub owners: Vec<String>,
}

impl Default for OidcSettings {
    fn default() -> Self {
        Self {
            issuer: String::new(),
            client_id: String::new(),
            scopes: "openid profile email".into(),
            groups_claim: "groups".into(),
            viewers: Vec::new(),
            operators: Vec::new(),
            owners: Vec::new(),
        }
    }
}

impl OidcSettings {
    /// Whether people can sign in with the provider.
    pub fn is_complete(&self) -> bool {
        !self.issuer.is_empty() && !self.client_id.is_empty()
    }

    /// The highest role of a person with these groups.
    pub fn role_of(&self, groups: &[&str]) -> Option<Role> {
        let members = [&self.owners, &self.operators, &self.viewers];
        let mut roles = Role::ALL.into_iter().zip(members);
        let found =
            roles.find(|(_, names)| names.iter().any(|name| groups.contains(&name.as_str())));
        found.map(|(role, _)| role)
    }
}
