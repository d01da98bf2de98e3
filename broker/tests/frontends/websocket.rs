//! Tests of MQTT and AMQP over WebSocket on the HTTPS listener, without a WebSocket library.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;

use rustls::{ClientConnection, StreamOwned};

use crate::https::secured;
use crate::mqtt_client::{ACCEPTED, Device};
use crate::support::{HubProcess, wait_for};

const MASK: [u8; 4] = [0x1f, 0x8b, 0x00, 0xff];

struct WebSocket {
    stream: StreamOwned<ClientConnection, TcpStream>,
    /// Data of received frames that is not processed yet.
    data: Vec<u8>,
}

/// Creates a client frame with a payload of any length.
fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
    let mut out = vec![first];
    match u16::try_from(payload.len()) {
        Ok(length @ 0..=125) => out.push(0x80 | length as u8),
        Ok(length) => {
            out.push(0x80 | 126);
            out.extend_from_slice(&length.to_be_bytes());
        }
        Err(_) => {
            out.push(0x80 | 127);
            out.extend_from_slice(&(payload.len() as u64).to_be_bytes());
        }
    }
    out.extend_from_slice(&MASK);
    out.extend(payload.iter().zip(MASK.iter().cycle()).map(|(byte, mask)| byte ^ mask));
    out
}

fn handshake(path: &str, subprotocol: &str) -> String {
    format!(
        "GET {path} HTTP/1.1\r\nHost: localhost:443\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\
         Sec-WebSocket-Protocol: {subprotocol}\r\nSec-WebSocket-Extensions: permessage-deflate\r\n\r\n"
    )
}

impl WebSocket {
    /// Sends the handshake, followed immediately by these bytes. Returns the headers of the response.
    fn dial(hub: &HubProcess, handshake: &str, early: &[u8]) -> (Self, String) {
        let stream = secured(hub, "https");
        let mut client = Self { stream, data: Vec::new() };
        client.send(&[handshake.as_bytes(), early].concat());
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            let mut byte = [0];
            client.stream.read_exact(&mut byte).expect("an answer");
            head.push(byte[0]);
        }
        (client, String::from_utf8(head).expect("text"))
    }

    fn open(hub: &HubProcess, subprotocol: &str, early: &[u8]) -> Self {
        let (client, head) = Self::dial(hub, &handshake("/$iothub/websocket", subprotocol), early);
        assert!(head.starts_with("HTTP/1.1 101 "), "{head}");
        let echo = format!("sec-websocket-protocol: {subprotocol}\r\n");
        assert!(head.contains(&echo) && !head.contains("extensions"), "{head}");
        client
    }

    /// Connects a device and waits for the CONNACK.
    fn device(hub: &HubProcess, device: &Device) -> Self {
        let mut client = Self::open(hub, "mqtt", b"");
        client.send(&frame(0x82, &device.connect()));
        assert_eq!(client.read(4), ACCEPTED);
        client
    }

    fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).expect("the hub reads the data");
        self.stream.flush().expect("the hub reads the data");
    }

    /// Returns the first byte and payload of the next frame, or `None` at the end of the connection.
    fn next(&mut self) -> Option<(u8, Vec<u8>)> {
        let mut head = [0; 2];
        match self.stream.read_exact(&mut head) {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => return None,
            Err(error) if error.kind() == ErrorKind::ConnectionReset => return None,
            Err(error) => panic!("{error}"),
        }
        let length = match head[1] {
            126 => {
                let mut length = [0; 2];
                self.stream.read_exact(&mut length).expect("a length");
                usize::from(u16::from_be_bytes(length))
            }
            length @ 0..126 => usize::from(length),
            length => panic!("length {length:#x} of a hub's frame"),
        };
        let mut payload = vec![0; length];
        self.stream.read_exact(&mut payload).expect("a payload");
        Some((head[0], payload))
    }

    /// Reads the next bytes of the inner stream.
    fn read(&mut self, count: usize) -> Vec<u8> {
        while self.data.len() < count {
            match self.next() {
                Some((0x82, payload)) => self.data.extend(payload),
                other => panic!("{other:02x?} instead of data"),
            }
        }
        self.data.drain(..count).collect()
    }
}

#[test]
fn accepts_data_before_the_handshake_is_answered() {
    let hub = HubProcess::start(&[]);
    let device = Device::create(&hub, "ws-2");
    let mut client = WebSocket::open(&hub, "mqtt", &frame(0x82, &device.connect()));
    assert_eq!(client.read(4), ACCEPTED);
}

#[test]
fn upgraded_connections_count_until_they_end() {
    let hub = HubProcess::start(&["--limits-connections", "3"]);
    let device = Device::create(&hub, "ws-3");
    let mut first = WebSocket::device(&hub, &device);
    let second = WebSocket::open(&hub, "AMQPWSB10", b"");
    // The admin listener has its own connection limit, so it can report refused connections.
    let refused =
        |line: &str| line.starts_with("ironhub_connections_refused_total") && !line.ends_with(" 0");
    wait_for("a connection too many", || {
        let third = TcpStream::connect(hub.address("mqtt")).expect("a connection");
        let fourth = TcpStream::connect(hub.address("mqtt")).expect("a connection");
        drop((third, fourth));
        hub.admin("/metrics").ok().filter(|metrics| metrics.lines().any(refused))
    });
    drop(second);
    first.send(&frame(0x82, &device.publish(1, b"still here")));
    assert_eq!(first.read(4), [0x40, 2, 0, 1]);
}

#[test]
fn refuses_invalid_handshakes_and_continues_with_http() {
    let hub = HubProcess::start(&[]);
    let good = handshake("/$iothub/websocket", "mqtt");
    for (request, status) in [
        (handshake("/$iothub/elsewhere", "mqtt"), 404),
        (handshake("/$iothub/websocket", "soap"), 400),
        (good.replace("Sec-WebSocket-Protocol", "X-Nothing"), 400),
        (good.replace("Version: 13", "Version: 8"), 426),
        (good.replace("Upgrade: websocket\r\n", ""), 426),
        (good.replace("GET", "PUT"), 405),
    ] {
        let (mut client, head) = WebSocket::dial(&hub, &request, b"");
        assert!(head.starts_with(&format!("HTTP/1.1 {status} ")), "{request}{head}");
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.expect("a length").parse().expect("a number")];
        client.stream.read_exact(&mut body).expect("a body");
        client.send(good.as_bytes());
        let mut status = [0; 12];
        client.stream.read_exact(&mut status).expect("another answer");
        assert_eq!(&status, b"HTTP/1.1 101", "{request}");
    }
}
