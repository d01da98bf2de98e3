//! `/jobs`: imports and exports of the registry (service-protocols.md 2.3, 2.10). Jobs on many devices are in
//! `/jobs/v2`.

use ironhub_api::requests::jobs::{CancelTransfer, CreateTransfer, GetTransfer, ListTransfers};
use ironhub_domain::HubError;
use ironhub_domain::job::transfer::{TransferDirection, TransferJob, TransferRequest};
use ironhub_domain::version::ClusterVersion;
use serde_json::Value;

use super::request::{json_reply, no_content};
use crate::clock;
use crate::frontends::http::body::{self, JSON_BODY_BYTES_MAX};
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Access, Call, DONE, Json, List, OBJECT, Operation, Path, READ_WRITE, Subject,
};
use crate::frontends::http::{HttpContext, audit};

/// Imports and exports contain the keys of all devices (service-protocols.md 1.1).
const ACCESS: Access = Access::Policy(READ_WRITE, Path("jobs"));

/// The operations on import and export jobs.
pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("POST", &["jobs/create"], "create_transfer", ACCESS, |call| {
        Box::pin(create(call))
    })
    .doc("Create an import or export job", OBJECT)
    .body(Json("Transfer"))
    .changes(Subject::Hub, "Started an import or export"),
    Operation::new("GET", &["jobs"], "list_transfers", ACCESS, |call| Box::pin(list(call)))
        .doc("List import and export jobs", &[(200, List("Object"))]),
    Operation::new("GET", &["jobs/{}"], "get_transfer", ACCESS, |call| Box::pin(get(call)))
        .doc("Get an import or export job", OBJECT),
    Operation::new("DELETE", &["jobs/{}"], "cancel_transfer", ACCESS, |call| {
        Box::pin(cancel(call))
    })
    .doc("Cancel an import or export job", DONE)
    .changes(Subject::Hub, "Canceled the import or export {}"),
];

/// `POST /jobs/create`: returns 200 with the job, which starts automatically.
async fn create(call: Call<'_>) -> Result<Reply, HttpError> {
    let text = body::read(call.body, JSON_BODY_BYTES_MAX).await?;
    let request = TransferRequest::parse(&text)?;
    check_containers(&request, call.context)?;
    if request.merge.is_some() {
        call.context.router.cluster_version().require(ClusterVersion::V0_3, "this import")?;
    }
    let action = match request.direction {
        _ if request.merge.is_some_and(|merge| merge.dry_run) => "a dry run of an import",
        TransferDirection::Import { .. } => "an import of devices",
        TransferDirection::Export { without_keys: true, .. } => "an export of all devices",
        TransferDirection::Export { .. } => "an export of all devices with their keys",
    };
    let job = call.context.router.call(CreateTransfer { request }).await?;
    Ok(audit::describe(&format!("Started {action} (job {})", job.id), json_reply(&job.json())))
}

/// Refuse invalid container URLs immediately.
fn check_containers(request: &TransferRequest, context: &HttpContext) -> Result<(), HttpError> {
    let Some(storage) = &context.blob else {
        return Err(HttpError::NotSupported("hub without storage"));
    };
    let containers = match &request.direction {
        TransferDirection::Export { output, .. } => vec![("outputBlobContainerUri", output)],
        TransferDirection::Import { input, output, .. } => {
            vec![("inputBlobContainerUri", input), ("outputBlobContainerUri", output)]
        }
    };
    for (member, container) in containers {
        storage
            .container(container.uri(), clock::now())
            .map_err(|error| HubError::InvalidArgument(format!("{member}: {error}")))?;
    }
    Ok(())
}

/// `GET /jobs`.
async fn list(call: Call<'_>) -> Result<Reply, HttpError> {
    let jobs = call.context.router.call(ListTransfers {}).await?;
    Ok(json_reply(&Value::Array(jobs.iter().map(TransferJob::json).collect())))
}

/// `GET /jobs/{id}`.
async fn get(call: Call<'_>) -> Result<Reply, HttpError> {
    let job = call.context.router.call(GetTransfer { id: call.id().to_owned() }).await?;
    Ok(json_reply(&job.json()))
}

/// `DELETE /jobs/{id}`: cancels a job. Imported devices stay, and a partial export is discarded.
async fn cancel(call: Call<'_>) -> Result<Reply, HttpError> {
    call.context.router.call(CancelTransfer { id: call.id().to_owned() }).await?;
    Ok(no_content())
}
