//! Device provisioning. `ironhub_domain::provisioning` has the rules; this module reads and writes their records.
//!
//! The leader of a registration's partition executes its requests one after the other ([`register`], [`certificates`]). It
//! reaches the identity through [`registry`], in this hub or in a linked one. [`enrollments`] answers services.

mod attempts;
mod certificates;
mod enrollments;
mod http_client;
mod locks;
mod records;
mod register;
mod registry;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use arc_swap::ArcSwap;
use ironhub_api::requests::provisioning::{AnswerDevice, RegistrationAttempt};
use ironhub_domain::HubError;
use ironhub_domain::auth::connection_host;
use ironhub_domain::document::DocumentKind;
use ironhub_domain::provisioning::device_api::{DeviceAction, RegisterRequest};
use ironhub_domain::provisioning::{
    Claim, DeviceAuthority, Enrollment, Enrollments, Hubs, LinkedHub, Refusal, RefusalCause,
    Registration, RegistrationId, Throttle, attest,
};
use parking_lot::Mutex;
use serde_json::Value;

use self::attempts::AttemptLog;
use self::http_client::HttpClient;
use self::locks::{RegistrationLock, RegistrationLocks};
use super::{HubState, Leader, internal_error};
use crate::clock;
use crate::net::authorities::find_issuer;
use crate::net::certificates::devices::DeviceIssuer;
use crate::outbound::Outbound;
use crate::partition::reader::hub_error;
use crate::partition::records as stored;

/// The state of provisioning in the memory of a node.
pub(crate) struct ProvisioningState {
    started: Instant,
    throttle: Mutex<Throttle>,
    locks: RegistrationLocks,
    attempts: AttemptLog,
    http: ArcSwap<HttpClient>,
}

impl Default for ProvisioningState {
    fn default() -> Self {
        Self {
            started: Instant::now(),
            throttle: Mutex::default(),
            locks: RegistrationLocks::default(),
            attempts: AttemptLog::default(),
            http: ArcSwap::from_pointee(HttpClient::new(Outbound::default())),
        }
    }
}

impl ProvisioningState {
    /// Sets the rules for requests to webhooks and linked hubs.
    pub(crate) fn set_outbound(&self, outbound: Outbound) {
        self.http.store(Arc::new(HttpClient::new(outbound)));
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
            // The list of nodes, see `node/membership.rs`.
            _ => {
                let lists = documents.iter().map(|it| serde_json::from_slice::<Value>(&it.body));
                let has_old_nodes = lists.flatten().any(|list| list["has_provisioning"] != true);
                facts.has_old_nodes.store(has_old_nodes, Ordering::Relaxed);
            }
        }
        Ok(())
    }
}

impl Leader {
    /// Whether all nodes can apply the documents of provisioning. A replica stops at a document that it does not know.
    pub(crate) fn has_provisioning(&self) -> bool {
        !self.facts().provisioning.has_old_nodes.load(Ordering::Relaxed)
    }

    /// The hubs to which devices can be assigned, in the order of their host names.
    pub(crate) fn linked_hubs(&self) -> Arc<Vec<LinkedHub>> {
        self.facts().provisioning.linked_hubs.load_full()
    }

    /// The authority that issues the certificates of devices, if the hub has created it.
    pub(crate) fn device_issuer(&self) -> Option<Arc<DeviceIssuer>> {
        self.facts().provisioning.issuer.load_full()
    }

    pub(crate) fn record_attempt(&self, attempt: RegistrationAttempt) {
        self.state.provisioning.attempts.push(attempt);
    }

    pub(super) fn list_attempts(
        &self,
        id: Option<&RegistrationId>,
        max: usize,
    ) -> Vec<RegistrationAttempt> {
        self.state.provisioning.attempts.list(id, max)
    }

    /// Authenticates a device and executes its request. Returns the id of the operation and the registration state.
    pub(super) async fn answer_device(
        &self,
        request: &AnswerDevice,
    ) -> Result<(String, Value), Refusal> {
        let AnswerDevice { id_scope, id, credentials, action } = request;
        // Before the credentials, so that a device with a TPM learns why it cannot register.
        let body = match action {
            DeviceAction::Register { body } => Some(RegisterRequest::parse(body)?),
            DeviceAction::Poll { .. } | DeviceAction::Lookup => None,
        };
        let facts = self.facts();
        let settings = facts.settings.load_full();
        let groups = facts.provisioning.groups.load_full();
        let authorities = facts.authorities.load_full();
        let individual: Option<Enrollment> = self.load(DocumentKind::Enrollment, id)?;
        let claim = Claim {
            id_scope,
            id,
            token: credentials.token.as_deref().filter(|token| !token.is_empty()),
            certificate: credentials.certificate.as_deref(),
        };
        let enrollments = Enrollments {
            id_scope: &settings.provisioning.id_scope,
            individual: individual.as_ref(),
            groups: &groups,
            authorities: &authorities,
            find_issuer,
        };
        let attested = attest(claim, enrollments, clock::now())?;
        let enrollment = &attested.enrollment.id;
        if attested.enrollment.is_disabled {
            let why = format!("{enrollment} is disabled");
            return Err(RefusalCause::EnrollmentDisabled.because(why));
        }
        let (registration, serial) = match &body {
            Some(body) => Box::pin(self.register(id, &attested, body)).await?,
            None => {
                let found: Option<Registration> = self.load(DocumentKind::Registration, id)?;
                let found =
                    found.filter(|it| it.enrollment == *enrollment && it.assignment.is_some());
                let why = format!("{enrollment} has not registered this device");
                (found.ok_or_else(|| RefusalCause::NotRegistered.because(why))?, None)
            }
        };
        let operation = match action {
            DeviceAction::Poll { operation } => operation.clone(),
            _ => serial.unwrap_or_else(|| format!("{:032x}", rand::random::<u128>())),
        };
        let issuer = self.device_issuer();
        let authority = issuer.as_deref().map(DeviceIssuer::certificate);
        let hubs = self.hubs(&[]);
        let state = registration.device_json(hubs, &attested.credential, &operation, authority);
        Ok((operation, state))
    }

    /// This hub, and these linked ones.
    pub(crate) fn hubs<'a>(&'a self, linked: &'a [LinkedHub]) -> Hubs<'a> {
        Hubs { own: connection_host(self.hub_host()), linked }
    }

    /// Waits until earlier requests with this id are complete, and the rate of registrations permits another one. A device
    /// therefore has only one turn at a time, and cannot take those of others.
    async fn wait_for_turn(&self, id: &RegistrationId) -> Result<RegistrationLock<'_>, Refusal> {
        let state = &self.state.provisioning;
        let mut lock = state.locks.lock(id).await?;
        let rate = self.facts().settings.load().provisioning.registrations_per_second;
        let turn = state.throttle.lock().admit(state.started.elapsed(), rate);
        let wait = turn.map_err(|seconds| {
            let why = format!("more than {rate} registrations per second");
            Refusal { retry_seconds: Some(seconds), ..RefusalCause::Throttled.because(why) }
        })?;
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
        lock.lock_records().await;
        Ok(lock)
    }

    /// Fails if the enrollment was changed or deleted since it was read. The router then repeats the request.
    fn check_unchanged(&self, enrollment: &Enrollment) -> Result<(), Refusal> {
        let is_same = |it: &Enrollment| it.id == enrollment.id && it.etag == enrollment.etag;
        let is_unchanged = if enrollment.id.group().is_some() {
            self.facts().provisioning.groups.load().iter().any(is_same)
        } else {
            self.load(DocumentKind::Enrollment, &enrollment.id.name)?.as_ref().is_some_and(is_same)
        };
        if is_unchanged {
            return Ok(());
        }
        let why = format!("{} was changed while the registration waited", enrollment.id);
        Err(RefusalCause::Unavailable.because(why))
    }
}
