//! Fault injection: a device asks the hub to disrupt its own connection, with properties of a telemetry message
//! (`docs/features/fault-injection.md`). The names and types are those of Azure IoT Hub.

use std::time::Duration;

use crate::event::AppProperty;
use crate::limits::{FAULT_DURATION_DEFAULT, FAULT_TIME_MAX};

const TYPE: &str = "AzIoTHub_FaultOperationType";
const DELAY: &str = "AzIoTHub_FaultOperationDelayInSecs";
const DURATION: &str = "AzIoTHub_FaultOperationDurationInSecs";

/// A type of fault with its effect on each protocol. If a protocol has no effect, the message is normal telemetry.
#[derive(Debug, PartialEq, Eq)]
pub struct FaultType {
    pub name: &'static str,
    /// Over AMQP, with or without WebSocket.
    pub amqp: Option<AmqpFault>,
    /// Over MQTT, with or without WebSocket.
    pub mqtt: Option<MqttFault>,
    /// Over HTTPS, the request itself is refused.
    pub https: Option<Refusal>,
}

/// The effect on an AMQP connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AmqpFault {
    /// Closes the TCP connection without sending a frame.
    DropTcp,
    /// Ends all sessions and closes the connection, with an error.
    FailConnection,
    /// Ends all sessions and closes the connection, without an error.
    CloseConnection,
    /// Ends the session on which the message was sent.
    EndSession,
    /// Detaches a link. If it is not attached, detaches the telemetry link.
    Detach(AmqpLink),
    /// Refuses telemetry of the device for the duration.
    Refuse(Refusal),
}

/// A link that a fault can detach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AmqpLink {
    /// To `$cbs`.
    CbsRequests,
    /// From `$cbs`.
    CbsReplies,
    /// The link on which the message was sent.
    Telemetry,
    /// Delivers cloud-to-device messages.
    C2d,
    /// Delivers direct method calls.
    MethodRequests,
    /// Receives the responses of direct methods.
    MethodResponses,
    /// Receives twin requests.
    TwinRequests,
    /// Delivers twin responses.
    TwinResponses,
}

/// The effect on an MQTT connection. MQTT 3.1.1 cannot refuse a message, so every fault ends the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MqttFault {
    /// Closes the TCP connection without a packet, a TLS alert or a WebSocket close frame.
    DropTcp,
    /// Closes the connection normally.
    Close,
}

/// The reason for which telemetry is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Too many messages per second.
    Throttled,
    /// Too many messages per day.
    QuotaExceeded,
    /// The device may not send.
    Unauthorized,
}

const fn amqp(name: &'static str, fault: AmqpFault) -> FaultType {
    FaultType { name, amqp: Some(fault), mqtt: None, https: None }
}

const fn link(name: &'static str, link: AmqpLink) -> FaultType {
    amqp(name, AmqpFault::Detach(link))
}

const fn refusal(name: &'static str, refusal: Refusal) -> FaultType {
    FaultType {
        name,
        amqp: Some(AmqpFault::Refuse(refusal)),
        mqtt: Some(MqttFault::Close),
        https: Some(refusal),
    }
}

static TYPES: [FaultType; 16] = [
    FaultType {
        name: "KillTcp",
        amqp: Some(AmqpFault::DropTcp),
        mqtt: Some(MqttFault::DropTcp),
        https: None,
    },
    FaultType { name: "ShutDownMqtt", amqp: None, mqtt: Some(MqttFault::Close), https: None },
    amqp("ShutDownAmqp", AmqpFault::CloseConnection),
    amqp("KillAmqpConnection", AmqpFault::FailConnection),
    amqp("KillAmqpSession", AmqpFault::EndSession),
    link("KillAmqpCBSLinkReq", AmqpLink::CbsRequests),
    link("KillAmqpCBSLinkResp", AmqpLink::CbsReplies),
    link("KillAmqpD2CLink", AmqpLink::Telemetry),
    link("KillAmqpC2DLink", AmqpLink::C2d),
    link("KillAmqpMethodReqLink", AmqpLink::MethodRequests),
    link("KillAmqpMethodRespLink", AmqpLink::MethodResponses),
    link("KillAmqpTwinLinkReq", AmqpLink::TwinRequests),
    link("KillAmqpTwinLinkResp", AmqpLink::TwinResponses),
    refusal("InvokeThrottling", Refusal::Throttled),
    refusal("InvokeMaxMessageQuota", Refusal::QuotaExceeded),
    refusal("InvokeAuthError", Refusal::Unauthorized),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FaultRequest {
    pub kind: &'static FaultType,
    /// The time from the receipt of the message to the fault, at most [`FAULT_TIME_MAX`].
    pub delay: Duration,
    /// The time for which telemetry is refused, at most [`FAULT_TIME_MAX`]. Other faults ignore it.
    pub duration: Duration,
}

impl FaultRequest {
    /// Reads the properties of a message. Returns `None` for telemetry and unknown types. Letter case is ignored,
    /// because HTTP header names have none, and because one SDK spells a type differently.
    pub fn read(properties: &[AppProperty]) -> Option<Self> {
        let name = find_property(properties, TYPE)?;
        let kind = TYPES.iter().find(|kind| kind.name.eq_ignore_ascii_case(name))?;
        Some(Self {
            kind,
            delay: find_property(properties, DELAY).and_then(parse_seconds).unwrap_or_default(),
            duration: find_property(properties, DURATION)
                .and_then(parse_seconds)
                .unwrap_or(FAULT_DURATION_DEFAULT),
        })
    }
}

/// A time in seconds, limited to the valid range. Returns `None` if the text is not a number.
fn parse_seconds(text: &str) -> Option<Duration> {
    let seconds: f64 = text.trim().parse().ok()?;
    let bounded = seconds.clamp(0.0, FAULT_TIME_MAX.as_secs_f64());
    Duration::try_from_secs_f64(bounded).ok()
}

fn find_property<'a>(properties: &'a [AppProperty], name: &str) -> Option<&'a str> {
    properties.iter().find(|property| property.name.eq_ignore_ascii_case(name))?.value.as_deref()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads `name=value` pairs. A name without `=` has no value.
    fn read(text: &str) -> Option<FaultRequest> {
        let property = |pair: &str| match pair.split_once('=') {
            Some((name, value)) => AppProperty { name: name.into(), value: Some(value.into()) },
            None => AppProperty { name: pair.into(), value: None },
        };
        FaultRequest::read(&text.split_whitespace().map(property).collect::<Vec<_>>())
    }

    fn kind(name: &str) -> &'static FaultType {
        read(&format!("{TYPE}={name}")).unwrap_or_else(|| panic!("{name} is a fault type")).kind
    }

    #[test]
    fn message_without_known_type_is_telemetry() {
        for text in
            ["", "a=b", TYPE, &format!("{TYPE}=Nonsense"), &format!("{DELAY}=1 {DURATION}=2")]
        {
            assert_eq!(read(text), None, "{text}");
        }
    }

    #[test]
    fn letter_case_is_ignored() {
        assert_eq!(kind("KillAmqpc2dLink").name, "KillAmqpC2DLink");
        assert_eq!(
            read("aziothub_faultoperationtype=killtcp").map(|r| r.kind.name),
            Some("KillTcp")
        );
    }

    #[test]
    fn times_are_limited() {
        let times = |delay: &str, duration: &str| {
            let text = format!("x=y {TYPE}=KillTcp {DELAY}{delay} {DURATION}{duration}");
            let request = read(&text).expect("a request");
            (request.delay.as_millis(), request.duration.as_millis())
        };
        let default = FAULT_DURATION_DEFAULT.as_millis();
        let max = FAULT_TIME_MAX.as_millis();
        assert_eq!(times("=1", "=20"), (1000, 20_000));
        assert_eq!(times("=0.25", "=0"), (250, 0));
        assert_eq!(times("", ""), (0, default));
        assert_eq!(times("=soon", "=NaN"), (0, default));
        assert_eq!(times("=-5", "=100000"), (0, max));
        assert_eq!(times("=1e300", "=inf"), (max, max));
    }

    #[test]
    fn each_protocol_has_its_own_effects() {
        let effects = |name| (kind(name).amqp, kind(name).mqtt, kind(name).https);
        let both = (Some(AmqpFault::DropTcp), Some(MqttFault::DropTcp), None);
        assert_eq!(effects("KillTcp"), both);
        assert_eq!(effects("ShutDownMqtt"), (None, Some(MqttFault::Close), None));
        for fault in TYPES.iter().filter(|fault| fault.name.contains("Amqp")) {
            assert!(
                fault.amqp.is_some() && fault.mqtt.is_none() && fault.https.is_none(),
                "{fault:?}"
            );
        }
        for fault in TYPES.iter().filter(|fault| fault.name.starts_with("Invoke")) {
            assert_eq!(fault.mqtt, Some(MqttFault::Close), "{fault:?}");
            assert_eq!(fault.amqp, fault.https.map(AmqpFault::Refuse), "{fault:?}");
        }
    }
}
