//! Writes refusals and the end of sessions to the device log. MQTT 3.1.1 cannot tell clients a reason, so the log is the only
//! place where people find it. The leader writes the logins with wrong credentials.

use ironhub_domain::device_log::may_be_secret;
use ironhub_domain::ids::IdentityId;
use ironhub_domain::topics::name::NameError;
use ironhub_domain::topics::{EndReason, Owner, SessionKey};
use ironhub_wire::mqtt::decode::decode;
use ironhub_wire::mqtt::framer::{Frame, FrameError};
use ironhub_wire::mqtt::packet::{Connect, Packet, Version};
use ironhub_wire::mqtt::reason::ReasonCode;

use super::connect::Refusal;
use super::errors::Cause as CloseCause;
use super::metrics;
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
        Refusal::Malformed(error) => (Cause::ProtocolError, error.to_string()),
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
    let connect = connect.and_then(|frame| match decode(frame, Version::default()) {
        Ok(Packet::Connect(connect) | Packet::ConnectV31(connect)) => Some(connect),
        _ => None,
    });
    if let Some(name) = connect
        .as_ref()
        .and_then(|connect| connect.username)
        .filter(|name| router.topic_access().accounts().contains_key(*name))
    {
        return device_log::add(
            report.with_identity(Owner::Account(name.into()).identity()),
            Standing::Claimed,
        );
    }
    // If the client id and the user name differ, people may look for either one.
    let claimed = Vec::from_iter(connect.iter().flat_map(claimed_identities));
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
fn claimed_identities(connect: &Connect<'_>) -> Vec<IdentityId> {
    let mut identities: Vec<_> = connect
        .username
        .and_then(name_in_user_name)
        .into_iter()
        .chain([connect.client_id])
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

/// The cause in the device log.
pub(super) fn classify(close: &CloseCause) -> Cause {
    match close {
        CloseCause::Disconnect
        | CloseCause::DisconnectWithWill(_)
        | CloseCause::Topics(EndReason::Closed) => Cause::Disconnected,
        CloseCause::Topics(EndReason::TakenOver) => Cause::Replaced,
        CloseCause::Topics(EndReason::NotAllowed) => Cause::CredentialsRevoked,
        CloseCause::Topics(EndReason::Operator) => Cause::DisconnectedByOperator,
        CloseCause::Topics(EndReason::Lost) => Cause::HubUnavailable,
        CloseCause::Topics(EndReason::ShuttingDown) => Cause::HubStopping,
        CloseCause::NotAllowed(_) | CloseCause::Name(_, NameError::Reserved) => {
            Cause::TopicNotAllowed
        }
        CloseCause::EndOfStream | CloseCause::Io(_) => Cause::ConnectionLost,
        CloseCause::Frame(FrameError::TooLarge { .. }) => Cause::TooLarge,
        CloseCause::Frame(_)
        | CloseCause::Packet(_)
        | CloseCause::Protocol(_)
        | CloseCause::InvalidAlias(_) => Cause::ProtocolError,
        CloseCause::QoS2 => Cause::Qos2,
        CloseCause::OtherIdentity(_) => Cause::TopicOfOtherDevice,
        CloseCause::UnknownTopic(_) => Cause::UnknownTopic,
        CloseCause::Name(..) | CloseCause::PayloadFormat | CloseCause::Bag(_) => {
            Cause::InvalidRequest
        }
        CloseCause::TooManyFilters(_)
        | CloseCause::ReceiveMaximum
        | CloseCause::RetainedQuota(_)
        | CloseCause::Topics(EndReason::OverQuota)
        | CloseCause::Memory => Cause::LimitExceeded,
        CloseCause::KeepAlive => Cause::KeepAliveTimeout,
        CloseCause::TokenExpired => Cause::TokenExpired,
        CloseCause::WriteStalled => Cause::SlowClient,
        CloseCause::Hub(error) => error.into(),
        CloseCause::Fault(_) => Cause::FaultInjected,
        CloseCause::Owner(reason) => device_log::close_cause(*reason),
    }
}

/// The entries of an account name the client, because many can share it.
fn describe(event: Event, cause: Cause, detail: &str, key: Option<&SessionKey>) -> Report {
    let report = match key {
        Some(SessionKey { owner: Owner::Account(_), client_id }) => Report::new(
            event,
            cause,
            format!("client {client_id:?}: {detail}").trim_end_matches(": "),
        ),
        _ => Report::new(event, cause, detail),
    };
    report.with_identity(key.and_then(|key| key.owner.identity()))
}

/// Records the end of a session.
pub(super) fn record_close(close: &CloseCause, key: Option<SessionKey>, client: Client) {
    let (event, detail) = match close {
        CloseCause::NotAllowed(_)
        | CloseCause::RetainedQuota(_)
        | CloseCause::Frame(FrameError::TooLarge { .. })
        | CloseCause::QoS2
        | CloseCause::OtherIdentity(_)
        | CloseCause::UnknownTopic(_)
        | CloseCause::Bag(_)
        | CloseCause::Hub(_) => {
            (Event::MessageRefused, format!("{close}; the hub closed the connection"))
        }
        CloseCause::Disconnect | CloseCause::EndOfStream | CloseCause::Owner(_) => {
            (Event::Disconnected, String::new())
        }
        _ => (Event::Disconnected, close.to_string()),
    };
    device_log::record(describe(event, classify(close), &detail, key.as_ref()).with_client(client));
}

/// Records a refused message after which the connection stays.
pub(super) fn record_message(
    refusal: &CloseCause,
    code: ReasonCode,
    key: Option<SessionKey>,
    client: Client,
) {
    metrics::count_refused_publish(code);
    device_log::record(
        describe(Event::MessageRefused, classify(refusal), &refusal.to_string(), key.as_ref())
            .with_client(client),
    );
}

/// Records a message that exceeds the Maximum Packet Size of its subscriber.
pub(super) fn record_oversized(topic: &str, key: &SessionKey) {
    let detail = format!("the message on {topic:?} exceeds the Maximum Packet Size of the client");
    device_log::record(describe(Event::MessageDropped, Cause::LimitExceeded, &detail, Some(key)));
}

/// Records a refused filter for free topics.
pub(super) fn record_free_subscription(filter: &str, code: ReasonCode, key: &SessionKey) {
    let cause = if code == ReasonCode::NOT_AUTHORIZED {
        Cause::TopicNotAllowed
    } else {
        Cause::LimitExceeded
    };
    device_log::record(describe(
        Event::RequestRefused,
        cause,
        &format!("SUBSCRIBE to {filter:?}"),
        Some(key),
    ));
}

/// Records a topic filter that the hub has not granted.
pub(super) fn record_subscription(filter: &str, identity: IdentityId) {
    let detail = format!("SUBSCRIBE to {filter:?}");
    let report = Report::new(Event::RequestRefused, Cause::UnknownTopic, &detail);
    device_log::record(report.with_identity(identity));
}

#[cfg(test)]
mod tests {
    use ironhub_wire::mqtt::framer::PacketType;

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
        let mut body = b"\0\x04MQTT\x05\x02\0\x3c\x81\x01\x26\0\0\0\x7c".to_vec();
        body.extend([b'v'; 124]);
        body.extend(b"\0\x04dev1");
        assert_eq!(read_claims(&body), [parse_identity("dev1").unwrap()]);
        for length in 0..body.len() {
            assert!(read_claims(&body[..length]).is_empty());
        }
    }

    fn read_claims(body: &[u8]) -> Vec<IdentityId> {
        let frame = Frame { kind: PacketType::Connect, flags: 0, body: body.to_vec().into() };
        match decode(&frame, Version::default()) {
            Ok(Packet::Connect(connect)) => claimed_identities(&connect),
            _ => Vec::new(),
        }
    }
}
