//! MQTT 3.1.1 transport of a simulated device, over TLS or WebSocket (device-protocols.md 2).

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ironhub_client::Stream;
use ironhub_client::sas::TOKEN_TIME;
use ironhub_wire::mqtt::client::{self, ConnectOptions, HubPacket, next_packet};
use ironhub_wire::mqtt::encode::{Encoder, Outgoing};
use ironhub_wire::mqtt::packet::{AckKind, Delivery, PacketId, QoS};
use ironhub_wire::mqtt::percent;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep_until, timeout};

use super::event::{Action, HubEvent, Ticket};
use super::mqtt_topic;
use super::transport::{CONNECT_TIME_MAX, Failure, Identity, Transport, protocol_error};

/// Keep-alive time. The hub closes the connection after one and a half times this time without a packet.
const KEEP_ALIVE: Duration = Duration::from_secs(60);
/// Packet identifier of SUBSCRIBE. Telemetry uses lower identifiers.
const SUBSCRIBE_ID: PacketId = PacketId::MAX;
/// Return code of SUBACK for a rejected subscription.
const SUBSCRIPTION_FAILED: u8 = 0x80;

/// An MQTT connection with all subscriptions.
pub struct Mqtt {
    stream: Box<dyn Stream>,
    input: BytesMut,
    identity: Identity,
    arrived: Option<HubPacket>,
    /// Events that the device has not processed yet.
    ready: VecDeque<HubEvent>,
    /// Unacknowledged messages by packet identifier, at most [`super::device::IN_FLIGHT_MAX`].
    unacknowledged: HashMap<PacketId, u64>,
    requests: u64,
    ping: Instant,
    ping_unanswered: bool,
    renew: Instant,
}

impl Mqtt {
    /// Logs in and subscribes to all topics for devices.
    pub async fn open(stream: Box<dyn Stream>, identity: &Identity) -> Result<Self, Failure> {
        let now = Instant::now();
        let mut this = Self {
            stream,
            input: BytesMut::new(),
            identity: identity.clone(),
            arrived: None,
            ready: VecDeque::new(),
            unacknowledged: HashMap::new(),
            requests: 0,
            ping: now + KEEP_ALIVE / 2,
            ping_unanswered: false,
            renew: now + TOKEN_TIME * 3 / 4,
        };
        let opened = timeout(CONNECT_TIME_MAX, async {
            this.log_in().await?;
            this.subscribe().await
        });
        opened.await.unwrap_or_else(|_| Err(Failure::Lost("no response from the hub".into())))?;
        Ok(this)
    }

    async fn log_in(&mut self) -> Result<(), Failure> {
        let account = &self.identity.account;
        let agent = concat!("ironhub%20simulate%2F", env!("CARGO_PKG_VERSION"));
        let host = &account.host;
        let device = &account.device;
        let username = format!("{host}/{device}/?api-version=2021-04-12&DeviceClientType={agent}");
        let token = account.token()?;
        let login = ConnectOptions {
            client_id: device,
            username: &username,
            password: token.as_bytes(),
            keep_alive: KEEP_ALIVE.as_secs() as u16,
            // Like the device SDKs, so that the hub keeps unacknowledged messages between connections.
            clean_session: false,
        };
        let mut out = BytesMut::new();
        client::connect(&mut out, &login).map_err(|error| Failure::Final(error.to_string()))?;
        self.write(&out).await?;
        match self.packet().await? {
            HubPacket::Connack { code: 0, .. } => Ok(()),
            HubPacket::Connack { code: 3, .. } => {
                Err(Failure::Lost("the hub is unavailable (CONNACK 3)".into()))
            }
            HubPacket::Connack { code, .. } => Err(Failure::Final(format!(
                "login refused (CONNACK {code}): the device is disabled or deleted, or its key has changed"
            ))),
            other => Err(protocol_error(format!("{other:?} before CONNACK"))),
        }
    }

    async fn subscribe(&mut self) -> Result<(), Failure> {
        let messages = format!("devices/{}/messages/devicebound/#", self.identity.account.device);
        let filters = [
            (messages.as_str(), QoS::AtLeastOnce),
            ("$iothub/twin/res/#", QoS::AtMostOnce),
            ("$iothub/twin/PATCH/properties/desired/#", QoS::AtMostOnce),
            ("$iothub/methods/POST/#", QoS::AtMostOnce),
        ];
        let mut out = BytesMut::new();
        client::subscribe(&mut out, SUBSCRIBE_ID, &filters)
            .map_err(|error| Failure::Final(error.to_string()))?;
        self.write(&out).await?;
        loop {
            match self.packet().await? {
                HubPacket::Suback { codes, .. } if codes.contains(&SUBSCRIPTION_FAILED) => {
                    return Err(Failure::Final("the hub rejected a subscription".into()));
                }
                HubPacket::Suback { .. } => return Ok(()),
                // The hub may send messages of the previous session before SUBACK.
                other => self.read(other)?,
            }
        }
    }

    /// Converts a packet to an event.
    fn read(&mut self, packet: HubPacket) -> Result<(), Failure> {
        match packet {
            HubPacket::Publish { topic, delivery, payload } => {
                let device = &self.identity.account.device;
                let event = mqtt_topic::read(device, &topic, ticket_of(delivery), payload)
                    .ok_or_else(|| protocol_error(format!("a message on the topic {topic:?}")))?
                    .map_err(|error| protocol_error(format!("invalid JSON: {error}")))?;
                self.ready.push_back(event);
            }
            HubPacket::Puback(id) => {
                let number = self.unacknowledged.remove(&id);
                self.ready.extend(number.map(|number| HubEvent::Stored { number }));
            }
            HubPacket::Pingresp => self.ping_unanswered = false,
            HubPacket::Connack { .. } | HubPacket::Suback { .. } => {
                return Err(protocol_error("unexpected CONNACK or SUBACK"));
            }
        }
        Ok(())
    }

    async fn send(&mut self, number: u64, is_retry: bool, body: Bytes) -> Result<(), Failure> {
        let topic = self.telemetry_topic(number);
        let id = packet_id(number);
        self.unacknowledged.insert(id, number);
        self.publish(&topic, Delivery::AtLeastOnce(id), is_retry, &body).await
    }

    fn telemetry_topic(&self, number: u64) -> String {
        let device = &self.identity.account.device;
        let mut topic = format!("devices/{device}/messages/events/%24.mid={number}");
        if let Some(kind) = self.identity.content_type {
            topic.push_str("&%24.ce=utf-8&%24.ct=");
            percent::encode(kind, &mut topic);
        }
        for (name, value) in &self.identity.properties {
            topic.push('&');
            percent::encode(name, &mut topic);
            topic.push('=');
            percent::encode(value, &mut topic);
        }
        topic
    }

    async fn publish(
        &mut self,
        topic: &str,
        delivery: Delivery,
        is_retry: bool,
        body: &[u8],
    ) -> Result<(), Failure> {
        let mut out = BytesMut::with_capacity(topic.len() + body.len() + 16);
        Encoder::default()
            .publish(&mut out, Outgoing { dup: is_retry, ..Outgoing::new(topic, delivery, body) })
            .map_err(|error| Failure::Final(error.to_string()))?;

        self.write(&out).await
    }

    /// Sends a twin request. The request id starts with `kind`, which identifies the type of the response.
    async fn request(&mut self, kind: char, path: &str, body: &[u8]) -> Result<(), Failure> {
        self.requests += 1;
        let topic = format!("$iothub/twin/{path}/?$rid={kind}{}", self.requests);
        self.publish(&topic, Delivery::AtMostOnce, false, body).await
    }

    /// Returns the next packet. No data is lost if the future is dropped.
    async fn packet(&mut self) -> Result<HubPacket, Failure> {
        loop {
            if let Some(packet) = next_packet(&mut self.input).map_err(protocol_error)? {
                return Ok(packet);
            }
            self.input.reserve(4096);
            match self.stream.read_buf(&mut self.input).await {
                Ok(0) => return Err(Failure::Lost("the hub closed the connection".into())),
                Ok(_) => {}
                Err(error) => return Err(connection_lost(&error)),
            }
        }
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        let written = async {
            self.stream.write_all(bytes).await?;
            self.stream.flush().await
        };
        written.await.map_err(|error| connection_lost(&error))
    }

    async fn keep_alive(&mut self) -> Result<(), Failure> {
        let now = Instant::now();
        if self.renew <= now {
            return Err(Failure::TokenExpires);
        }
        if now < self.ping {
            return Ok(());
        }
        if self.ping_unanswered {
            return Err(Failure::Lost("no response from the hub".into()));
        }
        let mut out = BytesMut::new();
        client::pingreq(&mut out);
        self.ping_unanswered = true;
        self.ping = now + KEEP_ALIVE / 2;
        self.write(&out).await
    }
}

impl Transport for Mqtt {
    const HAS_TWIN: bool = true;

    async fn wait(&mut self) -> Result<(), Failure> {
        if self.ready.is_empty() && self.arrived.is_none() {
            let due = self.ping.min(self.renew);
            tokio::select! {
                packet = self.packet() => self.arrived = Some(packet?),
                () = sleep_until(due) => {}
            }
        }
        Ok(())
    }

    async fn take(&mut self) -> Result<Option<HubEvent>, Failure> {
        if let Some(packet) = self.arrived.take() {
            self.read(packet)?;
        }
        self.keep_alive().await?;
        Ok(self.ready.pop_front())
    }

    async fn perform(&mut self, action: Action) -> Result<(), Failure> {
        match action {
            Action::Send { number, is_retry, body } => self.send(number, is_retry, body).await,
            Action::Complete { ticket, id } => {
                if let Some(packet) = acknowledged_by(&ticket) {
                    let mut out = BytesMut::new();
                    Encoder::default().ack(&mut out, AckKind::Puback.of(packet));
                    self.write(&out).await?;
                }
                self.ready.push_back(HubEvent::Completed { id });
                Ok(())
            }
            Action::Respond { ticket, status, payload } => {
                let rid = String::from_utf8_lossy(&ticket.0);
                let topic = format!("$iothub/methods/res/{status}/?$rid={rid}");
                self.publish(&topic, Delivery::AtMostOnce, false, &payload).await
            }
            Action::ReadTwin => self.request(mqtt_topic::GET, "GET", b" ").await,
            Action::Report(patch) => {
                let body = patch.to_string();
                let path = "PATCH/properties/reported";
                self.request(mqtt_topic::PATCH, path, body.as_bytes()).await
            }
        }
    }

    async fn close(mut self) {
        let mut out = BytesMut::new();
        client::disconnect(&mut out);
        let _ = self.write(&out).await;
        let _ = timeout(Duration::from_secs(1), self.stream.shutdown()).await;
    }
}

fn ticket_of(delivery: Delivery) -> Ticket {
    Ticket(match delivery {
        Delivery::AtMostOnce => Bytes::new(),
        Delivery::AtLeastOnce(id) | Delivery::ExactlyOnce(id) => {
            Bytes::copy_from_slice(&id.get().to_be_bytes())
        }
    })
}

/// Returns the packet identifier of a message. Identifiers are reused, but never for two unacknowledged messages.
fn packet_id(number: u64) -> PacketId {
    let below_subscribe = u64::from(SUBSCRIBE_ID.get()) - 1;
    PacketId::MIN.saturating_add((number % below_subscribe) as u16)
}

fn acknowledged_by(ticket: &Ticket) -> Option<PacketId> {
    let bytes: [u8; 2] = ticket.0[..].try_into().ok()?;
    PacketId::new(u16::from_be_bytes(bytes))
}

fn connection_lost(error: &std::io::Error) -> Failure {
    Failure::Lost(format!("connection lost: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packet_identifiers_differ_from_that_of_subscribe() {
        for number in [1, 65_533, 65_534, 65_535, 65_536, u64::MAX] {
            assert!(packet_id(number) < SUBSCRIBE_ID, "{number}");
        }
        assert_ne!(packet_id(1), packet_id(2));
        let ticket = Ticket(Bytes::copy_from_slice(&packet_id(700).get().to_be_bytes()));
        assert_eq!(acknowledged_by(&ticket), Some(packet_id(700)));
        assert_eq!(acknowledged_by(&Ticket(Bytes::new())), None);
    }
}
