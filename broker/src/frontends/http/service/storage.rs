//! `/storage`: the key of the hub's own storage [choice: Azure has this operation in the management API of storage accounts].
//! Requires a policy with all permissions.

use ironhub_domain::HubError;

use super::request::{no_content, parameter};
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{Call, DONE, OWNER, Operation, Path, Policy, Subject};

/// The operation on the storage key.
pub(crate) const OPERATIONS: &[Operation] = &[Operation::new(
    "POST",
    &["storage/key/regenerate"],
    "regenerate_storage_key",
    Policy(OWNER, Path("storage")),
    |call| Box::pin(regenerate(call)),
)
.at_leader()
.doc("Replace the account key of the hub's own storage", DONE)
.query(&[("force", "Text")])
.changes(Subject::Hub)];

/// `POST /storage/key/regenerate`: returns when no node accepts the old key.
async fn regenerate(call: Call<'_>) -> Result<Reply, HttpError> {
    let context = call.context;
    let missing = HttpError::NotSupported("registry without storage");
    let (Some(storage), Some(cluster)) = (&context.blob, &context.cluster) else {
        return Err(missing);
    };
    if parameter(call.head, "force").is_none_or(|force| force != "true") {
        super::keys::check_signed_urls(context, None).await?;
    }
    let renewal = storage.endpoint().renew_key(false).await;
    renewal.map_err(|error| HubError::Internal(format!("renewing the storage key: {error}")))?;
    super::keys::share_files(context, &**cluster).await?;
    Ok(no_content())
}
