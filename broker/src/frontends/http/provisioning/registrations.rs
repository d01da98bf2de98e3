//! `/registrations`: the states of registered devices, and the revocation of their certificates.

use ironhub_api::requests::provisioning::{
    DeleteRegistration, GetRegistration, ListRegistrations, RevokeCertificates,
};
use ironhub_domain::console::Role;
use ironhub_domain::provisioning::view::RegistrationView;
use ironhub_domain::provisioning::{Registration, RegistrationId};
use ironhub_domain::registry::IfMatch;
use serde_json::json;

use super::pages::{self, Slice};
use crate::clock;
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Access, Call, Content, DONE, Json, List, Operation, Path, Policy, READ, READ_WRITE, Subject,
};
use crate::frontends::http::service::request::{if_match, no_content, parameter, typed_reply};
use crate::router::Router;

const READER: Access = Policy(READ, Path("registrations"));
const WRITER: Access = Policy(READ_WRITE, Path("registrations"));
const STATE: &[(u16, Content)] = &[(200, Json("Registration"))];

pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new(
        "POST",
        &["registrations/query", "registrations/{}/query"],
        "query_registrations",
        READER,
        |call| Box::pin(query(call)),
    )
    .role(Role::Operator)
    .doc(
        "List all registrations, or those of a group, page by page",
        &[(200, List("Registration"))],
    )
    .of_provisioning(),
    Operation::new("GET", &["registrations/{}"], "get_registration", READER, |call| {
        Box::pin(get(call))
    })
    .role(Role::Operator)
    .doc("Get a registration", STATE)
    .of_provisioning(),
    Operation::new("DELETE", &["registrations/{}"], "delete_registration", WRITER, |call| {
        Box::pin(delete(call))
    })
    .role(Role::Owner)
    .doc("Delete a registration and revoke its certificates; its device stays", DONE)
    .conditional()
    .changes(Subject::Device, "Deleted the registration {}")
    .of_provisioning(),
    Operation::new("POST", &["registrations/{}/revoke"], "revoke_certificates", WRITER, |call| {
        Box::pin(revoke(call))
    })
    .role(Role::Owner)
    .doc("Revoke one or all of the certificates that the hub issued to a device", STATE)
    .query(&[("serialNumber", "Text")])
    .changes(Subject::Hub, "Revoked certificates of {}")
    .of_provisioning(),
];

async fn query(call: Call<'_>) -> Result<Reply, HttpError> {
    let router = &call.context.router;
    let group = &call.matched.ids.first().map(|id| RegistrationId::new(id)).transpose()?;

    pages::answer(call, "DeviceRegistration", true, |Slice { partition, after, max }| async move {
        let request = ListRegistrations { partition, group: group.clone(), after, max };
        let (found, last) = router.call(request).await?;
        Ok((
            found
                .iter()
                .map(|registration| json!(describe(registration, router)).to_string())
                .collect(),
            last,
        ))
    })
    .await
}

async fn get(call: Call<'_>) -> Result<Reply, HttpError> {
    let router = &call.context.router;
    let registration = router.call(GetRegistration { id: RegistrationId::new(call.id())? }).await?;
    typed_reply(&describe(&registration, router))
}

async fn delete(call: Call<'_>) -> Result<Reply, HttpError> {
    let id = RegistrationId::new(call.id())?;
    let if_match = if_match(&call.head.headers)?.unwrap_or(IfMatch::Any);
    call.context.router.call(DeleteRegistration { id, if_match }).await?;
    Ok(no_content())
}

async fn revoke(call: Call<'_>) -> Result<Reply, HttpError> {
    let router = &call.context.router;
    let id = RegistrationId::new(call.id())?;
    let serial = parameter(call.head, "serialNumber");
    let registration = router.call(RevokeCertificates { id, serial }).await?;
    typed_reply(&describe(&registration, router))
}

pub(super) fn describe(registration: &Registration, router: &Router) -> RegistrationView {
    registration.view(router.hubs(&[]), clock::now())
}
