//! The requests of devices and their responses. The JSON is the same on all protocols.

use base64::Engine as _;
use bytes::Bytes;
use serde_json::{Value, json};

use super::field::{Field, omit_nulls, parse};
use super::{
    Credential, Hubs, MESSAGE_BYTES_MAX, Refusal, RefusalCause, Registration, RegistrationId,
    Substatus,
};
use crate::auth::symmetric_keys::BASE64;
use crate::error::{HubError, refuse};
use crate::ids::DeviceId;
use crate::time::UnixMs;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeviceAction {
    /// Registers the device. The hub answers with the final result.
    Register { body: Bytes },
    /// Asks for that result again. Some clients always do.
    Poll { operation: String },
    /// Asks for the registration state.
    Lookup,
}

/// The body of a registration. The id in it is ignored, because only that of the credentials is proved.
#[derive(Clone, Debug, PartialEq)]
pub struct RegisterRequest {
    /// Data for the allocation webhook.
    pub payload: Option<Value>,
    /// A certificate request of PKCS #10 in DER.
    pub csr: Option<Vec<u8>>,
}

impl RegisterRequest {
    pub fn parse(body: &[u8]) -> Result<Self, HubError> {
        let json = parse(body, MESSAGE_BYTES_MAX)?;
        let root = Field::root(&json);
        if root.get("tpm")?.get("endorsementKey")?.text()?.is_some() {
            return refuse("TPM attestation is not supported");
        }
        let csr = root.get("csr")?;
        Ok(Self {
            payload: root.get("payload")?.value().cloned(),
            csr: csr.text()?.map(|_| read_csr(csr)).transpose()?,
        })
    }
}

/// Reads the request of a connected device for its next certificate. Returns the certificate request in DER.
pub fn read_renewal(device: &DeviceId, body: &[u8]) -> Result<Vec<u8>, HubError> {
    let json = parse(body, MESSAGE_BYTES_MAX)?;
    let root = Field::root(&json);
    let id = root.get("id")?;
    if id.text()?.is_some_and(|id| id != device.as_str()) {
        return Err(id.error("the id of the connected device"));
    }
    read_csr(root.get("csr")?)
}

/// Accepts base64, also with the lines of PEM around it.
fn read_csr(field: Field<'_>) -> Result<Vec<u8>, HubError> {
    let lines = field.required_text()?.lines().filter(|line| !line.starts_with("-----"));
    let text: String = lines.flat_map(str::split_ascii_whitespace).collect();
    BASE64.decode(text).map_err(|_| field.error("a certificate request in base64"))
}

/// The certificates of a response, from the device's own to the root.
pub fn chain_json(chain: &[Bytes]) -> Value {
    chain.iter().map(|der| BASE64.encode(der)).collect()
}

impl Registration {
    /// The members that devices and services see.
    pub(super) fn state_json(&self, hubs: Hubs<'_>) -> Value {
        let assignment = self.assignment.as_ref();
        let substatus = assignment.map(|assignment| match assignment.substatus {
            Substatus::InitialAssignment => "initialAssignment",
            Substatus::DataMigrated => "deviceDataMigrated",
            Substatus::DataReset => "deviceDataReset",
        });
        omit_nulls(json!({
            "registrationId": self.id.as_str(),
            "status": if assignment.is_some() { "assigned" } else { "assigning" },
            "substatus": substatus,
            "assignedHub": assignment.map(|it| hubs.host(&it.placement.hub)),
            "deviceId": assignment.map(|it| it.placement.device.as_str()),
            "payload": assignment.and_then(|it| it.payload.as_ref()),
            "etag": self.etag,
            "createdDateTimeUtc": self.created.iso8601(),
            "lastUpdatedDateTimeUtc": self.updated.iso8601(),
        }))
    }

    /// The state for the device. The id of an operation that has issued a certificate is the serial number, so that any
    /// node can answer a poll without a table of operations. `authority` is the certificate of the issuer.
    pub fn device_json(
        &self,
        hubs: Hubs<'_>,
        credential: &Credential<'_>,
        operation: &str,
        authority: Option<&Bytes>,
    ) -> Value {
        let mut state = self.state_json(hubs);
        let kind = if matches!(credential, Credential::Key(_)) { "symmetricKey" } else { "x509" };
        state[kind] = omit_nulls(json!({ "enrollmentGroupId": self.enrollment.group() }));
        let issued = self.certificates.first().filter(|newest| newest.serial == operation);
        if let Some((issued, authority)) = issued.zip(authority) {
            state["issuedCertificateChain"] = chain_json(&[issued.der.clone(), authority.clone()]);
        }
        state
    }
}

/// A response, before a frontend adds the frame of its protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeviceResponse {
    /// An HTTP status.
    pub status: u16,
    pub retry_seconds: Option<u32>,
    /// JSON.
    pub body: String,
    /// Whether the device has proved its identity.
    pub is_authenticated: bool,
}

impl DeviceResponse {
    pub fn success(status: u16, body: &Value) -> Self {
        Self { status, retry_seconds: None, body: body.to_string(), is_authenticated: true }
    }

    /// The response with a registration state, which is the whole body of a lookup.
    pub fn with_state(action: &DeviceAction, operation: &str, state: Value) -> Self {
        if *action == DeviceAction::Lookup {
            return Self::success(200, &state);
        }
        let body = json!({
            "operationId": operation,
            "status": state["status"],
            "registrationState": state,
        });
        Self::success(200, &body)
    }

    /// `tracking_id` identifies the request in the log.
    pub fn error(refusal: &Refusal, tracking_id: &str, now: UnixMs) -> Self {
        let code = refusal.cause.code();
        Self {
            status: (code / 1000) as u16,
            retry_seconds: refusal.retry_seconds,
            body: error_json(code, &refusal.device_message(), tracking_id, now).to_string(),
            is_authenticated: refusal.cause.is_authenticated(),
        }
    }
}

/// The registration state of a device whose enrollment is disabled. SDKs expect this instead of an error.
pub fn disabled_state(id: &RegistrationId) -> Value {
    let cause = RefusalCause::EnrollmentDisabled;
    json!({
        "registrationId": id.as_str(),
        "status": "disabled",
        "errorCode": cause.code(),
        "errorMessage": cause.summary(),
    })
}

/// The body of an error, for devices and services.
pub fn error_json(code: u32, message: &str, tracking_id: &str, now: UnixMs) -> Value {
    json!({
        "errorCode": code,
        "trackingId": tracking_id,
        "message": message,
        "timestampUtc": now.iso8601(),
    })
}
