//! `POST /devices/query` and `/statistics`: queries and device counts (service-protocols.md 2.7, 2.12).

use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue};
use ironhub_api::requests::registry::{CountRegistry, RunQuery, RunSortedQuery};
use ironhub_api::views::{QueryPage, QueryRow};
use ironhub_domain::HubError;
use ironhub_domain::console::Role;
use ironhub_domain::json::TextFields;
use ironhub_domain::query::SortedPage;
use ironhub_domain::version::ClusterVersion;
use serde_json::{Value, json};

use super::request::{json_reply, json_text, parameter};
use super::twin_json;
use crate::frontends::http::body::{self, BodyError, JSON_BODY_BYTES_MAX};
use crate::frontends::http::client_watch::Client;
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Call, Json, List, OBJECT, Operation, Path, Policy, READ, SERVICE,
};
use crate::router::Router;

/// Requested page size.
const PAGE_SIZE: HeaderName = HeaderName::from_static("x-ms-max-item-count");
/// Continuation token, in requests and responses.
pub(super) const CONTINUATION: HeaderName = HeaderName::from_static("x-ms-continuation");
/// Type of the rows in a response.
pub(super) const ITEM_TYPE: HeaderName = HeaderName::from_static("x-ms-item-type");

/// Default page size, as in Azure IoT Hub.
const PAGE_ROWS: usize = 100;
/// Maximum page size. Larger requests get this number of rows.
const PAGE_ROWS_MAX: usize = 1000;

/// Queries and device counts.
pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("POST", &["devices/query"], "query", Policy(SERVICE, Path("devices")), |call| {
        Box::pin(query(call))
    })
    .role(Role::Operator)
    .doc("Query devices, modules or jobs", &[(200, List("Anything"))])
    .body(Json("Query"))
    .query(&[("orderBy", "Text")])
    .ends_with_client(),
    Operation::new(
        "GET",
        &["statistics/devices"],
        "device_statistics",
        Policy(READ, Path("statistics/devices")),
        |call| Box::pin(devices(call)),
    )
    .role(Role::Viewer)
    .doc("Get the number of devices", OBJECT),
    Operation::new(
        "GET",
        &["statistics/service"],
        "service_statistics",
        Policy(SERVICE, Path("statistics/service")),
        |call| Box::pin(service(call)),
    )
    .doc("Get the number of connected devices", OBJECT),
];

/// `POST /devices/query`.
async fn query(call: Call<'_>) -> Result<Reply, HttpError> {
    let Call { sender, head, body, context, .. } = call;
    let rows_max = page_rows(&head.headers)?;
    let continuation = continuation(&head.headers)?;
    let text = text(&body::read(body, JSON_BODY_BYTES_MAX).await?)?;
    let continuation = continuation.map(str::to_owned);
    // Each policy has its own share of the time for queries.
    let policy = sender.policy().to_owned();
    let page = run(
        &context.router,
        RunQuery { policy, text, rows_max, continuation },
        parameter(head, "orderBy"),
    );
    let Some(client) = head.extensions.get::<Client>() else { return Ok(reply(page.await?)) };
    // Scans can take long, so they end if the client disconnects.
    tokio::select! {
        page = page => Ok(reply(page?)),
        () = client.wait_for_disconnect() => Err(BodyError::Broken.into()),
    }
}

/// `order` is a column, after a minus for the descending order [choice: Azure IoT Hub cannot sort. The language stays the same, so each
/// query also works there].
async fn run(
    router: &Router,
    query: RunQuery,
    order: Option<String>,
) -> Result<QueryPage, HubError> {
    let Some(order) = order else { return router.call(query).await };
    router.cluster_version().require(ClusterVersion::V0_2, "orderBy")?;
    let RunQuery { policy, text, rows_max, continuation } = query;
    let start = hex::decode(continuation.unwrap_or_default())
        .map_err(|_| HubError::InvalidArgument("invalid continuation token".into()))?;
    let column = order.strip_prefix('-').unwrap_or(&order).to_owned();
    let page =
        SortedPage { column, is_descending: order.starts_with('-'), start: start.into(), rows_max };
    let sorted = router.call(RunSortedQuery { policy, text, page }).await?;
    Ok(QueryPage {
        item_type: "Raw".into(),
        rows: sorted.rows.into_values().map(QueryRow::Columns).collect(),
        continuation: sorted.end.map(hex::encode),
    })
}

/// `GET /statistics/devices`.
async fn devices(call: Call<'_>) -> Result<Reply, HttpError> {
    let counts = call.context.router.call(CountRegistry {}).await?;
    Ok(json_reply(&json!({
        "totalDeviceCount": counts.devices,
        "enabledDeviceCount": counts.devices.saturating_sub(counts.disabled),
        "disabledDeviceCount": counts.disabled,
    })))
}

/// `GET /statistics/service`.
async fn service(call: Call<'_>) -> Result<Reply, HttpError> {
    let counts = call.context.router.call(CountRegistry {}).await?;
    Ok(json_reply(&json!({"connectedDeviceCount": counts.connected})))
}

/// The page size. Values out of range are adjusted: clients send -1 or an empty value for the default.
pub(super) fn page_rows(headers: &HeaderMap) -> Result<usize, HubError> {
    let Some(value) = headers.get(PAGE_SIZE) else { return Ok(PAGE_ROWS) };
    let text = value.to_str().unwrap_or("?").trim();
    if text.is_empty() {
        return Ok(PAGE_ROWS);
    }
    match text.parse::<i128>() {
        Ok(..=0) => Ok(PAGE_ROWS),
        Ok(rows) => Ok(usize::try_from(rows).unwrap_or(PAGE_ROWS_MAX).min(PAGE_ROWS_MAX)),
        Err(_) => Err(HubError::InvalidArgument(format!(
            "{PAGE_SIZE} must be an integer from 1 to {PAGE_ROWS_MAX}"
        ))),
    }
}

/// The continuation token. An empty one is ignored.
pub(super) fn continuation(headers: &HeaderMap) -> Result<Option<&str>, HubError> {
    let Some(value) = headers.get(CONTINUATION) else { return Ok(None) };
    let text = value
        .to_str()
        .map_err(|_| HubError::InvalidArgument(format!("{CONTINUATION} must be ASCII")))?;
    Ok(Some(text.trim()).filter(|text| !text.is_empty()))
}

fn text(body: &[u8]) -> Result<String, HttpError> {
    let fields = TextFields::parse(body)
        .map_err(|error| HttpError::Json(format!("{error}; send {{\"query\":\"...\"}}")))?;
    Ok(fields.required_text("query")?)
}

pub(super) fn reply(page: QueryPage) -> Reply {
    let mut text = String::from("[");
    for row in page.rows {
        if text.len() > 1 {
            text.push(',');
        }
        let row = match row {
            QueryRow::Twin(view) => twin_json::write(&view),
            QueryRow::Job(row) => row.json(),
            QueryRow::Columns(columns) => Value::Object(columns),
        };
        text.push_str(&row.to_string());
    }
    text.push(']');
    let mut reply = json_text(text);
    let headers = reply.headers_mut();
    headers.extend(HeaderValue::from_str(&page.item_type).ok().map(|name| (ITEM_TYPE, name)));
    if let Some(token) = page.continuation.and_then(|token| HeaderValue::try_from(token).ok()) {
        headers.insert(CONTINUATION, token);
    }
    reply
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_size_has_a_default_and_a_maximum() {
        for (header, expected) in [
            (None, Some(100)),
            (Some("1"), Some(1)),
            (Some(" 20 "), Some(20)),
            (Some("1001"), Some(1000)),
            (Some("18446744073709551615"), Some(1000)),
            (Some("0"), Some(100)),
            (Some("-1"), Some(100)),
            (Some(""), Some(100)),
            (Some("ten"), None),
        ] {
            let mut headers = HeaderMap::new();
            headers.extend(header.map(|text| (PAGE_SIZE, HeaderValue::from_static(text))));
            assert_eq!(page_rows(&headers).ok(), expected, "{header:?}");
        }
    }

    #[test]
    fn the_body_must_contain_a_query() {
        let check =
            |body: &str, expected: Result<&str, &str>| match (text(body.as_bytes()), expected) {
                (Ok(found), Ok(expected)) => assert_eq!(found, expected),
                (Err(error), Err(expected)) => {
                    assert!(error.to_string().contains(expected), "{body}: {error}");
                }
                (found, _) => panic!("{body}: {found:?}"),
            };
        check(r#"{"query":"SELECT 1","other":2}"#, Ok("SELECT 1"));
        check(r#"{"Query":"SELECT 1"}"#, Ok("SELECT 1"));
        check("{}", Err("query is required"));
        check("[]", Err("the body must be a JSON object"));
        check(r#"{"query":null}"#, Err("query is required"));
        check(r#"{"query":7}"#, Err("query must be a string"));
        check(r#"{"query":"#, Err("EOF"));
        check("", Err("EOF"));
    }
}
