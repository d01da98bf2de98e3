//! The request to an allocation webhook, and its response (learn.microsoft.com, "Understand custom allocation policies").

use base64::Engine as _;
use serde_json::{Value, json};

use super::enrollment_json::read_initial_twin;
use super::field::{Field, omit_nulls, parse};
use super::{
    Allocation, Attested, Credential, Enrollment, HubName, Hubs, MESSAGE_BYTES_MAX, Placement,
    Refusal, RefusalCause, RegistrationId, Secrets,
};
use crate::HubError;
use crate::auth::symmetric_keys::BASE64;
use crate::error::truncate;

/// The data of one call.
pub struct WebhookCall<'a> {
    pub id: &'a RegistrationId,
    pub attested: &'a Attested<'a>,
    /// The data of the device for the webhook.
    pub payload: Option<&'a Value>,
    pub current: Option<&'a Placement>,
    pub hubs: Hubs<'a>,
    pub candidates: &'a [(HubName, u32)],
}

impl WebhookCall<'_> {
    /// The body of the request. It contains no keys.
    pub fn to_json(&self) -> Value {
        let Attested { enrollment, credential, .. } = self.attested;
        let (kind, details) = match credential {
            Credential::Key(_) => ("symmetricKey", json!({})),
            Credential::Certificate(certificate) => {
                let own = certificate.chain.first().map(|der| BASE64.encode(der));
                ("x509", json!({ "clientCertificate": own }))
            }
        };
        let context = omit_nulls(json!({
            "registrationId": self.id.as_str(),
            "currentIotHubHostName": self.current.map(|it| self.hubs.host(&it.hub)),
            "currentDeviceId": self.current.map(|it| it.device.as_str()),
            "payload": self.payload,
            kind: details,
        }));
        let hubs: Vec<&str> = self.candidates.iter().map(|(hub, _)| self.hubs.host(hub)).collect();
        let is_group = enrollment.id.group().is_some();
        let member = if is_group { "enrollmentGroup" } else { "individualEnrollment" };
        json!({
            member: enrollment.to_json(Secrets::Omit),
            "deviceRuntimeContext": context,
            "linkedHubs": hubs,
        })
    }

    /// Reads the body of a successful response.
    pub fn read_response(&self, body: &[u8]) -> Result<Allocation, Refusal> {
        let (host, allocation) = read(body, self.attested.enrollment).map_err(|error| {
            RefusalCause::WebhookRefused.because(format!("the response of the webhook: {error}"))
        })?;
        let hub = self.hubs.find(&host).filter(|hub| self.candidates.iter().any(|it| it.0 == *hub));
        let hub = hub.ok_or_else(|| {
            let host = truncate(&host, 253);
            let why = format!("the webhook chose {host:?}, which is not in linkedHubs");
            RefusalCause::NoHub.because(why)
        })?;
        Ok(Allocation { hub, ..allocation })
    }
}

/// Returns the chosen host name, and the rest of the decision.
fn read(body: &[u8], enrollment: &Enrollment) -> Result<(String, Allocation), HubError> {
    let json = parse(body, MESSAGE_BYTES_MAX)?;
    let root = Field::root(&json);
    let twin = root.get("initialTwin")?;
    let initial_twin = match twin.value() {
        Some(_) => read_initial_twin(twin)?,
        None => enrollment.initial_twin.clone(),
    };
    let payload = root.get("payload")?.value().cloned();
    let host = root.get("iotHubHostName")?.required_text()?.to_owned();
    Ok((host, Allocation { hub: HubName::Own, initial_twin, payload }))
}
