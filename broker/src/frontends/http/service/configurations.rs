//! `/configurations`, `/configurations/{id}` and `/devices/{id}/applyConfigurationContent` (service-protocols.md 2.11).
//!
//! PUT creates a configuration, or updates it with `If-Match`.

use ironhub_api::requests::configurations::{
    ApplyContent, CountConfiguration, DeleteConfiguration, GetConfiguration, ListConfigurations,
    PutConfiguration,
};
use ironhub_domain::configuration::{
    Configuration, ConfigurationId, ConfigurationRequest, DirectContent, MetricResults, TestQueries,
};
use ironhub_domain::console::Role;
use ironhub_domain::ids::DeviceId;
use ironhub_domain::limits::CONFIGURATION_JSON_BYTES_MAX;
use ironhub_domain::version::ClusterVersion;

use super::devices::top;
use super::request::{if_match, json_reply, no_content, read_json, with_etag};
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Access, Call, DONE, Device, Json, List, OBJECT, Operation, Path, Policy, READ, Resource,
    Subject, WRITE,
};
use crate::frontends::http::{audit, body};

pub(super) const READER: Access = Policy(READ, Path("configurations"));
pub(super) const WRITER: Access = Policy(WRITE, Resource::Configuration);

/// The operations on configurations.
pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("GET", &["configurations"], "list_configurations", READER, |call| {
        Box::pin(list(call))
    })
    .role(Role::Operator)
    .doc("List configurations", &[(200, List("Object"))])
    .query(&[("top", "Top")]),
    Operation::new(
        "POST",
        &["configurations/testQueries"],
        "test_configuration_queries",
        READER,
        |call| Box::pin(test(call)),
    )
    .doc("Test a target condition and metrics", OBJECT)
    .body(Json("Object")),
    Operation::new(
        "GET",
        &["configurations/{}"],
        "get_configuration",
        Policy(READ, Resource::Configuration),
        |call| Box::pin(get(call)),
    )
    .role(Role::Operator)
    .doc("Get a configuration", OBJECT),
    Operation::new(
        "PUT",
        &["configurations/{}", "rollouts/{}"],
        "put_configuration",
        WRITER,
        |call| Box::pin(put(call)),
    )
    .role(Role::Operator)
    .doc("Create or update a rollout, which Azure IoT Hub calls a configuration", OBJECT)
    .body(Json("Rollout"))
    .conditional()
    .errors(&[409])
    .changes(Subject::Hub, "Saved the rollout {}"),
    Operation::new(
        "DELETE",
        &["configurations/{}", "rollouts/{}"],
        "delete_configuration",
        WRITER,
        |call| Box::pin(delete(call)),
    )
    .role(Role::Operator)
    .doc("Delete a rollout", DONE)
    .conditional()
    .changes(Subject::Hub, "Deleted the rollout {}"),
    Operation::new(
        "POST",
        &["devices/{}/applyConfigurationContent"],
        "apply_configuration_content",
        Policy(WRITE, Device("")),
        |call| Box::pin(apply(call)),
    )
    .doc("Apply configuration content to one device", DONE)
    .body(Json("Object"))
    .changes(Subject::Device, "Applied a deployment to {}"),
];

/// `GET /configurations?top=N`: returns the first N configurations by id with their metrics, or all without N.
async fn list(call: Call<'_>) -> Result<Reply, HttpError> {
    let top = top(call.head.uri.query().unwrap_or_default())?;
    let hub = &call.context.router;
    let mut all = hub.call(ListConfigurations {}).await?;
    all.truncate(top);
    let counts = all.iter().cloned();
    let counts = counts.map(|configuration| hub.call(CountConfiguration { configuration }));
    let results = futures_util::future::try_join_all(counts).await?;
    let list = all.iter().zip(&results).map(|(one, results)| one.json(results));
    Ok(json_reply(&list.collect()))
}

/// `GET /configurations/{id}`.
async fn get(call: Call<'_>) -> Result<Reply, HttpError> {
    let id = ConfigurationId::new(call.id())?;
    let hub = &call.context.router;
    let configuration = hub.call(GetConfiguration { id }).await?;
    let results = hub.call(CountConfiguration { configuration: configuration.clone() }).await?;
    Ok(reply(&configuration, &results))
}

/// `PUT /configurations/{id}`. The response has no metrics yet.
async fn put(call: Call<'_>) -> Result<Reply, HttpError> {
    let id = ConfigurationId::new(call.id())?;
    let condition = if_match(&call.head.headers)?;
    let (text, _held) = read_json(call.body, CONFIGURATION_JSON_BYTES_MAX, call.context).await?;
    let request = ConfigurationRequest::parse(id, &text)?;
    // An older leader would ignore the plan, and update all devices at once.
    if request.plan.is_some() {
        call.context
            .router
            .cluster_version()
            .require(ClusterVersion::V0_2, "a rollout with a plan")?;
    }
    let configuration =
        call.context.router.call(PutConfiguration { request, if_match: condition }).await?;
    let sentence = if configuration.etag_counter == 1 {
        "Created the rollout {}"
    } else {
        "Changed the rollout {}"
    };
    Ok(audit::describe(sentence, reply(&configuration, &MetricResults::default())))
}

/// `DELETE /configurations/{id}`.
async fn delete(call: Call<'_>) -> Result<Reply, HttpError> {
    let id = ConfigurationId::new(call.id())?;
    let condition = if_match(&call.head.headers)?;
    call.context.router.call(DeleteConfiguration { id, if_match: condition }).await?;
    Ok(no_content())
}

/// `POST /configurations/testQueries`: returns the errors of a target condition and metrics.
async fn test(call: Call<'_>) -> Result<Reply, HttpError> {
    let text = body::read(call.body, CONFIGURATION_JSON_BYTES_MAX).await?;
    let trial = TestQueries::parse(&text)?;
    Ok(json_reply(&trial.run()))
}

/// `POST /devices/{id}/applyConfigurationContent`.
async fn apply(call: Call<'_>) -> Result<Reply, HttpError> {
    let id = DeviceId::new(call.id()).map_err(ironhub_domain::HubError::from)?;
    let (text, _held) = read_json(call.body, CONFIGURATION_JSON_BYTES_MAX, call.context).await?;
    let content = DirectContent::parse(&text)?;
    call.context.router.call(ApplyContent { device: id, content }).await?;
    Ok(no_content())
}

fn reply(configuration: &Configuration, results: &MetricResults) -> Reply {
    with_etag(json_reply(&configuration.json(results)), &configuration.etag())
}
