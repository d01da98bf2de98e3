//! `/rollouts`: configurations with the progress of their devices (docs/features/rollouts.md) [choice: Azure IoT Hub has no stages].
//! `configurations.rs` creates, updates and deletes them.

use futures_util::future::try_join_all;
use ironhub_api::requests::configurations::{
    ControlRollout, CountRollout, GetConfiguration, ListConfigurations,
};
use ironhub_api::requests::twins::GetTwin;
use ironhub_domain::HubError;
use ironhub_domain::configuration::rollout::RolloutAction::{
    self, Advance, Pause, Resume, RollBack,
};
use ironhub_domain::configuration::view::{ControlledProperties, RolloutView};
use ironhub_domain::configuration::{Configuration, ConfigurationId};
use ironhub_domain::console::Role;
use ironhub_domain::version::ClusterVersion;

use super::configurations::{READER, WRITER};
use super::request::{parameter, typed_reply};
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Call, List, OBJECT, Operation, Policy, READ, Resource, SERVICE, Subject,
};
use crate::router::Router;

pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("GET", &["rollouts"], "list_rollouts", READER, |call| Box::pin(list(call)))
        .role(Role::Operator)
        .doc(
            "List the rollouts with their progress, or with count=false without it",
            &[(200, List("Object"))],
        )
        .query(&[("count", "Text")]),
    Operation::new(
        "GET",
        &["rollouts/{}"],
        "get_rollout",
        Policy(READ, Resource::Configuration),
        |call| Box::pin(get(call)),
    )
    .role(Role::Operator)
    .doc(
        "Get a rollout with its stage and the numbers of done, pending and failed devices",
        OBJECT,
    ),
    Operation::new("POST", &["rollouts/{}/pause"], "pause_rollout", WRITER, |call| {
        Box::pin(control(call, Pause))
    })
    .role(Role::Operator)
    .doc("Give the values of a rollout to no further device", OBJECT)
    .changes(Subject::Hub, "Paused the rollout {}"),
    Operation::new("POST", &["rollouts/{}/resume"], "resume_rollout", WRITER, |call| {
        Box::pin(control(call, Resume))
    })
    .role(Role::Operator)
    .doc("Continue a paused or halted rollout, or start one again that was rolled back", OBJECT)
    .changes(Subject::Hub, "Resumed the rollout {}"),
    Operation::new("POST", &["rollouts/{}/advance"], "advance_rollout", WRITER, |call| {
        Box::pin(control(call, Advance))
    })
    .role(Role::Operator)
    .doc(
        "End the stage of a rollout without waiting for its devices; with stage=N only that stage",
        OBJECT,
    )
    .query(&[("stage", "Text")])
    .changes(Subject::Hub, "Ended a stage of the rollout {} early"),
    Operation::new("POST", &["rollouts/{}/rollback"], "roll_back", WRITER, |call| {
        Box::pin(control(call, RollBack))
    })
    .role(Role::Operator)
    .doc("Take the values of a rollout back from all twins", OBJECT)
    .changes(Subject::Hub, "Rolled back the rollout {}"),
    Operation::new(
        "GET",
        &["twins/{}/rollouts", "twins/{}/modules/{}/rollouts"],
        "get_twin_rollouts",
        Policy(SERVICE, Resource::Twin),
        |call| Box::pin(of_twin(call)),
    )
    .role(Role::Operator)
    .doc("Get the desired properties of a twin that rollouts control", OBJECT),
];

async fn list(call: Call<'_>) -> Result<Reply, HttpError> {
    let router = &call.context.router;
    let all = router.call(ListConfigurations {}).await?;
    if parameter(call.head, "count").is_some_and(|count| count == "false") {
        return typed_reply(&Vec::from_iter(all.iter().map(|rollout| rollout.rollout_view(None))));
    }
    typed_reply(&try_join_all(all.into_iter().map(|rollout| add_count(router, rollout))).await?)
}

async fn get(call: Call<'_>) -> Result<Reply, HttpError> {
    let router = &call.context.router;
    let rollout = router.call(GetConfiguration { id: ConfigurationId::new(call.id())? }).await?;
    typed_reply(&add_count(router, rollout).await?)
}

async fn control(call: Call<'_>, action: RolloutAction) -> Result<Reply, HttpError> {
    let router = &call.context.router;
    router.cluster_version().require(ClusterVersion::V0_2, "controlling a rollout")?;
    let stage = parameter(call.head, "stage").map(|text| text.parse()).transpose();
    let stage = stage.map_err(|_| HubError::InvalidArgument("stage must be a number".into()))?;
    let rollout =
        router.call(ControlRollout { id: ConfigurationId::new(call.id())?, action, stage }).await?;
    typed_reply(&rollout.rollout_view(None))
}

async fn add_count(router: &Router, rollout: Configuration) -> Result<RolloutView, HubError> {
    if router.cluster_version() < ClusterVersion::V0_2 {
        return Ok(rollout.rollout_view(None));
    }
    Ok(rollout.rollout_view(router.call(CountRollout { id: rollout.id.clone() }).await?.0))
}

async fn of_twin(call: Call<'_>) -> Result<Reply, HttpError> {
    let assigned =
        call.context.router.call(GetTwin { identity: call.identity()? }).await?.twin.assigned;
    let owned = assigned.0.iter().flat_map(|(id, assignment)| {
        assignment.owned.iter().map(|path| (path.to_string(), id.to_string()))
    });
    typed_reply(&ControlledProperties { properties: owned.collect() })
}
