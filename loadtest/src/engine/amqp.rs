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
use futures_util::future::try_join_all;
use tokio::sync::Mutex;

use super::device::{Connection, Connections, Device, Link};
use super::message::{self, CONTENT_ENCODING, CONTENT_TYPE};
use super::pool::Shared;
use super::{Worker, operation};
use crate::plan::{Protocol, Scenario, Settlement};
use crate::sas::percent_encode;
use crate::session;
use crate::target::Target;

/// The address for telemetry with `--no-auth`. RabbitMQ maps it to the queue `telemetry`.
const QUEUE_ADDRESS: &str = "/amq/queue/telemetry";

/// Enough for one session of each device on a shared connection.
const SESSIONS_MAX: u16 = 1_000;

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
            .channel_max(SESSIONS_MAX)
            .sasl_profile(SaslProfile::Anonymous)
            .open_with_stream(stream)
            .await?;
        let session = fe2o3_amqp::Session::begin(&mut connection).await?;
        Ok(Self { connection, session })
    }

    pub async fn begin_session(&mut self) -> anyhow::Result<SessionHandle<()>> {
        Ok(fe2o3_amqp::Session::begin(&mut self.connection).await?)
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
        let (sender, receiver) = tokio::join!(sender.close(), receiver.close());
        let status = answer
            .application_properties
            .as_ref()
            .and_then(|properties| properties.get("status-code"));
        let Some(SimpleValue::Int(status)) = status else { bail!("answer without status") };
        ensure!((200..300).contains(status), "status {status}");
        sender.and(receiver)?;
        Ok(answer.body)
    }
}

/// A connection of several devices. Each has its own session, and that of the client is for their tokens.
pub type SharedClient = Mutex<Client>;

impl Shared for SharedClient {
    fn is_open(&self) -> bool {
        !self.try_lock().is_ok_and(|client| client.session.is_ended())
    }
}

/// The session of a device.
enum Channel {
    Own(Client),
    Shared { session: SessionHandle<()>, _client: Rc<SharedClient> },
}

impl Channel {
    async fn open(device: &Device) -> anyhow::Result<Self> {
        let host = device.group.worker.hub.name();
        let open = async |index| Client::open(&device.credentials.target, index, host).await;
        let log_in =
            async |client: &mut Client| match device.token().filter(|token| !token.is_empty()) {
                Some(token) => {
                    client.put_token(&format!("{host}/devices/{}", device.id()), token).await
                }
                None => Ok(()),
            };
        let Connections::Amqp(pool) = &device.group.connections else {
            let mut client = open(device.host.get()).await?;
            log_in(&mut client).await?;
            return Ok(Self::Own(client));
        };
        let shared =
            pool.get(device, async |index| Ok(Rc::new(Mutex::new(open(index).await?)))).await?;
        let mut client = shared.lock().await;
        log_in(&mut client).await?;
        let session = client.begin_session().await?;
        Ok(Self::Shared { session, _client: shared.clone() })
    }

    fn session(&mut self) -> &mut SessionHandle<()> {
        match self {
            Self::Own(Client { session, .. }) | Self::Shared { session, .. } => session,
        }
    }

    /// The names of links must be unique in their connection, so they contain the address.
    async fn attach_sender(&mut self, device: &Device, path: &str) -> anyhow::Result<SharedSender> {
        let address = to_address(device, path);
        Ok(Mutex::new(Sender::attach(self.session(), format!("out{address}"), address).await?))
    }

    async fn attach_receiver(
        &mut self,
        device: &Device,
        path: &str,
        source: Source,
    ) -> anyhow::Result<(Receiver, Source)> {
        let address = to_address(device, path);
        Ok((Receiver::attach(self.session(), format!("in{address}"), address).await?, source))
    }
}

fn to_address(device: &Device, path: &str) -> String {
    match device.token() {
        Some(_) => format!("/devices/{}/{path}", percent_encode(device.id())),
        None => QUEUE_ADDRESS.to_owned(),
    }
}

/// The messages of a receiver.
enum Source {
    C2d,
    /// With the link for the responses.
    Methods(Box<SharedSender>),
    /// With the link for requests, whose end would end the subscription.
    Twin {
        _requests: Rc<SharedSender>,
    },
}

pub async fn connect(device: &Rc<Device>) -> anyhow::Result<Connection> {
    let load = &device.group.load;
    let mut channel = Channel::open(device).await?;
    let (mut twin, mut receivers) = (None, Vec::new());
    if matches!(load.scenario, Scenario::TwinRead | Scenario::TwinReported)
        || load.receives(Scenario::TwinDesired)
    {
        let requests = twin.insert(Rc::new(channel.attach_sender(device, "twin").await?));
        receivers.push(
            channel
                .attach_receiver(device, "twin", Source::Twin { _requests: requests.clone() })
                .await?,
        );
    }
    if load.receives(Scenario::Methods) {
        let source =
            Source::Methods(channel.attach_sender(device, "methods/devicebound").await?.into());
        receivers.push(channel.attach_receiver(device, "methods/devicebound", source).await?);
    }
    if load.receives(Scenario::C2d) {
        receivers.push(channel.attach_receiver(device, "messages/devicebound", Source::C2d).await?);
    }
    let sender = match load.scenario {
        Scenario::Telemetry | Scenario::Reconnect => {
            Some(Rc::new(channel.attach_sender(device, "messages/events").await?))
        }
        _ => twin.clone(),
    };
    let mut driver = drive(device.clone(), channel, receivers).boxed_local();
    if let Some(twin) = twin.filter(|_| load.receives(Scenario::TwinDesired)) {
        let resource = Some("/notifications/twin/properties/desired");
        tokio::select! {
            result = send_twin(device, &twin, device.next_key(), "PUT", resource, " ".into()) => result?,
            result = &mut driver => bail!("subscribe: {}", result.err().unwrap_or(anyhow!("closed"))),
        }
    }
    Ok(Connection { link: Link::Amqp(sender), driver })
}

async fn drive(
    device: Rc<Device>,
    mut channel: Channel,
    mut receivers: Vec<(Receiver, Source)>,
) -> anyhow::Result<()> {
    let receive_all =
        try_join_all(receivers.iter_mut().map(async |(receiver, source)| -> anyhow::Result<()> {
            loop {
                let delivery = receiver.recv().await?;
                receive(&device, receiver, source, delivery).await?;
            }
        }));
    tokio::select! {
        Err(error) = receive_all => return Err(error),
        result = channel.session().on_end() => return Ok(result?),
        () = device.closing.notified() => {}
    }
    // Waiting for the detach ensures that the last settlement is sent.
    for (receiver, _source) in receivers {
        receiver.close().await?;
    }
    channel.session().end().await?;
    if let Channel::Own(mut client) = channel {
        client.connection.close().await?;
    }
    Ok(())
}

async fn receive(
    device: &Device,
    receiver: &Receiver,
    source: &Source,
    delivery: Delivery<Body<Value>>,
) -> anyhow::Result<()> {
    let (delivery, message) = delivery.into_parts();
    if let Source::C2d = source {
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
    match (source, correlation_id) {
        (Source::Methods(responder), correlation_id) => {
            let mut answer = data_message(body(&message).to_vec());
            answer.properties = Some(Properties { correlation_id, ..Properties::default() });
            answer.application_properties =
                Some(ApplicationProperties::builder().insert("IoThub-status", 200).build());
            // The caller of the method notices if the answer is lost.
            drop(responder.lock().await.send_batchable(answer).await?);
        }
        (_, Some(MessageId::String(key))) => {
            let result = match annotation(&message, "status") {
                Some(Value::Int(200..300)) => Ok(()),
                Some(Value::Int(status)) => Err(anyhow!("status {status}")),
                _ => Err(anyhow!("answer without status")),
            };
            device.resolve(key.parse()?, result);
        }
        _ => operation::receive_desired(device, body(&message)),
    }
    Ok(())
}

pub async fn send_telemetry(
    sender: &SharedSender,
    content: message::Message<'_>,
) -> anyhow::Result<()> {
    let header = Some(Header { durable: true, ..Header::default() });
    let properties = content.is_json.then(|| {
        Properties::builder().content_type(CONTENT_TYPE).content_encoding(CONTENT_ENCODING).build()
    });
    let mut message = Message { header, properties, ..data_message(content.body) };
    for (name, value) in content.properties {
        message
            .application_properties
            .get_or_insert_default()
            .insert(name.to_owned(), value.into());
    }
    send(sender, message).await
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
