//! The request to an allocation webhook, and its response (learn.microsoft.com, "Understand custom allocation policies").

use base64::Engine as _;
use serde_json::json;

use super::enrollment_json::read_initial_twin;
use super::json_text::{omit_nulls, parse_object, split_object};
use super::{
    Allocation, Attested, Credential, Enrollment, HubName, Hubs, JsonText, MESSAGE_BYTES_MAX,
    Placement, Refusal, RefusalCause, RegistrationId, Secrets,
};
use crate::HubError;
use crate::auth::symmetric_keys::BASE64;
use crate::error::truncate;
use crate::json::Fields;

/// The data of one call.
pub struct WebhookCall<'a> {
    pub id: &'a RegistrationId,
    pub attested: &'a Attested<'a>,
    /// The data of the device for the webhook.
    pub payload: Option<&'a JsonText>,
    pub current: Option<&'a Placement>,
    pub hubs: Hubs<'a>,
    pub candidates: &'a [(HubName, u32)],
}

impl WebhookCall<'_> {
    /// The body of the request. It contains no keys.
    pub fn to_json(&self) -> JsonText {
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
            "currentIotHubHostName": self.current.map(|placement| self.hubs.host(&placement.hub)),
            "currentDeviceId": self.current.map(|placement| placement.device.as_str()),
            kind: details,
        }));
        let hubs: Vec<&str> = self.candidates.iter().map(|(hub, _)| self.hubs.host(hub)).collect();
        let is_group = enrollment.id.group().is_some();
        let member = if is_group { "enrollmentGroup" } else { "individualEnrollment" };
        let context = JsonText::extend(&context, "payload", self.payload);
        let request = json!({ member: enrollment.view(Secrets::Omit), "linkedHubs": hubs });
        JsonText::extend(&request, "deviceRuntimeContext", Some(&context))
    }

    /// Reads the body of a successful response.
    pub fn read_response(&self, body: &[u8]) -> Result<Allocation, Refusal> {
        let (host, allocation) = read(body, self.attested.enrollment).map_err(|error| {
            RefusalCause::WebhookRefused.because(format!("the response of the webhook: {error}"))
        })?;
        let hub = self
            .hubs
            .find(&host)
            .filter(|hub| self.candidates.iter().any(|candidate| candidate.0 == *hub));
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
    let members = split_object(body)?;
    let initial_twin = match members.json("initialTwin") {
        Some(twin) => read_initial_twin(parse_object(twin.as_bytes(), MESSAGE_BYTES_MAX)?)?,
        None => enrollment.initial_twin.clone(),
    };
    let payload = JsonText::read_payload(&members);
    let host = members.require("iotHubHostName", Fields::nonempty_text)?;
    Ok((host, Allocation { hub: HubName::Own, initial_twin, payload }))
}
