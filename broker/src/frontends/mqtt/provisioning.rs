//! The connection of a device that registers itself. It has no session, and one request at a time.
//!
//! Every CONNECT is accepted and each request is authenticated, because a CONNACK cannot say why a device is refused or when
//! it should retry. If the CONNECT has valid credentials, the connection follows its keep alive, within the lifetime that its
//! gate permits. Otherwise the limits of connections without a login apply.

use std::future::poll_fn;
use std::io;
use std::num::NonZeroU16;
use std::time::Duration;

use bytes::Bytes;
use ironhub_domain::provisioning::device_api::DeviceAction;
use ironhub_wire::mqtt::decode::decode;
use ironhub_wire::mqtt::encode::{self, Encoder, Outgoing};
use ironhub_wire::mqtt::filter::matches;
use ironhub_wire::mqtt::framer::{CONNECT_BYTES_MAX, Frame, next_frame};
use ironhub_wire::mqtt::packet::{Ack, AckKind, Delivery, Packet, PacketId, Publish, QoS, Version};
use ironhub_wire::mqtt::reason::ReasonCode;
use ironhub_wire::provisioning::{RegistrationPath, RequestTopic};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

use super::MqttContext;
use super::connect::is_hub_host;
use super::deadlines::silence;
use super::packets::FILTERS_MAX;
use super::read_buffer::ReadBuffer;
use crate::net::{Peer, turns};
use crate::router::Admission;
use crate::router::request::Credentials;

/// Time limit for writing a response.
const WRITE_TIME: Duration = Duration::from_secs(10);

/// The ids and credentials in the CONNECT of a device that registers.
pub(super) struct Applicant {
    id_scope: String,
    id: String,
    credentials: Credentials,
    /// Maximum time without a packet.
    silence: Duration,
}

impl Applicant {
    /// Returns `None` for all other packets. A device of the hub can be named `registrations`, but its user name starts with
    /// the host name.
    pub(super) fn read(frame: &Frame, peer: &Peer, context: &MqttContext) -> Option<Self> {
        let Ok(Packet::Connect(connect)) = decode(frame, Version::V311) else { return None };
        let path = RegistrationPath::parse(connect.username?)
            .filter(|path| !is_hub_host(path.id_scope, context.router.hub_host()))?;
        let credentials = Credentials {
            token: connect.password.map(|token| String::from_utf8_lossy(token).into_owned()),
            certificate: peer.certificate.clone(),
            client: Some(peer.client()),
            ..Credentials::default()
        };
        Some(Self {
            id_scope: path.id_scope.to_owned(),
            id: path.id.to_owned(),
            credentials,
            silence: silence(connect.keep_alive),
        })
    }
}

struct ProvisioningConnection<'a, S> {
    stream: S,
    applicant: Applicant,
    peer: &'a Peer,
    context: &'a MqttContext,
    output: Vec<u8>,
    /// The QoS of the subscription for responses.
    subscription: Option<QoS>,
    next_packet: PacketId,
    /// Time in addition to the keep alive, because some firmware sends nothing while it waits as it was told.
    wait: Duration,
    /// The check of the CONNECT, until the device sends a request.
    admission: Option<Admission>,
}

/// Without a request, nothing else would tell the operator why the connection was closed.
impl<S> Drop for ProvisioningConnection<'_, S> {
    fn drop(&mut self) {
        if let Some(admission) = self.admission.take() {
            self.context.router.record_admission(admission);
        }
    }
}

/// Serves the connection after its CONNECT, until it ends.
pub(super) async fn serve<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    read_buffer: ReadBuffer,
    applicant: Applicant,
    peer: &Peer,
    context: &MqttContext,
) {
    let mut connection = ProvisioningConnection {
        stream,
        applicant,
        peer,
        context,
        output: Vec::new(),
        subscription: None,
        next_packet: NonZeroU16::MIN,
        wait: Duration::ZERO,
        admission: None,
    };
    if let Err(reason) = connection.run(read_buffer).await {
        tracing::debug!(%peer, %reason, "MQTT connection for provisioning closed");
    }
    let _ = timeout(WRITE_TIME, connection.stream.shutdown()).await;
}

impl<S: AsyncRead + AsyncWrite + Unpin> ProvisioningConnection<'_, S> {
    async fn run(&mut self, mut read_buffer: ReadBuffer) -> io::Result<()> {
        let mut draining = self.context.draining.clone();
        self.admission = Some(self.admit().await);
        // The C# SDK fails if a session is present.
        Encoder::default().connack(&mut self.output, ReasonCode::SUCCESS, false, &[]);
        loop {
            self.flush().await?;
            let read = poll_fn(|cx| read_buffer.poll_read(&mut self.stream, cx));
            let mut input = tokio::select! {
                input = timeout(self.applicant.silence + self.wait, read) => input??,
                Ok(_) = draining.wait_for(|draining| *draining) => return Ok(()),
            };
            if input.is_empty() {
                return Ok(());
            }
            // A request may wait for seconds, and must not keep the buffer of the thread.
            input = Bytes::copy_from_slice(&input);
            while let Some(frame) =
                next_frame(&mut input, CONNECT_BYTES_MAX).map_err(io::Error::other)?
            {
                match decode(&frame, Version::V311).map_err(io::Error::other)? {
                    Packet::Disconnect { .. } => return Ok(()),
                    packet => self.handle(packet).await?,
                }
                turns::pause().await;
            }
            read_buffer.keep(&input, CONNECT_BYTES_MAX);
        }
    }

    async fn admit(&self) -> Admission {
        let Applicant { id_scope, id, credentials, .. } = &self.applicant;
        let path = RegistrationPath { id_scope, id };
        self.context.router.admit(path, credentials, &self.peer.login).await
    }

    async fn handle(&mut self, packet: Packet<'_>) -> io::Result<()> {
        match packet {
            Packet::Publish(publish) => return self.answer(publish).await,
            Packet::Subscribe { filters, .. } if filters.clone().count() > FILTERS_MAX => {
                return Err(io::Error::other("too many topic filters"));
            }
            Packet::Subscribe { id, filters } => {
                let codes = filters.map(|(filter, options)| {
                    let is_valid = matches(filter, "$dps/registrations/res/200/?$rid=");
                    is_valid.then_some(options.qos.min(QoS::AtLeastOnce))
                });
                let codes: Vec<_> = codes.collect();
                self.subscription = codes.iter().copied().max().flatten().or(self.subscription);
                let codes = codes
                    .into_iter()
                    .map(|qos| qos.map_or(ReasonCode::UNSPECIFIED, ReasonCode::granted));
                Encoder::default().suback(&mut self.output, id, &Vec::from_iter(codes));
            }
            Packet::Unsubscribe { id, .. } => {
                self.subscription = None;
                Encoder::default().unsuback(&mut self.output, id, &[]);
            }
            Packet::Pingreq => encode::pingresp(&mut self.output),
            // A lost response is not sent again: the device repeats its request.
            Packet::Ack(Ack { kind: AckKind::Puback, .. }) => {}
            _ => return Err(io::Error::other("a second CONNECT, or a packet of QoS 2")),
        }
        Ok(())
    }

    async fn answer(&mut self, publish: Publish<'_>) -> io::Result<()> {
        let topic = RequestTopic::parse(publish.topic);
        let topic = topic.ok_or_else(|| io::Error::other("unknown topic"))?;
        match publish.delivery {
            Delivery::AtMostOnce => {}
            // The C# SDK fails if the response arrives first.
            Delivery::AtLeastOnce(id) => {
                Encoder::default().ack(&mut self.output, AckKind::Puback.of(id))
            }
            Delivery::ExactlyOnce(_) => return Err(io::Error::other("QoS 2 is not supported")),
        }
        self.flush().await?;
        let action = match topic.operation {
            Some(operation) => DeviceAction::Poll { operation: operation.to_owned() },
            None => DeviceAction::Register { body: publish.payload },
        };
        self.admission = None;
        let response = self.context.router.provision(self.admit().await, action).await;
        self.wait = Duration::from_secs(response.retry_seconds.unwrap_or(0).into());
        let delivery = match self.subscription {
            None => return Ok(()),
            Some(QoS::AtMostOnce) => Delivery::AtMostOnce,
            Some(_) => Delivery::AtLeastOnce(self.next_packet),
        };
        self.next_packet = self.next_packet.checked_add(1).unwrap_or(NonZeroU16::MIN);
        let topic = topic.response(response.status, response.retry_seconds);
        let body = response.body.as_bytes();
        Encoder::default()
            .publish(&mut self.output, Outgoing::new(&topic, delivery, body))
            .map_err(io::Error::other)
    }

    async fn flush(&mut self) -> io::Result<()> {
        let output = std::mem::take(&mut self.output);
        let write = async {
            self.stream.write_all(&output).await?;
            self.stream.flush().await
        };
        timeout(WRITE_TIME, write).await?
    }
}
