//! Requests of a connection to the device actor, except telemetry: twin requests, settlements and stored subscriptions.
//!
//! A few requests are sent at a time, and the responses are returned in the same order. Without requests, this uses no
//! memory.

use std::collections::VecDeque;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use ironhub_domain::HubError;
use ironhub_domain::c2d::{LockToken, Settlement};
use ironhub_domain::device::StoredSession;
use ironhub_wire::mqtt::device_topic::twin_response_topic;
use ironhub_wire::mqtt::encode::Outgoing;
use ironhub_wire::mqtt::packet::{Delivery, PacketId};
use ironhub_wire::mqtt::reason::ReasonCode;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::renewal::Responses;
use super::subscriptions::Subscriptions;
use super::write_buffer::WriteBuffer;
use crate::clock;
use crate::frontends::session::poll_reply;
use crate::router::DeviceSession;
use crate::router::request::{D2cReply, DeviceTwin, Pending};

/// Maximum number of requests that the device actor has received. Fewer than its mailbox holds, so that one client
/// cannot fill it.
const PENDING_MAX: usize = 4;
/// Number of waiting requests at which the connection stops reading.
const WAITING_MAX: usize = 32;
/// Pause before a request to a busy device actor is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The packet that the client receives after its subscriptions are stored.
pub(super) struct SubscriptionAck {
    /// SUBACK, or else UNSUBACK.
    pub(super) is_suback: bool,
    pub(super) id: PacketId,
    pub(super) codes: Vec<ReasonCode>,
}

/// A request that waits to be sent.
pub(super) enum Request {
    Twin {
        rid: Box<str>,
    },
    Patch {
        rid: Box<str>,
        version: Option<Box<str>>,
        patch: Bytes,
        acknowledge: oneshot::Sender<D2cReply>,
    },
    Settle {
        lock: LockToken,
        how: Settlement,
    },
    Store {
        session: StoredSession,
    },
    /// The request for a certificate, which does not go to the device actor.
    Renew {
        responses: Responses,
        bytes: usize,
    },
    /// No request, only a reply that must keep its place in the order.
    Ack {
        ack: SubscriptionAck,
    },
}

enum PendingRequest {
    Twin {
        rid: Box<str>,
        reply: Pending<DeviceTwin>,
    },
    Patch {
        rid: Box<str>,
        patch_bytes: usize,
        reply: Pending<u64>,
        acknowledge: Option<oneshot::Sender<D2cReply>>,
    },
    Settle {
        reply: Pending<()>,
    },
    Store {
        reply: Pending<()>,
    },
    Ack {
        ack: SubscriptionAck,
    },
    Renew {
        responses: Responses,
        bytes: usize,
    },
    /// Refused before it was sent.
    Refused {
        rid: Box<str>,
        error: HubError,
        acknowledge: Option<oneshot::Sender<D2cReply>>,
    },
}

#[derive(Default)]
pub(super) struct Requests {
    waiting: VecDeque<Request>,
    pending: VecDeque<PendingRequest>,
    /// Pause until then, because the device actor was busy.
    retry_at: Option<Instant>,
}

/// The result of [`Requests::poll`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    /// New subscriptions are active.
    pub(super) subscribed: bool,
    /// Version of the desired properties that was sent to the client.
    pub(super) sent_desired: Option<u64>,
    /// Number of settlements that have ended, with or without success.
    pub(super) settled: u32,
}

impl Requests {
    pub(super) fn enqueue(&mut self, request: Request) {
        self.waiting.push_back(request);
    }

    pub(super) fn is_full(&self) -> bool {
        WAITING_MAX <= self.waiting.len()
    }

    /// The bytes of the client's texts in all requests.
    pub(super) fn bytes(&self) -> usize {
        let waiting = self.waiting.iter().map(|request| match request {
            Request::Twin { rid } => rid.len(),
            Request::Patch { rid, version, patch, .. } => {
                rid.len() + version.as_deref().map_or(0, str::len) + patch.len()
            }
            Request::Renew { bytes, .. } => *bytes,
            Request::Settle { .. } | Request::Store { .. } | Request::Ack { .. } => 0,
        });
        let pending = self.pending.iter().map(|request| match request {
            PendingRequest::Twin { rid, .. } | PendingRequest::Refused { rid, .. } => rid.len(),
            PendingRequest::Patch { rid, patch_bytes, .. } => rid.len() + patch_bytes,
            PendingRequest::Renew { bytes, .. } => *bytes,
            PendingRequest::Settle { .. }
            | PendingRequest::Store { .. }
            | PendingRequest::Ack { .. } => 0,
        });
        waiting.chain(pending).sum()
    }

    /// Whether subscriptions are being stored.
    pub(super) fn is_storing(&self) -> bool {
        let mut waiting = self.waiting.iter();
        let mut pending = self.pending.iter();
        waiting.any(|request| matches!(request, Request::Store { .. } | Request::Ack { .. }))
            || pending.any(|request| {
                matches!(request, PendingRequest::Store { .. } | PendingRequest::Ack { .. })
            })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.pending.is_empty()
    }

    /// When requests to a busy device actor are repeated.
    pub(super) fn due(&self) -> Option<Instant> {
        self.retry_at
    }

    /// Sends requests and writes responses; the task is woken by the next response. Responses without a matching
    /// subscription are discarded, but patches take effect nevertheless (device-protocols.md 2.11).
    ///
    /// An error ends the connection, because subscriptions were not stored and the client would assume that they were.
    /// The other requests are still completed.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        device: &DeviceSession,
        subscriptions: &Subscriptions,
        write_buffer: &mut WriteBuffer,
    ) -> Result<Progress, HubError> {
        let mut progress = Progress::default();
        loop {
            self.send_requests(device);
            let Some(first) = self.pending.front_mut() else { return Ok(progress) };
            let answered = match first {
                PendingRequest::Twin { rid, reply } => poll_reply(reply, cx).map(|twin| {
                    let version = twin.as_ref().ok().map(|twin| twin.desired_version);
                    let response = twin.map(|twin| (200, None, twin.body));
                    // The client receives no response without a subscription.
                    let was_sent = respond(rid, response, subscriptions, write_buffer);
                    progress.sent_desired = progress.sent_desired.max(version.filter(|_| was_sent));
                }),
                PendingRequest::Patch { rid, reply, acknowledge, .. } => {
                    poll_reply(reply, cx).map(|version| {
                        let error = version.as_ref().err().cloned();
                        let response = version.map(|version| (204, Some(version), Bytes::new()));
                        let was_sent = respond(rid, response, subscriptions, write_buffer);
                        acknowledge_with(acknowledge, acknowledgement(error, was_sent));
                    })
                }
                PendingRequest::Refused { rid, error, acknowledge } => {
                    let was_sent = respond(rid, Err(error.clone()), subscriptions, write_buffer);
                    acknowledge_with(acknowledge, acknowledgement(Some(error.clone()), was_sent));
                    Poll::Ready(())
                }
                PendingRequest::Renew { responses, .. } => responses.as_mut().poll(cx).map(|all| {
                    for (topic, body) in &all {
                        publish_at_most_once(subscriptions, write_buffer, topic, body.as_bytes());
                    }
                }),
                // MQTT cannot report a lost lock. The message is delivered again.
                PendingRequest::Settle { reply } => {
                    poll_reply(reply, cx).map(|_| progress.settled += 1)
                }
                PendingRequest::Store { reply } => match poll_reply(reply, cx) {
                    Poll::Ready(Ok(())) => Poll::Ready(()),
                    Poll::Ready(Err(error)) => {
                        self.pending.pop_front();
                        self.pending
                            .retain(|request| !matches!(request, PendingRequest::Ack { .. }));
                        self.waiting.retain(|request| !matches!(request, Request::Ack { .. }));
                        return Err(error);
                    }
                    Poll::Pending => Poll::Pending,
                },
                PendingRequest::Ack { ack } => {
                    progress.subscribed = true;
                    ack.write(write_buffer);
                    Poll::Ready(())
                }
            };
            if answered.is_pending() {
                return Ok(progress);
            }
            self.pending.pop_front();
        }
    }

    fn send_requests(&mut self, device: &DeviceSession) {
        if self.retry_at.is_some_and(|retry_at| Instant::now() < retry_at) {
            return;
        }
        self.retry_at = None;
        while self.pending.len() < PENDING_MAX
            && let Some(request) = self.waiting.pop_front()
        {
            match send_request(request, device) {
                Ok(pending) => self.pending.push_back(pending),
                Err(request) => {
                    self.waiting.push_front(request);
                    self.retry_at = Some(Instant::now() + RETRY_PAUSE);
                    return;
                }
            }
        }
    }
}

/// Sends a request to the device actor. Returns it if the actor is busy.
fn send_request(request: Request, device: &DeviceSession) -> Result<PendingRequest, Request> {
    match request {
        Request::Twin { rid } => match device.twin() {
            Ok(reply) => Ok(PendingRequest::Twin { rid, reply }),
            Err(HubError::Busy) => Err(Request::Twin { rid }),
            Err(error) => Ok(PendingRequest::Refused { rid, error, acknowledge: None }),
        },
        Request::Patch { rid, version, patch, acknowledge } => {
            let pending = match version.as_deref().map(str::parse).transpose() {
                Ok(version) => device.patch_reported(patch.clone(), version),
                Err(_) => Err(HubError::InvalidArgument("$version must be an integer".into())),
            };
            match pending {
                Ok(reply) => Ok(PendingRequest::Patch {
                    rid,
                    patch_bytes: patch.len(),
                    reply,
                    acknowledge: Some(acknowledge),
                }),
                Err(HubError::Busy) => Err(Request::Patch { rid, version, patch, acknowledge }),
                Err(error) => {
                    Ok(PendingRequest::Refused { rid, error, acknowledge: Some(acknowledge) })
                }
            }
        }
        Request::Settle { lock, how } => match device.settle_c2d(lock, how) {
            Ok(reply) => Ok(PendingRequest::Settle { reply }),
            Err(HubError::Busy) => Err(Request::Settle { lock, how }),
            Err(error) => Ok(PendingRequest::Settle { reply: error_reply(error) }),
        },
        Request::Store { session } => match device.store(session.clone()) {
            Ok(reply) => Ok(PendingRequest::Store { reply }),
            Err(HubError::Busy) => Err(Request::Store { session }),
            Err(error) => Ok(PendingRequest::Store { reply: error_reply(error) }),
        },
        Request::Renew { responses, bytes } => Ok(PendingRequest::Renew { responses, bytes }),
        Request::Ack { ack } => Ok(PendingRequest::Ack { ack }),
    }
}

/// A completed reply with an error.
fn error_reply(error: HubError) -> Pending<()> {
    let (reply, answer) = oneshot::channel();
    let _ = reply.send(Err(error));
    answer
}

/// Whether a patch at QoS 1 is acknowledged. After a temporary error that was not reported to the client, there is no
/// PUBACK, so that the client sends the patch again.
fn acknowledgement(refused: Option<HubError>, was_sent: bool) -> D2cReply {
    match refused.filter(|error| matches!(error.code().status(), 409 | 429 | 500..)) {
        Some(error) if !was_sent => Err(error),
        Some(_) | None => Ok(()),
    }
}

/// Reports the result to [`super::pending_acks`]. Requests at QoS 0 have no receiver.
fn acknowledge_with(acknowledge: &mut Option<oneshot::Sender<D2cReply>>, outcome: D2cReply) {
    if let Some(acknowledge) = acknowledge.take() {
        let _ = acknowledge.send(outcome);
    }
}

type TwinResponse = Result<(u16, Option<u64>, Bytes), HubError>;

/// Sends a twin response if the client has subscribed to it. Returns whether it was sent.
fn respond(
    rid: &str,
    response: TwinResponse,
    subscriptions: &Subscriptions,
    write_buffer: &mut WriteBuffer,
) -> bool {
    let (status, version, body) = match response {
        Ok(response) => response,
        Err(error) => {
            let tracking_id: u128 = rand::random();
            tracing::debug!(tracking_id = %format_args!("{tracking_id:032x}"), %error, "twin request refused");
            (error.code().status(), None, error.body(tracking_id, clock::now()).into())
        }
    };
    let topic = twin_response_topic(status, rid, version);
    publish_at_most_once(subscriptions, write_buffer, &topic, &body)
}

/// Twin responses, desired properties and method calls are always sent with QoS 0 (device-protocols.md 2.8). Returns whether the client has
/// subscribed to the message and accepts its size.
pub(super) fn publish_at_most_once(
    subscriptions: &Subscriptions,
    write_buffer: &mut WriteBuffer,
    topic: &str,
    body: &[u8],
) -> bool {
    let Some(properties) = subscriptions.cover(topic) else { return false };
    let written = write_buffer.publish(Outgoing {
        properties: &properties,
        ..Outgoing::new(topic, Delivery::AtMostOnce, body)
    });
    written.inspect_err(|error| tracing::debug!(%error, "message too large for the client")).is_ok()
}

impl SubscriptionAck {
    pub(super) fn write(&self, write_buffer: &mut WriteBuffer) {
        let (encoder, out) = (write_buffer.encoder(), write_buffer.end());
        if self.is_suback {
            encoder.suback(out, self.id, &self.codes);
        } else {
            encoder.unsuback(out, self.id, &self.codes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_the_memory_of_requests_that_wait() {
        let mut requests = Requests::default();
        let patch = Bytes::from_static(b"{}");
        let acknowledge = oneshot::channel().0;
        requests.enqueue(Request::Patch { rid: "1".into(), version: None, patch, acknowledge });
        requests.enqueue(Request::Twin { rid: "x".repeat(100).into() });
        let responses = Box::pin(std::future::pending());
        requests.pending.push_back(PendingRequest::Renew { responses, bytes: 1000 });
        assert_eq!(requests.bytes(), 1103);
    }

    #[test]
    fn acknowledges_patches_unless_the_client_should_retry() {
        let acknowledged =
            |error: Option<HubError>, was_sent| acknowledgement(error, was_sent) == Ok(());
        assert!(acknowledged(None, false));
        for error in
            [HubError::InvalidArgument("a".into()), HubError::MessageTooLarge { size: 2, max: 1 }]
        {
            assert!(acknowledged(Some(error), false), "a retry would fail as well");
        }
        for error in [HubError::StorageFull, HubError::OutcomeUnknown, HubError::SessionFenced] {
            assert!(!acknowledged(Some(error.clone()), false), "{error}");
            assert!(acknowledged(Some(error), true), "the error was reported");
        }
    }
}
