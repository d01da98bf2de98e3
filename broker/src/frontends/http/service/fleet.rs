//! The devices that have trouble or send most (docs/features/fleet.md) [choice: Azure IoT Hub has nothing like it].

use ironhub_api::replies::fleet::SenderList;
use ironhub_api::requests::fleet::{RankSenders, SummarizeTroubles};
use ironhub_domain::console::Role;

use super::devices::top;
use super::inspection::read;
use super::request::typed_reply;
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{Access, Call, OBJECT, Operation, Path, Policy, READ};

/// Default and maximum number of senders in a response.
const SENDERS_MAX: usize = 100;

const ACCESS: Access = Policy(READ, Path("statistics"));

pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("GET", &["statistics/troubles"], "count_troubles", ACCESS, |call| Box::pin(troubles(call)))
        .role(Role::Viewer)
        .doc("Count the refused and the failing devices by cause", OBJECT)
        .query(&[("top", "Top")]),
    Operation::new("GET", &["statistics/senders"], "list_senders", ACCESS, |call| Box::pin(senders(call)))
        .role(Role::Viewer)
        .doc("List the devices that have sent most messages in the last minute, or with by=bytes most bytes", OBJECT)
        .query(&[("by", "Text"), ("top", "Top")]),
];

async fn troubles(call: Call<'_>) -> Result<Reply, HttpError> {
    let names_max = top(call.head.uri.query().unwrap_or_default())?;
    typed_reply(&call.context.router.call(SummarizeTroubles { names_max }).await?.0)
}

async fn senders(call: Call<'_>) -> Result<Reply, HttpError> {
    let max = top(call.head.uri.query().unwrap_or_default())?.min(SENDERS_MAX);
    let by_bytes = read(&call, "by", "messages or bytes", |by| {
        ["messages", "bytes"].contains(&by).then_some(by == "bytes")
    })?;
    let senders =
        call.context.router.call(RankSenders { by_bytes: by_bytes == Some(true), max }).await?.0;
    let limit = call.context.settings.load().device_rate;
    typed_reply(&SenderList {
        max_messages_per_minute: (limit.messages > 0).then_some(limit.messages),
        max_bytes_per_minute: (limit.bytes > 0).then_some(limit.bytes),
        senders,
    })
}
