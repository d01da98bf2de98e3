//! The events of a stream, on their way to the adapter.

use std::cell::Cell;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::Stream;
use ironhub_gateway_proto::v1::{Event, HubBatch, Response, event, response};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Notify, mpsc};
use tokio::time::timeout;
use tonic::Status;

use super::errors::Refusal;
use super::metrics;
use crate::device_log::{self, Client, Report, Standing, parse_identity};
use crate::net::admission::Held;
use crate::net::{Login, Peer};
use crate::router::Router;

/// Events that wait for the adapter. More wait in the tasks of their devices.
const EVENTS_MAX: usize = 64;
/// Size of a batch to which no more events are added. Clients accept 4 MB by default.
const BATCH_BYTES: usize = 256 * 1024;
/// Approximate size of a response without a result.
const RESPONSE_BYTES: usize = 32;
/// Time for which the adapter may read nothing while events wait.
const STALL_TIME_MAX: Duration = Duration::from_secs(30);

/// Events of one device.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "most of them are events")]
enum Outgoing {
    Event {
        event: Event,
        bytes: usize,
        /// Counts the event as memory of the connection.
        _held: Held,
    },
    /// Responses without a result.
    Done { device: String, ids: Vec<u64> },
}

/// Sends events to the adapter.
#[derive(Clone)]
pub(super) struct Outbox {
    events: mpsc::Sender<Outgoing>,
    stall: Rc<Stall>,
    login: Login,
    pub(super) client: Client,
    record_claim: Rc<dyn Fn(Report)>,
    last: Arc<OnceLock<Status>>,
}

#[derive(Default)]
struct Stall {
    began: Cell<bool>,
    noticed: Notify,
}

/// Writes a report of an adapter to the device log. The adapter has logged in, so it counts like the device.
pub(super) fn record(report: Report, router: &Router) {
    router.record_as(report, Standing::LoggedIn);
}

/// Creates the queue of a stream of this connection. `record_claim` writes to the device log.
pub(super) fn channel(
    peer: &Peer,
    record_claim: impl Fn(Report) + 'static,
) -> (Outbox, EventStream) {
    let (sender, events) = mpsc::channel(EVENTS_MAX);
    let last = Arc::default();
    let outbox = Outbox {
        events: sender,
        stall: Rc::default(),
        login: peer.login.clone(),
        client: peer.client(),
        record_claim: Rc::new(record_claim),
        last: Arc::clone(&last),
    };
    (outbox, EventStream { events, last, has_yielded: false })
}

impl Outbox {
    /// Sends an event of a device. Waits while the adapter does not read. `bytes` is the approximate size.
    pub(super) async fn send(&self, device: &str, event: event::Event, bytes: usize) {
        let event = Event { device: device.to_owned(), event: Some(event) };
        let _held = self.login.hold(bytes);
        self.queue(Outgoing::Event { event, bytes, _held }).await;
    }

    /// Confirms requests of a device, except those with the id 0.
    pub(super) async fn confirm(&self, device: &str, mut ids: Vec<u64>) {
        ids.retain(|id| *id != 0);
        if !ids.is_empty() {
            self.queue(Outgoing::Done { device: device.to_owned(), ids }).await;
        }
    }

    async fn queue(&self, outgoing: Outgoing) {
        // If the adapter is gone, its events are discarded.
        if let Err(TrySendError::Full(event)) = self.events.try_send(outgoing)
            && !self.stall.began.get()
            && Box::pin(timeout(STALL_TIME_MAX, self.events.send(event))).await.is_err()
        {
            self.stall.began.set(true);
            self.stall.noticed.notify_one();
        }
    }

    /// Sends the response to a request, unless its id is 0.
    pub(super) async fn respond(&self, device: &str, id: u64, answer: Answer) {
        self.respond_as(device_log::Event::RequestRefused, device, id, answer).await;
    }

    /// Like [`Self::respond`], with the event that a refusal has in the device log.
    pub(super) async fn respond_as(
        &self,
        event: device_log::Event,
        device: &str,
        id: u64,
        answer: Answer,
    ) {
        if let Err(refusal) = &answer {
            self.record(device, Report::new(event, refusal.cause(), &refusal.to_string()));
        }
        self.respond_without_record(device, id, answer).await;
    }

    /// Writes to the device log of the device or module with this name.
    pub(super) fn record(&self, device: &str, report: Report) {
        (self.record_claim)(report.with_identity(parse_identity(device)).with_client(self.client));
    }

    /// Like [`Self::respond`], for a refusal that is in the device log already.
    pub(super) async fn respond_without_record(&self, device: &str, id: u64, answer: Answer) {
        let (error, result) = match answer {
            Ok(result) => (None, result),
            Err(refusal) => {
                metrics::count_refusal(refusal.label());
                tracing::debug!(device, error = %refusal, "request of an adapter refused");
                (Some((&refusal).into()), None)
            }
        };
        if id != 0 {
            let bytes = match &result {
                Some(response::Result::Twin(twin)) => twin.json.len(),
                _ => 0,
            };
            self.send(device, event::Event::Response(Response { id, error, result }), bytes).await;
        }
    }

    /// Ends the stream with this status, after all events and when all copies of this outbox are gone.
    pub(super) fn end(self, status: Status) {
        let _ = self.last.set(status);
    }

    /// Resolves when the adapter has canceled its call or lost its connection, but not when it has only stopped sending.
    pub(super) async fn wait_for_close(&self) {
        self.events.closed().await;
    }

    /// Resolves when events have waited for too long.
    pub(super) async fn wait_for_stall(&self) {
        self.stall.noticed.notified().await;
    }
}

/// The result of a request.
pub(super) type Answer = Result<Option<response::Result>, Refusal>;

/// The events for the adapter. Those that wait are sent as one batch.
pub(super) struct EventStream {
    events: mpsc::Receiver<Outgoing>,
    /// The status of the stream, if it ends with an error.
    last: Arc<OnceLock<Status>>,
    /// Whether the other tasks of this thread have had a turn since the first event arrived.
    has_yielded: bool,
}

impl Stream for EventStream {
    type Item = Result<HubBatch, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        // One commit answers many devices. Their tasks are ready now, and their events belong in the same batch, because
        // an adapter needs more time for a batch than for an event.
        if !self.has_yielded && !self.events.is_empty() {
            self.has_yielded = true;
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.has_yielded = false;
        let mut events = Vec::new();
        let mut size = 0;
        while size < BATCH_BYTES {
            match self.events.poll_recv(cx) {
                Poll::Ready(Some(Outgoing::Event { event, bytes, .. })) => {
                    events.push(event);
                    size += bytes;
                }
                Poll::Ready(Some(Outgoing::Done { device, ids })) => {
                    size += ids.len() * RESPONSE_BYTES;
                    events.extend(ids.into_iter().map(|id| {
                        let response = Response { id, error: None, result: None };
                        let event = Some(event::Event::Response(response));
                        Event { device: device.clone(), event }
                    }));
                }
                Poll::Ready(None) if events.is_empty() => {
                    let last = std::mem::take(&mut self.last);
                    return Poll::Ready(last.get().cloned().map(Err));
                }
                Poll::Pending if events.is_empty() => return Poll::Pending,
                Poll::Ready(None) | Poll::Pending => break,
            }
        }
        Poll::Ready(Some(Ok(HubBatch { events })))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt;

    use super::*;

    fn peer() -> Peer {
        std::net::SocketAddr::from(([127, 0, 0, 1], 1)).into()
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_events_are_one_batch_and_the_status_is_last() {
        let (outbox, mut events) = channel(&peer(), drop);
        for id in 1..=3 {
            outbox.respond("d", id, Ok(None)).await;
        }
        outbox.respond("d", 0, Ok(None)).await;
        outbox.end(Status::unavailable("bye"));
        assert_eq!(events.next().await.unwrap().unwrap().events.len(), 3);
        assert_eq!(events.next().await.unwrap().unwrap_err().message(), "bye");
        assert!(events.next().await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn an_adapter_that_does_not_read_is_noticed() {
        let (outbox, _events) = channel(&peer(), drop);
        for id in 1..=EVENTS_MAX as u64 {
            outbox.respond("d", id, Ok(None)).await;
        }
        tokio::join!(outbox.respond("d", 1, Ok(None)), outbox.wait_for_stall());
    }
}
