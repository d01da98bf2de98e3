//! Telemetry through the gateway API (gateway.md). The devices of a group share one stream, as those of an adapter do.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::task::Poll;

use anyhow::{Context as _, anyhow, bail};
use futures_util::FutureExt as _;
use tokio::sync::{Mutex, mpsc, oneshot};
use tonic::Streaming;

use super::device::{Backend, Connection, Device, Group, Link};
use super::recorder::Outcome;
use crate::gateway_api::v1::request::Operation;
use crate::gateway_api::v1::{
    Attach, Credentials, Event, HubBatch, Request, Response, Telemetry, TelemetryMessage,
    credentials, event,
};

/// The id of the request that attaches a device. Messages have lower ids.
const ATTACH_ID: u64 = 1 << 16;

/// Opens the stream of a group, and opens it again after its end.
#[derive(Default)]
pub struct Adapter(Mutex<Weak<Stream>>);

struct Stream {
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

impl Adapter {
    async fn open(&self, group: &Group) -> anyhow::Result<Rc<Stream>> {
        let mut current = self.0.lock().await;
        if let Some(stream) = current.upgrade().filter(|stream| stream.is_open.get()) {
            return Ok(stream);
        }
        let Group { worker, load, .. } = group;
        // Only requests that were given up can fill the queue.
        let capacity = load.devices.div_ceil(worker.job.shares) * (load.window + 1);
        let (requests, queue) = mpsc::channel(capacity);
        let events = worker.hub.gateway()?.open(worker.share, queue).await?;
        let stream =
            Rc::new(Stream { requests, attachments: RefCell::default(), is_open: true.into() });
        *current = Rc::downgrade(&stream);
        tokio::task::spawn_local(stream.clone().read_all(events));
        Ok(stream)
    }
}

pub async fn connect(device: &Rc<Device>) -> anyhow::Result<Connection> {
    let Backend::Gateway(adapter) = &device.group.backend else { bail!("the load has no adapter") };
    let stream = adapter.open(&device.group).await.context("connect: gateway")?;
    let (end, mut detached) = oneshot::channel();
    let attachment = Attachment { device: device.clone(), end };
    stream.attachments.borrow_mut().insert(device.id().to_owned(), attachment);
    let answer = device.expect_answer(ATTACH_ID);
    let kind = device.token().map(|token| credentials::Kind::Token(token.to_owned()));
    let attach = Attach { credentials: Some(Credentials { kind }), model_id: String::new() };
    stream.send(device, ATTACH_ID, Operation::Attach(attach))?;
    let result = tokio::select! {
        result = answer => result,
        error = &mut detached => Err(error?),
    };
    result.context("attach")?;
    let device = device.clone();
    let driver = async move {
        tokio::select! {
            biased;
            error = detached => Err(error?),
            () = device.closing.notified() => Ok(()),
            error = poll_fn(|_| stream.publish(&device)) => Err(error),
        }
    };
    Ok(Connection { link: Link::Gateway, driver: driver.boxed_local() })
}

impl Stream {
    fn send(&self, device: &Device, id: u64, operation: Operation) -> anyhow::Result<()> {
        let request = Request { id, device: device.id().to_owned(), operation: Some(operation) };
        self.requests.try_send(request).map_err(|_| anyhow!("the stream takes no more requests"))
    }

    /// Sends each message that is due as a request of its own. Ready after an error.
    fn publish(&self, device: &Device) -> Poll<anyhow::Error> {
        let Group { worker, load, .. } = &*device.group;
        let mut result = Ok(());
        device.publish(|id, due| {
            let body = worker.payload(load.size, due).into();
            let messages = vec![TelemetryMessage { body, ..TelemetryMessage::default() }];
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
            if let Some(Err(error)) = event.map(|event| receive(device, event, now))
                && let Some(Attachment { end, .. }) = attachments.remove(&name)
            {
                let _ = end.send(error);
            }
        }
    }
}

/// An error ends the connection of the device.
fn receive(device: &Device, event: event::Event, now: u64) -> anyhow::Result<()> {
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
        _ => bail!("unexpected event"),
    }
}
