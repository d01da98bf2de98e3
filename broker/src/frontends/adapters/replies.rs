//! Responses to the requests of a device.

use std::future::poll_fn;

use futures_channel::mpsc::UnboundedReceiver;
use futures_util::StreamExt;
use ironhub_gateway_proto::v1::response;

use super::device::Queued;
use super::errors::Refusal;
use super::outbox::{Answer, Outbox};
use super::weight::Weight;
use crate::device_log::Event;
use crate::frontends::session::poll_reply;
use crate::router::request::Pending;

/// The event in the device log if a request is refused.
pub(super) fn refusal_event(is_telemetry: bool) -> Event {
    if is_telemetry { Event::MessageRefused } else { Event::RequestRefused }
}

/// The ids of requests that get the same response. Their share of the limits ends when the response is on its way.
pub(super) type Replies = Vec<(u64, Option<Weight>)>;

pub(super) async fn respond(
    name: &str,
    outbox: &Outbox,
    event: Event,
    replies: Replies,
    answer: Answer,
) {
    match answer {
        Ok(None) => outbox.confirm(name, replies.iter().map(|(id, _)| *id).collect()).await,
        answer => {
            for (id, _) in &replies {
                outbox.respond_as(event, name, *id, answer.clone()).await;
            }
        }
    }
}

/// Refuses all requests of a device that could not be attached.
pub(super) async fn refuse(
    name: &str,
    outbox: &Outbox,
    mut requests: UnboundedReceiver<Box<Queued>>,
) {
    requests.close();
    while let Some(queued) = requests.next().await {
        let refusal = Refusal::NotAttached(name.to_owned());
        outbox.respond_without_record(name, queued.id, Err(refusal)).await;
    }
}

pub(super) async fn answer<T>(
    mut pending: Pending<T>,
    result: impl FnOnce(T) -> Option<response::Result>,
) -> Answer {
    Ok(result(poll_fn(|cx| poll_reply(&mut pending, cx)).await?))
}
