//! The server side of TLS handshakes, with exceptions for the TLS libraries of small devices.
//!
//! rustls uses the same settings for all clients, and does not negotiate the size of records. The hub therefore reads
//! the ClientHello first, and changes the settings for clients that need it.

use std::io;
use std::sync::Arc;

use ironhub_domain::device_log::Cause;
use ironhub_wire::client_hello::ClientHello;
use rustls::server::{Accepted, Acceptor};
use rustls::{AlertDescription, ServerConfig};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::tls_stream::{RECORD_OVERHEAD, TlsState, TlsStream};

/// Longest ClientHello for which the buffer does not grow.
const HELLO_BYTES: usize = 2048;
/// Most data in a TLS record, in bytes. With header, nonce and tag, a record has at most 2,048 bytes. The modems of the
/// nRF91 series receive at most 2,303 bytes (github.com/nrfconnect/sdk-nrf/pull/20182).
const RECORD_DATA_MAX: usize = 2048 - RECORD_OVERHEAD;
/// The header of a record, which counts in [`ServerConfig::max_fragment_size`].
const RECORD_HEADER_BYTES: usize = 5;

/// Types of extensions (iana.org/assignments/tls-extensiontype-values).
mod extension {
    pub(super) const MAX_FRAGMENT_LENGTH: u16 = 1;
    pub(super) const STATUS_REQUEST: u16 = 5;
    pub(super) const ENCRYPT_THEN_MAC: u16 = 22;
    pub(super) const EXTENDED_MASTER_SECRET: u16 = 23;
    pub(super) const RECORD_SIZE_LIMIT: u16 = 28;
    pub(super) const PSK_KEY_EXCHANGE_MODES: u16 = 45;
    pub(super) const KEY_SHARE: u16 = 51;
}

/// The end of a connection whose client has sent nothing, as in the health check of a load balancer.
#[derive(Debug, thiserror::Error)]
#[error("the client sent nothing")]
struct Silent;

/// Completes the handshake with a client. `source` identifies its address. `by_name` has other settings for one server name.
/// Also returns the name that the client has sent (SNI).
pub async fn accept<S>(
    mut stream: S,
    source: u64,
    config: &Arc<ServerConfig>,
    by_name: Option<&(String, Arc<ServerConfig>)>,
) -> io::Result<(TlsStream<S>, Option<String>)>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let (accepted, received) = read_hello(&mut stream).await?;
    let needs = Needs::of(&received);
    let requested = accepted.client_hello().server_name().map(str::to_owned);
    let special = by_name.filter(|(name, _)| {
        requested.as_ref().is_some_and(|requested| requested.eq_ignore_ascii_case(name))
    });
    let config = needs.adapt(special.map_or(config, |(_, config)| config));
    drop(accepted);
    let stream =
        TlsStream::accept(stream, source, TlsState::new(config, received)?, needs.record_data)
            .await?;
    Ok((stream, requested))
}

/// Whether the client refused the server certificate. TLS libraries use different alerts for it. Some only close the
/// connection.
pub fn is_distrusted(error: &io::Error) -> bool {
    let tls = error.get_ref().and_then(|error| error.downcast_ref::<rustls::Error>());
    matches!(
        tls,
        Some(rustls::Error::AlertReceived(
            AlertDescription::UnknownCA
                | AlertDescription::BadCertificate
                | AlertDescription::CertificateUnknown
        ))
    )
}

/// The cause of a failed handshake for the device log, or `None` if the client has not begun one.
pub(super) fn cause(error: &io::Error) -> Option<Cause> {
    let inner = error.get_ref();
    if inner.is_some_and(|inner| inner.is::<Silent>()) {
        return None;
    }
    let tls = inner.and_then(|inner| inner.downcast_ref::<rustls::Error>());
    Some(match tls {
        _ if is_distrusted(error) => Cause::HubCertificateNotTrusted,
        Some(rustls::Error::AlertReceived(AlertDescription::CertificateExpired)) => {
            Cause::HubCertificateNotTrusted
        }
        Some(_) => Cause::TlsFailed,
        None => Cause::HandshakeAborted,
    })
}

/// Reads until the ClientHello is complete. Returns it together with the received bytes.
async fn read_hello<S>(stream: &mut S) -> io::Result<(Accepted, Vec<u8>)>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut acceptor = Acceptor::default();
    // rustls returns an error if the ClientHello is longer than 64 KB.
    let mut received = Vec::with_capacity(HELLO_BYTES);
    loop {
        let known = received.len();
        match stream.read_buf(&mut received).await {
            Ok(0) | Err(_) if known == 0 => {
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, Silent));
            }
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            read => read?,
        };
        let mut new = &received[known..];
        while !new.is_empty() {
            acceptor.read_tls(&mut new)?;
        }
        match acceptor.accept() {
            Ok(Some(accepted)) => return Ok((accepted, received)),
            Ok(None) => {}
            Err((error, mut alert)) => {
                let mut reply = Vec::new();
                alert.write_all(&mut reply)?;
                stream.write_all(&reply).await?;
                return Err(io::Error::new(io::ErrorKind::InvalidData, error));
            }
        }
    }
}

/// Settings that a client needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Needs {
    /// Whether the client can receive session tickets of TLS 1.3.
    tickets: bool,
    /// Most data in a record after the handshake, in bytes.
    record_data: usize,
    /// Most data in a record of the handshake, if the client cannot receive longer ones.
    handshake_data: Option<usize>,
}

impl Needs {
    /// Decides from the first bytes that the client sent.
    fn of(received: &[u8]) -> Self {
        let Some(hello) = ClientHello::decode(received) else {
            return Self { tickets: false, record_data: RECORD_DATA_MAX, handshake_data: None };
        };
        let limit = record_limit(&hello);
        // Mbed TLS before 3.6.3 cannot receive a handshake message in several records, so the handshake follows the
        // limit only if the client is not Mbed TLS, which offers this extension. BearSSL does not, and has fixed small
        // buffers.
        let is_strict = hello.extension(extension::EXTENDED_MASTER_SECRET).is_none();
        Self {
            tickets: accepts_tickets(&hello),
            record_data: limit.map_or(RECORD_DATA_MAX, |limit| limit.min(RECORD_DATA_MAX)),
            handshake_data: limit.filter(|_| is_strict),
        }
    }

    fn adapt(self, config: &Arc<ServerConfig>) -> Arc<ServerConfig> {
        let fragment = self.handshake_data.map(|data| data + RECORD_HEADER_BYTES);
        let fragment =
            fragment.filter(|size| config.max_fragment_size.is_none_or(|max| *size < max));
        if self.tickets && fragment.is_none() {
            return config.clone();
        }
        let mut config = ServerConfig::clone(config);
        config.max_fragment_size = fragment.or(config.max_fragment_size);
        if !self.tickets {
            config.send_tls13_tickets = 0;
        }
        Arc::new(config)
    }
}

/// Whether the client can receive the session tickets of rustls. Their nonces have 32 bytes. wolfSSL accepts 8 in most
/// builds (`TLS13_TICKET_NONCE_STATIC_SZ`), and otherwise ends the connection.
///
/// By default, wolfSSL sends no session id, unlike libraries that are also made for the Internet (RFC 8446 D.4). Builds
/// that send one are recognized by the order of their extensions. rustls and Chrome shuffle theirs, and get the same
/// order by chance in about one of 100 handshakes. Both ask for OCSP stapling, and neither offers Encrypt-then-MAC.
fn accepts_tickets(hello: &ClientHello<'_>) -> bool {
    let mut order = hello.extensions.iter().map(|(kind, _)| *kind);
    let first = (order.next(), order.next());
    let of_wolfssl = (Some(extension::PSK_KEY_EXCHANGE_MODES), Some(extension::KEY_SHARE));
    let is_shuffled = hello.extension(extension::STATUS_REQUEST).is_some()
        && hello.extension(extension::ENCRYPT_THEN_MAC).is_none();
    !hello.session_id.is_empty() && (first != of_wolfssl || is_shuffled)
}

/// The most data that the client wants in a record (RFC 6066 4, RFC 8449 4).
fn record_limit(hello: &ClientHello<'_>) -> Option<usize> {
    let fragment = match hello.extension(extension::MAX_FRAGMENT_LENGTH) {
        Some([code @ 1..=4]) => Some(256 << code),
        _ => None,
    };
    let record = match hello.extension(extension::RECORD_SIZE_LIMIT) {
        // In TLS 1.3, the limit includes the type of the content. Smaller limits are not allowed.
        Some([high, low]) => u16::from_be_bytes([*high, *low]).checked_sub(1).map(usize::from),
        _ => None,
    };
    record.filter(|limit| *limit >= 63).or(fragment)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first bytes of real clients, as they sent them to port 8883.
    macro_rules! sent_by {
        ($client:literal) => {
            include_bytes!(concat!("../../wire/fuzz/corpus/client_hello/", $client))
        };
    }

    #[test]
    fn settings_depend_on_the_library_of_the_client() {
        let usual = Needs { tickets: true, record_data: RECORD_DATA_MAX, handshake_data: None };
        let without_tickets = Needs { tickets: false, ..usual };
        let cases: [(&[u8], Needs); 7] = [
            (sent_by!("openssl-3.0"), usual),
            (sent_by!("gnutls-3.7"), usual),
            (sent_by!("wolfssl-5.5"), without_tickets),
            (sent_by!("wolfssl-5.9"), without_tickets),
            (sent_by!("wolfssl-5.9-session-id"), without_tickets),
            // These two support only TLS 1.2, whose tickets have no nonce.
            (sent_by!("mbedtls-2.28"), without_tickets),
            (
                sent_by!("bearssl-0.6"),
                Needs { tickets: false, record_data: 512, handshake_data: Some(512) },
            ),
        ];
        for (received, expected) in cases {
            assert_eq!(Needs::of(received), expected, "{}", received.escape_ascii());
        }
    }

    #[test]
    fn a_client_that_shuffles_its_extensions_always_gets_tickets() {
        let config = rustls::ClientConfig::builder_with_provider(Arc::new(
            rustls::crypto::ring::default_provider(),
        ));
        let config = config.with_safe_default_protocol_versions().unwrap();
        let config = config.with_root_certificates(rustls::RootCertStore::empty());
        let config = Arc::new(config.with_no_client_auth());
        for _ in 0..2000 {
            let name = "localhost".try_into().unwrap();
            let mut client = rustls::ClientConnection::new(config.clone(), name).unwrap();
            let mut hello = Vec::new();
            client.write_tls(&mut hello).unwrap();
            assert!(Needs::of(&hello).tickets, "{}", hello.escape_ascii());
        }
    }
}
