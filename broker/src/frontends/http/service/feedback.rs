//! `/messages/serviceBound/feedback`: feedback for cloud-to-device messages, in locked batches (service-protocols.md
//! 2.3, 3.5). AMQP receivers read from the same queue.

use hyper::header::{CONTENT_TYPE, HeaderValue};
use ironhub_api::requests::notices::{SettleNotices, TakeNotices};
use ironhub_api::views::NoticeBatch;
use ironhub_domain::HubError;
use ironhub_domain::c2d::{LockToken, Settlement};
use ironhub_domain::notice::{FEEDBACK_TYPE, Notice, NoticeKind};
use serde_json::Value;

use super::request::{json_reply, no_content, with_etag};
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Access, Call, DONE, List, Nothing, Operation, Path, SERVICE,
};

/// The credentials that all operations here need.
const ACCESS: Access = Access::Policy(SERVICE, Path("messages/servicebound/feedback"));

/// The operations on feedback.
pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new(
        "GET",
        &["messages/serviceBound/feedback"],
        "receive_feedback",
        ACCESS,
        |call| Box::pin(receive(call)),
    )
    .doc("Receive the next feedback", &[(200, List("Object")), (204, Nothing)]),
    Operation::new(
        "DELETE",
        &["messages/serviceBound/feedback/{}"],
        "complete_feedback",
        ACCESS,
        |call| Box::pin(settle(Settlement::Complete, call)),
    )
    .doc("Complete feedback", DONE),
    Operation::new(
        "POST",
        &["messages/serviceBound/feedback/{}/abandon"],
        "abandon_feedback",
        ACCESS,
        |call| Box::pin(settle(Settlement::Abandon, call)),
    )
    .doc("Abandon feedback", DONE),
];

/// `GET …/feedback`: locks and returns the next batch, with the lock token as `ETag`, or 204 if there is no feedback.
async fn receive(call: Call<'_>) -> Result<Reply, HttpError> {
    let batch = call.context.router.call(TakeNotices { kind: NoticeKind::Feedback }).await?;
    Ok(batch.map_or_else(no_content, |batch| batch_reply(&batch)))
}

/// `DELETE …/feedback/{lock}` completes or rejects a batch, which deletes it in both cases. `POST …/feedback/{lock}/abandon`
/// makes the batch available to other receivers.
async fn settle(how: Settlement, call: Call<'_>) -> Result<Reply, HttpError> {
    // An invalid token is treated like an expired one.
    let lock = LockToken::parse(call.id().trim_matches('"')).ok_or(HubError::LockLost)?;
    let settle = SettleNotices { kind: NoticeKind::Feedback, lock, settlement: how };
    call.context.router.call(settle).await?;
    Ok(no_content())
}

fn batch_reply(batch: &NoticeBatch) -> Reply {
    let mut reply = json_reply(&Value::Array(batch.notices.iter().map(Notice::json).collect()));
    reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(FEEDBACK_TYPE));
    with_etag(reply, &batch.lock.to_string())
}
