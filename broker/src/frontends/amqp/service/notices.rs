//! Links that receive feedback or file notifications (service-protocols.md 3.5, 3.6).

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use ironhub_api::requests::notices::{ReleaseNotices, SettleNotices, TakeNotices};
use ironhub_api::views::NoticeBatch;
use ironhub_domain::HubError;
use ironhub_domain::c2d::{LockToken, Settlement};
use ironhub_domain::notice::{FEEDBACK_TYPE, FILE_UPLOAD_TYPE, Notice, NoticeKind};
use ironhub_wire::amqp::limits::OUTPUT_BYTES_HIGH;
use ironhub_wire::amqp::message::MessageBuilder;
use ironhub_wire::amqp::performative::SenderSettleMode;
use ironhub_wire::amqp::{
    Attach, Connection, DeliveryState, LinkId, MessageId, Properties, Symbol, Text,
};
use serde_json::Value;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::frontends::amqp::{errors, long};
use crate::router::Router;

/// Interval for polling if the link has credit.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Unsettled deliveries of a link. The locks of older ones have expired.
const UNSETTLED_MAX: usize = 1024;

struct NoticeLink {
    link: LinkId,
    kind: NoticeKind,
    /// The client requested pre-settled messages, so they are complete as soon as they are sent.
    settled: bool,
    unsettled: VecDeque<(u32, LockToken)>,
    /// The next batch, if it was requested from the hub.
    requested: Option<oneshot::Receiver<Option<NoticeBatch>>>,
    /// The client wants the available notifications, and then the remaining credit back.
    draining: bool,
}

/// A notification that is being settled.
struct PendingSettlement {
    link: LinkId,
    /// `None` if the client has already settled the delivery.
    delivery: Option<u32>,
    result: oneshot::Receiver<Result<(), HubError>>,
}

/// The notification links of a connection.
#[derive(Default)]
pub(super) struct NoticeLinks {
    links: Vec<NoticeLink>,
    settlements: VecDeque<PendingSettlement>,
    next_poll: Option<Instant>,
}

impl NoticeLinks {
    pub(super) fn len(&self) -> usize {
        self.links.len()
    }

    pub(super) fn kinds(&self) -> impl Iterator<Item = (LinkId, NoticeKind)> {
        self.links.iter().map(|link| (link.link, link.kind))
    }

    pub(super) fn open(&mut self, link: LinkId, attach: &Attach, kind: NoticeKind) {
        let settled = attach.snd_settle_mode == Some(SenderSettleMode::Settled);
        let unsettled = VecDeque::new();
        let requested = None;
        let draining = false;
        self.links.push(NoticeLink { link, kind, settled, unsettled, requested, draining });
        self.next_poll = None;
    }

    pub(super) fn on_disposition(
        &mut self,
        link: LinkId,
        (delivery, settled): (u32, bool),
        state: Option<&DeliveryState>,
        router: &Router,
    ) -> bool {
        let Some(notices) = self.links.iter_mut().find(|notices| notices.link == link) else {
            return false;
        };
        // One SDK settles each message twice; the second time has no effect.
        let Some(at) = notices.unsettled.iter().position(|(number, _)| *number == delivery) else {
            return true;
        };
        let Some((_, lock)) = notices.unsettled.remove(at) else { return true };
        let result = settle(router, notices.kind, lock, settlement(state));
        let delivery = (!settled).then_some(delivery);
        self.settlements.push_back(PendingSettlement { link, delivery, result });
        true
    }

    /// Sends notifications immediately. With `drain`, the remaining credit is returned afterwards.
    pub(super) fn on_sendable(&mut self, link: LinkId, drain: bool) -> bool {
        let Some(notices) = self.links.iter_mut().find(|notices| notices.link == link) else {
            return false;
        };
        notices.draining |= drain;
        self.next_poll = None;
        true
    }

    pub(super) fn on_detached(&mut self, link: LinkId, router: &Router) {
        if let Some(at) = self.links.iter().position(|notices| notices.link == link) {
            release_all(&self.links.remove(at), router);
        }
    }

    pub(super) fn clear(&mut self, router: &Router) {
        self.links.drain(..).for_each(|notices| release_all(&notices, router));
    }

    /// Confirms the settlements that clients wait for.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>, connection: &mut Connection) -> bool {
        let before = self.settlements.len();
        self.settlements.retain_mut(|settlement| {
            let Poll::Ready(answer) = Pin::new(&mut settlement.result).poll(cx) else {
                return true;
            };
            let state = match answer.unwrap_or(Err(HubError::ShuttingDown)) {
                // .NET treats all other states as a failure, even the state that it sent itself.
                Ok(()) => DeliveryState::Accepted,
                Err(error) => DeliveryState::rejection(errors::error(&error)),
            };
            if let Some(delivery) = settlement.delivery {
                connection.settle_outgoing(settlement.link, delivery, Some(state));
            }
            false
        });
        before != self.settlements.len()
    }

    /// Requests notifications as far as credit and output buffer allow, and sends those that have arrived. Returns true
    /// if there was any.
    pub(super) fn send(
        &mut self,
        cx: &mut Context<'_>,
        connection: &mut Connection,
        router: &Router,
    ) -> bool {
        let is_due = self.next_poll.is_none_or(|at| at <= Instant::now());
        let mut sent = false;
        for notices in &mut self.links {
            sent |= notices.work(is_due, cx, connection, router);
        }
        if is_due {
            self.next_poll = Some(Instant::now() + LOOK_EVERY);
        }
        sent
    }

    /// When to poll again; `None` without links.
    pub(super) fn due(&self) -> Option<Instant> {
        self.next_poll.filter(|_| !self.links.is_empty())
    }
}

impl NoticeLink {
    fn work(
        &mut self,
        mut request_more: bool,
        cx: &mut Context<'_>,
        connection: &mut Connection,
        router: &Router,
    ) -> bool {
        let mut sent = false;
        loop {
            let has_room =
                connection.can_send(self.link) && connection.output_len() < OUTPUT_BYTES_HIGH;
            match &mut self.requested {
                None if has_room && request_more => self.requested = Some(take(router, self.kind)),
                None => break,
                Some(requested) => {
                    let Poll::Ready(batch) = Pin::new(requested).poll(cx) else { return sent };
                    self.requested = None;
                    let batch = batch.ok().flatten();
                    request_more = batch.is_some();
                    sent |= batch.is_some_and(|batch| self.send(&batch, connection, router));
                }
            }
        }
        if std::mem::take(&mut self.draining) {
            connection.finish_drain(self.link);
        }
        sent
    }

    fn send(&mut self, batch: &NoticeBatch, connection: &mut Connection, router: &Router) -> bool {
        // The delivery tag must have 16 bytes, because one SDK parses it as the lock token.
        let tag = Bytes::copy_from_slice(&batch.lock.0);
        let message = render(batch, router.hub_host());
        match connection.send(self.link, tag, self.settled, message) {
            Ok(_) if self.settled => {
                drop(settle(router, self.kind, batch.lock, Settlement::Complete));
                true
            }
            Ok(number) => {
                if self.unsettled.len() >= UNSETTLED_MAX
                    && let Some((oldest, _)) = self.unsettled.pop_front()
                {
                    connection.settle_outgoing(self.link, oldest, None);
                }
                self.unsettled.push_back((number, batch.lock));
                true
            }
            Err(_) => {
                release(router, self.kind, batch.lock);
                false
            }
        }
    }
}

/// Releases unsettled notifications, so that another receiver gets them.
fn release_all(notices: &NoticeLink, router: &Router) {
    for (_, lock) in &notices.unsettled {
        release(router, notices.kind, *lock);
    }
}

/// Requests the next batch. If the link is detached in the meantime, the batch is released.
fn take(router: &Router, kind: NoticeKind) -> oneshot::Receiver<Option<NoticeBatch>> {
    let (answer, result) = oneshot::channel();
    let router = router.clone();
    actix_rt::spawn(async move {
        let batch = router.call(TakeNotices { kind }).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "failed to request notifications");
            None
        });
        if let Err(Some(batch)) = answer.send(batch) {
            release(&router, kind, batch.lock);
        }
    });
    result
}

fn release(router: &Router, kind: NoticeKind, lock: LockToken) {
    let router = router.clone();
    actix_rt::spawn(async move {
        if let Err(error) = router.call(ReleaseNotices { kind, lock }).await {
            tracing::debug!(%error, "failed to release notifications; their lock will expire");
        }
    });
}

fn settle(
    router: &Router,
    kind: NoticeKind,
    lock: LockToken,
    how: Settlement,
) -> oneshot::Receiver<Result<(), HubError>> {
    let (answer, result) = oneshot::channel();
    let router = router.clone();
    actix_rt::spawn(async move {
        // The receiver is dropped if the connection has closed.
        let _ = answer.send(router.call(SettleNotices { kind, lock, settlement: how }).await);
    });
    result
}

/// Accepted completes a notification, rejected deletes it, and all other states abandon it (service-protocols.md 3.5).
fn settlement(state: Option<&DeliveryState>) -> Settlement {
    match state {
        Some(DeliveryState::Accepted) => Settlement::Complete,
        Some(DeliveryState::Rejected(_)) => Settlement::Reject,
        Some(
            DeliveryState::Released
            | DeliveryState::Modified { .. }
            | DeliveryState::Received { .. }
            | DeliveryState::Other(_),
        )
        | None => Settlement::Abandon,
    }
}

fn render(batch: &NoticeBatch, hub_host: &str) -> Bytes {
    let feedback = matches!(batch.notices.first(), Some(Notice::Feedback { .. }));
    let (content_type, body) = if feedback {
        (FEEDBACK_TYPE, Value::Array(batch.notices.iter().map(Notice::json).collect()))
    } else {
        let one = batch.notices.first().map_or(Value::Null, Notice::json);
        (FILE_UPLOAD_TYPE, one)
    };
    let newest = batch.notices.iter().map(Notice::at).max().unwrap_or_default();
    let enqueued = long(newest.0);
    // The C# SDK requires a user id, so the name of the hub is used.
    let hub_name = hub_host.split('.').next().unwrap_or(hub_host);
    let properties = Properties {
        message_id: Some(MessageId::String(Text::from(batch.lock.to_string()))),
        user_id: Some(Bytes::copy_from_slice(hub_name.as_bytes())),
        content_type: Some(Symbol::lossy(content_type)),
        creation_time: Some(enqueued),
        ..Properties::default()
    };
    MessageBuilder::with_capacity(1024)
        .header(true, batch.delivery_count)
        .message_annotations(|map| {
            map.symbol("iothub-enqueuedtime").timestamp(enqueued);
            map.symbol("iothub-deliverycount")
                .ubyte(u8::try_from(batch.delivery_count).unwrap_or(u8::MAX));
            map.symbol("x-opt-lock-token").text(&batch.lock.to_string());
        })
        .properties(&properties)
        .data(body.to_string().as_bytes())
        .finish()
}
