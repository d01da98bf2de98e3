//! Connections after their handshake, with a client of `tokio-rustls`.

use std::io::{ErrorKind, Write};

use rustls::NamedGroup;
use rustls::crypto::{ActiveKeyExchange, SharedSecret, SupportedKxGroup};
use tokio::io::DuplexStream;

use super::*;
use crate::tls_stream::TlsStream;

type Client = tokio_rustls::client::TlsStream<DuplexStream>;

/// Connects through a pipe that holds `capacity` bytes.
async fn connect(
    server: &Server,
    client: ClientConfig,
    capacity: usize,
) -> (Client, TlsStream<DuplexStream>) {
    let (near, far) = duplex(capacity);
    let name = ServerName::try_from("localhost").unwrap();
    let accepting = async {
        let (mut stream, _) = handshake::accept(far, 0, &server.config, None).await.unwrap();
        stream.write_u8(1).await.unwrap();
        stream.flush().await.unwrap();
        stream
    };
    let connecting = async {
        let mut stream = TlsConnector::from(Arc::new(client)).connect(name, near).await.unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), 1);
        stream
    };
    tokio::join!(connecting, accepting)
}

#[tokio::test]
async fn data_arrives_however_it_is_split_and_leaves_no_buffers() {
    let server = Server::new("split");
    let certificate = self_signed(device("dev1"));
    let data: Vec<u8> = (0..200_000_u32).map(|number| (number % 251) as u8).collect();
    for version in VERSIONS {
        for (capacity, fragment) in
            [(7, Some(32)), (1000, None), (1 << 20, Some(64)), (1 << 20, None)]
        {
            let mut config = server.client(version, shows(&[&certificate], &certificate));
            config.max_fragment_size = fragment;
            let (mut client, mut stream) = connect(&server, config, capacity).await;
            assert_eq!(stream.session().peer_certificates().unwrap().len(), 1);
            let asking = async {
                // Only TLS 1.3 can renew its keys.
                let _ = client.get_mut().1.refresh_traffic_keys();
                client.write_all(&data).await.unwrap();
                client.shutdown().await.unwrap();
                let mut echo = Vec::new();
                client.read_to_end(&mut echo).await.unwrap();
                echo
            };
            let answering = async {
                let mut received = Vec::new();
                stream.read_to_end(&mut received).await.unwrap();
                stream.write_all(&received).await.unwrap();
                stream.shutdown().await.unwrap();
            };
            assert!(tokio::join!(asking, answering).0 == data, "{version:?} {capacity}");
            assert_eq!(stream.buffer_bytes(), 0);
        }
    }
}

#[tokio::test]
async fn data_before_a_broken_record_or_a_lost_connection_is_delivered() {
    let server = Server::new("broken");
    let forged = [[23, 3, 3, 0, 40].as_slice(), &[0; 40]].concat();
    let cases: [(&[u8], ErrorKind); 4] = [
        (&forged, ErrorKind::InvalidData),
        (b"GET / HTTP/1.1", ErrorKind::InvalidData),
        (&forged[..20], ErrorKind::UnexpectedEof),
        (&[], ErrorKind::UnexpectedEof),
    ];
    for version in VERSIONS {
        for (end, kind) in cases {
            let (client, mut stream) =
                connect(&server, server.client(version, None), 1 << 16).await;
            let (mut socket, mut session) = client.into_inner();
            let mut sent = Vec::new();
            session.writer().write_all(b"last words").unwrap();
            session.write_tls(&mut sent).unwrap();
            socket.write_all(&[&sent, end].concat()).await.unwrap();
            socket.shutdown().await.unwrap();
            let mut received = Vec::new();
            assert_eq!(stream.read_to_end(&mut received).await.unwrap_err().kind(), kind);
            assert_eq!(received, b"last words");
            assert_eq!(stream.read_u8().await.unwrap_err().kind(), kind);
        }
    }
}

#[tokio::test]
async fn data_of_a_client_that_left_before_its_session_ticket_is_delivered() {
    let server = Server::new("left");
    let (near, far) = duplex(1 << 16);
    let leaving = async {
        let connector = TlsConnector::from(Arc::new(server.client(&version::TLS13, None)));
        let mut client = connector.connect("localhost".try_into().unwrap(), near).await.unwrap();
        client.write_all(b"last words").await.unwrap();
        client.shutdown().await.unwrap();
    };
    let ((), accepted) = tokio::join!(leaving, handshake::accept(far, 0, &server.config, None));
    let (mut stream, _) = accepted.unwrap();
    // An HTTP server flushes before it has processed the request.
    stream.flush().await.unwrap();
    let mut received = Vec::new();
    stream.read_to_end(&mut received).await.unwrap();
    assert_eq!(received, b"last words");
    assert_eq!(stream.write_u8(1).await.unwrap_err().kind(), ErrorKind::BrokenPipe);
}

#[tokio::test]
async fn a_client_that_does_not_read_stops_the_writer() {
    let server = Server::new("unread");
    let (_client, mut stream) = connect(&server, server.client(VERSIONS[1], None), 1 << 16).await;
    let data = vec![0; 1 << 20];
    tokio::select! {
        biased;
        _ = stream.write_all(&data) => panic!("the stream has buffered all data"),
        () = tokio::task::yield_now() => {}
    }
    assert!(stream.buffer_bytes() < data.len() / 3);
}

/// A group that the server does not know, so that it asks for another ClientHello.
#[derive(Debug)]
struct UnknownGroup;

impl SupportedKxGroup for UnknownGroup {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, rustls::Error> {
        Ok(Box::new(Self))
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::X448
    }
}

impl ActiveKeyExchange for UnknownGroup {
    fn complete(self: Box<Self>, _: &[u8]) -> Result<SharedSecret, rustls::Error> {
        panic!("the server has chosen a group that it does not know")
    }

    fn pub_key(&self) -> &[u8] {
        &[1; 56]
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::X448
    }
}

#[tokio::test]
async fn a_client_can_repeat_its_hello_with_another_group() {
    let server = Server::new("retry");
    let mut provider = ring::default_provider();
    provider.kx_groups.insert(0, &UnknownGroup);
    let client = server.trusting(provider, &[&version::TLS13], 1).with_no_client_auth();
    let (_, stream) = connect(&server, client, 1000).await;
    assert_eq!(stream.session().handshake_kind(), Some(HandshakeKind::FullWithHelloRetryRequest));
}
