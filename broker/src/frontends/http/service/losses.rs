//! `/losses`: data that the hub had acknowledged and no longer has (docs/operations/losses.md) [choice: Azure IoT Hub has no such list].

use ironhub_api::requests::losses::{DismissLoss, ListLosses};
use ironhub_domain::HubError;
use ironhub_domain::console::Role;
use ironhub_domain::loss::Loss;
use ironhub_domain::version::ClusterVersion;

use super::request::{no_content, typed_reply};
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Call, DONE, List, OWNER, Operation, Path, Policy, READ, Subject,
};
use crate::router::Router;

pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("GET", &["losses"], "list_losses", Policy(READ, Path("losses")), |call| {
        Box::pin(async move { typed_reply(&list(&call.context.router).await?) })
    })
    .role(Role::Viewer)
    .doc("List the losses of data that nobody has dismissed", &[(200, List("Object"))]),
    Operation::new(
        "POST",
        &["losses/{}/dismiss"],
        "dismiss_loss",
        Policy(OWNER, Path("losses")),
        |call| Box::pin(dismiss(call)),
    )
    .role(Role::Owner)
    .doc("Remove a loss from the problems of the hub", DONE)
    .changes(Subject::Hub, "Dismissed the loss {}"),
];

pub(super) async fn list(router: &Router) -> Result<Vec<Loss>, HubError> {
    if router.cluster_version() < ClusterVersion::V0_3 {
        return Ok(Vec::new());
    }
    Ok(router.call(ListLosses {}).await?.0)
}

async fn dismiss(call: Call<'_>) -> Result<Reply, HttpError> {
    let router = &call.context.router;
    router.cluster_version().require(ClusterVersion::V0_3, "dismissing a loss")?;
    if !router.call(DismissLoss { id: call.id().into() }).await? {
        return Err(HttpError::not_found("loss", call.id()));
    }
    Ok(no_content())
}
