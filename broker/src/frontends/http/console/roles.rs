//! Checks the role of a console session against [`Operation::role`], and decides whether it gets keys.

use http::request::Parts;
use hyper::header::{AUTHORIZATION, HeaderValue};
use ironhub_console::find_cookie;
use ironhub_domain::HubError;
use ironhub_domain::console::{ConsoleSession, Person, Role, SESSION_COOKIE};
use tracing::info;

use super::open_session;
use crate::client::sas::{KeyForm, token};
use crate::clock;
use crate::frontends::http::errors::HttpError;
use crate::frontends::http::operation::{KeysOf, Operation};
use crate::frontends::http::service::request::parameter;
use crate::frontends::http::{HttpContext, audit};

/// Time for which the token of a request is valid. It never leaves the hub.
const TOKEN_SECONDS: u64 = 60;

/// The permitted request of a session. It is an extension of the request.
#[derive(Clone)]
pub(crate) struct Visit {
    /// Known from OpenID Connect.
    pub(crate) person: Option<Person>,
    /// The browser gets the response without its keys.
    pub(crate) hides_keys: bool,
    role: Role,
}

/// If the request has a session instead of a token: checks its role, and adds a token of the session's policy. All further
/// checks, including those for revocation, are then the same as for any service.
pub(crate) async fn admit(
    operation: &Operation,
    head: &mut Parts,
    context: &HttpContext,
) -> Result<(), HttpError> {
    let cookie = find_cookie(&head.headers, SESSION_COOKIE);
    let Some(cookie) = cookie.filter(|_| !head.headers.contains_key(AUTHORIZATION)) else {
        return Ok(());
    };
    let (session, key) = open_session(cookie, head, context).await?;
    let ConsoleSession { policy, person, .. } = &session;
    let (person, subject) = audit::identify(person.as_ref());
    let needed = operation.role;
    if needed.is_none_or(|needed| session.role < needed) {
        info!(target: "ironhub::audit", operation = operation.name, policy, person, subject, "refused for its role");
        return Err(HttpError::Role(match needed {
            Some(needed) => format!("this needs the role {}", needed.as_str()),
            None => "the console cannot do this; use the command line".into(),
        }));
    }
    let expiry = clock::now().0 / 1000 + TOKEN_SECONDS;
    let token = token(context.router.hub_host(), &session.policy, &key, KeyForm::Text, expiry);
    let token = token.ok().and_then(|token| HeaderValue::try_from(token).ok());
    let token = token.ok_or_else(|| HubError::Internal("failed to sign a token".into()))?;
    head.headers.insert(AUTHORIZATION, token);
    let wants_keys =
        session.role == Role::Owner && parameter(head, "keys").is_some_and(|value| value == "true");
    let shows_keys = wants_keys && operation.keys == Some(KeysOf::Device);
    let hides_keys = operation.keys.is_some() && !shows_keys;
    if shows_keys {
        info!(target: "ironhub::audit", path = head.uri.path(), policy, person, subject, "keys requested");
    }
    head.extensions.insert(Visit { person: session.person, hides_keys, role: session.role });
    Ok(())
}

/// Whether the response to this request must not contain keys. The handler of each operation with [`Operation::keys`] asks.
pub(crate) fn hides_keys(head: &Parts) -> bool {
    head.extensions.get::<Visit>().is_some_and(|visit| visit.hides_keys)
}

/// Refuses a session without a role that the body of its request needs.
pub(crate) fn require(needed: Role, head: &Parts) -> Result<(), HttpError> {
    if head.extensions.get::<Visit>().is_some_and(|visit| visit.role < needed) {
        return Err(HttpError::Role(format!("this needs the role {}", needed.as_str())));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frontends::http::operation::Access;
    use crate::frontends::http::route::rows;

    #[test]
    fn each_role_has_the_permissions_of_its_operations() {
        for (_, operation) in rows() {
            let Some(role) = operation.role else { continue };
            let is_permitted = match operation.access {
                Access::Policy(needed, _) | Access::PolicyOrDevice(needed, _) => {
                    role.permissions().contains(needed)
                }
                Access::Public => true,
                _ => role == Role::Owner,
            };
            assert!(is_permitted, "{} for {role:?}", operation.name);
        }
    }
}
