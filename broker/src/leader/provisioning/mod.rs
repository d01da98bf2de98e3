//! Device provisioning. `ironhub_domain::provisioning` has the rules; this module reads and writes their records.
//!
//! The node of a device checks its credentials ([`applicants`]). The leader of a registration's partition executes its requests
//! one after the other ([`register`], [`certificates`]). It reaches the identity through [`registry`], in this hub or in a
//! linked one. [`enrollments`] answers services.

mod applicants;
mod attempts;
mod certificates;
mod enrollments;
mod http_client;
mod locks;
mod records;
mod register;
mod registry;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use arc_swap::ArcSwap;
use ironhub_api::requests::provisioning::RegistrationAttempt;
use ironhub_domain::HubError;
use ironhub_domain::auth::connection_host;
use ironhub_domain::document::DocumentKind;
use ironhub_domain::provisioning::{
    DeviceAuthority, Enrollment, EnrollmentId, Hubs, LinkedHub, Refusal, RefusalCause,
    RegistrationId, Throttle,
};
use parking_lot::Mutex;

use self::attempts::AttemptLog;
use self::http_client::FairClient;
use self::locks::{RegistrationLock, RegistrationLocks};
use super::{HubState, Leader, internal_error};
use crate::net::certificates::devices::DeviceIssuer;
use crate::outbound::Outbound;
use crate::partition::reader::hub_error;
use crate::partition::records as stored;

/// The state of provisioning in the memory of a node.
pub(crate) struct ProvisioningState {
    started: Instant,
    throttle: Mutex<Throttle>,
    /// By label.
    counts: Mutex<HashMap<String, records::RegistrationCount>>,
    locks: RegistrationLocks,
    attempts: AttemptLog,
    http: ArcSwap<FairClient>,
}

impl Default for ProvisioningState {
    fn default() -> Self {
        Self {
            started: Instant::now(),
            throttle: Mutex::default(),
            counts: Mutex::default(),
            locks: RegistrationLocks::default(),
            attempts: AttemptLog::default(),
            http: ArcSwap::from_pointee(FairClient::new(Outbound::default())),
        }
    }
}

impl ProvisioningState {
    /// Sets the rules for requests to webhooks and linked hubs.
    pub(crate) fn set_outbound(&self, outbound: Outbound) {
        self.http.store(Arc::new(FairClient::new(outbound)));
    }
}

impl HubState {
    /// Puts the documents of this kind into force, as this node has applied them.
    pub(super) fn refresh_provisioning(&self, kind: DocumentKind) -> Result<(), HubError> {
        let documents = stored::documents(self.store(), kind).map_err(hub_error)?;
        let facts = &self.facts().provisioning;
        match kind {
            DocumentKind::EnrollmentGroup => facts.groups.store(records::decode_all(&documents)?),
            DocumentKind::LinkedHub => facts.linked_hubs.store(records::decode_all(&documents)?),
            DocumentKind::DeviceAuthority => {
                let authority = records::decode_all::<DeviceAuthority>(&documents)?;
                let issuer = authority.first().map(DeviceIssuer::open).transpose();
                facts.issuer.store(issuer.map_err(internal_error)?.map(Arc::new));
            }
            _ => {}
        }
        Ok(())
    }
}

/// Keeps enrollments, registers devices, and issues their certificates.
#[derive(Clone, Copy)]
pub(crate) struct Provisioner<'a> {
    leader: &'a Leader,
    state: &'a ProvisioningState,
}

impl Leader {
    pub(crate) fn provisioner(&self) -> Provisioner<'_> {
        Provisioner { leader: self, state: &self.state.provisioning }
    }
}

impl<'a> Provisioner<'a> {
    /// The hubs to which devices can be assigned, in the order of their host names.
    pub(crate) fn linked_hubs(self) -> Arc<Vec<LinkedHub>> {
        self.leader.facts().provisioning.linked_hubs.load_full()
    }

    /// The number of enrollment groups.
    pub(crate) fn count_groups(self) -> usize {
        self.leader.facts().provisioning.groups.load().len()
    }

    /// The authority that issues the certificates of devices, if the hub has created it.
    pub(crate) fn device_issuer(self) -> Option<Arc<DeviceIssuer>> {
        self.leader.facts().provisioning.issuer.load_full()
    }

    pub(crate) fn record_attempt(self, attempt: RegistrationAttempt) {
        self.state.attempts.push(attempt);
    }

    pub(super) fn list_attempts(
        self,
        id: Option<&RegistrationId>,
        max: usize,
    ) -> Vec<RegistrationAttempt> {
        self.state.attempts.list(id, max)
    }

    /// This hub, and these linked ones.
    pub(crate) fn hubs(self, linked: &'a [LinkedHub]) -> Hubs<'a> {
        Hubs { own: connection_host(self.leader.hub_host()), linked }
    }

    /// Waits until earlier requests with this id are complete, and the rate of registrations permits another one. A device
    /// therefore has only one turn at a time, and cannot take those of others. The caller then needs
    /// [`RegistrationLock::lock_records`].
    async fn wait_for_turn(
        self,
        id: &RegistrationId,
        enrollment: &EnrollmentId,
    ) -> Result<RegistrationLock<'a>, Refusal> {
        let state = self.state;
        let lock = state.locks.lock(id, enrollment.share()).await?;
        let rate = self.leader.facts().settings.load().provisioning.registrations_per_second;
        let turn = state.throttle.lock().admit(enrollment.share(), state.started.elapsed(), rate);
        let wait = turn.map_err(|seconds| {
            let why = format!("{enrollment} has used its share of {rate} registrations per second");
            Refusal { retry_seconds: Some(seconds), ..RefusalCause::Throttled.because(why) }
        })?;
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
        Ok(lock)
    }

    /// Fails if the enrollment was changed or deleted since it was read. The router then repeats the request.
    fn check_unchanged(self, enrollment: &Enrollment) -> Result<(), Refusal> {
        let is_same =
            |current: &Enrollment| current.id == enrollment.id && current.etag == enrollment.etag;
        let is_unchanged = if enrollment.id.group().is_some() {
            self.leader.facts().provisioning.groups.load().iter().any(is_same)
        } else {
            self.load(DocumentKind::Enrollment, &enrollment.id.name)?.as_ref().is_some_and(is_same)
        };
        if is_unchanged { Ok(()) } else { Err(refuse_changed(&enrollment.id)) }
    }
}

fn refuse_changed(enrollment: &EnrollmentId) -> Refusal {
    RefusalCause::Unavailable.because(format!("{enrollment} was changed while the request waited"))
}
