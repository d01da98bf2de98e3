//! Publishes the messages of all devices of a thread through one stream of the gateway API, as an adapter does: each
//! message is a request of its own, and all messages that may be sent at a time are one batch.

use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::Stream as _;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tonic::Streaming;

use super::controller::Controller;
use super::publisher::{DeviceState, InFlight, RandomBytes};
use super::worker::{WorkerConfig, message_quota};
use crate::gateway_api::v1::request::Operation;
use crate::gateway_api::v1::{
    AdapterBatch, Attach, Credentials, HubBatch, Request, Response, Telemetry, TelemetryMessage,
    credentials, event,
};
use crate::gateway_api::{GatewayError, GatewayLogin};
use crate::sas;

/// Size at which a batch is sent. The hub accepts 512 KB.
const BATCH_BYTES: usize = 128 * 1024;
/// Approximate size of a request without the payload.
const REQUEST_BYTES: usize = 64;
/// Devices that are attached with one batch.
const ATTACH_BATCH: usize = 200;
/// Size of the random data from which the payloads are taken.
const RANDOM_BYTES: usize = 256 * 1024;

struct Device {
    name: String,
    state: DeviceState,
    in_flight: InFlight,
}

struct Adapter {
    controller: Rc<Controller>,
    devices: Vec<Device>,
    /// The windows of the devices limit the number of requests in this queue.
    requests: UnboundedSender<AdapterBatch>,
    events: Streaming<HubBatch>,
    /// Random data, twice the size of a payload or more.
    random: Bytes,
    size: usize,
    next_payload: usize,
}

/// Attaches the devices, publishes until the controller stops, and closes the stream.
pub async fn run(config: Rc<WorkerConfig>, controller: Rc<Controller>, login: Arc<GatewayLogin>) {
    let opened = Adapter::open(&config, &controller, &login).await;
    if let Ok(adapter) = &opened {
        config.counters.connected.fetch_add(adapter.devices.len(), Ordering::Relaxed);
    }
    // The run starts when all devices are counted.
    config.counters.tried.fetch_add(config.devices.len(), Ordering::Relaxed);
    let published = match opened {
        Ok(mut adapter) => {
            let published = poll_fn(|cx| adapter.poll_run(cx)).await;
            let lost = adapter.devices.iter().map(|device| device.in_flight.count() as u64).sum();
            controller.count_errors("message sent and not acknowledged".to_owned(), lost);
            published
        }
        Err(error) => Err(error),
    };
    if let Err(error) = published {
        controller.count_errors(format!("gateway: {error}"), 1);
    }
}

impl Adapter {
    async fn open(
        config: &WorkerConfig,
        controller: &Rc<Controller>,
        login: &GatewayLogin,
    ) -> Result<Self, GatewayError> {
        let (requests, batches) = unbounded_channel();
        let mut events = login.open(batches).await?;
        for (part, indices) in config.devices.chunks(ATTACH_BATCH).enumerate() {
            let mut batch = AdapterBatch::default();
            for (position, index) in indices.iter().enumerate() {
                let identity = config.fleet.identity(*index, sas::expiry_from_now());
                let token = identity.login.map(|(_, token)| credentials::Kind::Token(token));
                let credentials = Some(Credentials { kind: token });
                let operation = Operation::Attach(Attach { credentials, model_id: String::new() });
                let id = (part * ATTACH_BATCH + position) as u64 + 1;
                batch.requests.push(Request {
                    id,
                    device: identity.client_id,
                    operation: Some(operation),
                });
            }
            // If the stream has ended, the next event is an error.
            let _ = requests.send(batch);
        }
        let mut devices = Vec::new();
        let mut answered = 0;
        while answered < config.devices.len() {
            let batch = events.message().await?.ok_or(GatewayError::Closed)?;
            for event in batch.events {
                let Some(event::Event::Response(Response { id, error, .. })) = event.event else {
                    continue;
                };
                answered += 1;
                if let Some(error) = error {
                    controller.count_errors(format!("attach: {} {}", error.code, error.name), 1);
                    continue;
                }
                let quota = message_quota(config, config.devices[id as usize - 1]);
                let state = DeviceState { slot: controller.add_device(), taken: 0, quota };
                let in_flight = InFlight::new(config.window);
                devices.push(Device { name: event.device, state, in_flight });
            }
        }
        let mut random = vec![0; RANDOM_BYTES + config.size];
        RandomBytes(config.devices[0] as u64 + 1).fill(&mut random);
        Ok(Self {
            controller: controller.clone(),
            devices,
            requests,
            events,
            random: random.into(),
            size: config.size,
            next_payload: 0,
        })
    }

    fn poll_run(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), GatewayError>> {
        // This also registers the waker for ticks and stops.
        for device in &self.devices {
            ready!(self.controller.poll_started(device.state.slot, cx));
        }
        loop {
            self.send();
            match Pin::new(&mut self.events).poll_next(cx) {
                Poll::Ready(Some(batch)) => self.receive(batch?),
                Poll::Ready(None) => return Poll::Ready(Err(GatewayError::Closed)),
                Poll::Pending if self.is_done() => return Poll::Ready(Ok(())),
                Poll::Pending => return Poll::Pending,
            }
        }
    }

    fn is_done(&self) -> bool {
        self.controller.is_abandoned() || self.devices.iter().all(|device| self.has_ended(device))
    }

    fn has_ended(&self, Device { state, in_flight, .. }: &Device) -> bool {
        let allowed = self.controller.allowed_messages(state.slot, state.taken);
        let stopped = self.controller.is_stopping() && allowed == 0;
        (stopped || state.quota == 0) && in_flight.count() == 0
    }

    /// Sends all messages that are due and fit into the windows of their devices.
    fn send(&mut self) {
        let now = self.controller.now();
        let mut batch = Vec::new();
        let mut bytes = 0;
        for (position, Device { name, state, in_flight }) in self.devices.iter_mut().enumerate() {
            let allowed = self.controller.allowed_messages(state.slot, state.taken);
            let count = allowed.min(state.quota).min(in_flight.free_count() as u64);
            for index in state.taken..state.taken + count {
                let sent_at = self.controller.send_time(state.slot, index, now);
                // `count` is at most the number of free identifiers.
                let Some(packet) = in_flight.add(sent_at) else { break };
                let body = self.random.slice(self.next_payload..self.next_payload + self.size);
                self.next_payload = (self.next_payload + self.size.max(1)) % RANDOM_BYTES;
                let message = TelemetryMessage { body, ..TelemetryMessage::default() };
                let operation = Operation::Telemetry(Telemetry { messages: vec![message] });
                let id = (position as u64) << 16 | u64::from(packet);
                batch.push(Request { id, device: name.clone(), operation: Some(operation) });
                bytes += REQUEST_BYTES + self.size;
                if bytes >= BATCH_BYTES {
                    bytes = 0;
                    let _ =
                        self.requests.send(AdapterBatch { requests: std::mem::take(&mut batch) });
                }
            }
            state.taken += count;
            state.quota -= count;
            self.controller.count_taken(count);
        }
        if !batch.is_empty() {
            // If the stream has ended, the next event is an error.
            let _ = self.requests.send(AdapterBatch { requests: batch });
        }
    }

    fn receive(&mut self, batch: HubBatch) {
        let now = self.controller.now();
        let mut total = 0;
        for event in batch.events {
            let Some(event::Event::Response(Response { id, error, .. })) = event.event else {
                self.controller.count_errors(format!("unexpected event {:?}", event.event), 1);
                continue;
            };
            let device = self.devices.get_mut((id >> 16) as usize);
            let Some(sent_at) = device.and_then(|device| device.in_flight.remove(id as u16)) else {
                self.controller.count_errors("response to an unknown request".to_owned(), 1);
                continue;
            };
            match error {
                None => {
                    self.controller.record_latency(sent_at, now, 1);
                    total += 1;
                }
                Some(error) => {
                    let kind = format!("refused: {} {}", error.code, error.name);
                    self.controller.count_errors(kind, 1);
                }
            }
        }
        self.controller.count_finished(now, total);
    }
}
