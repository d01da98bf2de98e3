//! The requests of devices and their responses. The JSON is the same on all protocols.

use base64::Engine as _;
use bytes::Bytes;
use serde_json::{Value, json};

use super::json_text::{omit_nulls, split_object};
use super::view::RegistrationView;
use super::{
    Credential, Hubs, JsonText, Refusal, RefusalCause, Registration, RegistrationId, Substatus,
};
use crate::auth::symmetric_keys::BASE64;
use crate::error::{HubError, invalid, refuse};
use crate::ids::DeviceId;
use crate::json::TextFields;
use crate::time::UnixMs;

/// The longest id of an operation. Responses repeat it.
const OPERATION_BYTES_MAX: usize = 128;

/// The longest certificate request in DER. One with an RSA key of 8192 bits has about 2 KB.
const CSR_BYTES_MAX: usize = 16 * 1024;

/// Seconds until a device should poll. The result exists already, but some SDKs take 0 for a missing value.
const POLL_SECONDS: u32 = 1;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeviceAction {
    /// Registers the device. The response has the id of an operation.
    Register { body: Bytes },
    /// Asks for the result of this operation.
    Poll { operation: String },
    /// Asks for the registration state.
    Lookup,
}

impl DeviceAction {
    /// The operation that the device polls.
    pub fn operation(&self) -> Result<Option<&str>, HubError> {
        match self {
            Self::Poll { operation } if operation.len() > OPERATION_BYTES_MAX => {
                refuse(format!("operationId must have at most {OPERATION_BYTES_MAX} characters"))
            }
            Self::Poll { operation } => Ok(Some(operation)),
            Self::Register { .. } | Self::Lookup => Ok(None),
        }
    }
}

/// The body of a registration. The id in it is ignored, because only that of the credentials is proved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegisterRequest {
    /// Data for the allocation webhook.
    pub payload: Option<JsonText>,
    /// A certificate request of PKCS #10 in DER.
    pub csr: Option<Bytes>,
}

impl RegisterRequest {
    pub fn parse(body: &[u8]) -> Result<Self, HubError> {
        let members = split_object(body)?;
        if members.child("tpm")?.nonempty_text("endorsementKey")?.is_some() {
            return refuse("TPM attestation is not supported");
        }
        Ok(Self { payload: JsonText::read_payload(&members), csr: read_csr(&members)? })
    }

    /// The size of the content.
    pub fn bytes(&self) -> usize {
        self.payload.as_ref().map_or(0, |payload| payload.0.len())
            + self.csr.as_ref().map_or(0, Bytes::len)
    }
}

/// Reads the request of a connected device for its next certificate. Returns the certificate request in DER.
pub fn read_renewal(device: &DeviceId, body: &[u8]) -> Result<Bytes, HubError> {
    let members = split_object(body)?;
    if members.nonempty_text("id")?.is_some_and(|id| id != device.as_str()) {
        return refuse("id must be the id of the connected device");
    }
    read_csr(&members)?.ok_or_else(|| invalid("csr is required"))
}

/// Accepts base64, also with the lines of PEM around it.
fn read_csr(members: &TextFields) -> Result<Option<Bytes>, HubError> {
    let Some(text) = members.nonempty_text("csr")? else { return Ok(None) };
    let lines = text.lines().filter(|line| !line.starts_with("-----"));
    let text: String = lines.flat_map(str::split_ascii_whitespace).collect();
    match BASE64.decode(text) {
        Ok(der) if der.len() <= CSR_BYTES_MAX => Ok(Some(der.into())),
        _ => refuse(format!(
            "csr must be a certificate request of at most {CSR_BYTES_MAX} bytes, in base64"
        )),
    }
}

/// The certificates of a response, from the device's own to the root.
pub fn chain_json(chain: &[Bytes]) -> Value {
    chain.iter().map(|der| BASE64.encode(der)).collect()
}

impl Registration {
    /// The data of the webhook for the device.
    pub(super) fn payload(&self) -> Option<&JsonText> {
        self.assignment.as_ref()?.payload.as_ref()
    }

    /// The members that devices and services see, except the payload.
    pub(super) fn state(&self, hubs: Hubs<'_>) -> RegistrationView {
        let assignment = self.assignment.as_ref();
        let substatus = assignment.map(|assignment| match assignment.substatus {
            Substatus::InitialAssignment => "initialAssignment",
            Substatus::DataMigrated => "deviceDataMigrated",
            Substatus::DataReset => "deviceDataReset",
        });
        RegistrationView {
            registration_id: self.id.to_string(),
            status: if assignment.is_some() { "assigned" } else { "assigning" }.into(),
            substatus: substatus.map(Into::into),
            assigned_hub: assignment.map(|assignment| hubs.host(&assignment.placement.hub).into()),
            device_id: assignment.map(|assignment| assignment.placement.device.to_string()),
            etag: self.etag.clone(),
            created_date_time_utc: self.created,
            last_updated_date_time_utc: self.updated,
            payload: None,
            enrollment_group_id: None,
            issued_certificates: Vec::new(),
        }
    }

    /// The state for the device. The id of an operation that has issued a certificate is the serial number, so that any
    /// node can answer a poll without a table of operations. `authority` is the certificate of the issuer.
    pub fn device_json(
        &self,
        hubs: Hubs<'_>,
        credential: &Credential<'_>,
        operation: Option<&str>,
        authority: Option<&Bytes>,
    ) -> JsonText {
        let mut state = json!(self.state(hubs));
        let kind = if matches!(credential, Credential::Key(_)) { "symmetricKey" } else { "x509" };
        state[kind] = omit_nulls(json!({ "enrollmentGroupId": self.enrollment.group() }));
        let issued =
            self.certificates.first().filter(|newest| Some(newest.serial.as_str()) == operation);
        if let Some((issued, authority)) = issued.zip(authority) {
            state["issuedCertificateChain"] = chain_json(&[issued.der.clone(), authority.clone()]);
        }
        JsonText::extend(&state, "payload", self.payload())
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
}

impl DeviceResponse {
    /// The response to a registration. Firmware takes the id of the operation only from this status, and then polls.
    pub fn accept(operation: &str) -> Self {
        let body = json!({ "operationId": operation, "status": "assigning" }).to_string();
        Self { status: 202, retry_seconds: Some(POLL_SECONDS), body }
    }

    /// The response to the poll of an `operation`, or else to a lookup.
    pub fn with_state(operation: Option<&str>, status: &str, state: JsonText) -> Self {
        let JsonText(body) = match operation {
            Some(operation) => {
                let outer = json!({ "operationId": operation, "status": status });
                JsonText::extend(&outer, "registrationState", Some(&state))
            }
            None => state,
        };
        Self { status: 200, retry_seconds: None, body }
    }

    /// The response to a device whose enrollment is disabled. SDKs expect a registration state instead of an error.
    pub fn report_disabled(id: &RegistrationId, action: &DeviceAction, tracking_id: &str) -> Self {
        if matches!(action, DeviceAction::Register { .. }) {
            return Self::accept(tracking_id);
        }
        let cause = RefusalCause::EnrollmentDisabled;
        let state = json!({
            "registrationId": id.as_str(),
            "status": "disabled",
            "errorCode": cause.code(),
            "errorMessage": cause.summary(),
        });
        let operation = action.operation().unwrap_or(Some(tracking_id));
        Self::with_state(operation, "disabled", JsonText(state.to_string()))
    }

    /// `tracking_id` identifies the request in the log.
    pub fn error(refusal: &Refusal, tracking_id: &str, now: UnixMs) -> Self {
        let code = refusal.cause.code();
        Self {
            status: (code / 1000) as u16,
            retry_seconds: refusal.retry_seconds,
            body: error_json(code, &refusal.device_message(), tracking_id, now).to_string(),
        }
    }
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
