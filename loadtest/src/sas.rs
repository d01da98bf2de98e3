//! SAS tokens and connection strings (device-protocols.md 1.1 to 1.3).
//!
//! Like the Python SDK, this percent-encodes the resource URI with upper-case hexadecimal digits, and signs the encoded
//! text.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use hmac::{Hmac, Mac};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use sha2::Sha256;

/// Lifetime of tokens. Longer than the longest run, with the time to connect its devices.
pub const TOKEN_LIFETIME: Duration = Duration::from_secs(4 * 24 * 60 * 60);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConnectionStringError {
    #[error("'{0}' is not of the form Name=Value")]
    NotAPair(String),
    #[error("{0} is missing")]
    Missing(&'static str),
    #[error("SharedAccessKey is not base64")]
    Key,
}

/// A parsed connection string of a shared access policy or a device.
#[derive(Clone, PartialEq, Eq)]
pub struct ConnectionString {
    /// The host name of the hub.
    pub host: String,
    /// Only in connection strings of devices.
    pub device_id: Option<String>,
    /// Only in connection strings of policies.
    pub policy: Option<String>,
    /// The decoded key.
    pub key: Vec<u8>,
}

impl std::fmt::Debug for ConnectionString {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Omits the key, so that it does not appear in logs and error messages.
        out.debug_struct("ConnectionString")
            .field("host", &self.host)
            .field("device_id", &self.device_id)
            .field("policy", &self.policy)
            .finish_non_exhaustive()
    }
}

impl ConnectionString {
    /// Parses `Name=Value;...`. Requires `HostName` and `SharedAccessKey`, and ignores unknown names.
    pub fn parse(text: &str) -> Result<Self, ConnectionStringError> {
        let mut host = None;
        let mut device_id = None;
        let mut policy = None;
        let mut key = None;
        for part in text.trim().split(';').filter(|part| !part.is_empty()) {
            // Values can contain equals signs, for example base64 padding. Only the first one is the separator.
            let (name, value) = part.split_once('=').ok_or_else(|| {
                ConnectionStringError::NotAPair(part.chars().take(20).collect::<String>())
            })?;
            let slot = match name {
                "HostName" => &mut host,
                "DeviceId" => &mut device_id,
                "SharedAccessKeyName" => &mut policy,
                "SharedAccessKey" => &mut key,
                _ => continue,
            };
            *slot = Some(value.to_owned()).filter(|value| !value.is_empty());
        }
        let key = key.ok_or(ConnectionStringError::Missing("SharedAccessKey"))?;
        Ok(Self {
            host: host.ok_or(ConnectionStringError::Missing("HostName"))?,
            device_id,
            policy,
            key: BASE64.decode(key).map_err(|_| ConnectionStringError::Key)?,
        })
    }
}

/// Percent-encodes all characters except the unreserved ones of RFC 3986.
pub fn percent_encode(text: &str) -> String {
    const ENCODED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, ENCODED).to_string()
}

/// Creates a SAS token for `resource`, for example `{host}/devices/{id}`.
///
/// `policy` is the name of the policy to which the key belongs, or `None` if it is a device key. `expiry` is in seconds
/// since 1970.
pub fn token(key: &[u8], resource: &str, policy: Option<&str>, expiry: u64) -> String {
    let resource = percent_encode(resource);
    let signature = percent_encode(&sign(key, &resource, expiry));
    let mut token = format!("SharedAccessSignature sr={resource}&sig={signature}&se={expiry}");
    if let Some(policy) = policy {
        token.push_str("&skn=");
        token.push_str(&percent_encode(policy));
    }
    token
}

/// Returns the base64 of the HMAC-SHA256 of the encoded resource URI, a line feed and the expiry.
fn sign(key: &[u8], encoded_resource: &str, expiry: u64) -> String {
    #[allow(clippy::expect_used)] // HMAC accepts keys of any length
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("hmac accepts any key length");
    mac.update(encoded_resource.as_bytes());
    mac.update(b"\n");
    mac.update(expiry.to_string().as_bytes());
    BASE64.encode(mac.finalize().into_bytes())
}

/// The expiry of a token that is created now, in seconds since 1970.
pub fn expiry_from_now() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
    (now + TOKEN_LIFETIME).as_secs()
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "aXJvbmh1Yi10ZXN0LXZlY3Rvci1rZXktMDAwMDAwMDE=";

    #[test]
    fn signatures_match_the_test_vectors() {
        let key = BASE64.decode(KEY).unwrap();
        assert_eq!(key, b"ironhub-test-vector-key-00000001");
        for (written, expected) in [
            ("hub.example.net%2Fdevices%2Fdev1", "5IAqOvUyEbgAlHzQ3j2z7e2mILfkORWo1xrDYoo7JWM%3D"),
            (
                "hub.example.net%2fdevices%2fdev1",
                "v0lYyDZhedvSWiL2aOgcFeXy7brkiN3Vfij5bOkvq%2BU%3D",
            ),
            ("hub.example.net/devices/dev1", "MKsxbSE9dpNplr0csexRJNteZtMWor59qsKlxe%2FEJB0%3D"),
            (
                "hub.example.net%2Fdevices%2Fdev1%2Fmodules%2Fmod1",
                "pIRAg66wiUEjv4T51eeEkIwsYRSL5yhkRVbpS6yVvos%3D",
            ),
        ] {
            assert_eq!(percent_encode(&sign(&key, written, 1_900_000_000)), expected, "{written}");
        }
    }

    #[test]
    fn token_contains_the_encoded_resource_and_the_policy() {
        let key = BASE64.decode(KEY).unwrap();
        let plain = "SharedAccessSignature sr=hub.example.net%2Fdevices%2Fdev1\
                     &sig=5IAqOvUyEbgAlHzQ3j2z7e2mILfkORWo1xrDYoo7JWM%3D&se=1900000000";
        let resource = "hub.example.net/devices/dev1";
        assert_eq!(token(&key, resource, None, 1_900_000_000), plain);
        assert_eq!(
            token(&key, resource, Some("a policy"), 1_900_000_000),
            format!("{plain}&skn=a%20policy")
        );
    }

    #[test]
    fn parses_connection_strings() {
        let check = |text: &str, expected: Result<(&str, Option<&str>, Option<&str>), &str>| {
            let got = ConnectionString::parse(text);
            let got = got.as_ref().map_err(ToString::to_string).map(|parsed| {
                (parsed.host.as_str(), parsed.device_id.as_deref(), parsed.policy.as_deref())
            });
            assert_eq!(got, expected.map_err(str::to_owned), "{text}");
        };
        check(
            &format!("HostName=h;DeviceId=d=1;SharedAccessKey={KEY}"),
            Ok(("h", Some("d=1"), None)),
        );
        check(
            &format!("HostName=h;SharedAccessKeyName=device;SharedAccessKey={KEY};\n"),
            Ok(("h", None, Some("device"))),
        );
        check(&format!("SharedAccessKey={KEY}"), Err("HostName is missing"));
        check("HostName=h;DeviceId=d", Err("SharedAccessKey is missing"));
        check("HostName=h;SharedAccessKey=", Err("SharedAccessKey is missing"));
        check("HostName=h;SharedAccessKey=*", Err("SharedAccessKey is not base64"));
        check("rubbish", Err("'rubbish' is not of the form Name=Value"));
    }

    #[test]
    fn debug_output_does_not_show_the_key() {
        let parsed = ConnectionString::parse(&format!("HostName=h;SharedAccessKey={KEY}")).unwrap();
        assert!(!format!("{parsed:?}").contains("105"), "{parsed:?}");
    }
}
