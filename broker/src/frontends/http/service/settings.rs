//! `/settings`: the settings of the hub (docs/reference/settings.md) [choice: Azure IoT Hub offers some of them in its management
//! API. Ironhub uses the names of its configuration file, and requires a policy with all permissions].

use ironhub_api::requests::hub::{ChangeSettings, GetSettings};
use ironhub_domain::console::Role;
use ironhub_domain::hub_settings::HubSettings;

use super::request::{if_match, json_reply, with_etag};
use crate::frontends::http::body::{self, JSON_BODY_BYTES_MAX};
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{Access, Call, Json, OWNER, Operation, Path, Subject};

/// The credentials that all operations here need.
const ACCESS: Access = Access::Policy(OWNER, Path("settings"));

/// The operations on settings.
pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("GET", &["settings"], "get_settings", ACCESS, |call| Box::pin(get(call)))
        .role(Role::Owner)
        .doc("Get the settings of the hub", &[(200, Json("Settings"))]),
    Operation::new("PATCH", &["settings"], "patch_settings", ACCESS, |call| Box::pin(patch(call)))
        .role(Role::Owner)
        .doc("Change settings of the hub", &[(200, Json("Settings"))])
        .body(Json("Settings"))
        .conditional()
        .changes(Subject::Hub),
];

/// `GET /settings`: returns all settings.
async fn get(call: Call<'_>) -> Result<Reply, HttpError> {
    Ok(reply(call.context.router.call(GetSettings {}).await?))
}

/// `PATCH /settings`: changes the settings in the body, and returns all settings. Null restores the default value.
async fn patch(call: Call<'_>) -> Result<Reply, HttpError> {
    let condition = if_match(&call.head.headers)?;
    let text = body::read(call.body, JSON_BODY_BYTES_MAX).await?;
    let changes = ironhub_domain::json::parse(&text, "a JSON object")?;
    Ok(reply(call.context.router.call(ChangeSettings { changes, if_match: condition }).await?))
}

fn reply((settings, etag): (HubSettings, String)) -> Reply {
    with_etag(json_reply(&settings.to_json()), &etag)
}
