//! `/configurations`, `/configurations/{id}` and `/devices/{id}/applyConfigurationContent` (service-protocols.md 2.11).
//!
//! PUT creates a configuration, or updates it with `If-Match`.

use http::request::Parts;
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

use super::devices::top;
use super::request::{if_match, json_reply, no_content, read_json};
use super::routing::with_etag;
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    DONE, Device, Json, List, OBJECT, Operation, Path, Policy, READ, RequestBody, Resource,
    Subject, WRITE,
};
use crate::frontends::http::{HttpContext, body};

/// The operations on configurations.
pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new(
        "GET",
        &["configurations"],
        "list_configurations",
        Policy(READ, Path("configurations")),
        |call| Box::pin(list(call.head, call.context)),
    )
    .role(Role::Operator)
    .doc("List configurations", &[(200, List("Object"))])
    .query(&[("top", "Top")]),
    Operation::new(
        "POST",
        &["configurations/testQueries"],
        "test_configuration_queries",
        Policy(READ, Path("configurations")),
        |call| Box::pin(test(call.body)),
    )
    .doc("Test a target condition and metrics", OBJECT)
    .body(Json("Object")),
    Operation::new(
        "GET",
        &["configurations/{}"],
        "get_configuration",
        Policy(READ, Resource::Configuration),
        |call| Box::pin(get(call.id(), call.context)),
    )
    .role(Role::Operator)
    .doc("Get a configuration", OBJECT),
    Operation::new(
        "PUT",
        &["configurations/{}"],
        "put_configuration",
        Policy(WRITE, Resource::Configuration),
        |call| Box::pin(put(call.id(), call.head, call.body, call.context)),
    )
    .role(Role::Operator)
    .doc("Create or update a configuration", OBJECT)
    .body(Json("Object"))
    .conditional()
    .errors(&[409])
    .changes(Subject::Hub),
    Operation::new(
        "DELETE",
        &["configurations/{}"],
        "delete_configuration",
        Policy(WRITE, Resource::Configuration),
        |call| Box::pin(delete(call.id(), call.head, call.context)),
    )
    .role(Role::Operator)
    .doc("Delete a configuration", DONE)
    .conditional()
    .changes(Subject::Hub),
    Operation::new(
        "POST",
        &["devices/{}/applyConfigurationContent"],
        "apply_configuration_content",
        Policy(WRITE, Device("")),
        |call| Box::pin(apply(call.id(), call.body, call.context)),
    )
    .doc("Apply configuration content to one device", DONE)
    .body(Json("Object"))
    .changes(Subject::Device),
];

/// `GET /configurations?top=N`: returns the first N configurations by id with their metrics, or all without N.
async fn list(head: &Parts, context: &HttpContext) -> Result<Reply, HttpError> {
    let top = top(head.uri.query().unwrap_or_default())?;
    let hub = &context.router;
    let mut all = hub.call(ListConfigurations {}).await?;
    all.truncate(top);
    let counts = all.iter().cloned();
    let counts = counts.map(|configuration| hub.call(CountConfiguration { configuration }));
    let results = futures_util::future::try_join_all(counts).await?;
    let list = all.iter().zip(&results).map(|(one, results)| one.json(results));
    Ok(json_reply(&list.collect()))
}

/// `GET /configurations/{id}`.
async fn get(id: &str, context: &HttpContext) -> Result<Reply, HttpError> {
    let id = ConfigurationId::new(id)?;
    let hub = &context.router;
    let configuration = hub.call(GetConfiguration { id }).await?;
    let results = hub.call(CountConfiguration { configuration: configuration.clone() }).await?;
    Ok(reply(&configuration, &results))
}

/// `PUT /configurations/{id}`. The response has no metrics yet.
async fn put(
    id: &str,
    head: &Parts,
    body: RequestBody<'_>,
    context: &HttpContext,
) -> Result<Reply, HttpError> {
    let id = ConfigurationId::new(id)?;
    let condition = if_match(&head.headers)?;
    let (text, _held) = read_json(body, CONFIGURATION_JSON_BYTES_MAX, context).await?;
    let request = ConfigurationRequest::parse(id, &text)?;
    let configuration =
        context.router.call(PutConfiguration { request, if_match: condition }).await?;
    Ok(reply(&configuration, &MetricResults::default()))
}

/// `DELETE /configurations/{id}`.
async fn delete(id: &str, head: &Parts, context: &HttpContext) -> Result<Reply, HttpError> {
    let id = ConfigurationId::new(id)?;
    let condition = if_match(&head.headers)?;
    context.router.call(DeleteConfiguration { id, if_match: condition }).await?;
    Ok(no_content())
}

/// `POST /configurations/testQueries`: returns the errors of a target condition and metrics.
async fn test(body: RequestBody<'_>) -> Result<Reply, HttpError> {
    let text = body::read(body, CONFIGURATION_JSON_BYTES_MAX).await?;
    let trial = TestQueries::parse(&text)?;
    Ok(json_reply(&trial.run()))
}

/// `POST /devices/{id}/applyConfigurationContent`.
async fn apply(id: &str, body: RequestBody<'_>, context: &HttpContext) -> Result<Reply, HttpError> {
    let id = DeviceId::new(id).map_err(ironhub_domain::HubError::from)?;
    let (text, _held) = read_json(body, CONFIGURATION_JSON_BYTES_MAX, context).await?;
    let content = DirectContent::parse(&text)?;
    context.router.call(ApplyContent { device: id, content }).await?;
    Ok(no_content())
}

fn reply(configuration: &Configuration, results: &MetricResults) -> Reply {
    with_etag(json_reply(&configuration.json(results)), &configuration.etag())
}
