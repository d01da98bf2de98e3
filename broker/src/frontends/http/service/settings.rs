//! `/settings`: the settings of the hub (docs/reference/settings.md) [choice: Azure IoT Hub offers some of them in its management
//! API. Ironhub uses the names of its configuration file, and requires a policy with all permissions].

use ironhub_api::requests::hub::{ChangeSettings, GetSettings};
use ironhub_domain::console::Role;
use ironhub_domain::hub_settings::{Difference, HubSettings, flatten, value_text};
use serde_json::Value;

use super::request::{if_match, json_reply, with_etag};
use crate::frontends::http::audit;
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
        .changes(Subject::Hub, "Changed settings"),
];

/// `GET /settings`: returns all settings.
async fn get(call: Call<'_>) -> Result<Reply, HttpError> {
    Ok(reply(call.context.router.call(GetSettings {}).await?))
}

/// `PATCH /settings`: changes the settings in the body, and returns all settings. Null restores the default value.
async fn patch(call: Call<'_>) -> Result<Reply, HttpError> {
    let condition = if_match(&call.head.headers)?;
    let text = body::read(call.body, JSON_BODY_BYTES_MAX).await?;
    let changes: Value = ironhub_domain::json::parse(&text, "a JSON object")?;
    let keys =
        Vec::from_iter(changes.as_object().into_iter().flat_map(flatten).map(|(key, _)| key));
    let (before, _) = call.context.router.call(GetSettings {}).await?;
    let after = call.context.router.call(ChangeSettings { changes, if_match: condition }).await?;
    // Another request may have changed other settings in between.
    let own = before
        .differences(&after.0)
        .into_iter()
        .filter(|changed| keys.iter().any(|key| key == changed.setting.key));
    let sentences = own.map(|Difference { setting, from, to }| {
        // Viewers can read the changes, but not who may sign in.
        if setting.key.starts_with("console.oidc.") {
            return format!("Changed {}", setting.key);
        }
        format!("Changed {} from {} to {}", setting.key, value_text(&from), value_text(&to))
    });
    Ok(audit::describe(&Vec::from_iter(sentences).join(". "), reply(after)))
}

fn reply((settings, etag): (HubSettings, String)) -> Reply {
    with_etag(json_reply(&settings.to_json()), &etag)
}
