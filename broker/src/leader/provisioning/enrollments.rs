//! Requests of services about enrollments, registrations and linked hubs.

use std::ops::ControlFlow;

use ironhub_api::requests::provisioning::{EnrollmentView, ProvisioningCounts};
use ironhub_api::wire::{self, Value};
use ironhub_domain::HubError;
use ironhub_domain::document::{DocumentKind, check_put};
use ironhub_domain::ids::PartitionId;
use ironhub_domain::provisioning::{
    Enrollment, EnrollmentId, LinkedHub, Registration, RegistrationId,
};
use ironhub_domain::registry::{IfMatch, PutMode};

use super::Provisioner;
use super::records::decode;
use super::registry::LinkedRegistry;
use crate::clock;
use crate::leader::{random_values, run_blocking};
use crate::partition::reader::hub_error;
use crate::partition::records;

/// Maximum attempts to change an enrollment if it is changed concurrently.
const ATTEMPTS_MAX: usize = 16;

/// A page ends after this many bytes of documents, including those that it omits.
const PAGE_BYTES_MAX: usize = 1024 * 1024;

/// Records, and the key after which more may follow.
type Page<T> = (Vec<T>, Option<String>);

impl Provisioner<'_> {
    pub(in crate::leader) fn enrollment(
        self,
        id: &EnrollmentId,
    ) -> Result<EnrollmentView, HubError> {
        let kind = id.kind.document_kind();
        let enrollment = self.load(kind, &id.name)?;
        self.view_enrollment(enrollment.ok_or_else(|| kind.not_found(id.name.as_str()))?)
    }

    fn view_enrollment(self, enrollment: Enrollment) -> Result<EnrollmentView, HubError> {
        let registration: Option<Registration> = match enrollment.id.group() {
            Some(_) => None,
            None => self.load(DocumentKind::Registration, &enrollment.id.name)?,
        };
        let registration =
            registration.filter(|registration| registration.enrollment == enrollment.id);
        Ok(EnrollmentView { enrollment, registration })
    }

    pub(in crate::leader) async fn put_enrollment(
        self,
        request: Enrollment,
        mode: PutMode,
    ) -> Result<EnrollmentView, HubError> {
        let kind = request.id.kind.document_kind();
        let id = &request.id.name;
        for _ in 0..ATTEMPTS_MAX {
            let document = self.load_document(kind, id)?;
            // The command checks the number of groups.
            check_put(kind, id.as_str(), document.as_ref(), &mode, 0)?;
            let existing: Option<Enrollment> = document.as_ref().map(decode).transpose()?;
            self.hubs(&self.linked_hubs()).check_names(&request, existing.as_ref())?;
            let fresh = random_values::generate(clock::now());
            let enrollment = request.clone().complete(existing.as_ref(), &fresh);
            let before = document.as_ref().map(|document| document.etag.as_str());
            match self.store(kind, id, &enrollment, "", &fresh.etag, before).await {
                Err(
                    HubError::PreconditionFailed { .. }
                    | HubError::ProvisioningAlreadyExists(_)
                    | HubError::ProvisioningNotFound(_)
                    | HubError::EnrollmentGroupNotFound(_),
                ) => {}
                result => return result.and_then(|()| self.view_enrollment(enrollment)),
            }
        }
        Err(HubError::Busy)
    }

    pub(in crate::leader) async fn list_enrollments(
        self,
        partition: PartitionId,
        after: Option<String>,
        max: usize,
    ) -> Result<Page<EnrollmentView>, HubError> {
        let kind = match partition {
            PartitionId::Device(_) => DocumentKind::Enrollment,
            PartitionId::System => DocumentKind::EnrollmentGroup,
        };
        let leader = self.leader.clone();
        run_blocking(move || {
            let (enrollments, last) =
                leader.provisioner().read_page(partition, kind, after, max, |_| true)?;
            let views = enrollments
                .into_iter()
                .map(|enrollment| leader.provisioner().view_enrollment(enrollment));
            Ok((views.collect::<Result<_, _>>()?, last))
        })
        .await?
    }

    pub(in crate::leader) fn registration(
        self,
        id: &RegistrationId,
    ) -> Result<Registration, HubError> {
        let kind = DocumentKind::Registration;
        self.load(kind, id)?.ok_or_else(|| kind.not_found(id.as_str()))
    }

    pub(in crate::leader) async fn list_registrations(
        self,
        partition: PartitionId,
        group: Option<RegistrationId>,
        after: Option<String>,
        max: usize,
    ) -> Result<Page<Registration>, HubError> {
        let leader = self.leader.clone();
        let is_wanted = move |registration: &Registration| {
            let own = registration.enrollment.group();
            group.as_ref().is_none_or(|group| own.is_some_and(|own| group.matches(own)))
        };
        let kind = DocumentKind::Registration;
        run_blocking(move || leader.provisioner().read_page(partition, kind, after, max, is_wanted))
            .await?
    }

    /// Reads the disk, so it must not run on a worker thread.
    fn read_page<T: Value>(
        self,
        partition: PartitionId,
        kind: DocumentKind,
        after: Option<String>,
        max: usize,
        is_wanted: impl Fn(&T) -> bool,
    ) -> Result<Page<T>, HubError> {
        let mut found = Vec::new();
        let mut bytes = 0;
        let mut previous = None;
        let mut last = None;
        let store = self.leader.state.store();
        records::visit_documents(store, partition, kind, after.as_deref(), |document| {
            if found.len() >= max || bytes >= PAGE_BYTES_MAX {
                last = previous.take();
                return ControlFlow::Break(());
            }
            bytes += document.body.len();
            let record = decode::<T>(&document);
            if !record.as_ref().is_ok_and(|record| !is_wanted(record)) {
                found.push(record);
            }
            previous = Some(document.id);
            ControlFlow::Continue(())
        })
        .map_err(hub_error)?;
        Ok((found.into_iter().collect::<Result<_, _>>()?, last))
    }

    pub(in crate::leader) async fn count_provisioning(
        self,
    ) -> Result<ProvisioningCounts, HubError> {
        Ok(ProvisioningCounts {
            enrollments: self.count_documents(DocumentKind::Enrollment).await?,
            groups: self.leader.facts().provisioning.groups.load().len() as u64,
            registrations: self.count_documents(DocumentKind::Registration).await?,
        })
    }

    /// Tries the link first, so that the operator sees a wrong key or address, and not the devices.
    pub(in crate::leader) async fn link_hub(
        self,
        hub: LinkedHub,
        must_be_new: bool,
    ) -> Result<(), HubError> {
        // A move would delete the identity that it has just written.
        let is_own = self.leader.policies().get(&hub.policy).is_some_and(|policy| {
            [&policy.keys.primary, &policy.keys.secondary].contains(&&hub.key)
        });
        if is_own || hub.host.eq_ignore_ascii_case(self.hubs(&[]).own) {
            let why = "a linked hub must have another host name and other keys than this hub";
            return Err(HubError::InvalidArgument(why.into()));
        }
        let http = self.state.http.load_full();
        let registry = LinkedRegistry { hub: &hub, http, share: "" };
        registry.check().await.map_err(|refusal| HubError::InvalidArgument(refusal.detail))?;
        // No existing link has one of these ETags.
        let condition = if must_be_new { IfMatch::Tags(Vec::new()) } else { IfMatch::Any };
        let mode = PutMode::CreateOrUpdate(condition);
        let body = wire::encode(&hub).into();
        self.leader
            .system_records()
            .put_document(DocumentKind::LinkedHub, &hub.host, body, mode)
            .await
            .map(drop)
    }
}
