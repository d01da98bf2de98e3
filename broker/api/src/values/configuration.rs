//! Configurations and the routing document.

use bytes::Bytes;
use ironhub_domain::configuration::rollout::{
    RolloutAction, RolloutPlan, RolloutProgress, RolloutState,
};
use ironhub_domain::configuration::{
    Configuration, ConfigurationItem, ConfigurationRequest, Content, DirectContent, MetricResults,
    StoredConfiguration,
};
use ironhub_domain::routing::Routing;

use crate::wire::Malformed;

choice!(Content { 1 Device(content), 2 Module(content), 3 Modules(content) });
message!(Configuration {
    1 id, 2 schema_version, 3 labels, 4 content, 5 target_condition, 6 priority, 7 metrics,
    8 created, 9 updated, 10 etag_counter, 11 plan, 12 progress
});
through!(RolloutPlan, serde_json::Value, |plan| serde_json::json!(plan), |json| {
    serde_json::from_value(json).map_err(Malformed::new)
});
names!(RolloutState { 1 Running, 2 Paused, 3 Halted, 4 Completed, 5 RolledBack });
names!(RolloutAction { 1 Pause, 2 Resume, 3 Advance, 4 RollBack });
message!(RolloutProgress {
    1 state, 2 changed, 3 stage, 4 threshold, 5 accepted_failures, 6 passed, 7 skips_stage
});
message!(StoredConfiguration { 1 id, 2 configuration, 3 rolled_out });
message!(ConfigurationRequest {
    1 id, 2 schema_version, 3 labels, 4 content, 5 target_condition, 6 priority, 7 metrics, 8 plan
});
message!(ConfigurationItem { 1 request, 2 precondition, 3 progress });
message!(MetricResults { 1 targeted, 2 applied, 3 custom, 4 reported });
message!(DirectContent { 1 device, 2 modules });

// The JSON of the REST API, with secrets.
through!(Routing, Bytes, |routing| routing.to_json().to_string().into(), |json| {
    let document = serde_json::from_slice(&json).map_err(Malformed::new)?;
    Routing::from_json(&document).map_err(Malformed::new)
});
