//! MQTT and AMQP over WebSocket (RFC 6455), on the HTTPS port.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{
    CONNECTION, HOST, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL,
    SEC_WEBSOCKET_VERSION, UPGRADE,
};
use hyper::upgrade::Upgraded;
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use ironhub_wire::websocket::{CloseCode, Decoder, client_frames};
use ring::digest;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, duplex, split};
use tokio::sync::mpsc;

use super::ClientError;
use super::http::HttpClient;
use super::rest::RESPONSE_TIMEOUT;
use super::tls::{Address, HttpsListener, Stream, Trust};

/// WebSocket endpoint of the hub. With this parameter, the hub does not request a client certificate (device-protocols.md
/// 2.13).
const ENDPOINT: &str = "/$iothub/websocket?iothub-no-client-cert=true";
/// Suffix that the server appends to the key (RFC 6455 1.3).
const KEY_SUFFIX: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// Buffer size for each direction, and maximum payload of a frame.
const BUFFER_BYTES: usize = 16 * 1024;

/// Opens a WebSocket connection and returns its byte stream. `subprotocol` is `mqtt` or `AMQPWSB10`. The stream ends when
/// the connection ends, for any reason.
pub async fn connect(
    address: &Address,
    trust: &Trust,
    subprotocol: &'static str,
) -> Result<DuplexStream, ClientError> {
    let websocket = open(address, trust, subprotocol).await?;
    let (ours, local) = duplex(BUFFER_BYTES);
    tokio::spawn(forward(websocket, local));
    Ok(ours)
}

async fn open(
    address: &Address,
    trust: &Trust,
    subprotocol: &'static str,
) -> Result<TokioIo<Upgraded>, ClientError> {
    let peer = &address.connect_to;
    let key = BASE64_STANDARD.encode(rand::random::<[u8; 16]>());
    let request = Request::get(ENDPOINT)
        .header(HOST, &address.host)
        .header(CONNECTION, "Upgrade")
        .header(UPGRADE, "websocket")
        .header(SEC_WEBSOCKET_VERSION, "13")
        .header(SEC_WEBSOCKET_KEY, &key)
        .header(SEC_WEBSOCKET_PROTOCOL, subprotocol)
        .body(Full::<Bytes>::default())
        .map_err(|error| ClientError::ConnectionString(error.to_string()))?;
    let http = HttpClient::new(HttpsListener::new(address, trust));
    let mut reply = http.send(request, RESPONSE_TIMEOUT).await?;
    if reply.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Err(ClientError::bad_reply(
            peer,
            format!("WebSocket upgrade rejected (HTTP {})", reply.status()),
        ));
    }
    if reply.headers().get(SEC_WEBSOCKET_ACCEPT).is_none_or(|accept| *accept != accept_value(&key))
    {
        return Err(ClientError::bad_reply(peer, "invalid Sec-WebSocket-Accept header"));
    }
    let upgraded = hyper::upgrade::on(&mut reply)
        .await
        .map_err(|error| ClientError::bad_reply(peer, error))?;
    Ok(TokioIo::new(upgraded))
}

/// Returns the expected value of `Sec-WebSocket-Accept` (RFC 6455 4.2.2). It detects wrong servers and caches and is not
/// a security measure, so SHA-1 is sufficient.
fn accept_value(key: &str) -> String {
    let mut hash = digest::Context::new(&digest::SHA1_FOR_LEGACY_USE_ONLY);
    hash.update(key.as_bytes());
    hash.update(KEY_SUFFIX);
    BASE64_STANDARD.encode(hash.finish())
}

/// Forwards data between the WebSocket frames and the local stream until one of them ends. Both directions are
/// independent.
async fn forward(remote: impl Stream, local: DuplexStream) {
    let (from_hub, to_hub) = split(remote);
    let (from_us, to_us) = split(local);
    // Only the last ping needs a response, so pings are dropped while one is pending.
    let (pings, pending_pings) = mpsc::channel(1);
    tokio::select! {
        () = receive_frames(from_hub, to_us, pings) => {}
        () = send_frames(from_us, to_hub, pending_pings) => {}
    }
}

async fn receive_frames(
    mut from_hub: impl AsyncRead + Unpin,
    mut to_us: impl AsyncWrite + Unpin,
    pings: mpsc::Sender<Vec<u8>>,
) {
    let mut decoder = Decoder::for_server_frames();
    let mut bytes = vec![0; BUFFER_BYTES];
    while let Ok(count @ 1..) = from_hub.read(&mut bytes).await {
        let count = decoder.decode(&mut bytes[..count]);
        if to_us.write_all(&bytes[..count]).await.is_err() || decoder.end().is_some() {
            return;
        }
        if let Some(ping) = decoder.take_ping() {
            let _ = pings.try_send(ping);
        }
    }
}

async fn send_frames(
    mut from_us: impl AsyncRead + Unpin,
    mut to_hub: impl AsyncWrite + Unpin,
    mut pings: mpsc::Receiver<Vec<u8>>,
) {
    let mut bytes = vec![0; BUFFER_BYTES];
    let mut frames = Vec::new();
    let mut open = true;
    while open {
        frames.clear();
        tokio::select! {
            count = from_us.read(&mut bytes) => match count {
                Ok(count @ 1..) => client_frames::data(&mut frames, &bytes[..count], rand::random()),
                Ok(0) | Err(_) => {
                    client_frames::close(&mut frames, CloseCode::NORMAL, rand::random());
                    open = false;
                }
            },
            Some(ping) = pings.recv() => client_frames::pong(&mut frames, &ping, rand::random()),
        }
        if to_hub.write_all(&frames).await.is_err() || to_hub.flush().await.is_err() {
            return;
        }
    }
    let _ = to_hub.shutdown().await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_accept_header_matches_the_rfc() {
        // RFC 6455 1.3.
        assert_eq!(accept_value("dGhlIHNhbXBsZSBub25jZQ=="), "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    }

    #[tokio::test]
    async fn data_is_forwarded_in_both_directions_until_the_close_frame() {
        let (mut ours, local) = duplex(BUFFER_BYTES);
        let (remote, mut hub) = duplex(1024 * 1024);
        tokio::spawn(forward(remote, local));
        let mut frame = ironhub_wire::websocket::encode::DataHeader::new(3).bytes().to_vec();
        frame.extend_from_slice(b"abc\x89\x01?");
        hub.write_all(&frame).await.unwrap();
        let mut read = [0; 3];
        ours.read_exact(&mut read).await.unwrap();
        assert_eq!(&read, b"abc");

        let long = vec![7; 100_000];
        ours.write_all(&long).await.unwrap();
        drop(ours);
        let mut sent = Vec::new();
        hub.read_to_end(&mut sent).await.unwrap();
        let mut decoder = Decoder::default();
        let count = decoder.decode(&mut sent);
        assert_eq!(sent[..count], long);
        assert!(decoder.end().is_some(), "no close frame");
    }
}
