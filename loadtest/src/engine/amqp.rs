//! Devices and the sender of cloud-to-device messages over AMQP (device-protocols.md 3, service-protocols.md 3).

use std::rc::Rc;

use anyhow::{Context as _, anyhow, bail, ensure};
use fe2o3_amqp::connection::ConnectionHandle;
use fe2o3_amqp::link::delivery::Delivery;
use fe2o3_amqp::sasl_profile::SaslProfile;
use fe2o3_amqp::session::SessionHandle;
use fe2o3_amqp::types::messaging::annotations::OwnedKey;
use fe2o3_amqp::types::messaging::{
    AmqpValue, ApplicationProperties, Body, Data, Header, Message, MessageAnnotations, MessageId,
    Outcome, Properties,
};
use fe2o3_amqp::types::primitives::{SimpleValue, Value};
use fe2o3_amqp::{Receiver, Sender};
use futures_util::FutureExt as _;
use tokio::sync::Mutex;

use super::device::{Connection, Device, Link};
use super::{Worker, operation};
use crate::plan::{Protocol, Scenario, Settlement};
use crate::sas::percent_encode;
use crate::session;
use crate::target::Target;

/// The address for telemetry with `--no-auth`. RabbitMQ maps it to the queue `telemetry`.
const QUEUE_ADDRESS: &str = "/amq/queue/telemetry";

pub type AnyMessage = Message<Body<Value>>;
pub type SharedSender = Mutex<Sender>;

/// A connection with one session.
pub struct Client {
    connection: ConnectionHandle<()>,
    pub session: SessionHandle<()>,
}

impl Client {
    pub async fn open(target: &Target, index: usize, host: &str) -> anyhow::Result<Self> {
        let stream = session::open_with(target, index, None, "AMQPWSB10").await;
        let stream = stream.map_err(|error| anyhow!(error.kind()))?;
        let mut connection = fe2o3_amqp::Connection::builder()
            .container_id("ironhub-loadtest")
            .hostname(host)
            .sasl_profile(SaslProfile::Anonymous)
            .open_with_stream(stream)
            .await?;
        let session = fe2o3_amqp::Session::begin(&mut connection).await?;
        Ok(Self { connection, session })
    }

    pub async fn put_token(&mut self, audience: &str, token: &str) -> anyhow::Result<()> {
        let properties = [
            ("operation", "put-token"),
            ("type", "servicebus.windows.net:sastoken"),
            ("name", audience),
        ];
        self.request("$cbs", &properties, token).await.map(drop).context("put-token")
    }

    /// Sends a request to `$cbs` or `$management`, and returns the body of the answer.
    pub async fn request(
        &mut self,
        node: &str,
        properties: &[(&str, &str)],
        body: &str,
    ) -> anyhow::Result<Body<Value>> {
        let mut sender = Sender::attach(&mut self.session, "requests", node).await?;
        let mut receiver = Receiver::attach(&mut self.session, "answers", node).await?;
        let mut application = ApplicationProperties::default();
        for (name, value) in properties {
            application.insert((*name).to_owned(), (*value).into());
        }
        let request = Message::builder()
            .properties(Properties::builder().message_id(1u64).reply_to("answers").build())
            .application_properties(application)
            .value(body.to_owned());
        check(sender.send(request.build()).await?)?;
        let answer = receiver.recv::<Body<Value>>().await?.into_message();
        let status = answer
            .application_properties
            .as_ref()
            .and_then(|properties| properties.get("status-code"));
        let Some(SimpleValue::Int(status)) = status else { bail!("answer without status") };
        ensure!((200..300).contains(status), "status {status}");
        let (sender, receiver) = tokio::join!(sender.close(), receiver.close());
        sender.and(receiver)?;
        Ok(answer.body)
    }
}

pub async fn connect(device: &Rc<Device>) -> anyhow::Result<Connection> {
    let host = device.group.worker.hub.name();
    let mut client = Client::open(&device.credentials.target, device.position, host).await?;
    if let Some(token) = device.token().filter(|token| !token.is_empty()) {
        client.put_token(&format!("{host}/devices/{}", device.id()), token).await?;
    }
    let scenario = device.group.load.scenario;
    let (path, sends, receives) = match scenario {
        Scenario::TwinRead | Scenario::TwinReported | Scenario::TwinDesired => ("twin", true, true),
        Scenario::Methods => ("methods/devicebound", true, true),
        Scenario::C2d => ("messages/devicebound", false, true),
        _ => ("messages/events", true, false),
    };
    let address = match device.token() {
        Some(_) => format!("/devices/{}/{path}", percent_encode(device.id())),
        None => QUEUE_ADDRESS.to_owned(),
    };
    let mut sender = None;
    if sends {
        sender = Some(Mutex::new(Sender::attach(&mut client.session, "out", &*address).await?));
    }
    let mut receiver = None;
    if receives {
        receiver = Some(Receiver::attach(&mut client.session, "in", &*address).await?);
    }
    let responder = sender.take_if(|_| scenario == Scenario::Methods);
    let mut driver = drive(device.clone(), client, receiver, responder).boxed_local();
    if let (Scenario::TwinDesired, Some(sender)) = (scenario, &sender) {
        let resource = Some("/notifications/twin/properties/desired");
        tokio::select! {
            result = send_twin(device, sender, device.next_key(), "PUT", resource, " ".into()) => result?,
            result = &mut driver => bail!("subscribe: {}", result.err().unwrap_or(anyhow!("closed"))),
        }
    }
    Ok(Connection { link: Link::Amqp(sender.map(Box::new)), driver })
}

async fn drive(
    device: Rc<Device>,
    mut client: Client,
    mut receiver: Option<Receiver>,
    responder: Option<SharedSender>,
) -> anyhow::Result<()> {
    let receive_all = async {
        let Some(receiver) = &mut receiver else { return std::future::pending().await };
        loop {
            let delivery = receiver.recv().await?;
            receive(&device, receiver, responder.as_ref(), delivery).await?;
        }
    };
    tokio::select! {
        result = receive_all => return result,
        result = client.session.on_end() => return Ok(result?),
        () = device.closing.notified() => {}
    }
    // Waiting for the detach ensures that the last settlement is sent.
    if let Some(receiver) = receiver {
        receiver.close().await?;
    }
    client.session.end().await?;
    Ok(client.connection.close().await?)
}

async fn receive(
    device: &Device,
    receiver: &Receiver,
    responder: Option<&SharedSender>,
    delivery: Delivery<Body<Value>>,
) -> anyhow::Result<()> {
    let (delivery, message) = delivery.into_parts();
    if device.group.load.scenario == Scenario::C2d {
        let (settlement, key) = operation::settlement(device, body(&message));
        match settlement {
            Settlement::Complete => receiver.accept(delivery).await?,
            Settlement::Reject => receiver.reject(delivery, None).await?,
            Settlement::Abandon => receiver.release(delivery).await?,
        }
        if let Some(key) = key {
            device.resolve(key, Ok(()));
        }
        return Ok(());
    }
    receiver.accept(delivery).await?;
    let correlation_id =
        message.properties.as_ref().and_then(|properties| properties.correlation_id.clone());
    match (responder, correlation_id) {
        (Some(responder), correlation_id) => {
            let mut answer = data_message(body(&message).to_vec());
            answer.properties = Some(Properties { correlation_id, ..Properties::default() });
            answer.application_properties =
                Some(ApplicationProperties::builder().insert("IoThub-status", 200).build());
            // The caller of the method notices if the answer is lost.
            drop(responder.lock().await.send_batchable(answer).await?);
        }
        (None, Some(MessageId::String(key))) => {
            let result = match annotation(&message, "status") {
                Some(Value::Int(200..300)) => Ok(()),
                Some(Value::Int(status)) => Err(anyhow!("status {status}")),
                _ => Err(anyhow!("answer without status")),
            };
            device.resolve(key.parse()?, result);
        }
        (None, _) => operation::receive_desired(device, body(&message)),
    }
    Ok(())
}

pub async fn send_telemetry(sender: &SharedSender, body: Vec<u8>) -> anyhow::Result<()> {
    let header = Some(Header { durable: true, ..Header::default() });
    send(sender, Message { header, ..data_message(body) }).await
}

/// Reads the twin, or patches the reported properties.
pub async fn request_twin(
    device: &Device,
    sender: &SharedSender,
    key: u64,
    patch: Option<String>,
) -> anyhow::Result<()> {
    match patch {
        Some(patch) => {
            send_twin(device, sender, key, "PATCH", Some("/properties/reported"), patch).await
        }
        None => send_twin(device, sender, key, "GET", None, " ".into()).await,
    }
}

async fn send_twin(
    device: &Device,
    sender: &SharedSender,
    key: u64,
    operation: &str,
    resource: Option<&str>,
    body: String,
) -> anyhow::Result<()> {
    let answer = device.expect_answer(key);
    let mut annotations = MessageAnnotations::builder().insert("operation", operation);
    if let Some(resource) = resource {
        annotations = annotations.insert("resource", resource);
    }
    let mut request = data_message(body.into_bytes());
    request.message_annotations = Some(annotations.build());
    request.properties = Some(Properties::builder().correlation_id(key.to_string()).build());
    send(sender, request).await?;
    answer.await
}

/// A service that sends cloud-to-device messages. It connects again after an error of its link.
pub struct C2dSender(Mutex<Option<(Client, Sender)>>);

impl C2dSender {
    pub async fn new(worker: &Worker) -> anyhow::Result<Self> {
        let link = tokio::time::timeout(worker.timeout(), Self::attach(worker)).await;
        Ok(Self(Mutex::new(Some(link.context("no answer in time")??))))
    }

    async fn attach(worker: &Worker) -> anyhow::Result<(Client, Sender)> {
        let hub = &worker.hub;
        let index = rand::random::<u16>().into();
        let mut client = Client::open(&hub.target(Protocol::Amqp), index, hub.name()).await?;
        client.put_token(hub.name(), &hub.service_token()?).await?;
        let sender = Sender::attach(&mut client.session, "c2d", "/messages/devicebound").await?;
        Ok((client, sender))
    }

    pub async fn send(&self, worker: &Worker, device: &str, body: Vec<u8>) -> anyhow::Result<()> {
        let to = format!("/devices/{}/messages/devicebound", percent_encode(device));
        let properties = Some(Properties::builder().to(to).build());
        let mut slot = self.0.lock().await;
        let mut link = match slot.take() {
            Some(link) if !link.0.session.is_ended() => link,
            _ => Box::pin(Self::attach(worker)).await?,
        };
        let outcome = link.1.send_batchable(Message { properties, ..data_message(body) }).await?;
        *slot = Some(link);
        drop(slot);
        check(outcome.await?)
    }
}

async fn send(sender: &SharedSender, message: Message<Data>) -> anyhow::Result<()> {
    let outcome = sender.lock().await.send_batchable(message).await?;
    check(outcome.await?)
}

fn check(outcome: Outcome) -> anyhow::Result<()> {
    match outcome {
        Outcome::Accepted(_) => Ok(()),
        Outcome::Rejected(rejected) => match rejected.error {
            Some(error) => bail!("rejected: {:?}", error.condition),
            None => bail!("rejected"),
        },
        _ => bail!("released"),
    }
}

fn data_message(body: Vec<u8>) -> Message<Data> {
    Message::builder().data(body).build()
}

/// Returns the first data section.
pub fn body(message: &AnyMessage) -> &[u8] {
    match &message.body {
        Body::Data(sections) => sections.first().map_or(&[], |data| &data.0),
        _ => &[],
    }
}

pub fn annotation<'a>(message: &'a AnyMessage, name: &str) -> Option<&'a Value> {
    message.message_annotations.as_ref()?.get(&OwnedKey::from(name))
}

/// Returns a member of the map in an answer of `$management`.
pub fn member<'a>(body: &'a Body<Value>, name: &str) -> Option<&'a Value> {
    let Body::Value(AmqpValue(Value::Map(map))) = body else { return None };
    map.get(&Value::from(name))
}
