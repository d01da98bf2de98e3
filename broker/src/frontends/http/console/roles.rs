//! The operations that a session of the console may use. All others are refused, so a new operation is closed until it is
//! listed here. Exports, backups and the keys of the hub must stay closed: they would bring keys to a browser.

use http::request::Parts;
use http_body_util::{BodyExt, Full};
use hyper::header::{AUTHORIZATION, HeaderValue};
use ironhub_console::find_cookie;
use ironhub_domain::HubError;
use ironhub_domain::console::{ConsoleSession, Person, Role, SESSION_COOKIE};
use serde_json::Value;
use tracing::info;

use super::open_session;
use crate::client::sas::{KeyForm, token};
use crate::clock;
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::Operation;
use crate::frontends::http::service::request::parameter;
use crate::frontends::http::{HttpContext, audit};

/// Time for which the token of a request is valid. It never leaves the hub.
const TOKEN_SECONDS: u64 = 60;

/// The lowest role for each operation, by its name.
const ROLES: &[(Role, &str)] = &[
    (
        Role::Viewer,
        "openapi get_status get_status_history device_statistics list_devices get_device list_modules \
         get_connections get_device_log get_device_logs",
    ),
    (
        Role::Operator,
        "query get_twin patch_twin replace_twin invoke_method send_c2d list_c2d purge_c2d disconnect \
         disable_device enable_device watch_device find_messages trace_message \
         query_jobs get_job put_job cancel_job \
         list_configurations get_configuration put_configuration delete_configuration \
         get_provisioning get_provisioning_log query_enrollments get_enrollment \
         query_enrollment_groups get_enrollment_group query_registrations get_registration",
    ),
    (
        Role::Owner,
        "put_device delete_device put_module delete_module send_d2c \
         get_routing put_routing put_routing_part delete_routing_part explain_routes test_route \
         list_consumer_groups put_consumer_group delete_consumer_group \
         list_policies put_policy delete_policy regenerate_policy_key get_settings patch_settings \
         drain_node undrain_node verify_partition \
         put_enrollment delete_enrollment get_enrollment_keys put_enrollment_group delete_enrollment_group \
         delete_registration revoke_certificates list_linked_hubs put_linked_hub delete_linked_hub",
    ),
];
/// Operations whose responses contain keys of policies or enrollment groups. A browser never gets them.
const SHARED_KEYS: &str = "list_policies put_policy regenerate_policy_key put_enrollment_group";
/// Operations whose responses contain keys of devices. An owner gets them with the query `keys=true`.
const DEVICE_KEYS: &str =
    "list_devices get_device put_device list_modules put_module put_enrollment get_enrollment_keys";

/// The permitted request of a session. It is an extension of the request.
#[derive(Clone)]
pub(crate) struct Visit {
    /// Known from OpenID Connect.
    pub(crate) person: Option<Person>,
    /// The browser gets the response without its keys.
    pub(crate) hides_keys: bool,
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
    let needed = find_role(operation.name);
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
    let hides_keys = contains(SHARED_KEYS, operation.name)
        || contains(DEVICE_KEYS, operation.name) && !wants_keys;
    if wants_keys && contains(DEVICE_KEYS, operation.name) {
        info!(target: "ironhub::audit", path = head.uri.path(), policy, person, subject, "keys requested");
    }
    head.extensions.insert(Visit { person: session.person, hides_keys });
    Ok(())
}

impl Visit {
    /// Prepares a response for the browser.
    pub(crate) async fn finish(self, reply: Reply) -> Reply {
        let (mut head, body) = reply.into_parts();
        ironhub_console::protect(&mut head.headers);
        if !self.hides_keys {
            return Reply::from_parts(head, body);
        }
        let Ok(body) = body.collect().await;
        let mut json = serde_json::from_slice(&body.to_bytes()).unwrap_or_default();
        remove_keys(&mut json);
        Reply::from_parts(head, Full::new(json.to_string().into()))
    }
}

fn find_role(operation: &str) -> Option<Role> {
    ROLES.iter().find(|(_, names)| contains(names, operation)).map(|(role, _)| *role)
}

fn contains(names: &str, name: &str) -> bool {
    names.split(' ').any(|listed| listed == name)
}

fn remove_keys(json: &mut Value) {
    match json {
        Value::Array(elements) => elements.iter_mut().for_each(remove_keys),
        Value::Object(members) => {
            members.retain(|name, _| name != "primaryKey" && name != "secondaryKey");
            members.values_mut().for_each(remove_keys);
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frontends::http::operation::Access;
    use crate::frontends::http::route::rows;

    #[test]
    fn each_role_has_the_permissions_of_its_operations() {
        for (role, names) in ROLES {
            for name in names.split(' ') {
                let (_, operation) =
                    rows().find(|(_, operation)| operation.name == name).expect(name);
                let is_permitted = match operation.access {
                    Access::Policy(needed, _) | Access::PolicyOrDevice(needed, _) => {
                        role.permissions().contains(needed)
                    }
                    Access::Public => true,
                    _ => *role == Role::Owner,
                };
                assert!(is_permitted, "{name} for {role:?}");
            }
        }
        for name in [SHARED_KEYS, DEVICE_KEYS].iter().flat_map(|names| names.split(' ')) {
            assert!(find_role(name).is_some(), "{name} is misspelled");
        }
    }
}
