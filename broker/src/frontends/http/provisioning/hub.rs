//! `/provisioning`: the ID scope, the log of registrations, linked hubs, and the authority for devices. [choice: Azure has
//! these in its management API, or not at all]

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use futures_util::{StreamExt, stream};
use ironhub_api::replies::provisioning::{
    Attempt, AttemptLog, AuthorityPem, HubLink, ProvisioningStatus,
};
use ironhub_api::requests::provisioning::{
    CountProvisioning, DeleteLinkedHub, GetDeviceAuthority, GetRegistration, PutLinkedHub,
    RegistrationAttempt,
};
use ironhub_domain::HubError;
use ironhub_domain::console::Role;
use ironhub_domain::ids::NodeId;
use ironhub_domain::provisioning::linked_hub::read_link;
use ironhub_domain::provisioning::{EnrollmentId, EnrollmentKind, LinkedHub, RegistrationId};

use crate::client::ServiceConnectionString;
use crate::frontends::http::body::{self, JSON_BODY_BYTES_MAX};
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Access, Call, DONE, Json, List, OBJECT, OWNER, Operation, Path, Policy, READ, Subject,
};
use crate::frontends::http::service::devices::top;
use crate::frontends::http::service::request::{must_be_new, no_content, parameter, typed_reply};
use crate::router::Router;

const READER: Access = Policy(READ, Path("provisioning"));
const ADMINISTRATOR: Access = Policy(OWNER, Path("provisioning"));

/// The newest attempts, among which those of a group are searched.
const SEARCHED_MAX: usize = 1000;
/// Registrations that are read at the same time in this search.
const READS_MAX: usize = 16;

/// The bytes in a line of PEM, which has 64 characters (RFC 7468 2).
const PEM_LINE_BYTES: usize = 48;

pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("GET", &["provisioning"], "get_provisioning", READER, |call| {
        Box::pin(status(call))
    })
    .role(Role::Operator)
    .doc("Get the ID scope, and the numbers of enrollments and registrations", OBJECT)
    .of_provisioning(),
    Operation::new("GET", &["provisioning/log"], "get_provisioning_log", READER, |call| {
        Box::pin(log(call))
    })
    .role(Role::Operator)
    .doc("List the newest registration attempts, with the reasons of refusals", OBJECT)
    .query(&[("registrationId", "Text"), ("enrollmentGroupId", "Text"), ("top", "Top")])
    .of_provisioning(),
    Operation::new("GET", &["provisioning/authority"], "get_device_authority", READER, |call| {
        Box::pin(authority(call))
    })
    .doc("Get the certificate of the authority that issues device certificates", OBJECT)
    .of_provisioning(),
    Operation::new(
        "GET",
        &["provisioning/linkedHubs"],
        "list_linked_hubs",
        ADMINISTRATOR,
        |call| Box::pin(list_links(call)),
    )
    .role(Role::Owner)
    .doc("List the linked hubs", &[(200, List("Object"))])
    .of_provisioning(),
    Operation::new(
        "PUT",
        &["provisioning/linkedHubs/{}"],
        "put_linked_hub",
        ADMINISTRATOR,
        |call| Box::pin(link(call)),
    )
    .role(Role::Owner)
    .doc("Link a hub to which devices can be assigned", OBJECT)
    .body(Json("LinkedHub"))
    .changes(Subject::Hub, "Linked the hub {}")
    .of_provisioning(),
    Operation::new(
        "DELETE",
        &["provisioning/linkedHubs/{}"],
        "delete_linked_hub",
        ADMINISTRATOR,
        |call| Box::pin(unlink(call)),
    )
    .role(Role::Owner)
    .doc("Delete the link to a hub; its devices stay there", DONE)
    .changes(Subject::Hub, "Deleted the link to the hub {}")
    .of_provisioning(),
];

async fn status(call: Call<'_>) -> Result<Reply, HttpError> {
    let router = &call.context.router;
    let counts = router.call(CountProvisioning {}).await?;
    let settings = router.live_settings().load().provisioning.clone();
    typed_reply(&ProvisioningStatus {
        enabled: settings.is_enabled,
        id_scope: settings.id_scope,
        host_name: router.hubs(&[]).own.into(),
        enrollments: counts.enrollments,
        enrollment_groups: counts.groups,
        registrations: counts.registrations,
        linked_hubs: router.linked_hubs().iter().map(|hub| hub.host.clone()).collect(),
    })
}

async fn log(call: Call<'_>) -> Result<Reply, HttpError> {
    let max = top(call.head.uri.query().unwrap_or_default())?;
    let id =
        parameter(call.head, "registrationId").map(|id| RegistrationId::new(&id)).transpose()?;
    let group =
        parameter(call.head, "enrollmentGroupId").map(|id| RegistrationId::new(&id)).transpose()?;
    let router = &call.context.router;
    let searched = if group.is_some() { SEARCHED_MAX } else { max };
    let (mut attempts, missing) = router.list_attempts(id, searched).await;
    if let Some(name) = group {
        let group = EnrollmentId { kind: EnrollmentKind::Group, name };
        let checks: Vec<_> =
            attempts.into_iter().map(|attempt| keep_of_group(router, &group, attempt)).collect();
        let found = stream::iter(checks).buffered(READS_MAX).filter_map(std::future::ready);
        attempts = Box::pin(found).take(max).collect().await;
    }
    typed_reply(&AttemptLog {
        entries: attempts.iter().map(|(node, attempt)| describe_attempt(*node, attempt)).collect(),
        missing_nodes: missing,
    })
}

/// An attempt belongs to a group if its refusal names the group, or if the group has registered the device.
async fn keep_of_group(
    router: &Router,
    group: &EnrollmentId,
    entry: (NodeId, RegistrationAttempt),
) -> Option<(NodeId, RegistrationAttempt)> {
    if entry.1.result.as_ref().is_err_and(|refusal| refusal.detail.contains(&group.to_string())) {
        return Some(entry);
    }
    let registration = router.call(GetRegistration { id: entry.1.id.clone()? }).await.ok()?;
    (registration.enrollment == *group).then_some(entry)
}

fn describe_attempt(node: NodeId, attempt: &RegistrationAttempt) -> Attempt {
    let RegistrationAttempt { time, id, client, result } = attempt;
    let (label, message, fix) = match result {
        Ok(text) => ("assigned", text, None),
        Err(refusal) => (refusal.cause.label(), &refusal.detail, Some(refusal.cause.fix())),
    };
    Attempt {
        time: *time,
        node,
        registration_id: id.as_ref().map(ToString::to_string),
        result: label.into(),
        problem: result.is_err(),
        message: message.clone(),
        fix: fix.map(Into::into),
        address: client.map(|client| client.address.ip().to_canonical().to_string()),
        protocol: client.map(|client| client.protocol.label().into()),
    }
}

/// During a renewal, the text also contains the old certificate.
async fn authority(call: Call<'_>) -> Result<Reply, HttpError> {
    let router = &call.context.router;
    let current = router.call(GetDeviceAuthority {}).await?;
    let old = router.device_issuer().and_then(|issuer| issuer.old_certificate().cloned());
    let pem: String = [current].iter().chain(&old).map(|der| to_pem(der)).collect();
    typed_reply(&AuthorityPem { certificate: pem })
}

fn to_pem(der: &[u8]) -> String {
    let lines: Vec<String> =
        der.chunks(PEM_LINE_BYTES).map(|line| BASE64_STANDARD.encode(line)).collect();
    format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"))
}

async fn list_links(call: Call<'_>) -> Result<Reply, HttpError> {
    let linked = call.context.router.linked_hubs();
    typed_reply(&Vec::from_iter(linked.iter().map(describe_link)))
}

fn describe_link(hub: &LinkedHub) -> HubLink {
    HubLink { host_name: hub.host.clone(), policy: hub.policy.clone(), weight: hub.weight }
}

async fn link(call: Call<'_>) -> Result<Reply, HttpError> {
    let name = call.id();
    let (text, weight) = read_link(&body::read(call.body, JSON_BODY_BYTES_MAX).await?)?;
    let ServiceConnectionString { host, port, policy, key } = ServiceConnectionString::parse(&text)
        .map_err(|error| HubError::InvalidArgument(error.to_string()))?;
    let is_host = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    if !is_host || !host.eq_ignore_ascii_case(name) {
        let why = "HostName must be a host name, and the one in the path";
        return Err(HubError::InvalidArgument(why.into()).into());
    }
    let host = host.to_ascii_lowercase();
    let hub = LinkedHub { host, port: port.map(u32::from), policy, key, weight };
    let link = describe_link(&hub);
    call.context
        .router
        .call(PutLinkedHub { hub, must_be_new: must_be_new(&call.head.headers) })
        .await?;
    typed_reply(&link)
}

async fn unlink(call: Call<'_>) -> Result<Reply, HttpError> {
    let host = call.id().to_ascii_lowercase();
    call.context.router.call(DeleteLinkedHub { host }).await?;
    Ok(no_content())
}
