//! An Event Hubs consumer: authenticates with a token, reads the number of partitions, and receives from them.
//!
//! One AMQP session is for requests. The others have up to [`LINKS_PER_SESSION`] receivers each.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use ironhub_api::replies::event_logs::UNTRACKED;
use ironhub_client::amqp::{Client, Delivery, Event, refusal};
use ironhub_client::sas::TOKEN_TIME;
use ironhub_client::{EventHubConnectionString, ServiceConnectionString, tls};
use ironhub_domain::ids::PartitionId;
use ironhub_wire::amqp::client::{attach, attach_at, put_token};
use ironhub_wire::amqp::message::MessageBuilder;
use ironhub_wire::amqp::{Attach, Map, Message, Role, Text, Value};
use tokio::time::{Instant, sleep_until};

use super::DEFAULT_GROUP;
use super::position::StartAt;
use super::show::ReceivedEvent;
use crate::CommandError;
use crate::connection::HubConnection;

/// The name of the built-in endpoint in routes.
const BUILT_IN: &str = "events";
/// Channel of the session for requests.
const REQUESTS: u16 = 0;
/// Receivers per session. The limit of the hub is slightly higher.
const LINKS_PER_SESSION: u32 = 200;
/// Link credit: maximum number of messages that the hub sends in advance.
const CREDIT: u32 = 500;

/// Handles of the links for requests and responses: one pair for tokens, one for management requests.
const CBS: [u32; 2] = [0, 1];
const MANAGEMENT: [u32; 2] = [2, 3];

/// Interval between checks for new partitions.
const DISCOVER_EVERY: Duration = Duration::from_secs(5);

/// Receives events from one or more partitions.
pub(crate) struct Consumer {
    client: Client,
    account: EventHubConnectionString,
    /// The partition of each receiver, by its channel and handle.
    partitions: HashMap<(u16, u32), PartitionId>,
    /// Events that [`Consumer::next`] has not returned yet.
    ready: VecDeque<ReceivedEvent>,
    renew: Instant,
    /// Without one, it reads as [`DEFAULT_GROUP`], but neither hides nor causes a lag of this group.
    group: Option<String>,
    /// The next request for the number of partitions, if it reads all of them.
    discover: Option<Instant>,
}

impl Consumer {
    /// Attaches receivers to one partition, or else to all. `endpoint` is the name of an event log. Messages that are sent
    /// after this function has returned will be received.
    pub(crate) async fn open(
        hub: &HubConnection,
        endpoint: Option<&str>,
        partition: Option<PartitionId>,
        group: Option<&str>,
        from: StartAt,
    ) -> Result<Self, CommandError> {
        let mut consumer = Self::connect(hub, endpoint, group).await?;
        let partitions = match partition {
            Some(one) => vec![one],
            None => PartitionId::devices(consumer.partition_count().await?).collect(),
        };
        for partition in partitions {
            consumer.receive(partition, &from.selector()).await?;
        }
        while !consumer.client.is_attached() {
            let event = consumer.client.process_response().await?;
            consumer.on_event(event).await?;
        }
        Ok(consumer)
    }

    pub(super) fn receiver_count(&self) -> usize {
        self.partitions.len()
    }

    /// Connects and authenticates.
    async fn connect(
        hub: &HubConnection,
        endpoint: Option<&str>,
        group: Option<&str>,
    ) -> Result<Self, CommandError> {
        hub.rest().check_hub_id().await?;
        let stream = Box::new(tls::connect(&hub.amqps, &hub.trust, &[]).await?);
        let mut account = select_account(hub);
        if let Some(name) = endpoint.filter(|name| !name.eq_ignore_ascii_case(BUILT_IN)) {
            name.clone_into(&mut account.entity_path);
        }
        let container = format!("ironhub-events-{}", std::process::id());
        let mut consumer = Self {
            client: Client::connect(stream, &hub.amqps.connect_to, &account.host, &container)
                .await?,
            account,
            partitions: HashMap::new(),
            ready: VecDeque::new(),
            renew: Instant::now(),
            group: group.map(str::to_owned),
            discover: None,
        };
        consumer.attach_pair("$cbs", CBS).await?;
        consumer.put_token().await?;
        check_status(&consumer.read_response(CBS[1]).await?, "rejected the token")?;
        Ok(consumer)
    }

    /// Requests the number of partitions.
    async fn partition_count(&mut self) -> Result<u32, CommandError> {
        self.attach_pair("$management", MANAGEMENT).await?;
        self.request_count().await?;
        let response = self.read_response(MANAGEMENT[1]).await?;
        self.read_count(&response)
    }

    async fn request_count(&mut self) -> Result<(), CommandError> {
        self.discover = Some(Instant::now() + DISCOVER_EVERY);
        let request = MessageBuilder::default()
            .application_properties(|keys| {
                keys.text("operation").text("READ").text("type").text("com.microsoft:eventhub");
                keys.text("name").text(&self.account.entity_path);
            })
            .value(&Value::Null)
            .finish();
        self.client.send(REQUESTS, MANAGEMENT[0], request, true).await?;
        Ok(())
    }

    fn read_count(&self, response: &Message) -> Result<u32, CommandError> {
        check_status(response, "refused to return its partitions")?;
        let count = match response.body().value() {
            Ok(Value::Map(map)) => map.get("partition_count").and_then(Value::as_integer),
            _ => None,
        };
        let count = count.and_then(|count| u32::try_from(count).ok());
        Ok(count.ok_or_else(|| self.client.bad_reply("partition_count is missing"))?)
    }

    /// Attaches a receiver to a partition.
    async fn receive(
        &mut self,
        partition: PartitionId,
        selector: &str,
    ) -> Result<(), CommandError> {
        let at = self.partitions.len() as u32;
        let channel = 1 + (at / LINKS_PER_SESSION) as u16;
        let handle = at % LINKS_PER_SESSION;
        if handle == 0 {
            self.client.begin(channel).await?;
        }
        self.partitions.insert((channel, handle), partition);
        let (entity, group) =
            (&self.account.entity_path, self.group.as_deref().unwrap_or(DEFAULT_GROUP));
        let address = format!("{entity}/ConsumerGroups/{group}/Partitions/{partition}");
        let properties =
            self.group.is_none().then(|| Map::default().with(UNTRACKED, Value::Bool(true)));
        self.attach(channel, Attach { properties, ..attach_at(handle, &address, selector) }).await
    }

    /// Returns the next event. Keeps the connection open and renews the token while it waits.
    pub(crate) async fn next(&mut self) -> Result<ReceivedEvent, CommandError> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return Ok(event);
            }
            tokio::select! {
                outcome = self.client.wait() => outcome?,
                () = sleep_until(self.renew) => self.put_token().await?,
                () = sleep_until(self.discover.unwrap_or(self.renew)), if self.discover.is_some() => self.request_count().await?,
            }
            let event = self.client.process().await?;
            self.on_event(event).await?;
        }
    }

    pub(crate) async fn close(self) {
        self.client.close().await;
    }

    async fn on_event(&mut self, event: Option<Event>) -> Result<(), CommandError> {
        let delivery = match event {
            Some(Event::Message(delivery)) => delivery,
            Some(Event::Detach(error)) => {
                return Err(refusal("detached the receiver", error.as_deref()).into());
            }
            Some(Event::Disposition(_)) | None => return Ok(()),
        };
        let message = self.accept(&delivery).await?;
        match self.partitions.get(&(delivery.channel, delivery.handle)) {
            Some(&partition) => {
                let event = ReceivedEvent::read(partition, &message);
                self.ready.push_back(event.map_err(|error| self.client.bad_reply(error))?);
                Ok(())
            }
            None if delivery.handle == MANAGEMENT[1] => {
                // After an error, the next request finds them. All events of a new partition are newer than this consumer.
                for partition in PartitionId::devices(self.read_count(&message).unwrap_or(0))
                    .skip(self.partitions.len())
                {
                    self.receive(partition, &StartAt::Earliest.selector()).await?;
                }
                Ok(())
            }
            None => check_status(&message, "refused to renew the token"),
        }
    }

    /// Attaches one link for requests and one for their responses.
    async fn attach_pair(&mut self, node: &str, handles: [u32; 2]) -> Result<(), CommandError> {
        self.attach(REQUESTS, attach(handles[0], Role::Sender, node)).await?;
        self.attach(REQUESTS, attach(handles[1], Role::Receiver, node)).await
    }

    async fn attach(&mut self, channel: u16, link: Attach) -> Result<(), CommandError> {
        let name = Text::from(format!("link-{channel}-{}", link.handle));
        Ok(self.client.attach(channel, Attach { name, ..link }, CREDIT).await?)
    }

    async fn put_token(&mut self) -> Result<(), CommandError> {
        let (audience, token) = self.account.token()?;
        self.renew = Instant::now() + TOKEN_TIME * 3 / 4;
        self.client.send(REQUESTS, CBS[0], put_token(&audience, &token), true).await?;
        Ok(())
    }

    /// Waits for a message on a link for responses.
    async fn read_response(&mut self, handle: u32) -> Result<Message, CommandError> {
        loop {
            match self.client.process_response().await? {
                Some(Event::Message(delivery)) if delivery.handle == handle => {
                    return self.accept(&delivery).await;
                }
                Some(Event::Detach(error)) => {
                    return Err(refusal("refused", error.as_deref()).into());
                }
                _ => {}
            }
        }
    }

    /// Settles a delivery if necessary, and decodes its message.
    async fn accept(&mut self, delivery: &Delivery) -> Result<Message, CommandError> {
        if delivery.channel == REQUESTS && !delivery.settled {
            self.client.accept(REQUESTS, delivery.id).await?;
        }
        Ok(Message::split(&delivery.message).map_err(|error| self.client.bad_reply(error))?)
    }
}

/// Uses the Event Hubs-compatible connection string if it is known, and otherwise the default event hub of the hub.
fn select_account(hub: &HubConnection) -> EventHubConnectionString {
    hub.event_hub.clone().unwrap_or_else(|| {
        let ServiceConnectionString { host, policy, key, .. } = hub.service.clone();
        let entity_path = "messages/events".to_owned();
        EventHubConnectionString { host, port: None, policy, key, entity_path }
    })
}

/// Checks the status of a response, which is an HTTP status code.
fn check_status(response: &Message, action: &str) -> Result<(), CommandError> {
    let keys = response.application_properties().unwrap_or_default();
    match keys.get("status-code").and_then(Value::as_integer) {
        Some(200..=299) => Ok(()),
        status => {
            let why = keys.text("status-description").unwrap_or("no reason given");
            let status = status.map_or_else(String::new, |status| format!(" ({status})"));
            Err(CommandError::Refused(format!("the hub {action}: {why}{status}")))
        }
    }
}
