//! Converts the requests of adapters to those of the hub, and the hub's messages to events.

use bytes::Bytes;
use ironhub_domain::HubError;
use ironhub_domain::c2d::{C2dMessage, Delivery, Settlement};
use ironhub_domain::event::{AppProperty, D2cMessage, SystemProperties};
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId};
use ironhub_domain::limits::{BATCH_MESSAGES_MAX, SAS_TOKEN_BYTES_MAX};
use ironhub_domain::method::MethodAnswer;
use ironhub_domain::time::UnixMs;
use ironhub_gateway_proto::size as wire_size;
use ironhub_gateway_proto::v1::request::Operation;
use ironhub_gateway_proto::v1::settle_message::Outcome;
use ironhub_gateway_proto::v1::{self};

use super::errors::Refusal;
use crate::client::sas::{self, KeyForm};
use crate::router::request::{CloseReason, Credentials};

/// A request that the device actor answers.
pub(super) enum Call {
    Telemetry(Vec<D2cMessage>),
    Twin,
    UpdateReported {
        patch: Bytes,
        if_version: Option<u64>,
    },
    Settle {
        sequence: u64,
        how: Settlement,
    },
    /// `expires` is whether the session ends when the credentials expire.
    Renew {
        credentials: Credentials,
        expires: bool,
    },
}

/// A request for an attached device.
pub(super) enum DeviceRequest {
    Call(Call),
    Subscribe(v1::Subscribe),
    MethodResponse { call: u32, answer: MethodAnswer },
    ConfirmDesired { version: u64 },
    Detach,
}

impl DeviceRequest {
    /// Converts a request and checks it. `Attach` is handled by the stream.
    pub(super) fn read(operation: Operation) -> Result<Self, Refusal> {
        Ok(match operation {
            Operation::Telemetry(v1::Telemetry { messages }) => {
                if messages.is_empty() {
                    let why = "telemetry must have at least one message";
                    return Err(HubError::InvalidArgument(why.into()).into());
                }
                if messages.len() > BATCH_MESSAGES_MAX {
                    let why = format!("telemetry must have at most {BATCH_MESSAGES_MAX} messages");
                    return Err(HubError::InvalidArgument(why).into());
                }
                let messages: Result<Vec<_>, _> = messages.into_iter().map(telemetry).collect();
                Self::Call(Call::Telemetry(messages?))
            }
            Operation::GetTwin(v1::GetTwin {}) => Self::Call(Call::Twin),
            Operation::UpdateReported(v1::UpdateReported { json, if_version }) => {
                let if_version = Some(if_version).filter(|version| *version != 0);
                Self::Call(Call::UpdateReported { patch: json, if_version })
            }
            Operation::SettleMessage(settle) => {
                let how = match settle.outcome() {
                    Outcome::Complete => Settlement::Complete,
                    Outcome::Reject => Settlement::Reject,
                    Outcome::Abandon => Settlement::Abandon,
                    Outcome::Unspecified => {
                        let why = "the outcome must be COMPLETE, REJECT or ABANDON";
                        return Err(HubError::InvalidArgument(why.into()).into());
                    }
                };
                Self::Call(Call::Settle { sequence: settle.sequence, how })
            }
            Operation::Subscribe(subscribe) => Self::Subscribe(subscribe),
            Operation::MethodResponse(v1::MethodResponse { id, status, json }) => {
                Self::MethodResponse { call: id, answer: MethodAnswer { status, payload: json } }
            }
            Operation::ConfirmDesired(v1::ConfirmDesired { version }) => {
                Self::ConfirmDesired { version }
            }
            Operation::Detach(v1::Detach {}) => Self::Detach,
            Operation::Attach(_) | Operation::Renew(_) => return Err(Refusal::UnknownOperation),
        })
    }
}

/// The name of the operation in metrics.
pub(super) fn label(operation: &Operation) -> &'static str {
    match operation {
        Operation::Attach(_) => "attach",
        Operation::Detach(_) => "detach",
        Operation::Telemetry(_) => "telemetry",
        Operation::GetTwin(_) => "get_twin",
        Operation::UpdateReported(_) => "update_reported",
        Operation::Subscribe(_) => "subscribe",
        Operation::SettleMessage(_) => "settle_message",
        Operation::MethodResponse(_) => "method_response",
        Operation::ConfirmDesired(_) => "confirm_desired",
        Operation::Renew(_) => "renew",
    }
}

/// Size of a large twin. Few devices have one, but each request for a twin may return it.
const TWIN_BYTES: usize = 64 * 1024;

/// The memory that the data of a request needs, in bytes.
pub(super) fn size(operation: &Operation) -> usize {
    match operation {
        Operation::Telemetry(v1::Telemetry { messages }) => messages.iter().map(message_size).sum(),
        // The response has this size, and waits in memory until the adapter reads it.
        Operation::GetTwin(_) => TWIN_BYTES,
        Operation::UpdateReported(update) => update.json.len(),
        Operation::MethodResponse(response) => response.json.len(),
        Operation::Renew(credentials) => wire_size(credentials),
        _ => 0,
    }
}

/// Maximum size of credentials: the longest token, and its encoding.
const CREDENTIALS_BYTES_MAX: usize = SAS_TOKEN_BYTES_MAX + 16;

/// Parses `device` or `device/module`.
pub(super) fn identity(text: &str) -> Result<IdentityId, HubError> {
    let (device, module) = match text.split_once('/') {
        Some((device, module)) => (device, Some(ModuleId::new(module)?)),
        None => (text, None),
    };
    Ok(IdentityId { device: DeviceId::new(device)?, module })
}

/// The credentials of a device, and whether they expire. The hub signs a token for a device that proves its identity
/// with its key. Returns `None` if there are none.
pub(super) fn credentials(
    credentials: Option<v1::Credentials>,
    identity: &IdentityId,
    hub_host: &str,
) -> Result<Option<(Credentials, bool)>, HubError> {
    if let Some(bytes) = credentials.as_ref().map(wire_size)
        && bytes > CREDENTIALS_BYTES_MAX
    {
        let why = format!("the credentials have {bytes} bytes, more than {CREDENTIALS_BYTES_MAX}");
        return Err(HubError::Unauthorized(why));
    }
    match credentials.and_then(|credentials| credentials.kind) {
        None => Ok(None),
        Some(v1::credentials::Kind::Token(token)) => Ok(Some((Credentials::token(token), true))),
        Some(v1::credentials::Kind::Key(key)) => {
            let resource = format!("{hub_host}/{}", identity.path());
            let token = sas::token(&resource, "", &key, KeyForm::Decoded, sas::expiry_from_now())
                .map_err(|_| HubError::Unauthorized("the key must be base64".into()))?;
            Ok(Some((Credentials::token(token), false)))
        }
    }
}

fn telemetry(message: v1::TelemetryMessage) -> Result<D2cMessage, HubError> {
    let v1::TelemetryMessage { body, properties, system } = message;
    let system = system.map(|system| *system).unwrap_or_default();
    let properties = properties
        .into_iter()
        .filter(|property| !AppProperty::is_reserved(&property.name))
        .map(|v1::Property { name, value }| AppProperty { name, value: Some(value) })
        .collect();
    let system = SystemProperties {
        message_id: non_empty(system.message_id),
        correlation_id: non_empty(system.correlation_id),
        user_id: non_empty(system.user_id),
        to: None,
        content_type: non_empty(system.content_type),
        content_encoding: non_empty(system.content_encoding),
        absolute_expiry_time: non_empty(system.expiry_time),
        creation_time: non_empty(system.creation_time),
        output_name: non_empty(system.output),
        interface_id: None,
        component_name: non_empty(system.component),
        message_schema: None,
    };
    let message = D2cMessage { system, properties, body };
    message.validate()?;
    Ok(message)
}

/// The event for a cloud-to-device message.
pub(super) fn message(delivery: Delivery) -> v1::Message {
    let C2dMessage { system, properties, body, .. } = delivery.message;
    let system = v1::SystemProperties {
        message_id: system.message_id.unwrap_or_default(),
        correlation_id: system.correlation_id.unwrap_or_default(),
        user_id: system.user_id.unwrap_or_default(),
        content_type: system.content_type.unwrap_or_default(),
        content_encoding: system.content_encoding.unwrap_or_default(),
        creation_time: system.creation_time.map(UnixMs::iso8601).unwrap_or_default(),
        expiry_time: system.absolute_expiry.map(UnixMs::iso8601).unwrap_or_default(),
        ..v1::SystemProperties::default()
    };
    v1::Message {
        sequence: delivery.sequence,
        body,
        properties: properties
            .into_iter()
            .map(|property| v1::Property {
                name: property.name,
                value: property.value.unwrap_or_default(),
            })
            .collect(),
        system: Some(system),
        delivery_count: delivery.delivery_count,
        locked_until_ms: ms(delivery.locked_until),
        enqueued_ms: ms(delivery.enqueued),
        expires_ms: ms(delivery.expires),
    }
}

/// Converts a time for the adapter.
pub(super) fn ms(time: UnixMs) -> i64 {
    i64::try_from(time.0).unwrap_or(i64::MAX)
}

/// The reason for which the hub has detached a device.
pub(super) fn detach_reason(reason: CloseReason) -> v1::detached::Reason {
    use v1::detached::Reason;
    match reason {
        CloseReason::TakenOver => Reason::TakenOver,
        CloseReason::Disabled => Reason::Disabled,
        CloseReason::Deleted => Reason::Deleted,
        CloseReason::Rekeyed => Reason::Rekeyed,
        CloseReason::Slow => Reason::Slow,
        CloseReason::ShuttingDown | CloseReason::NodeLost | CloseReason::Rebalanced => {
            Reason::ShuttingDown
        }
        CloseReason::Operator => Reason::Operator,
    }
}

fn message_size(message: &v1::TelemetryMessage) -> usize {
    let properties: usize =
        message.properties.iter().map(|property| property.name.len() + property.value.len()).sum();
    let system = message.system.as_deref().map_or(0, wire_size);
    size_of::<D2cMessage>() + message.body.len() + properties + system
}

fn non_empty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}
