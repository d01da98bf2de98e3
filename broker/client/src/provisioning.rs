//! Enrollments, registrations and linked hubs (docs/features/provisioning.md).

use hyper::Method;
use ironhub_api::replies::provisioning::{AttemptLog, AuthorityPem, HubLink, ProvisioningStatus};
use ironhub_domain::provisioning::view::{
    AttestationView, BulkError, BulkResult, EnrollmentView, RegistrationView,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::percent::encode;
use super::rest::Call;
use super::{ClientError, RestClient};

/// A kind of record of the provisioning service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Collection {
    /// Individual enrollments.
    Enrollments,
    /// Enrollment groups.
    Groups,
    /// Registration states.
    Registrations,
}

impl Collection {
    /// The first segment of its paths, and the member with the items of a bulk request.
    fn name(self) -> &'static str {
        match self {
            Self::Enrollments => "enrollments",
            Self::Groups => "enrollmentGroups",
            Self::Registrations => "registrations",
        }
    }

    fn path(self, id: &str) -> String {
        format!("/{}/{}", self.name(), encode(id))
    }
}

impl RestClient {
    /// Returns the ID scope, the host name, and the numbers of enrollments and registrations.
    pub async fn provisioning(&self) -> Result<ProvisioningStatus, ClientError> {
        self.fetch(Call::new(Method::GET, "/provisioning")).await
    }

    /// Returns the newest `top` registration attempts of all nodes, or those with one registration id or of one group.
    pub async fn provisioning_log(
        &self,
        id: Option<&str>,
        group: Option<&str>,
        top: usize,
    ) -> Result<AttemptLog, ClientError> {
        let call = Call::new(Method::GET, format!("/provisioning/log?top={top}"));
        self.fetch(call.parameter("registrationId", id).parameter("enrollmentGroupId", group)).await
    }

    /// Returns an enrollment or group without its keys.
    pub async fn enrollment(
        &self,
        collection: Collection,
        id: &str,
    ) -> Result<EnrollmentView, ClientError> {
        self.fetch(Call::new(Method::GET, collection.path(id))).await
    }

    /// Returns the state of a registration.
    pub async fn registration(&self, id: &str) -> Result<RegistrationView, ClientError> {
        self.fetch(Call::new(Method::GET, Collection::Registrations.path(id))).await
    }

    /// Returns a page of records, and the token of the next one. `group` selects the registrations of one group.
    pub async fn provisioning_page<T: DeserializeOwned>(
        &self,
        collection: Collection,
        group: Option<&str>,
        continuation: Option<&str>,
    ) -> Result<(Vec<T>, Option<String>), ClientError> {
        let path =
            group.map_or_else(|| format!("/{}", collection.name()), |id| collection.path(id));
        self.fetch_page(Call::new(Method::POST, path + "/query"), continuation).await
    }

    /// Deletes a record, with any ETag.
    pub async fn delete_provisioning_record(
        &self,
        collection: Collection,
        id: &str,
    ) -> Result<(), ClientError> {
        self.call(Call::new(Method::DELETE, collection.path(id))).await.map(drop)
    }

    /// Returns the attestation of an enrollment or group, with its keys.
    pub async fn attestation(
        &self,
        collection: Collection,
        id: &str,
    ) -> Result<AttestationView, ClientError> {
        self.fetch(Call::new(Method::POST, collection.path(id) + "/attestationmechanism")).await
    }

    /// Replaces an enrollment or group if it still has this ETag. Returns it with its keys.
    pub async fn update_enrollment(
        &self,
        collection: Collection,
        id: &str,
        record: &Value,
        etag: &str,
    ) -> Result<EnrollmentView, ClientError> {
        let call = Call::new(Method::PUT, collection.path(id)).if_match(Some(etag));
        self.fetch(call.json(record)).await
    }

    /// Changes up to 100 enrollments or groups in a `mode` such as `create`. Returns the errors of single records.
    pub async fn change_enrollments(
        &self,
        collection: Collection,
        mode: &str,
        records: &[Value],
    ) -> Result<Vec<BulkError>, ClientError> {
        let body = json!({ "mode": mode, collection.name(): records });
        let call = Call::new(Method::POST, format!("/{}", collection.name())).json(&body);
        Ok(self.fetch::<BulkResult>(call).await?.errors)
    }

    /// Revokes the certificate with this serial number, or all certificates of a registration. Returns its state.
    pub async fn revoke_certificates(
        &self,
        id: &str,
        serial: Option<&str>,
    ) -> Result<RegistrationView, ClientError> {
        let call = Call::new(Method::POST, Collection::Registrations.path(id) + "/revoke");
        self.fetch(call.parameter("serialNumber", serial)).await
    }

    /// Returns the certificate of the authority that issues device certificates, in PEM.
    pub async fn device_authority(&self) -> Result<String, ClientError> {
        let call = Call::new(Method::GET, "/provisioning/authority");
        Ok(self.fetch::<AuthorityPem>(call).await?.certificate)
    }

    /// Lists the linked hubs, without their keys.
    pub async fn linked_hubs(&self) -> Result<Vec<HubLink>, ClientError> {
        self.fetch(Call::new(Method::GET, "/provisioning/linkedHubs")).await
    }

    /// Links a hub, or replaces its link.
    pub async fn link_hub(
        &self,
        host: &str,
        connection_string: &str,
        weight: u32,
    ) -> Result<(), ClientError> {
        let body = json!({ "connectionString": connection_string, "weight": weight });
        self.call(Call::new(Method::PUT, link_path(host)).json(&body)).await.map(drop)
    }

    /// Deletes the link to a hub.
    pub async fn unlink_hub(&self, host: &str) -> Result<(), ClientError> {
        self.call(Call::new(Method::DELETE, link_path(host))).await.map(drop)
    }
}

fn link_path(host: &str) -> String {
    format!("/provisioning/linkedHubs/{}", encode(host))
}
