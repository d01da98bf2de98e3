//! `/changes`: the list of changes (docs/operations/changes.md) [choice: Azure IoT Hub has this in the activity log of Azure].

use ironhub_api::replies::changes::ChangeKind;
use ironhub_api::requests::hub::{ChangeSearch, ListChanges};
use ironhub_domain::console::Role;
use ironhub_domain::version::ClusterVersion;

use super::devices::top;
use super::inspection::read;
use super::request::{parameter, typed_reply};
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{Call, OBJECT, Operation, Path, Policy, READ};

/// Default and maximum number of changes in a response.
const CHANGES_MAX: usize = 100;

pub(crate) const OPERATIONS: &[Operation] =
    &[Operation::new("GET", &["changes"], "list_changes", Policy(READ, Path("changes")), |call| {
        Box::pin(list(call))
    })
    .role(Role::Viewer)
    .doc("List the changes of the hub and its devices with their authors, the newest first", OBJECT)
    .query(&[
        ("kind", "Text"),
        ("contains", "Text"),
        ("top", "Top"),
        ("continuation", "Text"),
    ])];

async fn list(call: Call<'_>) -> Result<Reply, HttpError> {
    let router = &call.context.router;
    router.cluster_version().require(ClusterVersion::V0_2, "the list of changes")?;
    let search = ChangeSearch {
        kind: read(&call, "kind", "hub, device, twin or backup", |text| {
            ChangeKind::ALL.into_iter().find(|kind| kind.label() == text)
        })?,
        text: parameter(call.head, "contains").unwrap_or_default(),
        after: parameter(call.head, "continuation").unwrap_or_default(),
        max: top(call.head.uri.query().unwrap_or_default())?.min(CHANGES_MAX),
    };
    typed_reply(&router.call(ListChanges { search }).await?.0)
}
