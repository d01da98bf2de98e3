//! `/policies` and `/policies/{name}`: shared access policies (service-protocols.md 1.1) [choice: Azure IoT Hub offers
//! this only in its management API. Ironhub uses the same JSON, and requires a policy with all permissions].
//!
//! ```json
//! {"keyName":"reader","primaryKey":"…","secondaryKey":"…","rights":"RegistryRead, ServiceConnect"}
//! ```

use http::request::Parts;
use ironhub_api::replies::management::{PolicyResource, ResourceList};
use ironhub_api::requests::hub::{DeletePolicy, PutPolicy, RegeneratePolicyKey};
use ironhub_domain::HubError;
use ironhub_domain::auth::{Permissions, Policy, SymmetricKeys};
use ironhub_domain::console::Role;
use ironhub_domain::json::TextFields;
use ironhub_domain::registry::PolicyKey;

use super::request::{created_if, if_match, must_be_new, no_content, typed_reply, with_etag};
use crate::frontends::http::body::{self, JSON_BODY_BYTES_MAX};
use crate::frontends::http::console::roles::{Visit, hides_keys};
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Access, Call, Content, DONE, Json, KeysOf, OBJECT, OWNER, Operation, Path, Subject,
};

const KEYS: &str =
    "subscriptions/{}/resourceGroups/{}/providers/Microsoft.Devices/IotHubs/{}/listkeys";
const KEY: &str = "subscriptions/{}/resourceGroups/{}/providers/Microsoft.Devices/IotHubs/{}/IotHubKeys/{}/listkeys";

/// The credentials that all operations here need.
const ACCESS: Access = Access::Policy(OWNER, Path("policies"));

/// The operations on shared access policies. The paths of the management API of Azure IoT Hub use POST to read keys.
/// [choice: any subscription, resource group and hub name is accepted there, because the request has already reached its
/// hub]
pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("GET", &["policies"], "list_policies", ACCESS, |call| Box::pin(list(call)))
        .role(Role::Owner)
        .returns(KeysOf::Hub)
        .doc("List shared access policies", OBJECT)
        .reads_keys(),
    Operation::new("GET", &["policies/{}"], "get_policy", ACCESS, |call| Box::pin(get(call)))
        .doc("Get a shared access policy", POLICY)
        .reads_keys(),
    Operation::new("PUT", &["policies/{}"], "put_policy", ACCESS, |call| Box::pin(put(call)))
        .role(Role::Owner)
        .returns(KeysOf::Hub)
        .doc(
            "Create or update a shared access policy. If-None-Match: * refuses an update",
            &[(200, Json("Policy")), (201, Json("Policy"))],
        )
        .body(Json("Policy"))
        .conditional()
        .changes(Subject::Hub, "Saved the policy {}"),
    Operation::new("DELETE", &["policies/{}"], "delete_policy", ACCESS, |call| {
        Box::pin(delete(call))
    })
    .role(Role::Owner)
    .doc("Delete a shared access policy", DONE)
    .conditional()
    .changes(Subject::Hub, "Deleted the policy {}"),
    Operation::new("POST", &["policies/{}/regenerate"], "regenerate_policy_key", ACCESS, |call| {
        Box::pin(regenerate(call))
    })
    .role(Role::Owner)
    .returns(KeysOf::Hub)
    .doc("Renew a key of a shared access policy", POLICY)
    .body(Json("RegenerateKey"))
    .changes(Subject::Hub, "Renewed a key of the policy {}"),
    Operation::new("POST", &[KEYS], "list_policies", ACCESS, |call| Box::pin(list(call)))
        .role(Role::Owner)
        .returns(KeysOf::Hub)
        .doc("List shared access policies", OBJECT)
        .reads_keys(),
    Operation::new("POST", &[KEY], "get_policy", ACCESS, |call| Box::pin(get(call)))
        .doc("Get a shared access policy", POLICY)
        .reads_keys(),
];

const POLICY: &[(u16, Content)] = &[(200, Json("Policy"))];

async fn list(call: Call<'_>) -> Result<Reply, HttpError> {
    let policies = call.context.router.policies();
    let value = policies.iter().map(|policy| write(policy, call.head)).collect();
    Ok(with_etag(typed_reply(&ResourceList { value })?, &policies.etag()))
}

async fn get(call: Call<'_>) -> Result<Reply, HttpError> {
    let policies = call.context.router.policies();
    let found = policies.get(call.name());
    let found = found.ok_or_else(|| HubError::PolicyNotFound(call.name().to_owned()))?;
    Ok(with_etag(typed_reply(&write(found, call.head))?, &policies.etag()))
}

async fn put(call: Call<'_>) -> Result<Reply, HttpError> {
    let hub = &call.context.router;
    let name = call.name();
    let text = body::read(call.body, JSON_BODY_BYTES_MAX).await?;
    let policy = read(name, &text)?;
    // A person who chooses a key would keep their access after the end of their role.
    let has_keys = !policy.keys.primary.is_empty() || !policy.keys.secondary.is_empty();
    if has_keys && call.head.extensions.get::<Visit>().is_some() {
        return Err(HttpError::Role("the console cannot choose keys; omit them".into()));
    }
    let (must_be_new, if_match) = (must_be_new(&call.head.headers), if_match(&call.head.headers)?);
    let (policy, is_new) = hub.call(PutPolicy { policy, must_be_new, if_match }).await?;
    Ok(created_if(is_new, typed_reply(&write(&policy, call.head))?))
}

async fn delete(call: Call<'_>) -> Result<Reply, HttpError> {
    let if_match = if_match(&call.head.headers)?;
    call.context.router.call(DeletePolicy { name: call.name().to_owned(), if_match }).await?;
    Ok(no_content())
}

async fn regenerate(call: Call<'_>) -> Result<Reply, HttpError> {
    let hub = &call.context.router;
    let name = call.name().to_owned();
    let text = body::read(call.body, JSON_BODY_BYTES_MAX).await?;
    let key = TextFields::read_body(&text, |body| {
        body.allow_only(&["key"])?;
        body.required_text("key")
    })?;
    let key = PolicyKey::parse(&key).ok_or_else(|| {
        HttpError::Json("key must be one of: primary, secondary, both, swap".into())
    })?;
    typed_reply(&write(&hub.call(RegeneratePolicyKey { name, key }).await?, call.head))
}

/// Parses the body. The hub creates keys that are empty.
fn read(name: &str, body: &[u8]) -> Result<Policy, HttpError> {
    let body = TextFields::parse(body)?;
    body.allow_only(&["keyName", "rights", "primaryKey", "secondaryKey"])?;
    if let Some(named) = body.text("keyName")?
        && named != name
    {
        let reason = format!("keyName {named:?} in the body must match {name:?} in the path");
        return Err(HubError::InvalidArgument(reason).into());
    }
    Ok(Policy {
        name: name.to_owned(),
        keys: SymmetricKeys {
            primary: body.text("primaryKey")?.unwrap_or_default(),
            secondary: body.text("secondaryKey")?.unwrap_or_default(),
        },
        permissions: Permissions::parse(&body.required_text("rights")?)?,
    })
}

fn write(policy: &Policy, head: &Parts) -> PolicyResource {
    let rights = policy.permissions.to_string();
    let keys = if hides_keys(head) { SymmetricKeys::default() } else { policy.keys.clone() };
    PolicyResource { key_name: policy.name.clone(), keys, rights }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(body: &str, expected: &str) {
        let found = match read("mine", body.as_bytes()) {
            Ok(policy) => format!("{} {}", policy.permissions, policy.keys.primary),
            Err(error) => error.to_string(),
        };
        assert!(found.contains(expected), "{body}: {found}");
    }

    #[test]
    fn parses_rights_and_optional_keys() {
        let two = "RegistryRead, ServiceConnect";
        check(&format!(r#"{{"rights":"{two}"}}"#), two);
        check(r#"{"rights":"serviceconnect,REGISTRYREAD","keyName":"mine"}"#, two);
        check(r#"{"rights":"DeviceConnect","primaryKey":"abc"}"#, "DeviceConnect abc");
        check(r#"{"rights":"DeviceConnect","primaryKey":null}"#, "DeviceConnect ");
        check(r#"{"rights":"Everything"}"#, "\"Everything\" must be one of");
        check(r#"{"rights":""}"#, "must be one of");
        check(r#"{"rights":"DeviceConnect","keyName":"other"}"#, "must match \"mine\"");
        check("", "the body must be valid JSON");
        check("[]", "the body must be a JSON object");
        check("7", "the body must be a JSON object");
        check("{}", "rights is required");
        check(r#"{"rights":null}"#, "rights is required");
        check(r#"{"rights":7}"#, "rights must be a string");
    }
}
