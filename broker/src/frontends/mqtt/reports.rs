//! Writes refusals and the end of sessions to the device log. MQTT 3.1.1 cannot tell clients a reason, so the log is the only
//! place where people find it. The leader writes the logins with wrong credentials.

use ironhub_domain::device_log::may_be_secret;
use ironhub_domain::ids::IdentityId;
use ironhub_wire::mqtt::decode::decode;
use ironhub_wire::mqtt::framer::{Frame, FrameError};
use ironhub_wire::mqtt::packet::{Packet, UnsupportedVersion};

use super::connect::Refusal;
use super::errors::Cause as CloseCause;
use crate::device_log::{self, Cause, Client, Event, Protocol, Report, Standing, parse_identity};
use crate::router::Router;

/// Records a refused connection. `connect` is its first packet, if that has arrived.
pub(super) fn record_refusal(
    refusal: &Refusal,
    connect: Option<&Frame>,
    client: Client,
    router: &Router,
) {
    let (cause, detail) = match refusal {
        Refusal::Code { cause: Some(cause), why, .. } => (*cause, why.clone()),
        Refusal::Version5 => (Cause::MqttVersion, refusal.to_string()),
        Refusal::NotMqtt(why) => (Cause::ProtocolError, why.clone()),
        Refusal::Slow => (Cause::LoginTimeout, refusal.to_string()),
        // Node.js checks the certificate after the handshake. Without TLS, this is the health check of a load balancer.
        Refusal::EndOfStream | Refusal::Io(_) if client.protocol == Protocol::Mqtt => {
            (Cause::HandshakeAborted, refusal.to_string())
        }
        Refusal::Code { cause: None, .. }
        | Refusal::EndOfStream
        | Refusal::Io(_)
        | Refusal::Draining => return,
    };
    let report = Report::new(Event::ConnectionRefused, cause, &detail).with_client(client);
    // If the client id and the user name differ, people may look for either one.
    let claimed = Vec::from_iter(connect.into_iter().flat_map(claimed_identities));
    let first = claimed.first().cloned();
    router.find_registered(claimed, move |registered| {
        if registered.is_empty() {
            return device_log::add(report.with_identity(first), Standing::Unknown);
        }
        for identity in registered {
            device_log::add(report.clone().with_identity(identity), Standing::Claimed);
        }
    });
}

/// The identities in the user name and the client id of a CONNECT, one for each device.
fn claimed_identities(frame: &Frame) -> Vec<IdentityId> {
    let (user, client_id) = match decode(frame) {
        Ok(Packet::Connect(connect) | Packet::ConnectV31(connect)) => {
            (connect.username, Some(connect.client_id))
        }
        Ok(Packet::UnsupportedVersion(UnsupportedVersion::Five)) => {
            (None, client_id_of_version_5(&frame.body))
        }
        _ => (None, None),
    };
    let mut identities: Vec<_> = user
        .and_then(name_in_user_name)
        .into_iter()
        .chain(client_id)
        .filter_map(parse_identity)
        .collect();
    identities.dedup_by(|one, other| one.device == other.device);
    identities
}

/// The text between the host and the query of a user name. `None` if it could be a part of a key, which can contain slashes.
pub(super) fn name_in_user_name(user: &str) -> Option<&str> {
    let (host, rest) = user.split_once('/')?;
    let is_host = host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:[]".contains(c));
    // Base64 has no dots and no hyphens.
    let is_no_key = host == "localhost" || user.contains(['.', '-']);
    if !is_host || !is_no_key || may_be_secret(user) {
        return None;
    }
    let name = rest.split("/?").next()?.split("/api-version=").next()?;
    Some(name.trim_end_matches('/'))
}

/// MQTT 5.0 §3.1: ten bytes of fixed fields, the length of the properties, the properties, and the client id.
fn client_id_of_version_5(body: &[u8]) -> Option<&str> {
    let rest = body.get(10..)?;
    let digits = rest.iter().take(4).position(|byte| byte & 0x80 == 0)? + 1;
    let properties =
        rest[..digits].iter().rfold(0, |sum, byte| sum << 7 | usize::from(byte & 0x7f));
    let (length, rest) = rest.get(digits + properties..)?.split_first_chunk()?;
    std::str::from_utf8(rest.get(..usize::from(u16::from_be_bytes(*length)))?).ok()
}

/// Records the end of a session.
pub(super) fn record_close(close: &CloseCause, identity: IdentityId, client: Client) {
    let cause = match close {
        CloseCause::Disconnect => Cause::Disconnected,
        CloseCause::EndOfStream | CloseCause::Io(_) => Cause::ConnectionLost,
        CloseCause::Frame(FrameError::TooLarge { .. }) => Cause::TooLarge,
        CloseCause::Frame(_) | CloseCause::Packet(_) | CloseCause::SecondConnect => {
            Cause::ProtocolError
        }
        CloseCause::QoS2 => Cause::Qos2,
        CloseCause::OtherIdentity(_) => Cause::TopicOfOtherDevice,
        CloseCause::UnknownTopic(_) => Cause::UnknownTopic,
        CloseCause::Bag(_) => Cause::InvalidRequest,
        CloseCause::TooManyFilters(_) | CloseCause::Memory => Cause::LimitExceeded,
        CloseCause::KeepAlive => Cause::KeepAliveTimeout,
        CloseCause::TokenExpired => Cause::TokenExpired,
        CloseCause::WriteStalled => Cause::SlowClient,
        CloseCause::Hub(error) => error.into(),
        CloseCause::Fault(_) => Cause::FaultInjected,
        CloseCause::Owner(reason) => device_log::close_cause(*reason),
    };
    let report = match close {
        CloseCause::Frame(FrameError::TooLarge { .. })
        | CloseCause::QoS2
        | CloseCause::OtherIdentity(_)
        | CloseCause::UnknownTopic(_)
        | CloseCause::Bag(_)
        | CloseCause::Hub(_) => {
            let detail = format!("{close}; the hub closed the connection");
            Report::new(Event::MessageRefused, cause, &detail)
        }
        CloseCause::Disconnect | CloseCause::EndOfStream | CloseCause::Owner(_) => {
            Report::new(Event::Disconnected, cause, "")
        }
        _ => Report::new(Event::Disconnected, cause, &close.to_string()),
    };
    device_log::record(report.with_identity(identity).with_client(client));
}

/// Records a topic filter that the hub has not granted.
pub(super) fn record_subscription(filter: &str, identity: IdentityId) {
    let detail = format!("SUBSCRIBE to {filter:?}");
    let report = Report::new(Event::RequestRefused, Cause::UnknownTopic, &detail);
    device_log::record(report.with_identity(identity));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_part_of_a_key_is_taken_for_a_name() {
        for (user, name) in [
            ("hub/dev1/m/?api-version=2021-04-12", Some("dev1/m")),
            ("hub.example:8883/dev1", Some("dev1")),
            ("HostName=hub.example;DeviceId=dev1;SharedAccessKey=abc/def=", None),
            ("hub.example/SharedAccessKey=abc/def=", None),
            ("abcdefghijklmnop/rstuvwxyz012345", None),
        ] {
            assert_eq!(name_in_user_name(user), name, "{user}");
        }
    }

    #[test]
    fn the_client_id_of_mqtt_5_follows_the_properties() {
        let mut body = b"\0\x04MQTT\x05\x02\0\x3c\x81\x01".to_vec();
        body.extend([0; 129]);
        body.extend(b"\0\x04dev1");
        assert_eq!(client_id_of_version_5(&body), Some("dev1"));
        for length in 0..body.len() {
            assert_eq!(client_id_of_version_5(&body[..length]), None);
        }
    }
}
