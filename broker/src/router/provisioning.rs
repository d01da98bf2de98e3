//! The provisioning endpoint for devices, as all frontends use it.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use ironhub_api::requests::provisioning::{
    AnswerDevice, ListAttempts, RegistrationAttempt, RenewCertificate,
};
use ironhub_domain::HubError;
use ironhub_domain::auth::PeerCertificate;
use ironhub_domain::device_log::Client;
use ironhub_domain::ids::DeviceId;
use ironhub_domain::provisioning::device_api::{DeviceAction, DeviceResponse, disabled_state};
use ironhub_domain::provisioning::{Refusal, RefusalCause, RegistrationId};
use ironhub_wire::provisioning::RegistrationPath;
use tokio::time::{Instant, sleep_until, timeout};

use super::Router;
use super::request::Credentials;
use crate::net::{Identity, Login};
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

impl Router {
    /// Answers a request of a device, and writes its result to the log of registrations. If the credentials are valid, the
    /// connection has logged in.
    pub async fn provision(
        &self,
        path: RegistrationPath<'_>,
        credentials: Credentials,
        action: DeviceAction,
        login: &Login,
    ) -> DeviceResponse {
        let began = Instant::now();
        let client = credentials.client;
        let id = match RegistrationId::new(path.id) {
            Ok(id) => id,
            Err(error) => return self.refuse(None, client, error.into(), &action),
        };
        let request = AnswerDevice {
            id_scope: path.id_scope.to_owned(),
            id: id.clone(),
            credentials,
            action,
        };
        let result = self.repeat(|| self.call(request.clone())).await;
        sleep_until(began + RESPONSE_TIME_MIN).await;
        let action = &request.action;
        let response = match result {
            Ok((operation, state)) => {
                if matches!(action, DeviceAction::Register { .. }) {
                    let text =
                        format!("device {} in hub {}", state["deviceId"], state["assignedHub"]);
                    self.record_success(&id, client, "assigned", text);
                }
                DeviceResponse::with_state(action, &operation, state)
            }
            Err(refusal) => self.refuse(Some(id.clone()), client, refusal, action),
        };
        if response.is_authenticated {
            // Not the id alone, which may be that of another device. Above the limit, the connection keeps the deadline and
            // the limits of one without a login.
            let _ = login.complete(Identity::Device(&format!("registrations/{}", id.key())));
        }
        response
    }

    /// Whether the hub's authority for devices is the issuer that a certificate names.
    pub(crate) fn has_issued(&self, certificate: &PeerCertificate) -> bool {
        self.leader.device_issuer().is_some_and(|it| it.find_expiry(certificate).is_some())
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
        let request = RenewCertificate { id: id.clone(), device, certificate, body };
        let result = self.repeat(|| self.call(request.clone())).await;
        match &result {
            Ok(_) => {
                let text = format!("device {:?} got its next certificate", request.device);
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
    ) -> (Vec<(u64, RegistrationAttempt)>, Vec<u64>) {
        let network = &self.leader.state().links.network;
        let nodes = [&[network.node()], &network.others()[..]].concat();
        let calls = nodes.iter().map(|node| {
            timeout(LOG_TIME_MAX, self.call(ListAttempts { node: *node, id: id.clone(), max }))
        });
        let replies = join_all(calls.collect::<Vec<_>>()).await;
        let mut entries = Vec::new();
        let mut missing = Vec::new();
        for (node, reply) in nodes.into_iter().zip(replies) {
            match reply {
                Ok(Ok(attempts)) => entries.extend(attempts.into_iter().map(|it| (node, it))),
                _ => missing.push(node),
            }
        }
        entries.sort_by_key(|(_, attempt)| Reverse(attempt.time));
        entries.truncate(max);
        (entries, missing)
    }

    async fn repeat<T, F>(&self, call: impl Fn() -> F) -> Result<T, Refusal>
    where
        F: Future<Output = Result<Result<T, Refusal>, HubError>>,
    {
        if !self.leader.has_provisioning() {
            let why = "a node of the hub has a version without provisioning";
            return Err(RefusalCause::Unavailable.because(why));
        }
        let end = Instant::now() + RETRY_TIME_MAX;
        loop {
            let next = Instant::now() + RETRY_PAUSE;
            let result = call().await.unwrap_or_else(|error| Err(error.into()));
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
                DeviceResponse::with_state(action, &tracking_id, disabled_state(id))
            }
            _ => DeviceResponse::error(&refusal, &tracking_id, clock::now()),
        };
        self.record_refusal(id, client, refusal);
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
        self.leader.record_attempt(attempt);
    }

    fn record_refusal(&self, id: Option<RegistrationId>, client: Option<Client>, refusal: Refusal) {
        metrics::provisioning::count_request(refusal.cause.label());
        let attempt = RegistrationAttempt { time: clock::now(), id, client, result: Err(refusal) };
        self.leader.record_attempt(attempt);
    }
}
