//! A device over MQTT (device-protocols.md 2).

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use bytes::BytesMut;
use futures_util::FutureExt as _;
use rumqttc::{Packet, PubAck, Publish, Subscribe, SubscribeReasonCode};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::Notify;

use super::device::{Connection, Device, Link};
use super::operation;
use crate::mqtt::{self, Qos};
use crate::plan::Scenario;
use crate::session::{self, io_kind};

/// Seconds, as in the C SDK.
const KEEP_ALIVE: u16 = 240;
/// Minimum free space of the input buffer.
const READ_BYTES: usize = 1024;

/// Packets that wait to be written.
#[derive(Default)]
pub struct Output {
    bytes: RefCell<BytesMut>,
    filled: Notify,
}

impl Output {
    fn push(&self, packet: &Packet) -> anyhow::Result<()> {
        let mut bytes = self.bytes.borrow_mut();
        if bytes.is_empty() {
            self.filled.notify_one();
        }
        Ok(mqtt::write(packet, &mut bytes)?)
    }
}

pub async fn connect(device: &Rc<Device>) -> anyhow::Result<Connection> {
    let credentials = &device.credentials;
    let stream = session::connect(
        &credentials.target,
        device.position,
        &credentials.identity,
        KEEP_ALIVE,
        None,
    );
    let stream = stream.await.map_err(|error| anyhow!(error.kind()))?;
    let output = Rc::new(Output::default());
    let mut driver = drive(device.clone(), stream, output.clone()).boxed_local();
    let filter = match device.group.load.scenario {
        Scenario::TwinRead | Scenario::TwinReported => "$iothub/twin/res/#".to_owned(),
        Scenario::TwinDesired => "$iothub/twin/PATCH/properties/desired/#".to_owned(),
        Scenario::Methods => "$iothub/methods/POST/#".to_owned(),
        Scenario::C2d => format!("devices/{}/messages/devicebound/#", device.id()),
        _ => return Ok(Connection { link: Link::Mqtt(output), driver }),
    };
    let answer = device.expect_answer(1);
    output.push(&Packet::Subscribe(Subscribe {
        pkid: 1,
        ..Subscribe::new(filter, Qos::AtLeastOnce)
    }))?;
    tokio::select! {
        result = answer => result?,
        result = &mut driver => bail!("subscribe: {}", result.err().unwrap_or(anyhow!("closed"))),
    }
    Ok(Connection { link: Link::Mqtt(output), driver })
}

pub async fn send_telemetry(device: &Device, output: &Output, body: Vec<u8>) -> anyhow::Result<()> {
    let pkid = (device.next_key() % u64::from(u16::MAX)) as u16 + 1;
    let answer = device.expect_answer(pkid.into());
    let topic = ["devices/", device.id(), "/messages/events/"].concat();
    output
        .push(&Packet::Publish(Publish { pkid, ..Publish::new(topic, Qos::AtLeastOnce, body) }))?;
    answer.await
}

/// Reads the twin, or patches the reported properties.
pub async fn request_twin(
    device: &Device,
    output: &Output,
    key: u64,
    patch: Option<String>,
) -> anyhow::Result<()> {
    let answer = device.expect_answer(key);
    let action = if patch.is_some() { "PATCH/properties/reported" } else { "GET" };
    let topic = format!("$iothub/twin/{action}/?$rid={key}");
    output.push(&Packet::Publish(Publish::new(
        topic,
        Qos::AtMostOnce,
        patch.unwrap_or_default(),
    )))?;
    answer.await
}

async fn drive(
    device: Rc<Device>,
    stream: session::Transport,
    output: Rc<Output>,
) -> anyhow::Result<()> {
    let (reader, writer) = tokio::io::split(stream);
    let control = async {
        let interval = Duration::from_secs(KEEP_ALIVE.into()) / 2;
        while tokio::time::timeout(interval, device.closing.notified()).await.is_err() {
            output.push(&Packet::PingReq)?;
        }
        // The hub then closes the connection.
        output.push(&Packet::Disconnect)?;
        std::future::pending().await
    };
    tokio::select! {
        biased;
        result = write_all(writer, &output, device.group.worker.timeout()) => result.map_err(|error| anyhow!(io_kind(&error))),
        result = read_all(reader, &device, &output) => result,
        result = control => result,
    }
}

/// Fails if a write takes longer than `limit`, because the packets of later operations would fill the memory.
async fn write_all(
    mut writer: impl AsyncWrite + Unpin,
    output: &Output,
    limit: Duration,
) -> std::io::Result<()> {
    let mut bytes = BytesMut::new();
    loop {
        output.filled.notified().await;
        std::mem::swap(&mut bytes, &mut *output.bytes.borrow_mut());
        tokio::time::timeout(limit, writer.write_all(&bytes)).await??;
        writer.flush().await?;
        bytes.clear();
    }
}

async fn read_all(
    mut reader: impl AsyncRead + Unpin,
    device: &Device,
    output: &Output,
) -> anyhow::Result<()> {
    let mut input = BytesMut::new();
    loop {
        input.reserve(READ_BYTES);
        if reader.read_buf(&mut input).await.map_err(|error| anyhow!(io_kind(&error)))? == 0 {
            return Ok(());
        }
        while let Some(packet) = mqtt::read(&mut input)? {
            match packet {
                Packet::PubAck(PubAck { pkid }) => device.resolve(pkid.into(), Ok(())),
                Packet::SubAck(answer) => {
                    ensure!(
                        !answer.return_codes.contains(&SubscribeReasonCode::Failure),
                        "refused"
                    );
                    device.resolve(answer.pkid.into(), Ok(()));
                }
                Packet::Publish(message) => receive(device, output, message)?,
                Packet::PingResp => {}
                _ => bail!("unexpected MQTT packet"),
            }
        }
    }
}

fn receive(device: &Device, output: &Output, message: Publish) -> anyhow::Result<()> {
    let Publish { topic, payload, qos, pkid, .. } = message;
    if qos == Qos::AtLeastOnce {
        output.push(&Packet::PubAck(PubAck::new(pkid)))?;
    }
    let request = topic.split_once("$rid=").and_then(|(_, rest)| rest.split('&').next());
    let request = request.unwrap_or_default();
    if let Some(rest) = topic.strip_prefix("$iothub/twin/res/") {
        let result = if rest.starts_with('2') { Ok(()) } else { Err(anyhow!("status {rest:.3}")) };
        device.resolve(request.parse()?, result);
    } else if topic.starts_with("$iothub/twin/PATCH/") {
        operation::receive_desired(device, &payload);
    } else if topic.starts_with("$iothub/methods/POST/") {
        let topic = format!("$iothub/methods/res/200/?$rid={request}");
        output.push(&Packet::Publish(Publish::from_bytes(topic, Qos::AtMostOnce, payload)))?;
    } else if let Some(key) = device.group.worker.stamp(&payload) {
        device.resolve(key, Ok(()));
    }
    Ok(())
}
