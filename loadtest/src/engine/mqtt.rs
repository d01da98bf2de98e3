//! A device over MQTT (device-protocols.md 2).

use std::cell::RefCell;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use bytes::BytesMut;
use futures_util::FutureExt as _;
use rumqttc::{Packet, PubAck, Publish, Subscribe, SubscribeFilter, SubscribeReasonCode};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use super::device::{Connection, Device, Group, Link};
use super::message::{CONTENT_ENCODING, CONTENT_TYPE, Stamp};
use super::operation;
use super::recorder::Outcome;
use crate::mqtt::{self, Qos};
use crate::plan::Scenario;
use crate::sas::percent_encode;
use crate::session::{self, io_kind};

/// Seconds, as in the C SDK.
const KEEP_ALIVE: u16 = 240;
/// Minimum free space of the input buffer.
const READ_BYTES: usize = 1024;
/// No more telemetry is added to a write of this size, so that a large window needs no memory for its payloads.
const WRITE_BYTES: usize = 32 * 1024;

/// Packets that wait to be written. Nothing wakes the driver: only the task of the device adds packets, and it polls
/// the driver afterwards.
#[derive(Default)]
pub struct Output(RefCell<BytesMut>);

impl Output {
    fn push(&self, packet: &Packet) -> anyhow::Result<()> {
        Ok(mqtt::write(packet, &mut self.0.borrow_mut())?)
    }
}

pub async fn connect(device: &Rc<Device>) -> anyhow::Result<Connection> {
    let credentials = &device.credentials;
    let stream = session::connect(
        &credentials.target,
        device.host.get(),
        &credentials.identity,
        KEEP_ALIVE,
        None,
    );
    let stream = stream.await.map_err(|error| anyhow!(error.kind()))?;
    let output = Rc::new(Output::default());
    let mut driver = drive(device.clone(), stream, output.clone()).boxed_local();
    let load = &device.group.load;
    let filters = [
        (
            matches!(load.scenario, Scenario::TwinRead | Scenario::TwinReported),
            "$iothub/twin/res/#".to_owned(),
        ),
        (
            load.receives(Scenario::TwinDesired),
            "$iothub/twin/PATCH/properties/desired/#".to_owned(),
        ),
        (load.receives(Scenario::Methods), "$iothub/methods/POST/#".to_owned()),
        (load.receives(Scenario::C2d), format!("devices/{}/messages/devicebound/#", device.id())),
    ];
    let filters = Vec::from_iter(
        filters
            .into_iter()
            .filter(|(is_needed, _)| *is_needed)
            .map(|(_, path)| SubscribeFilter::new(path, Qos::AtLeastOnce)),
    );
    if filters.is_empty() {
        return Ok(Connection { link: Link::Mqtt(output), driver });
    }
    let answer = device.expect_answer(1);
    output.push(&Packet::Subscribe(Subscribe { pkid: 1, filters }))?;
    tokio::select! {
        result = answer => result?,
        result = &mut driver => bail!("subscribe: {}", result.err().unwrap_or(anyhow!("closed"))),
    }
    Ok(Connection { link: Link::Mqtt(output), driver })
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
    // The writer is last, because the others add packets.
    tokio::select! {
        biased;
        result = read_all(reader, &device, &output) => result,
        result = control => result,
        result = write_all(writer, &device, &output) => result,
    }
}

async fn write_all(
    mut writer: impl AsyncWrite + Unpin,
    device: &Device,
    output: &Output,
) -> anyhow::Result<()> {
    let Group { worker, load, .. } = &*device.group;
    let mut header = None;
    let qos = if load.qos == 0 { Qos::AtMostOnce } else { Qos::AtLeastOnce };
    if load.scenario == Scenario::Telemetry && !load.has_content() {
        let topic = load.topic.replace("{id}", device.id());
        header = Some(mqtt::publish_header(&topic, qos, load.size)?);
    }
    loop {
        let collect = poll_fn(|_| {
            if load.has_content() {
                push_content(device, output, qos)?;
            }
            let mut bytes = worker.write_buffer.borrow_mut();
            let mut packets = output.0.borrow_mut();
            bytes.extend_from_slice(&packets);
            packets.clear();
            if let Some(header) = &header {
                append_telemetry(&mut bytes, device, header);
            }
            if bytes.is_empty() {
                Poll::Pending
            } else {
                Poll::Ready(anyhow::Ok(std::mem::take(&mut *bytes)))
            }
        });
        let mut bytes = collect.await?;
        let write = async {
            // Without a limit, the packets of later operations would fill the memory.
            tokio::time::timeout(worker.timeout(), writer.write_all(&bytes)).await??;
            writer.flush().await
        };
        write.await.map_err(|error| anyhow!(io_kind(&error)))?;
        bytes.clear();
        worker.write_buffer.replace(bytes);
        if load.qos == 0 {
            device.end_messages(|| Outcome::Success);
        }
    }
}

/// Adds the messages that are due, if each has its own properties or length.
fn push_content(device: &Device, output: &Output, qos: Qos) -> anyhow::Result<()> {
    let Group { worker, load, content, .. } = &*device.group;
    let mut result = Ok(());
    device.publish(|pkid, stamp| {
        let mut message = content.create(worker, device.id(), stamp);
        if message.is_json {
            message
                .properties
                .extend([("$.ct", CONTENT_TYPE.into()), ("$.ce", CONTENT_ENCODING.into())]);
        }
        let bag = message
            .properties
            .iter()
            .map(|(name, value)| format!("{}={}", percent_encode(name), percent_encode(value)));
        let topic = load.topic.replace("{id}", device.id()) + &Vec::from_iter(bag).join("&");
        result = output
            .push(&Packet::Publish(Publish { pkid, ..Publish::new(topic, qos, message.body) }));
        result.is_ok() && output.0.borrow().len() < WRITE_BYTES
    });
    result
}

/// Appends the messages that are due. All of them start with `header`.
fn append_telemetry(bytes: &mut Vec<u8>, device: &Device, header: &[u8]) {
    let Group { worker, load, .. } = &*device.group;
    device.publish(|id, stamp| {
        bytes.extend_from_slice(header);
        if load.qos > 0 {
            bytes.extend_from_slice(&id.to_be_bytes());
        }
        let start = bytes.len();
        bytes.resize(start + load.size, 0);
        worker.fill_payload(&mut bytes[start..], stamp);
        bytes.len() < WRITE_BYTES
    });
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
        let now = device.group.worker.now();
        while !input.is_empty() {
            if let Some(id) = mqtt::read_puback(&mut input) {
                device.acknowledge(id, now, Outcome::Success)?;
                continue;
            }
            let Some(packet) = mqtt::read(&mut input)? else { break };
            match packet {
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
    } else if let Some(stamp) = Stamp::read(&payload, device.group.worker.job.id) {
        device.resolve(stamp.number, Ok(()));
    }
    Ok(())
}
