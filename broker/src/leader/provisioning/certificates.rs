//! Issues, renews and revokes the certificates of devices.
//!
//! An identity contains the thumbprints of its valid certificates. A revocation is therefore a change of the identity, which
//! closes its connections, and needs no list that every login would have to read.

use std::sync::Arc;

use bytes::Bytes;
use ironhub_api::requests::provisioning::{GetDeviceAuthority, RenewCertificate};
use ironhub_api::wire;
use ironhub_domain::HubError;
use ironhub_domain::document::DocumentKind;
use ironhub_domain::ids::DeviceId;
use ironhub_domain::provisioning::{
    DeviceAuthority, HubName, IssuedCertificate, Placement, Refusal, RefusalCause, Registration,
    RegistrationId,
};
use ironhub_domain::registry::{DeviceRequest, IfMatch, PutMode};

use super::Provisioner;
use super::registry::{Identity, Registry};
use crate::leader::internal_error;
use crate::net::certificates::devices::{
    CertificateOrder, DeviceIssuer, create_authority, renew_authority,
};
use crate::{clock, metrics};

/// The id of the only document of its kind.
const AUTHORITY: &str = "authority";

impl Provisioner<'_> {
    /// Returns the certificate of the authority, and creates it first if necessary. It is then in force on all nodes.
    pub(in crate::leader) async fn device_authority(self) -> Result<Bytes, HubError> {
        if self.device_issuer().is_none() {
            let authority = create_authority(self.leader.hub_host(), clock::now());
            let body = wire::encode(&authority.map_err(internal_error)?).into();
            let kind = DocumentKind::DeviceAuthority;
            match self
                .leader
                .system_records()
                .put_document(kind, AUTHORITY, body, PutMode::Create)
                .await
            {
                Ok(_) => tracing::info!("created the authority for the certificates of devices"),
                Err(HubError::ProvisioningAlreadyExists(_)) => self.leader.spread_facts().await?,
                Err(error) => return Err(error),
            }
        }
        Ok(self.device_issuer().ok_or(HubError::Busy)?.certificate().clone())
    }

    /// Gives the authority a new key, or else forgets its old certificate. Only on the node that leads the system partition.
    pub(crate) async fn change_device_authority(self, is_renewal: bool) -> Result<(), HubError> {
        self.device_authority().await?;
        let kind = DocumentKind::DeviceAuthority;
        let document = self.load_document(kind, &RegistrationId::new(AUTHORITY)?)?;
        let document = document.ok_or(HubError::Busy)?;
        let current: DeviceAuthority = super::records::decode(&document)?;
        let next = if is_renewal {
            renew_authority(current, clock::now()).map_err(internal_error)?
        } else {
            DeviceAuthority { old_certificate: Bytes::new(), ..current }
        };
        let mode = PutMode::Update(IfMatch::Tags(vec![document.etag]));
        self.leader
            .system_records()
            .put_document(kind, AUTHORITY, wire::encode(&next).into(), mode)
            .await
            .map(drop)
    }

    async fn wait_for_issuer(self) -> Result<Arc<DeviceIssuer>, HubError> {
        if self.device_issuer().is_none() {
            self.leader.call(GetDeviceAuthority {}).await?;
        }
        self.device_issuer().ok_or(HubError::Busy)
    }

    /// Signs a certificate request. The common name is the registration id, by which a renewal finds the registration.
    pub(super) async fn issue(
        self,
        registration: &Registration,
        device: &DeviceId,
        csr: &[u8],
    ) -> Result<IssuedCertificate, Refusal> {
        let now = clock::now();
        registration.check_issue_rate(now)?;
        let order = CertificateOrder {
            common_name: registration.id.as_str(),
            other_name: device.as_str(),
            serial: rand::random(),
            now,
            hours: self.leader.facts().settings.load().provisioning.certificate_hours,
        };
        let issued = self.wait_for_issuer().await?.issue(csr, &order);
        let issued = issued.map_err(|why| RefusalCause::CertificateRefused.because(why))?;
        metrics::provisioning::count_certificates("issued", 1);
        Ok(issued)
    }

    /// Issues the next certificate of a device that is connected with one. Returns its chain.
    pub(in crate::leader) async fn renew_certificate(
        self,
        request: &RenewCertificate,
    ) -> Result<Vec<Bytes>, Refusal> {
        let RenewCertificate { id, device, sha256, csr } = request;
        let refuse = || {
            RefusalCause::CertificateRefused
                .because("the device has no registration with this certificate; register again")
        };
        let before: Option<Registration> = self.load(DocumentKind::Registration, id)?;
        // Anybody can write this id into a certificate, and must not use up the turns of its enrollment with it.
        let before =
            before.filter(|registration| registration.is_valid(sha256)).ok_or_else(refuse)?;
        let mut lock = self.wait_for_turn(id, &before.enrollment).await?;
        lock.lock_records().await;
        let placement = Placement { hub: HubName::Own, device: device.clone() };
        let registration =
            self.load(DocumentKind::Registration, id)?.filter(|registration: &Registration| {
                registration
                    .assignment
                    .as_ref()
                    .is_some_and(|assignment| assignment.placement == placement)
            });
        let registry = Registry::Own(self.leader);
        let found = registration.zip(registry.read(device).await?);
        let found = found
            .filter(|(registration, identity)| registration.may_renew(sha256, &identity.device));
        let (mut registration, Identity { device: identity, etag }) = found.ok_or_else(refuse)?;
        let issued = self.issue(&registration, device, csr).await?;
        let chain = vec![issued.der.clone(), self.wait_for_issuer().await?.certificate().clone()];
        let current = Some(&identity.authentication);
        let authentication = registration.add_certificate(issued, current, Some(sha256));
        self.store_registration(&mut registration).await?;
        registry.write(DeviceRequest { authentication, ..identity }, Some(&etag), None).await?;
        // Fails if another leader has revoked the certificate before the identity had it.
        self.store_registration(&mut registration).await?;
        Ok(chain)
    }

    /// Revokes one certificate of a registration, or all. After an error, the request can be repeated.
    pub(in crate::leader) async fn revoke_certificates(
        self,
        id: &RegistrationId,
        serial: Option<&str>,
    ) -> Result<Registration, HubError> {
        let _lock = self.state.locks.lock_for_service(id).await;
        let mut registration = self.registration(id)?;
        let count = registration.revoke(serial);
        if count == 0 {
            let what = format!("issued certificate of registration {:?}", id.as_str());
            return Err(HubError::ProvisioningNotFound(what));
        }
        self.store_registration(&mut registration).await?;
        for placement in list_placements(&registration) {
            self.remove_revoked(&registration, placement).await.map_err(to_error)?;
        }
        metrics::provisioning::count_certificates("revoked", count as u64);
        Ok(registration)
    }

    /// Revokes the certificates first, because nobody could do that without the registration.
    pub(in crate::leader) async fn delete_registration(
        self,
        id: &RegistrationId,
        if_match: IfMatch,
    ) -> Result<(), HubError> {
        let _lock = self.state.locks.lock_for_service(id).await;
        let mut registration = self.registration(id)?;
        if_match.check_tag(&registration.etag)?;
        let count = registration.revoke(None);
        if count > 0 {
            self.store_registration(&mut registration).await?;
            let linked = self.linked_hubs();
            for placement in list_placements(&registration) {
                // A hub that is no longer linked must not prevent the deletion for good.
                if self.hubs(&linked).contains(&placement.hub) {
                    self.remove_revoked(&registration, placement).await.map_err(to_error)?;
                }
            }
            metrics::provisioning::count_certificates("revoked", count as u64);
        }
        let unchanged = IfMatch::Tags(vec![registration.etag]);
        self.delete_record(DocumentKind::Registration, id, unchanged).await
    }

    async fn remove_revoked(
        self,
        registration: &Registration,
        placement: &Placement,
    ) -> Result<(), Refusal> {
        let linked = self.linked_hubs();
        let registry =
            self.open_registry(self.hubs(&linked), &placement.hub, &registration.enrollment)?;
        if let Some(Identity { device, etag }) = registry.read(&placement.device).await?
            && let Some(authentication) = registration.remove_revoked(&device.authentication)
        {
            registry.write(DeviceRequest { authentication, ..device }, Some(&etag), None).await?;
        }
        Ok(())
    }
}

/// The identities that may have certificates of a registration.
fn list_placements(registration: &Registration) -> Vec<&Placement> {
    let assigned = registration.assignment.iter().map(|assignment| &assignment.placement);
    assigned.chain(registration.strays.iter().map(|stray| &stray.placement)).collect()
}

/// The error for a service whose request failed at an identity.
fn to_error(refusal: Refusal) -> HubError {
    match refusal.cause {
        RefusalCause::Throttled | RefusalCause::Unavailable => HubError::Busy,
        _ => HubError::InvalidArgument(refusal.detail),
    }
}
