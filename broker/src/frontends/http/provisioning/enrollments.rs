//! `/enrollments` and `/enrollmentGroups`. The keys of an enrollment create devices, so reading them needs RegistryWrite.

use futures_util::future::join_all;
use http::request::Parts;
use ironhub_api::requests::provisioning::{
    DeleteEnrollment, EnrollmentView, GetEnrollment, ListEnrollments, PutEnrollment,
};
use ironhub_domain::HubError;
use ironhub_domain::console::Role;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::provisioning::EnrollmentKind::{self, Group, Individual};
use ironhub_domain::provisioning::service_api::{
    BULK_BYTES_MAX, EnrollmentChange, bulk_result, read_bulk, read_enrollment,
};
use ironhub_domain::provisioning::{
    Attestation, CertificateParser, ENROLLMENT_BYTES_MAX, EnrollmentId, RegistrationId, Secrets,
};
use ironhub_domain::registry::{IfMatch, PutMode};
use serde_json::{Value, json};

use super::pages::{self, Slice};
use super::registrations;
use crate::frontends::http::audit;
use crate::frontends::http::audit::Batch;
use crate::frontends::http::body::read_large;
use crate::frontends::http::console::roles::{Visit, hides_keys};
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Access, Call, Content, DONE, Json, KeysOf, List, OBJECT, Operation, Path, Policy, READ,
    READ_WRITE, Subject,
};
use crate::frontends::http::service::request::{if_match, json_reply, no_content, typed_reply};
use crate::net::x509::{UploadError, parse_enrolled, parse_signing};
use crate::router::Router;

const ENROLLMENT: &[(u16, Content)] = &[(200, Json("Enrollment"))];

const READER: Access = Policy(READ, Path("enrollments"));
const WRITER: Access = Policy(READ_WRITE, Path("enrollments"));
const GROUP_READER: Access = Policy(READ, Path("enrollmentGroups"));
const GROUP_WRITER: Access = Policy(READ_WRITE, Path("enrollmentGroups"));

pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("POST", &["enrollments/query"], "query_enrollments", READER, |call| {
        Box::pin(query(Individual, call))
    })
    .role(Role::Operator)
    .doc("List enrollments, page by page", &[(200, List("Object"))])
    .of_provisioning(),
    Operation::new("POST", &["enrollments"], "change_enrollments", WRITER, |call| {
        Box::pin(bulk(Individual, call))
    })
    .doc("Create, update or delete up to 100 enrollments", OBJECT)
    .body(Json("EnrollmentChanges"))
    .changes(Subject::Device, "Created, changed or deleted the enrollment {}")
    .of_provisioning(),
    Operation::new("GET", &["enrollments/{}"], "get_enrollment", READER, |call| {
        Box::pin(get(Individual, call))
    })
    .role(Role::Operator)
    .doc("Get an enrollment, without its keys", ENROLLMENT)
    .of_provisioning(),
    Operation::new("PUT", &["enrollments/{}"], "put_enrollment", WRITER, |call| {
        Box::pin(put(Individual, call))
    })
    .role(Role::Owner)
    .returns(KeysOf::Device)
    .doc("Create an enrollment, or with If-Match replace it", ENROLLMENT)
    .body(Json("Enrollment"))
    .conditional()
    .changes(Subject::Device, "Saved the enrollment {}")
    .of_provisioning(),
    Operation::new("DELETE", &["enrollments/{}"], "delete_enrollment", WRITER, |call| {
        Box::pin(delete(Individual, call))
    })
    .role(Role::Owner)
    .doc("Delete an enrollment; its devices stay", DONE)
    .conditional()
    .changes(Subject::Device, "Deleted the enrollment {}")
    .of_provisioning(),
    Operation::new(
        "POST",
        &["enrollments/{}/attestationmechanism"],
        "get_enrollment_keys",
        WRITER,
        |call| Box::pin(attestation(Individual, call)),
    )
    .role(Role::Owner)
    .returns(KeysOf::Device)
    .doc("Get the attestation of an enrollment, with its keys", OBJECT)
    .reads_keys()
    .of_provisioning(),
    Operation::new(
        "POST",
        &["enrollmentGroups/query"],
        "query_enrollment_groups",
        GROUP_READER,
        |call| Box::pin(query(Group, call)),
    )
    .role(Role::Operator)
    .doc("List enrollment groups, page by page", &[(200, List("Object"))])
    .of_provisioning(),
    Operation::new(
        "POST",
        &["enrollmentGroups"],
        "change_enrollment_groups",
        GROUP_WRITER,
        |call| Box::pin(bulk(Group, call)),
    )
    .doc("Create, update or delete up to 100 enrollment groups", OBJECT)
    .body(Json("EnrollmentChanges"))
    .changes(Subject::Hub, "Created, changed or deleted the enrollment group {}")
    .of_provisioning(),
    Operation::new("GET", &["enrollmentGroups/{}"], "get_enrollment_group", GROUP_READER, |call| {
        Box::pin(get(Group, call))
    })
    .role(Role::Operator)
    .doc("Get an enrollment group, without its keys", ENROLLMENT)
    .of_provisioning(),
    Operation::new("PUT", &["enrollmentGroups/{}"], "put_enrollment_group", GROUP_WRITER, |call| {
        Box::pin(put(Group, call))
    })
    .role(Role::Owner)
    .returns(KeysOf::Hub)
    .doc("Create an enrollment group, or with If-Match replace it", ENROLLMENT)
    .body(Json("Enrollment"))
    .conditional()
    .changes(Subject::Hub, "Saved the enrollment group {}")
    .of_provisioning(),
    Operation::new(
        "DELETE",
        &["enrollmentGroups/{}"],
        "delete_enrollment_group",
        GROUP_WRITER,
        |call| Box::pin(delete(Group, call)),
    )
    .role(Role::Owner)
    .doc("Delete an enrollment group; its devices stay", DONE)
    .conditional()
    .changes(Subject::Hub, "Deleted the enrollment group {}")
    .of_provisioning(),
    Operation::new(
        "POST",
        &["enrollmentGroups/{}/attestationmechanism"],
        "get_enrollment_group_keys",
        GROUP_WRITER,
        |call| Box::pin(attestation(Group, call)),
    )
    .doc("Get the attestation of an enrollment group, with its keys", OBJECT)
    .reads_keys()
    .of_provisioning(),
];

async fn query(kind: EnrollmentKind, call: Call<'_>) -> Result<Reply, HttpError> {
    let router = &call.context.router;
    let item_type = if kind == Individual { "Enrollment" } else { "EnrollmentGroup" };
    pages::answer(
        call,
        item_type,
        kind == Individual,
        |Slice { partition, after, max }| async move {
            let partition = if kind == Individual { partition } else { PartitionId::System };
            let (views, last) = router.call(ListEnrollments { partition, after, max }).await?;
            Ok((
                views.iter().map(|view| to_json(view, Secrets::Omit, router).to_string()).collect(),
                last,
            ))
        },
    )
    .await
}

async fn bulk(kind: EnrollmentKind, call: Call<'_>) -> Result<Reply, HttpError> {
    let router = &call.context.router;
    let body = read_large(call.body, BULK_BYTES_MAX, call.head.extensions.get()).await?;
    let changes = read_bulk(kind, &body, choose_parser(kind))?;
    let ids = changes.iter().map(|(id, _)| id.clone()).collect();
    let verb =
        audit::choose_verb(changes.iter().flat_map(|(_, change)| change).map(
            |change| match change {
                EnrollmentChange::Put(_, mode) => Some(mode),
                EnrollmentChange::Delete(_) => None,
            },
        ));
    let results = changes.into_iter().map(|(id, change)| async move {
        let result = match change {
            Ok(EnrollmentChange::Put(enrollment, mode)) => {
                router.call(PutEnrollment { enrollment: *enrollment, mode }).await.map(drop)
            }
            Ok(EnrollmentChange::Delete(id)) => {
                router.call(DeleteEnrollment { id, if_match: IfMatch::Any }).await
            }
            Err(error) => Err(error),
        };
        result.err().map(|error| (id, error))
    });
    let errors: Vec<_> =
        join_all(results.collect::<Vec<_>>()).await.into_iter().flatten().collect();
    let batch = Batch::new(ids, errors.iter().map(|(id, _)| id.clone()).collect());
    Ok(describe(verb, kind, batch.attach(typed_reply(&bulk_result(kind, &errors))?)))
}

fn describe(verb: &str, kind: EnrollmentKind, reply: Reply) -> Reply {
    let kind = if kind == Group { "enrollment group" } else { "enrollment" };
    audit::describe(&format!("{verb} the {kind} {{}}"), reply)
}

async fn get(kind: EnrollmentKind, call: Call<'_>) -> Result<Reply, HttpError> {
    let router = &call.context.router;
    let view = router.call(GetEnrollment { id: read_id(kind, call.id())? }).await?;
    Ok(json_reply(&to_json(&view, Secrets::Omit, router)))
}

async fn put(kind: EnrollmentKind, call: Call<'_>) -> Result<Reply, HttpError> {
    let id = call.id();
    let router = &call.context.router;
    let mode = match if_match(&call.head.headers)? {
        Some(IfMatch::Any) => PutMode::CreateOrUpdate(IfMatch::Any),
        Some(IfMatch::Tags(tags)) if !tags.is_empty() => PutMode::Update(IfMatch::Tags(tags)),
        // As in Azure. Otherwise a script that creates a disabled enrollment again would enable its old keys.
        _ => PutMode::Create,
    };
    let body = read_large(call.body, ENROLLMENT_BYTES_MAX, call.head.extensions.get()).await?;
    let enrollment = read_enrollment(kind, id, &body, choose_parser(kind))?;
    let is_of_console = call.head.extensions.get::<Visit>().is_some();
    // A person who chooses the key of a group could create devices after the end of their role.
    let has_keys = matches!(&enrollment.attestation, Attestation::Keys(keys)
        if !keys.primary.is_empty() || !keys.secondary.is_empty());
    if is_of_console && kind == Group && has_keys {
        return Err(HttpError::Role("the console cannot choose keys; omit them".into()));
    }
    let before = router.call(GetEnrollment { id: enrollment.id.clone() }).await;
    let verb = match (before.map(|view| view.enrollment.is_disabled), enrollment.is_disabled) {
        (Err(error), _) if error.class().is_temporary() => return Err(error.into()),
        (Err(_), _) => "Created",
        (Ok(false), true) => "Disabled",
        (Ok(true), false) => "Enabled",
        (Ok(_), _) => "Changed",
    };
    let mut view = router.call(PutEnrollment { enrollment, mode }).await?;
    if is_of_console && let Some(webhook) = &mut view.enrollment.webhook {
        webhook.url = webhook.public_url().to_owned();
    }
    Ok(describe(verb, kind, json_reply(&to_json(&view, permitted_secrets(call.head), router))))
}

async fn delete(kind: EnrollmentKind, call: Call<'_>) -> Result<Reply, HttpError> {
    let id = read_id(kind, call.id())?;
    let if_match = if_match(&call.head.headers)?.unwrap_or(IfMatch::Any);
    call.context.router.call(DeleteEnrollment { id, if_match }).await?;
    Ok(no_content())
}

async fn attestation(kind: EnrollmentKind, call: Call<'_>) -> Result<Reply, HttpError> {
    let id = read_id(kind, call.id())?;
    let view = call.context.router.call(GetEnrollment { id }).await?;
    typed_reply(&view.enrollment.attestation_view(permitted_secrets(call.head)))
}

fn permitted_secrets(head: &Parts) -> Secrets {
    if hides_keys(head) { Secrets::Omit } else { Secrets::Include }
}

fn read_id(kind: EnrollmentKind, text: &str) -> Result<EnrollmentId, HubError> {
    Ok(EnrollmentId { kind, name: RegistrationId::new(text)? })
}

fn choose_parser(kind: EnrollmentKind) -> CertificateParser {
    fn to_error(error: UploadError) -> HubError {
        HubError::InvalidArgument(error.to_string())
    }
    match kind {
        Individual => |text| parse_enrolled(text).map_err(to_error),
        Group => |text| parse_signing(text).map_err(to_error),
    }
}

fn to_json(view: &EnrollmentView, secrets: Secrets, router: &Router) -> Value {
    let mut shown = view.enrollment.view(secrets);
    shown.registration_state = view
        .registration
        .as_ref()
        .map(|registration| registrations::describe(registration, router));
    json!(shown)
}
