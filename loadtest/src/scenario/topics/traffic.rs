//! Creates the messages of all publishers, and records their deliveries.

use std::cell::{Cell, RefCell};
use std::io;
use std::time::{Duration, Instant};

use bytes::{Buf as _, BufMut as _, BytesMut};
use rand::rngs::SmallRng;
use rand::{RngCore as _, SeedableRng as _};
use rumqttc::Packet;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::TopicsArgs;
use super::client::Connector;
use super::ledger::{Counts, Ledger};
use crate::mqtt::{self, MqttError};
use crate::report::Latencies;
use crate::timer::Timer;

/// A payload begins with the publisher, the sequence number and the time. The rest is random.
pub const STAMP_BYTES: usize = 20;
/// The interval at which an open loop checks a full window.
const RETRY_INTERVAL: Duration = Duration::from_micros(200);

/// Returns the number of messages of an open loop.
pub fn count_due(rate: f64, seconds: u64) -> u64 {
    (rate * seconds as f64).ceil() as u64
}

/// Packets that wait to be written to one connection.
#[derive(Default)]
pub struct Output {
    bytes: RefCell<BytesMut>,
    filled: Notify,
}

impl Output {
    pub fn push(&self, packet: &Packet) -> Result<(), MqttError> {
        self.filled.notify_one();
        mqtt::write(packet, &mut self.bytes.borrow_mut())
    }

    /// Waits for packets, and replaces the content of `bytes` with them.
    pub async fn take_into(&self, bytes: &mut BytesMut) {
        while self.bytes.borrow().is_empty() {
            self.filled.notified().await;
        }
        bytes.clear();
        std::mem::swap(bytes, &mut self.bytes.borrow_mut());
    }
}

pub struct Traffic {
    epoch: Instant,
    size: usize,
    has_packet_ids: bool,
    /// The start of each publisher's packets.
    headers: Vec<Vec<u8>>,
    /// By client.
    outputs: Vec<Output>,
    is_saturating: Cell<bool>,
    ledger: RefCell<Ledger>,
    latencies: RefCell<Latencies>,
    random: RefCell<SmallRng>,
}

impl Traffic {
    pub fn new(args: &TopicsArgs, connector: &Connector) -> Result<Self, MqttError> {
        let (qos, size) = (rumqttc::qos(args.qos)?, args.size as usize);
        let topics = (0..args.publishers).map(|publisher| connector.topic(&publisher.to_string()));
        let ledger =
            Ledger::new(args.publishers as usize, args.subscribers as usize, args.window().into());
        Ok(Self {
            epoch: Instant::now(),
            size,
            has_packet_ids: args.qos > 0,
            headers: topics
                .map(|topic| mqtt::publish_header(&topic, qos, size))
                .collect::<Result<_, _>>()?,
            outputs: (0..args.clients()).map(|_| Output::default()).collect(),
            is_saturating: false.into(),
            ledger: ledger.into(),
            latencies: Latencies::new().into(),
            random: SmallRng::from_os_rng().into(),
        })
    }

    /// Nanoseconds since the start.
    pub fn now(&self) -> u64 {
        self.epoch.elapsed().as_nanos() as u64
    }

    pub fn output(&self, client: usize) -> &Output {
        &self.outputs[client]
    }

    pub fn counts(&self) -> Counts {
        self.ledger.borrow().counts()
    }

    pub fn take_latencies(&self) -> Latencies {
        self.latencies.replace(Latencies::new())
    }

    /// Keeps all windows full.
    pub async fn saturate(&self, seconds: u64) {
        self.is_saturating.set(true);
        for publisher in 0..self.headers.len() {
            self.refill(publisher, self.now());
        }
        sleep(Duration::from_secs(seconds)).await;
        self.is_saturating.set(false);
    }

    /// Lets the publishers send in turn. A late message keeps the time at which it was due.
    pub async fn pace(&self, rate: f64, seconds: u64) -> io::Result<()> {
        let (start, end) = (self.now(), sleep(Duration::from_secs(seconds)));
        let mut timer = Timer::new()?;
        for number in 0..count_due(rate, seconds) {
            let due = start + (number as f64 * 1e9 / rate) as u64;
            if let Some(wait) = due.checked_sub(self.now()) {
                timer.sleep(Duration::from_nanos(wait)).await?;
            }
            while !self.publish(number as usize % self.headers.len(), due) {
                timer.sleep(RETRY_INTERVAL).await?;
            }
        }
        end.await;
        Ok(())
    }

    /// Returns `None` if the client is not a subscriber, or if the message was not published.
    pub fn receive(&self, client: usize, mut payload: &[u8], now: u64) -> Option<()> {
        let subscriber =
            client.checked_sub(self.headers.len()).filter(|_| payload.len() == self.size)?;
        let (publisher, sequence, time) =
            (payload.get_u32() as usize, payload.get_u64(), payload.get_u64());
        if self.ledger.borrow_mut().receive(publisher, subscriber, sequence)? {
            self.latencies.borrow_mut().add(now.saturating_sub(time), 1);
        }
        self.refill(publisher, now);
        Some(())
    }

    /// Returns `None` if the client has no unacknowledged message.
    pub fn acknowledge(&self, client: usize, now: u64) -> Option<()> {
        self.ledger.borrow_mut().acknowledge(client)?;
        self.refill(client, now);
        Some(())
    }

    fn refill(&self, publisher: usize, now: u64) {
        while self.is_saturating.get() && self.publish(publisher, now) {}
    }

    /// Returns false if the window is full.
    fn publish(&self, publisher: usize, time: u64) -> bool {
        let Some(sequence) = self.ledger.borrow_mut().publish(publisher, self.has_packet_ids)
        else {
            return false;
        };
        let output = &self.outputs[publisher];
        let mut bytes = output.bytes.borrow_mut();
        bytes.put_slice(&self.headers[publisher]);
        if self.has_packet_ids {
            bytes.put_u16((sequence % u64::from(u16::MAX)) as u16 + 1);
        }
        bytes.put_u32(publisher as u32);
        bytes.put_u64(sequence);
        bytes.put_u64(time);
        let start = bytes.len();
        bytes.put_bytes(0, self.size - STAMP_BYTES);
        self.random.borrow_mut().fill_bytes(&mut bytes[start..]);
        output.filled.notify_one();
        true
    }
}
