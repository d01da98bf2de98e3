//! Registers a device: chooses its hub, writes its identity there, stores the result, and deletes its former identity.
//!
//! The steps are in an order in which a registration can end after any of them, and the next one completes it. A device that
//! registers again without a change causes no write.

use hyper::Request;
use ironhub_domain::device::GroupTag;
use ironhub_domain::document::DocumentKind;
use ironhub_domain::provisioning::device_api::RegisterRequest;
use ironhub_domain::provisioning::webhook::WebhookCall;
use ironhub_domain::provisioning::{
    Allocation, Assignment, Attested, Credential, Enrollment, HubName, Hubs, MESSAGE_BYTES_MAX,
    Placement, Refusal, RefusalCause, Registration, RegistrationId, Stray, Substatus,
};
use ironhub_domain::registry::{AuthenticationRequest, DeviceRequest, IfMatch, TwinImport};
use ironhub_domain::twin::{Object, SectionChange, TwinUpdate};

use super::Provisioner;
use super::locks::RegistrationLock;
use super::registry::{Identity, Registry};
use crate::clock;
use crate::leader::Leader;

/// One registration of a device, while it has the lock of its id.
struct Registrar<'a> {
    leader: &'a Leader,
    hubs: Hubs<'a>,
    attested: &'a Attested<'a>,
    request: &'a RegisterRequest,
    registration: Registration,
    /// The registration as it is stored.
    stored: Option<Registration>,
}

impl Provisioner<'_> {
    /// Returns the stored registration, and the serial number of the certificate if the device has asked for one.
    pub(super) async fn register(
        self,
        id: &RegistrationId,
        attested: &Attested<'_>,
        request: &RegisterRequest,
    ) -> Result<(Registration, Option<String>), Refusal> {
        let enrollment = &attested.enrollment.id;
        if request.csr.is_some() && attested.enrollment.certificate_policy.is_none() {
            let why = format!("{enrollment} does not issue certificates");
            return Err(RefusalCause::CertificateRefused.because(why));
        }
        let mut lock = self.wait_for_turn(id, enrollment).await?;
        self.check_owner(id, attested, request).await?;
        lock.lock_records().await;
        self.check_unchanged(attested.enrollment)?;
        let stored: Option<Registration> = self.load(DocumentKind::Registration, id)?;
        self.check_room(attested.enrollment, stored.as_ref()).await?;
        let linked = self.linked_hubs();
        let registration = stored
            .clone()
            .unwrap_or_else(|| Registration::new(id.clone(), enrollment.clone(), clock::now()));
        let hubs = self.hubs(&linked);
        let mut registrar =
            Registrar { leader: self.leader, hubs, attested, request, registration, stored };
        registrar.assign(&mut lock).await?;
        registrar.delete_strays().await?;
        let registration = registrar.registration;
        let issued = registration.certificates.first().filter(|_| request.csr.is_some());
        let serial = issued.map(|certificate| certificate.serial.clone());
        Ok((registration, serial))
    }

    /// Refuses a request for the device of another enrollment without the lock of its records. The key of each group is valid
    /// for any id, and the requests of a busy group would keep the lock for seconds.
    async fn check_owner(
        self,
        id: &RegistrationId,
        attested: &Attested<'_>,
        request: &RegisterRequest,
    ) -> Result<(), Refusal> {
        let stored: Option<Registration> = self.load(DocumentKind::Registration, id)?;
        let foreign = stored.filter(|stored| stored.enrollment != attested.enrollment.id);
        let Some(registration) = foreign else { return Ok(()) };
        let linked = self.linked_hubs();
        let hubs = self.hubs(&linked);
        let registrar =
            Registrar { leader: self.leader, hubs, attested, request, registration, stored: None };
        match registrar.current_placement() {
            Some(placement) => registrar.read_identity(&placement).await.map(drop),
            None => Ok(()),
        }
    }

    /// Checks that the hub and the group have room for a device. Registrations that run at the same time can exceed the limits
    /// by their number.
    async fn check_room(
        self,
        enrollment: &Enrollment,
        stored: Option<&Registration>,
    ) -> Result<(), Refusal> {
        let hub_max = self.leader.facts().settings.load().provisioning.registrations_max;
        let group_max = enrollment.registrations_max(hub_max);
        let id = &enrollment.id;
        let joins_group = id.group().is_some()
            && stored.is_none_or(|registration| registration.enrollment != *id);
        let why = if stored.is_none() && self.has_registrations("", hub_max).await? {
            format!("the hub has reached its limit of registrations, {hub_max}")
        } else if joins_group && self.has_registrations(id.share(), group_max).await? {
            format!("{id} has reached its limit of registrations, {group_max}")
        } else {
            return Ok(());
        };
        Err(RefusalCause::RegistrationLimit.because(why))
    }
}

impl Registrar<'_> {
    async fn assign(&mut self, lock: &mut RegistrationLock<'_>) -> Result<(), Refusal> {
        let enrollment = self.attested.enrollment;
        let assigned = self.registration.assignment.clone();
        let current = self.current_placement();
        let current = current.as_ref();
        let mut former = match current {
            Some(placement) => self.read_identity(placement).await?,
            None => None,
        };
        let Allocation { hub, initial_twin, payload } = self.allocate(current, lock).await?;
        let mut target = self.choose_placement(hub, current);
        let stays = current == Some(&target);
        let mut existing = if stays { former.take() } else { self.read_identity(&target).await? };
        // Otherwise a disabled device could get a second identity by changing the letter case of its id.
        if current.is_none()
            && existing.is_none()
            && let Some(device) = self.attested.find_spelling(&self.registration.id)
            && device != target.device
        {
            let other = Placement { hub: target.hub.clone(), device };
            existing = self.read_identity(&other).await?;
            if existing.is_some() {
                target = other;
            }
        }
        let moved = current.zip(former);

        let before = existing.as_ref().or(moved.as_ref().map(|(_, identity)| identity));
        let before = before.map(|identity| &identity.device);
        let authentication =
            self.choose_authentication(&target, before, existing.is_some()).await?;
        // With one hub, a retry finds the identity of an interrupted attempt. Otherwise it may choose another place.
        let may_stray = !stays && (current.is_some() || !self.hubs.linked.is_empty());
        if may_stray && existing.is_none() {
            self.registration.add_stray(target.clone(), &authentication);
        }
        // The limits count registrations, and a client can cancel its request between two steps.
        let is_first = self.stored.is_none();
        if self.request.csr.is_some() || (may_stray || is_first) && existing.is_none() {
            self.registration.enrollment.clone_from(&enrollment.id);
            self.store().await?;
        }

        let (substatus, twin) = match &moved {
            Some((from, _)) if enrollment.migrates_data => {
                let source = self.open_registry(&from.hub)?;
                (Substatus::DataMigrated, Some(source.read_twin(&from.device).await?))
            }
            Some(_) => (Substatus::DataReset, reset_twin(initial_twin, existing.is_some())),
            None if existing.is_none() => {
                (Substatus::InitialAssignment, reset_twin(initial_twin, false))
            }
            None => {
                let last =
                    assigned.as_ref().filter(|_| stays).map(|assignment| assignment.substatus);
                (last.unwrap_or(Substatus::InitialAssignment), None)
            }
        };
        let mut device = match &existing {
            Some(identity) => identity.device.clone(),
            None => DeviceRequest {
                iot_edge: enrollment.iot_edge || before.is_some_and(|device| device.iot_edge),
                group: GroupTag::of(enrollment.id.share()),
                ..DeviceRequest::new(target.device.clone())
            },
        };
        if existing.is_none() || twin.is_some() || device.authentication != authentication {
            device.authentication = authentication.clone();
            let etag = existing.as_ref().map(|identity| identity.etag.as_str());
            self.open_registry(&target.hub)?.write(device, etag, twin).await?;
        }

        if let Some((from, identity)) = &moved {
            self.registration.add_stray((*from).clone(), &identity.device.authentication);
        }
        let assignment = Assignment { placement: target, substatus, payload };
        self.registration.assign(assignment, &authentication, self.attested);
        self.store().await
    }

    /// Where the device is assigned, unless that hub is no longer linked.
    fn current_placement(&self) -> Option<Placement> {
        let placement = &self.registration.assignment.as_ref()?.placement;
        self.hubs.contains(&placement.hub).then(|| placement.clone())
    }

    fn open_registry(&self, hub: &HubName) -> Result<Registry<'_>, Refusal> {
        self.leader.provisioner().open_registry(self.hubs, hub, &self.attested.enrollment.id)
    }

    /// Returns the identity in this place, if there is one. Fails unless the device may use it.
    async fn read_identity(&self, placement: &Placement) -> Result<Option<Identity>, Refusal> {
        let registry = self.open_registry(&placement.hub)?;
        let identity = registry.read(&placement.device).await?;
        if let Some(Identity { device, .. }) = &identity {
            self.registration.check_access(self.attested, device, self.has_authority(device))?;
        }
        Ok(identity)
    }

    /// Whether the device could connect as this identity with a certificate from an authority of this hub.
    fn has_authority(&self, device: &DeviceRequest) -> bool {
        let Credential::Certificate(certificate) = self.attested.credential else { return false };
        let facts = self.leader.facts();
        device.authentication == AuthenticationRequest::CertificateAuthority
            && certificate.common_name.as_deref() == Some(device.id.as_str())
            && (facts.verify_chain)(&facts.authorities.load(), certificate, clock::now()).is_ok()
    }

    async fn allocate(
        &self,
        current: Option<&Placement>,
        lock: &mut RegistrationLock<'_>,
    ) -> Result<Allocation, Refusal> {
        let enrollment = self.attested.enrollment;
        let id = &self.registration.id;
        let candidates =
            self.hubs.list_candidates(enrollment, current.map(|placement| &placement.hub))?;
        let Some(webhook) = enrollment.active_webhook() else {
            return Ok(Allocation::choose(enrollment, id, candidates));
        };
        let call = WebhookCall {
            id,
            attested: self.attested,
            payload: self.request.payload.as_ref(),
            current,
            hubs: self.hubs,
            candidates: &candidates,
        };
        let server = format!("the webhook of {}", enrollment.id);
        let request = Request::post(&webhook.url);
        let http = self.leader.provisioner().state.http.load_full();
        let body = call.to_json().0;
        // A slow webhook must delay neither a revocation nor the end of the enrollment.
        lock.unlock_records();
        let (status, body) =
            http.send(&server, enrollment.id.share(), request, body, MESSAGE_BYTES_MAX).await?;
        lock.lock_records().await;
        self.leader.provisioner().check_unchanged(enrollment)?;
        if self.leader.provisioner().load(DocumentKind::Registration, id)? != self.stored {
            let why = "the registration was changed during the call of the webhook";
            return Err(RefusalCause::Unavailable.because(why));
        }
        if !status.is_success() {
            return Err(RefusalCause::WebhookRefused.because(format!("{server}: status {status}")));
        }
        call.read_response(&body)
    }

    /// A device keeps the spelling of its id, in whichever letter case it registers.
    fn choose_placement(&self, hub: HubName, current: Option<&Placement>) -> Placement {
        let enrollment = self.attested.enrollment;
        let id = if enrollment.id.group().is_some() {
            &self.registration.id
        } else {
            &enrollment.id.name
        };
        let current = current.map(|placement| &placement.device);
        let kept = current.filter(|device| {
            !enrollment.updates_hub || enrollment.device_id.is_none() && id.matches(device.as_str())
        });
        let device = kept.or(enrollment.device_id.as_ref()).unwrap_or(id.device_id());
        Placement { hub, device: device.clone() }
    }

    /// Returns the credentials of the identity. `before` is the one that the device has, in `target` if it `is_there`.
    async fn choose_authentication(
        &mut self,
        target: &Placement,
        before: Option<&DeviceRequest>,
        is_there: bool,
    ) -> Result<AuthenticationRequest, Refusal> {
        let current = before.map(|device| &device.authentication);
        if let Some(csr) = &self.request.csr {
            let issued =
                self.leader.provisioner().issue(&self.registration, &target.device, csr).await?;
            return Ok(self.registration.add_certificate(issued, current, None));
        }
        // Another hub may not know the authority.
        let has_authority = is_there && before.is_some_and(|device| self.has_authority(device));
        Ok(self.registration.choose_authentication(self.attested, current, has_authority))
    }

    /// The device is assigned in any case. If a hub cannot be reached, its next registration tries again.
    async fn delete_strays(&mut self) -> Result<(), Refusal> {
        while let Some(stray) = self.registration.strays.last() {
            if let Err(refusal) = self.delete_stray(stray).await {
                let Placement { hub, device } = &stray.placement;
                let hub = self.hubs.host(hub);
                tracing::warn!(%device, hub, refusal.detail, "failed to delete a former identity");
                break;
            }
            self.registration.strays.pop();
        }
        self.store().await
    }

    async fn delete_stray(&self, stray: &Stray) -> Result<(), Refusal> {
        let Placement { hub, device } = &stray.placement;
        let Ok(registry) = self.open_registry(hub) else { return Ok(()) };
        match registry.read(device).await? {
            Some(identity) if stray.is(&identity.device) => registry.delete(&identity).await,
            _ => Ok(()),
        }
    }

    /// Stores the registration if it has changed.
    async fn store(&mut self) -> Result<(), Refusal> {
        if self.stored.as_ref() != Some(&self.registration) {
            self.leader.provisioner().store_registration(&mut self.registration).await?;
            self.stored = Some(self.registration.clone());
        }
        Ok(())
    }
}

/// The change that leaves only the initial twin. Returns `None` if a new identity has that without a change.
fn reset_twin(mut update: TwinUpdate, has_twin: bool) -> Option<TwinImport> {
    for section in [&mut update.tags, &mut update.desired] {
        let is_empty =
            |change: &mut SectionChange| *change == SectionChange::Replace(Object::new());
        if has_twin {
            section.get_or_insert(SectionChange::Replace(Object::new()));
        } else {
            section.take_if(is_empty);
        }
    }
    let reported = has_twin.then(Object::new);
    (update != TwinUpdate::default()).then_some(TwinImport {
        update,
        precondition: IfMatch::Any,
        reported,
        desired_version: None,
    })
}
