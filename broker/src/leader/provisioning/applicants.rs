//! Checks the credentials of devices that register, and answers their requests.
//!
//! The search for the enrollment tries the keys or certificates of all groups. It runs on the node of the device, in the time
//! of its connection. The leader only confirms the result, so that strangers cannot keep it busy.

use ironhub_api::requests::provisioning::Applicant;
use ironhub_api::views::Credentials;
use ironhub_domain::HubError;
use ironhub_domain::auth::Authority;
use ironhub_domain::document::DocumentKind;
use ironhub_domain::provisioning::device_api::RegisterRequest;
use ironhub_domain::provisioning::{
    Attested, Claim, Credential, Enrollment, Enrollments, JsonText, Refusal, RefusalCause,
    Registration, RegistrationId, attest,
};

use super::records::decode;
use super::{Provisioner, refuse_changed};
use crate::clock;
use crate::net::authorities::find_issuer;
use crate::net::certificates::devices::DeviceIssuer;

impl Provisioner<'_> {
    /// The individual enrollment in the replica on this node, which may lag or be missing.
    pub(crate) fn guess_enrollment(
        self,
        id: &RegistrationId,
    ) -> Result<Option<Enrollment>, HubError> {
        self.load(DocumentKind::Enrollment, id)
    }

    pub(in crate::leader) fn compare_enrollment(
        self,
        id: &RegistrationId,
        etag: Option<&str>,
    ) -> Result<(bool, Option<Enrollment>), HubError> {
        let document = self.load_document(DocumentKind::Enrollment, id)?;
        if document.as_ref().map(|document| document.etag.as_str()) == etag {
            return Ok((true, None));
        }
        Ok((false, document.as_ref().map(decode).transpose()?))
    }

    /// Finds the enrollment that accepts the credentials, and is enabled. `individual` is the one with this id.
    pub(crate) fn check_applicant(
        self,
        id_scope: &str,
        id: &RegistrationId,
        credentials: &Credentials,
        individual: Option<&Enrollment>,
    ) -> Result<Applicant, Refusal> {
        let facts = self.leader.facts();
        let settings = facts.settings.load_full();
        let groups = facts.provisioning.groups.load_full();
        let authorities = facts.authorities.load_full();
        let enrollments = Enrollments {
            id_scope: &settings.provisioning.id_scope,
            individual,
            groups: &groups,
            authorities: &authorities,
            find_issuer,
            describe: crate::net::x509::describe,
        };
        let attested = attest(to_claim(id_scope, id, credentials), enrollments, clock::now())?;
        let enrollment = attested.enrollment;
        if enrollment.is_disabled {
            let why = format!("{} is disabled", enrollment.id);
            return Err(RefusalCause::EnrollmentDisabled.because(why));
        }
        let mut credentials = credentials.clone();
        // Each request carries them to its leader.
        match attested.credential {
            Credential::Key(_) => credentials.certificate = None,
            Credential::Certificate(_) => credentials.token = None,
        }
        Ok(Applicant {
            id_scope: id_scope.to_owned(),
            id: id.clone(),
            credentials,
            enrollment: enrollment.id.clone(),
            etag: enrollment.etag.clone(),
            has_webhook: enrollment.active_webhook().is_some(),
        })
    }

    /// Returns the id of the operation, and a description of the assignment.
    pub(in crate::leader) async fn register_device(
        self,
        applicant: &Applicant,
        request: &RegisterRequest,
    ) -> Result<(String, String), Refusal> {
        let enrollment = self.load_unchanged(applicant)?;
        let authorities = self.leader.facts().authorities.load_full();
        let attested = Self::confirm(applicant, &enrollment, &authorities)?;
        let (registration, serial) =
            Box::pin(self.register(&applicant.id, &attested, request)).await?;
        let description = registration.assignment.map(|assignment| {
            let hubs = self.hubs(&[]);
            format!(
                "device {:?} in hub {:?}",
                assignment.placement.device.as_str(),
                hubs.host(&assignment.placement.hub)
            )
        });
        let operation = serial.unwrap_or_else(|| format!("{:032x}", rand::random::<u128>()));
        Ok((operation, description.unwrap_or_default()))
    }

    /// The registration was stored before the device got the id of its operation, so any leader can answer.
    pub(in crate::leader) fn assignment(
        self,
        applicant: &Applicant,
        operation: Option<&str>,
    ) -> Result<JsonText, Refusal> {
        let enrollment = self.load_unchanged(applicant)?;
        let authorities = self.leader.facts().authorities.load_full();
        let attested = Self::confirm(applicant, &enrollment, &authorities)?;
        let found: Option<Registration> = self.load(DocumentKind::Registration, &applicant.id)?;
        let found = found.filter(|registration| {
            registration.enrollment == enrollment.id && registration.assignment.is_some()
        });
        let why = format!("{} has not registered this device", enrollment.id);
        let registration = found.ok_or_else(|| RefusalCause::NotRegistered.because(why))?;
        let issuer = self.device_issuer();
        let authority = issuer.as_deref().map(DeviceIssuer::certificate);
        Ok(registration.device_json(self.hubs(&[]), &attested.credential, operation, authority))
    }

    /// Returns the enrollment that has accepted the device, if it is unchanged and no individual one has taken its place.
    fn load_unchanged(self, applicant: &Applicant) -> Result<Enrollment, Refusal> {
        let is_same = |candidate: &Enrollment| {
            candidate.id == applicant.enrollment && candidate.etag == applicant.etag
        };
        let found = match self.load::<Enrollment>(DocumentKind::Enrollment, &applicant.id)? {
            Some(individual) => Some(individual).filter(is_same),
            None => self
                .leader
                .facts()
                .provisioning
                .groups
                .load()
                .iter()
                .find(|candidate| is_same(candidate))
                .cloned(),
        };
        found.ok_or_else(|| refuse_changed(&applicant.enrollment))
    }

    /// Repeats the check for this one enrollment, except for the signatures of a chain, which the other node has verified.
    fn confirm<'a>(
        applicant: &'a Applicant,
        enrollment: &'a Enrollment,
        authorities: &'a [Authority],
    ) -> Result<Attested<'a>, Refusal> {
        let Applicant { id_scope, id, credentials, .. } = applicant;
        let enrollments = Enrollments {
            id_scope,
            individual: enrollment.id.group().is_none().then_some(enrollment),
            groups: std::slice::from_ref(enrollment),
            authorities,
            find_issuer: |issuers, _, _| {
                issuers.first().map(|_| 0).ok_or_else(|| "the issuer is no longer valid".to_owned())
            },
            describe: |_| None,
        };
        attest(to_claim(id_scope, id, credentials), enrollments, clock::now())
    }
}

fn to_claim<'a>(
    id_scope: &'a str,
    id: &'a RegistrationId,
    credentials: &'a Credentials,
) -> Claim<'a> {
    let token = credentials.token.as_deref().filter(|token| !token.is_empty());
    Claim { id_scope, id, token, certificate: credentials.certificate.as_deref() }
}
