//! Devices behind the gateway API (gateway.md). They share streams, as those of an adapter do.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;

use anyhow::{Context as _, anyhow, bail};
use futures_util::FutureExt as _;
use tokio::sync::{mpsc, oneshot};
use tonic::Streaming;

use super::device::{Connection, Connections, Device, Group, Link};
use super::message::{CONTENT_ENCODING, CONTENT_TYPE};
use super::operation;
use super::pool::Shared;
use super::recorder::Outcome;
use crate::gateway_api::v1::request::Operation;
use crate::gateway_api::v1::{
    Attach, ConfirmDesired, Credentials, Detach, Event, GetTwin, HubBatch, MethodResponse,
    Property, Request, Response, SettleMessage, Subscribe, SystemProperties, Telemetry,
    TelemetryMessage, UpdateReported, credentials, event, settle_message,
};
use crate::plan::{GATEWAY_WINDOW_MAX, Scenario, Settlement};

/// The id of a request that needs no response. Messages have the ids up to 65,535, and other requests the keys of their device.
const NO_RESPONSE: u64 = 0;
/// Unsettled cloud-to-device messages of a device.
const MESSAGES_MAX: u32 = 16;

pub struct Stream {
    requests: mpsc::Sender<Request>,
    /// Each device by its id.
    attachments: RefCell<HashMap<String, Attachment>>,
    is_open: Cell<bool>,
}

struct Attachment {
    device: Rc<Device>,
    /// Tells the driver of the device why it was detached.
    end: oneshot::Sender<anyhow::Error>,
}

impl Shared for Stream {
    fn is_open(&self) -> bool {
        self.is_open.get()
    }
}

async fn open(Group { worker, load, .. }: &Group, host: usize) -> anyhow::Result<Rc<Stream>> {
    // Only requests that were given up can fill the queue.
    let (requests, queue) =
        mpsc::channel(load.multiplex * (load.window + usize::from(GATEWAY_WINDOW_MAX)));
    let events = worker.hub.gateway()?.open(host, queue).await?;
    let stream =
        Rc::new(Stream { requests, attachments: RefCell::default(), is_open: true.into() });
    tokio::task::spawn_local(stream.clone().read_all(events));
    Ok(stream)
}

pub async fn connect(device: &Rc<Device>) -> anyhow::Result<Connection> {
    let Connections::Gateway(pool) = &device.group.connections else {
        bail!("the load has no adapter")
    };
    let stream = pool
        .get(device, async |host| Box::pin(open(&device.group, host)).await)
        .await
        .context("connect: gateway")?;
    let (end, mut detached) = oneshot::channel();
    let attachment = Attachment { device: device.clone(), end };
    stream.attachments.borrow_mut().insert(device.id().to_owned(), attachment);
    let result = tokio::select! {
        result = stream.attach(device) => result,
        error = &mut detached => Err(error?),
    };
    result.context("attach")?;
    let link = Link::Gateway(stream.clone());
    let device = device.clone();
    let driver = async move {
        tokio::select! {
            biased;
            error = detached => Err(error?),
            () = device.closing.notified() => Ok(()),
            error = poll_fn(|_| stream.publish(&device)), if device.group.load.scenario == Scenario::Telemetry => Err(error),
        }
    };
    Ok(Connection { link, driver: driver.boxed_local() })
}

impl Stream {
    async fn attach(&self, device: &Device) -> anyhow::Result<()> {
        let kind = device.token().map(|token| credentials::Kind::Token(token.to_owned()));
        let attach = Attach { credentials: Some(Credentials { kind }), model_id: String::new() };
        if let Err(error) = self.request(device, Operation::Attach(attach)).await {
            // An attempt that was given up may have succeeded, and would block all further ones.
            let _ = self.request(device, Operation::Detach(Detach::default())).await;
            return Err(error);
        }
        let [messages, methods, desired] =
            [Scenario::C2d, Scenario::Methods, Scenario::TwinDesired]
                .map(|scenario| device.group.load.receives(scenario));
        if messages || methods || desired {
            let messages = if messages { MESSAGES_MAX } else { 0 };
            self.request(device, Operation::Subscribe(Subscribe { messages, methods, desired }))
                .await?;
        }
        Ok(())
    }

    /// Reads the twin, or patches the reported properties.
    pub async fn request_twin(&self, device: &Device, patch: Option<String>) -> anyhow::Result<()> {
        let update = patch.map(|json| {
            Operation::UpdateReported(UpdateReported { json: json.into(), if_version: 0 })
        });
        self.request(device, update.unwrap_or(Operation::GetTwin(GetTwin {}))).await
    }

    async fn request(&self, device: &Device, operation: Operation) -> anyhow::Result<()> {
        let key = device.next_key();
        let answer = device.expect_answer(key);
        self.send(device, key, operation)?;
        answer.await
    }

    fn send(&self, device: &Device, id: u64, operation: Operation) -> anyhow::Result<()> {
        let request = Request { id, device: device.id().to_owned(), operation: Some(operation) };
        self.requests.try_send(request).map_err(|_| anyhow!("the stream takes no more requests"))
    }

    /// Sends each message that is due as a request of its own. Ready after an error.
    fn publish(&self, device: &Device) -> Poll<anyhow::Error> {
        let Group { worker, content, .. } = &*device.group;
        let mut result = Ok(());
        device.publish(|id, stamp| {
            let message = content.create(worker, device.id(), stamp);
            let properties = message
                .properties
                .into_iter()
                .map(|(name, value)| Property { name: name.into(), value })
                .collect();
            let system = message.is_json.then(|| SystemProperties {
                content_type: CONTENT_TYPE.into(),
                content_encoding: CONTENT_ENCODING.into(),
                ..SystemProperties::default()
            });
            let messages = vec![TelemetryMessage { body: message.body.into(), properties, system }];
            result = self.send(device, id.into(), Operation::Telemetry(Telemetry { messages }));
            result.is_ok()
        });
        result.err().map_or(Poll::Pending, Poll::Ready)
    }

    async fn read_all(self: Rc<Self>, mut events: Streaming<HubBatch>) {
        let reason = loop {
            match events.message().await {
                Ok(Some(batch)) => self.receive(batch),
                Ok(None) => break "closed by the broker".to_owned(),
                Err(status) => break format!("{:?}: {}", status.code(), status.message()),
            }
        };
        self.is_open.set(false);
        for Attachment { end, .. } in self.attachments.take().into_values() {
            let _ = end.send(anyhow!(reason.clone()));
        }
    }

    fn receive(&self, batch: HubBatch) {
        let mut attachments = self.attachments.borrow_mut();
        let mut now = None;
        for Event { device: name, event } in batch.events {
            let Some(Attachment { device, .. }) = attachments.get(&name) else { continue };
            let now = *now.get_or_insert_with(|| device.group.worker.now());
            if let Some(Err(error)) = event.map(|event| receive(self, device, event, now))
                && let Some(Attachment { end, .. }) = attachments.remove(&name)
            {
                let _ = end.send(error);
            }
        }
    }
}

/// An error ends the connection of the device.
fn receive(stream: &Stream, device: &Device, event: event::Event, now: u64) -> anyhow::Result<()> {
    match event {
        event::Event::Response(Response { id, error, .. }) => {
            let refusal = error.map(|error| anyhow!("refused: {} {}", error.code, error.name));
            let result = refusal.map_or(Ok(()), Err);
            match u16::try_from(id) {
                Ok(id) => device.acknowledge(id, now, Outcome::from(result))?,
                Err(_) => device.resolve(id, result),
            }
            device.wake();
            Ok(())
        }
        event::Event::Detached(detached) => bail!("detached: {:?}", detached.reason()),
        event::Event::Message(message) => {
            let (settlement, key) = operation::settlement(device, &message.body);
            let outcome = match settlement {
                Settlement::Complete => settle_message::Outcome::Complete,
                Settlement::Reject => settle_message::Outcome::Reject,
                Settlement::Abandon => settle_message::Outcome::Abandon,
            };
            // The response completes the operation.
            let settle = SettleMessage { sequence: message.sequence, outcome: outcome.into() };
            stream.send(device, key.unwrap_or(NO_RESPONSE), Operation::SettleMessage(settle))
        }
        event::Event::Desired(desired) => {
            operation::receive_desired(device, &desired.json);
            stream.send(
                device,
                NO_RESPONSE,
                Operation::ConfirmDesired(ConfirmDesired { version: desired.version }),
            )
        }
        event::Event::Method(call) => stream.send(
            device,
            NO_RESPONSE,
            Operation::MethodResponse(MethodResponse { id: call.id, status: 200, json: call.json }),
        ),
    }
}
