//! `POST /devices` and `POST /devices/keys/regenerate`: operations on many identities in one request, with a result for
//! each (service-protocols.md 2.3, 2.5).

use hyper::StatusCode;
use hyper::header::{HeaderName, HeaderValue};
use ironhub_api::requests::registry::{ChangeRegistry, RegenerateKeys};
use ironhub_domain::HubError;
use ironhub_domain::limits::{BULK_JSON_BYTES_MAX, REGENERATE_JSON_BYTES_MAX};
use ironhub_domain::registry::{
    IfMatch, ItemFault, PutMode, RegenerateRequest, RegistryOperation, bulk,
};

use super::request::{json_reply, read_json};
use crate::frontends::http::audit::{self, Batch};
use crate::frontends::http::body;
use crate::frontends::http::errors::{ERROR_CODE, HttpError, Reply};
use crate::frontends::http::operation::{
    Access, Call, Json, OBJECT, Operation, Path, Policy, Subject, WRITE,
};

const ACCESS: Access = Policy(WRITE, Path("devices"));

/// The operations on many identities.
pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("POST", &["devices"], "bulk_registry", ACCESS, |call| Box::pin(registry(call)))
        .doc(
            "Create, update or delete up to 100 identities",
            &[(200, Json("BulkResult")), (400, Json("BulkResultOrError"))],
        )
        .body(Json("BulkItems"))
        .changes(Subject::Device, "Created, changed or deleted the device {}"),
    Operation::new("POST", &["devices/keys/regenerate"], "regenerate_keys", ACCESS, |call| {
        Box::pin(regenerate_keys(call))
    })
    .doc("Renew the keys of up to 100 identities", OBJECT)
    .body(Json("RegenerateKeys"))
    .changes(Subject::Device, "Renewed keys of {}"),
];

/// Error code of a request in which an item failed: 400013 (service-protocols.md 2.2).
const BULK_FAILED: HeaderValue = HeaderValue::from_static("BulkRegistryOperationFailure");
/// Azure's SDK for .NET returns the errors of the items only if this header has the value above, else it throws.
const BULK_ERROR_CODE: HeaderName = HeaderName::from_static("iothuberrorcode");

/// `POST /devices`: returns 200 if all items succeeded. Otherwise it returns 400, and the body contains the errors.
async fn registry(call: Call<'_>) -> Result<Reply, HttpError> {
    let (text, _held) = read_json(call.body, BULK_JSON_BYTES_MAX, call.context).await?;
    let items = bulk::parse(&text)?;
    drop(text);
    let ids = items.iter().map(|item| {
        item.as_ref().map_or_else(name_fault, |item| item.operation.identity().to_string())
    });
    let ids = ids.collect();
    let update = PutMode::Update(IfMatch::Any);
    let verb = audit::choose_verb(items.iter().flatten().map(|item| match &item.operation {
        RegistryOperation::PutDevice { mode, .. } | RegistryOperation::PutModule { mode, .. } => {
            Some(mode)
        }
        RegistryOperation::UpdateTwin { .. } => Some(&update),
        RegistryOperation::DeleteDevice { .. } | RegistryOperation::DeleteModule { .. } => None,
    }));
    let faults = call.context.router.call(ChangeRegistry { items }).await?;
    // Status 400 would claim that these items are wrong, and have changed nothing.
    if let Some(fault) = faults.iter().find(|fault| is_caused_by_leader(&fault.error)) {
        return Err(fault.error.clone().into());
    }
    let mut reply = audit::describe(
        &format!("{verb} the device {{}}"),
        json_reply(&bulk::result_json(&faults)),
    );
    if !faults.is_empty() {
        *reply.status_mut() = StatusCode::BAD_REQUEST;
        reply.headers_mut().insert(ERROR_CODE, BULK_FAILED);
        reply.headers_mut().insert(BULK_ERROR_CODE, BULK_FAILED);
    }
    Ok(Batch::new(ids, faults.iter().map(name_fault).collect()).attach(reply))
}

fn name_fault(ItemFault { device, module, .. }: &ItemFault) -> String {
    module.as_ref().map_or_else(|| device.clone(), |module| format!("{device}/{module}"))
}

fn is_caused_by_leader(error: &HubError) -> bool {
    matches!(error, HubError::OutcomeUnknown | HubError::NoLeader { .. } | HubError::ShuttingDown)
}

/// `POST /devices/keys/regenerate`: always returns 200. The body contains the devices with new keys, and the errors.
async fn regenerate_keys(call: Call<'_>) -> Result<Reply, HttpError> {
    let text = body::read(call.body, REGENERATE_JSON_BYTES_MAX).await?;
    let request = RegenerateRequest::parse(&text)?;
    let (rotated, faults) =
        call.context.router.call(RegenerateKeys { request: request.clone() }).await?;
    let refused: Vec<String> = faults.iter().map(name_fault).collect();
    let ids = rotated.iter().map(|rotation| rotation.identity.to_string()).chain(refused.clone());
    let reply = json_reply(&request.result_json(&rotated, &faults, call.sender.may_read()));
    Ok(Batch::new(ids.collect(), refused).attach(reply))
}
