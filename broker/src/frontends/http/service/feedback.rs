//! `/messages/serviceBound/feedback`: feedback for cloud-to-device messages, in locked batches (service-protocols.md
//! 2.3, 3.5). AMQP receivers read from the same queue.

use hyper::header::{CONTENT_TYPE, ETAG, HeaderValue};
use ironhub_api::requests::notices::{SettleNotices, TakeNotices};
use ironhub_api::views::NoticeBatch;
use ironhub_domain::HubError;
use ironhub_domain::c2d::{LockToken, Settlement};
use ironhub_domain::notice::{FEEDBACK_TYPE, Notice, NoticeKind};
use serde_json::Value;

use super::request::{json_reply, no_content};
use crate::frontends::http::HttpContext;
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{Access, DONE, List, Nothing, Operation, Path, SERVICE};

/// The credentials that all operations here need.
const ACCESS: Access = Access::Policy(SERVICE, Path("messages/servicebound/feedback"));

/// The operations on feedback.
pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new(
        "GET",
        &["messages/serviceBound/feedback"],
        "receive_feedback",
        ACCESS,
        |call| Box::pin(receive(call.context)),
    )
    .doc("Receive the next feedback", &[(200, List("Object")), (204, Nothing)]),
    Operation::new(
        "DELETE",
        &["messages/serviceBound/feedback/{}"],
        "complete_feedback",
        ACCESS,
        |call| Box::pin(complete(call.id(), call.context)),
    )
    .doc("Complete feedback", DONE),
    Operation::new(
        "POST",
        &["messages/serviceBound/feedback/{}/abandon"],
        "abandon_feedback",
        ACCESS,
        |call| Box::pin(abandon(call.id(), call.context)),
    )
    .doc("Abandon feedback", DONE),
];

/// `GET …/feedback`: locks and returns the next batch, with the lock token as `ETag`, or 204 if there is no feedback.
async fn receive(context: &HttpContext) -> Result<Reply, HttpError> {
    let batch = context.router.call(TakeNotices { kind: NoticeKind::Feedback }).await?;
    Ok(batch.map_or_else(no_content, |batch| batch_reply(&batch)))
}

/// `DELETE …/feedback/{lock}`: completes or rejects a batch, which deletes it in both cases.
async fn complete(lock: &str, context: &HttpContext) -> Result<Reply, HttpError> {
    settle(lock, Settlement::Complete, context).await
}

/// `POST …/feedback/{lock}/abandon`: makes the batch available to other receivers.
async fn abandon(lock: &str, context: &HttpContext) -> Result<Reply, HttpError> {
    settle(lock, Settlement::Abandon, context).await
}

async fn settle(lock: &str, how: Settlement, context: &HttpContext) -> Result<Reply, HttpError> {
    // An invalid token is treated like an expired one.
    let lock = LockToken::parse(lock.trim_matches('"')).ok_or(HubError::LockLost)?;
    let settle = SettleNotices { kind: NoticeKind::Feedback, lock, settlement: how };
    context.router.call(settle).await?;
    Ok(no_content())
}

fn batch_reply(batch: &NoticeBatch) -> Reply {
    let mut reply = json_reply(&Value::Array(batch.notices.iter().map(Notice::json).collect()));
    let headers = reply.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(FEEDBACK_TYPE));
    if let Ok(etag) = HeaderValue::from_str(&format!("\"{}\"", batch.lock)) {
        headers.insert(ETAG, etag);
    }
    reply
}
