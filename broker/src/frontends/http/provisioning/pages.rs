//! The pages of queries for enrollments and registrations.

use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue};
use ironhub_domain::HubError;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::provisioning::service_api::check_query;

use crate::frontends::http::body::{self, JSON_BODY_BYTES_MAX};
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::list_position::ListPosition;
use crate::frontends::http::operation::Call;
use crate::frontends::http::service::request::json_text;

const CONTINUATION: HeaderName = HeaderName::from_static("x-ms-continuation");
const ITEM_TYPE: HeaderName = HeaderName::from_static("x-ms-item-type");

const ITEMS_DEFAULT: usize = 100;
const ITEMS_MAX: usize = 1000;

/// A page ends after the partition with which it has reached this size.
const BYTES_MAX: usize = 1024 * 1024;

/// The part of a partition that a page needs.
pub(super) struct Slice {
    pub(super) partition: PartitionId,
    pub(super) after: Option<String>,
    pub(super) max: usize,
}

/// Answers a query with the items of one partition after the other. `read` returns items as text, which needs
/// far less memory than parsed JSON, and the key after which more follow. The C# SDK requires `item_type`.
pub(super) async fn answer<F>(
    call: Call<'_>,
    item_type: &'static str,
    is_partitioned: bool,
    read: impl Fn(Slice) -> F,
) -> Result<Reply, HttpError>
where
    F: Future<Output = Result<(Vec<String>, Option<String>), HubError>>,
{
    check_query(&body::read(call.body, JSON_BODY_BYTES_MAX).await?)?;
    let max = read_size(&call.head.headers)?;
    let router = &call.context.router;
    let token = call.head.headers.get(CONTINUATION).filter(|token| !token.is_empty());
    let token = token.map(|token| token.to_str().unwrap_or_default());
    let (items, next) = router
        .repeat_after_split(|| async {
            let mut at = ListPosition::parse(token, is_partitioned, router)?;
            let mut items: Vec<String> = Vec::new();
            while at.has_more()
                && items.len() < max
                && items.iter().map(String::len).sum::<usize>() < BYTES_MAX
            {
                let (found, last) = read(Slice {
                    partition: at.partition,
                    after: at.after.take(),
                    max: max - items.len(),
                })
                .await?;
                items.extend(found);
                at.advance(last);
            }
            Ok((items, at.to_token()))
        })
        .await?;
    let mut reply = json_text(format!("[{}]", items.join(",")));
    reply.headers_mut().insert(ITEM_TYPE, HeaderValue::from_static(item_type));
    // With an empty header, the C# SDK would start again.
    if let Some(Ok(token)) = next.map(|token| token.parse()) {
        reply.headers_mut().insert(CONTINUATION, token);
    }
    Ok(reply)
}

/// Some SDKs send 0 or -1 for the default.
fn read_size(headers: &HeaderMap) -> Result<usize, HubError> {
    let Some(value) = headers.get("x-ms-max-item-count") else { return Ok(ITEMS_DEFAULT) };
    match value.to_str().ok().and_then(|text| text.parse::<i64>().ok()) {
        Some(..=0) => Ok(ITEMS_DEFAULT),
        Some(size) => Ok(usize::try_from(size).map_or(ITEMS_MAX, |size| size.min(ITEMS_MAX))),
        None => Err(HubError::InvalidArgument("x-ms-max-item-count must be an integer".into())),
    }
}
