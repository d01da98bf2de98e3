//! `/storage`: the files and the key of the hub's own storage [choice: Azure has the key in the management API of storage accounts].
//! Requires a policy with all permissions.

use ironhub_domain::HubError;
use ironhub_domain::console::Role;

use super::devices::top;
use super::request::{no_content, parameter, typed_reply};
use crate::blob::{BlobError, ContainerName};
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Call, DONE, OBJECT, OWNER, Operation, Path, Policy, Subject,
};

pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new(
        "GET",
        &["storage/containers", "storage/containers/{}"],
        "list_storage",
        Policy(OWNER, Path("storage")),
        |call| Box::pin(list(call)),
    )
    .role(Role::Owner)
    .doc("List the containers of the hub's own storage, or the files and folders in one", OBJECT)
    .query(&[("prefix", "Text"), ("top", "Top"), ("continuation", "Text")]),
    Operation::new(
        "POST",
        &["storage/key/regenerate"],
        "regenerate_storage_key",
        Policy(OWNER, Path("storage")),
        |call| Box::pin(regenerate(call)),
    )
    .at_leader()
    .doc("Replace the account key of the hub's own storage", DONE)
    .query(&[("force", "Text")])
    .changes(Subject::Hub, "Replaced the storage key"),
];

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

async fn list(call: Call<'_>) -> Result<Reply, HttpError> {
    let storage =
        call.context.blob.as_ref().ok_or(HttpError::NotSupported("hub without storage"))?;
    let max = top(call.head.uri.query().unwrap_or_default())?;
    let [prefix, from] =
        ["prefix", "continuation"].map(|name| parameter(call.head, name).unwrap_or_default());
    let container = call.id();
    let not_found = || HttpError::not_found("container", container);
    let page = match container {
        "" => storage.list_containers(&prefix, &from, max).await,
        name => {
            storage
                .list_files(
                    &ContainerName::new(name).map_err(|_| not_found())?,
                    &prefix,
                    &from,
                    max,
                )
                .await
        }
    };
    match page {
        Ok(page) => typed_reply(&page),
        Err(BlobError::ContainerNotFound) => Err(not_found()),
        Err(BlobError::Busy | BlobError::Unavailable(_)) => Err(HubError::Busy.into()),
        Err(error) => Err(HubError::Internal(error.to_string()).into()),
    }
}
