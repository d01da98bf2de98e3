//! An MQTT client with a blocking socket, for packets that MQTT libraries cannot send.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};

use ironhub::client::sas::{KeyForm, token};

use crate::https::FAR_FUTURE;
use crate::packets;
use crate::support::{HubProcess, PATIENCE, wait_for};

/// CONNACK without a stored session.
pub const ACCEPTED: [u8; 4] = [0x20, 2, 0, 0];

/// A registered device and its key.
pub struct Device {
    pub id: String,
    pub key: String,
}

impl Device {
    /// Creates the device.
    pub fn create(hub: &HubProcess, id: &str) -> Self {
        let account = hub.create_device(id);
        let key = account.split_once("SharedAccessKey=").unwrap().1.to_owned();
        Self { id: id.to_owned(), key }
    }

    /// A valid CONNECT.
    pub fn connect(&self) -> Vec<u8> {
        self.connect_with(60, None)
    }

    /// A valid CONNECT with another keep alive or a will.
    pub fn connect_with(&self, keep_alive: u16, will: Option<&packets::Will>) -> Vec<u8> {
        let resource = format!("localhost/devices/{}", self.id);
        let token = token(&resource, "", &self.key, KeyForm::Decoded, FAR_FUTURE).unwrap();
        let name = format!("localhost/{}/?api-version=2021-04-12", self.id);
        packets::connect(false, keep_alive, &self.id, will, Some(&name), Some(token.as_bytes()))
    }

    /// A PUBLISH with QoS 1 to the telemetry topic of the device.
    pub fn publish(&self, id: u16, payload: &[u8]) -> Vec<u8> {
        packets::publish(&self.topic(), id, 1, false, false, payload)
    }

    /// The telemetry topic.
    pub fn topic(&self) -> String {
        format!("devices/{}/messages/events/", self.id)
    }
}

/// A connection.
pub struct Mqtt(pub TcpStream);

impl Mqtt {
    /// Opens only the socket.
    pub fn dial(hub: &HubProcess) -> Self {
        let tcp = TcpStream::connect(hub.address("mqtt")).unwrap();
        tcp.set_read_timeout(Some(PATIENCE)).unwrap();
        tcp.set_nodelay(true).unwrap();
        Self(tcp)
    }

    /// Connects and waits for the CONNACK.
    pub fn open(hub: &HubProcess, connect: &[u8]) -> Self {
        let mut client = Self::dial(hub);
        client.send(connect);
        assert_eq!(client.read(4), ACCEPTED);
        client
    }

    /// Sends data. Errors are ignored: if the hub has closed the connection, the test sees it when it reads.
    pub fn send(&mut self, bytes: &[u8]) {
        match self.0.write_all(bytes) {
            Ok(()) => {}
            Err(error)
                if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) => {}
            Err(error) => panic!("sending: {error}"),
        }
    }

    /// Reads the next bytes.
    pub fn read(&mut self, count: usize) -> Vec<u8> {
        let mut bytes = vec![0; count];
        self.0.read_exact(&mut bytes).expect("an answer of the hub");
        bytes
    }

    /// Closes the sending side.
    pub fn finish(&mut self) {
        self.0.shutdown(Shutdown::Write).unwrap();
    }

    /// Reads until the hub closes the connection, which must happen within the time limit.
    pub fn rest(&mut self) -> Vec<u8> {
        let mut answer = Vec::new();
        if let Err(error) = self.0.read_to_end(&mut answer) {
            assert_eq!(error.kind(), ErrorKind::ConnectionReset, "the hub does not close: {error}");
        }
        answer
    }
}

/// Returns a metric of the hub, as the sum over its labels.
pub fn counter(hub: &HubProcess, name: &str) -> u64 {
    let metrics = hub.admin("/metrics").unwrap();
    let value = |line: &str| {
        let rest = line.strip_prefix(name)?;
        let is_it = rest.starts_with(['{', ' ']);
        is_it.then(|| rest.rsplit(' ').next().unwrap().parse::<f64>().unwrap() as u64)
    };
    metrics.lines().filter_map(value).sum()
}

/// Waits until the hub has stored this number of messages since it started.
pub fn wait_for_stored(hub: &HubProcess, count: u64) {
    wait_for(&format!("{count} stored messages"), || {
        (counter(hub, "ironhub_d2c_accepted_total") == count).then_some(())
    });
}
