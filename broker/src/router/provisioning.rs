//! The provisioning endpoint for devices, as all frontends use it.
//!
//! [`Router::admit`] checks the credentials without the body of a request. [`Router::provision`] then parses the body, and
//! passes the request to its leader. Both run in the task of the connection, and end with it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ironhub_api::replies::MissingNode;
use ironhub_api::requests::provisioning::{
    Applicant, CompareEnrollment, GetAssignment, ListAttempts, RegisterDevice, RegistrationAttempt,
    RenewCertificate, select_attempts,
};
use ironhub_domain::HubError;
use ironhub_domain::auth::PeerCertificate;
use ironhub_domain::device::GroupTag;
use ironhub_domain::device_log::Client;
use ironhub_domain::ids::{DeviceId, NodeId};
use ironhub_domain::provisioning::device_api::{
    DeviceAction, DeviceResponse, RegisterRequest, read_renewal,
};
use ironhub_domain::provisioning::{Refusal, RefusalCause, RegistrationId};
use ironhub_wire::provisioning::RegistrationPath;
use tokio::time::{Instant, sleep_until, timeout};

use super::Router;
use super::request::Credentials;
use crate::links::{NodeReplies, ask_all};
use crate::net::{Identity, Login, Source};
use crate::{clock, metrics};

/// No response is sent earlier. The time of a refusal then does not reveal whether an enrollment exists, and the Java SDK,
/// which begins to wait only after it has sent its request, does not miss the response.
const RESPONSE_TIME_MIN: Duration = Duration::from_millis(100);

/// A request that a move of a leader or a concurrent change has interrupted is repeated until then, because several SDKs do
/// not retry.
const RETRY_TIME_MAX: Duration = Duration::from_secs(4);

const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Time limit for the log of another node.
const LOG_TIME_MAX: Duration = Duration::from_secs(2);

/// The result of the check of a device's credentials.
pub(crate) struct Admission {
    /// The earliest time for the response.
    earliest: Instant,
    /// `None` if the id is not valid.
    id: Option<RegistrationId>,
    client: Option<Client>,
    result: Result<Applicant, Refusal>,
}

impl Admission {
    /// Whether an enabled enrollment accepts the device.
    pub(crate) fn is_granted(&self) -> bool {
        self.result.is_ok()
    }
}

impl Router {
    /// Checks the credentials of a device. If an enabled enrollment accepts them, the connection has logged in.
    pub(crate) async fn admit(
        &self,
        path: RegistrationPath<'_>,
        credentials: &Credentials,
        login: &Login,
    ) -> Admission {
        let id = RegistrationId::new(path.id);
        let earliest = Instant::now() + if id.is_ok() { RESPONSE_TIME_MIN } else { Duration::ZERO };
        let result = match &id {
            Ok(id) => self.repeat(|_| self.check(path.id_scope, id, credentials, false)).await,
            Err(error) => Err(error.clone().into()),
        };
        match &result {
            // Above the limit, the connection keeps the deadline and the limits of one without a login.
            Ok(applicant) => {
                let share = applicant.enrollment.share();
                drop(login.complete_in(Identity::Enrollment(share), GroupTag::of(share)));
            }
            Err(_) => sleep_until(earliest).await,
        }
        Admission { earliest, id: id.ok(), client: credentials.client, result }
    }

    /// Writes a refusal to the log of registrations, for a device that has sent no request.
    pub(crate) fn record_admission(&self, admission: Admission) {
        if let Err(refusal) = admission.result {
            self.record_refusal(admission.id, admission.client, refusal);
        }
    }

    /// Answers a request of a device, and writes its result to the log of registrations. `action` is not read unless the
    /// admission is granted.
    pub(crate) async fn provision(
        &self,
        admission: Admission,
        action: DeviceAction,
    ) -> DeviceResponse {
        let Admission { earliest, id, client, result } = admission;
        let result = match result {
            Ok(applicant) => Box::pin(self.execute(&applicant, &action)).await,
            Err(refusal) => Err(refusal),
        };
        let response = result.unwrap_or_else(|refusal| self.refuse(id, client, refusal, &action));
        sleep_until(earliest).await;
        response
    }

    /// Uses the replica on this node, unless the result `must_be_current`. It may lag, so the leader confirms a success with the
    /// request, and a refusal here. Devices with valid credentials therefore do not wait behind strangers.
    async fn check(
        &self,
        id_scope: &str,
        id: &RegistrationId,
        credentials: &Credentials,
        must_be_current: bool,
    ) -> Result<Applicant, Refusal> {
        self.wait_for_facts().await?;
        if !self.live_settings().load().provisioning.is_enabled {
            return Err(RefusalCause::TurnedOff.because("provisioning.enabled is false"));
        }
        let guess = self.leader.provisioner().guess_enrollment(id);
        let has_replica = guess.is_ok();
        let guess = guess.ok().flatten();
        let is_search = guess.is_none() && credentials.token.is_some();
        let source =
            credentials.client.filter(|_| is_search).map(|client| Source::of(client.address.ip()));
        if let Some(source) = source {
            self.wait_for_search(source).await?;
        }
        let result =
            self.leader.provisioner().check_applicant(id_scope, id, credentials, guess.as_ref());
        let note_refusal = |is_refused| {
            if let Some(source) = source.filter(|_| is_refused) {
                self.waiting_room.suspects.note_refusal(source, Instant::now());
            }
        };
        // Without a replica, the token may belong to an individual enrollment.
        note_refusal(has_replica && result.is_err());
        if result.is_ok() && !must_be_current {
            return result;
        }
        let compare =
            CompareEnrollment { id: id.clone(), etag: guess.map(|enrollment| enrollment.etag) };
        let partition = self.leader.state().partition_of(id.key());
        let lookups = self.waiting_room.lookups(partition);
        let why = "too many requests without valid credentials wait for the leader";
        let turn = if result.is_ok() {
            None
        } else {
            Some(timeout(RETRY_TIME_MAX, lookups.acquire()).await)
        };
        let _turn = turn.transpose().map_err(|_| RefusalCause::Unavailable.because(why))?;
        let result = match self.call(compare).await? {
            (true, _) => result,
            (false, current) => self.leader.provisioner().check_applicant(
                id_scope,
                id,
                credentials,
                current.as_ref(),
            ),
        };
        note_refusal(!has_replica && result.is_err());
        result
    }

    /// Waits until a token from this address may be tried with the keys of all groups.
    async fn wait_for_search(&self, source: Source) -> Result<(), Refusal> {
        let now = Instant::now();
        let turn =
            self.waiting_room.suspects.admit(source, self.leader.provisioner().count_groups(), now);
        let why = "this address has sent a wrong token, and too many such addresses wait";
        let turn = turn.ok_or_else(|| RefusalCause::Throttled.because(why))?;
        if turn > now {
            sleep_until(turn).await;
        }
        Ok(())
    }

    async fn execute(
        &self,
        admitted: &Applicant,
        action: &DeviceAction,
    ) -> Result<DeviceResponse, Refusal> {
        let Applicant { id_scope, id, credentials, enrollment, .. } = admitted;
        let operation = action.operation()?;
        let request = match action {
            DeviceAction::Register { body } => Some(RegisterRequest::parse(body)?),
            DeviceAction::Poll { .. } | DeviceAction::Lookup => None,
        };
        let request = request.as_ref();
        let chain = credentials.certificate.iter().flat_map(|certificate| &certificate.chain);
        let bytes = chain.map(Bytes::len).sum::<usize>()
            + credentials.token.as_ref().map_or(0, String::len)
            + request.map_or(0, RegisterRequest::bytes);
        let _visit = self.waiting_room.try_enter(enrollment.share(), bytes).ok_or_else(|| {
            RefusalCause::Throttled.because(format!("too many requests of {enrollment} wait"))
        })?;
        self.repeat(|is_first| async move {
            let applicant = if is_first {
                admitted.clone()
            } else {
                self.check(id_scope, id, credentials, true).await?
            };
            if let Some(RegisterRequest { payload, csr }) = request {
                let payload = payload.as_ref().filter(|_| applicant.has_webhook).cloned();
                let request = RegisterRequest { payload, csr: csr.clone() };
                let (operation, text) = self.call(RegisterDevice { applicant, request }).await??;
                self.record_success(id, credentials.client, "assigned", text);
                return Ok(DeviceResponse::accept(&operation));
            }
            let get = GetAssignment { applicant, operation: operation.map(str::to_owned) };
            Ok::<_, Refusal>(DeviceResponse::with_state(
                operation,
                "assigned",
                self.call(get).await??,
            ))
        })
        .await
    }

    /// Whether the hub's authority for devices is the issuer that a certificate names.
    pub(crate) fn has_issued(&self, certificate: &PeerCertificate) -> bool {
        self.device_issuer().is_some_and(|issuer| issuer.find_expiry(certificate).is_some())
    }

    /// Issues the next certificate of a device that is connected with `certificate`. Returns its chain in DER.
    pub(crate) async fn renew_certificate(
        &self,
        device: DeviceId,
        certificate: Arc<PeerCertificate>,
        client: Client,
        body: Bytes,
    ) -> Result<Vec<Bytes>, Refusal> {
        let id = RegistrationId::new(certificate.common_name.as_deref().unwrap_or_default())?;
        let result = match read_renewal(&device, &body) {
            Ok(csr) => {
                let sha256 = certificate.sha256.clone();
                let request =
                    &RenewCertificate { id: id.clone(), device: device.clone(), sha256, csr };
                self.repeat(|_| async move { self.call(request.clone()).await? }).await
            }
            Err(error) => Err(error.into()),
        };
        match &result {
            Ok(_) => {
                let text = format!("device {device:?} got its next certificate");
                self.record_success(&id, Some(client), "renewed", text);
            }
            Err(refusal) => self.record_refusal(Some(id), Some(client), refusal.clone()),
        }
        result
    }

    /// Returns the newest `max` entries of the logs of all nodes, each with its node, and the nodes that did not answer.
    pub(crate) async fn list_attempts(
        &self,
        id: Option<RegistrationId>,
        max: usize,
    ) -> (Vec<(NodeId, RegistrationAttempt)>, Vec<MissingNode>) {
        let ask = |node| {
            let reply =
                timeout(LOG_TIME_MAX, self.call(ListAttempts { node, id: id.clone(), max }));
            async { reply.await.unwrap_or(Err(HubError::Busy)) }
        };
        let NodeReplies { replies, missing } =
            ask_all(self.leader.state().links.nodes(), ask).await;
        let mut entries = Vec::new();
        for (node, attempts) in replies {
            entries.extend(attempts.into_iter().map(|attempt| (node, attempt)));
        }
        select_attempts(&mut entries, max, |(_, attempt)| attempt);
        (entries, missing)
    }

    /// `call` learns whether it is the first attempt.
    async fn repeat<T, F>(&self, call: impl Fn(bool) -> F) -> Result<T, Refusal>
    where
        F: Future<Output = Result<T, Refusal>>,
    {
        let end = Instant::now() + RETRY_TIME_MAX;
        let mut is_first = true;
        loop {
            let next = Instant::now() + RETRY_PAUSE;
            let result = call(std::mem::take(&mut is_first)).await;
            let is_interrupted =
                result.as_ref().is_err_and(|refusal| refusal.cause == RefusalCause::Unavailable);
            if !is_interrupted || next.max(Instant::now()) > end {
                return result;
            }
            sleep_until(next).await;
        }
    }

    fn refuse(
        &self,
        id: Option<RegistrationId>,
        client: Option<Client>,
        mut refusal: Refusal,
        action: &DeviceAction,
    ) -> DeviceResponse {
        // Devices that failed together should not return together. The throttle spreads its own.
        if let Some(seconds) = &mut refusal.retry_seconds
            && refusal.cause != RefusalCause::Throttled
        {
            *seconds += rand::random_range(0..=2 * *seconds);
        }
        let tracking_id = format!("{:032x}", rand::random::<u128>());
        tracing::debug!(tracking_id, ?id, refusal.detail, "registration refused");
        let response = match &id {
            Some(id) if refusal.cause == RefusalCause::EnrollmentDisabled => {
                DeviceResponse::report_disabled(id, action, &tracking_id)
            }
            _ => DeviceResponse::error(&refusal, &tracking_id, clock::now()),
        };
        // This poll belongs to a registration that is in the log already.
        let is_repeated = refusal.cause == RefusalCause::EnrollmentDisabled
            && matches!(action, DeviceAction::Poll { .. });
        if !is_repeated {
            self.record_refusal(id, client, refusal);
        }
        response
    }

    fn record_success(
        &self,
        id: &RegistrationId,
        client: Option<Client>,
        label: &'static str,
        text: String,
    ) {
        metrics::provisioning::count_request(label);
        let id = Some(id.clone());
        let attempt = RegistrationAttempt { time: clock::now(), id, client, result: Ok(text) };
        self.leader.provisioner().record_attempt(attempt);
    }

    fn record_refusal(&self, id: Option<RegistrationId>, client: Option<Client>, refusal: Refusal) {
        metrics::provisioning::count_request(refusal.cause.label());
        let attempt = RegistrationAttempt { time: clock::now(), id, client, result: Err(refusal) };
        self.leader.provisioner().record_attempt(attempt);
    }
}
