//! The response to invalid credentials. It is the same for existing and for unknown identities, so that clients without
//! valid credentials cannot find out device ids.

use std::time::Duration;

use ironhub_domain::HubError;
use ironhub_domain::auth::{SasToken, check_token};
use ironhub_domain::device::Authentication;
use ironhub_domain::device_log::diagnose_login;
use ironhub_domain::ids::{DeviceId, IdentityId};
use tokio::time::{Instant, sleep_until};

use super::Logins;
use ironhub_api::views::Credentials;

use crate::clock;
use crate::device_log::{self, Cause, Event, Report, Standing};

/// Minimum duration of a refused login. It is much longer than reading the records and checking the keys, so the
/// response time does not reveal whether the identity exists.
const REFUSAL_TIME: Duration = Duration::from_millis(20);

impl Logins<'_> {
    /// Converts the `error` of a login that started at `since` to the error for the client. The reason is written to
    /// the device log, because the client may learn only errors that the token itself shows.
    pub(crate) async fn refusal(
        self,
        identity: &IdentityId,
        credentials: &Credentials,
        error: HubError,
        since: Instant,
    ) -> HubError {
        self.record_login(identity, credentials, &error);
        let is_about_credentials = matches!(
            error,
            HubError::DeviceNotFound(_) | HubError::ModuleNotFound(_) | HubError::Unauthorized(_)
        );
        if !is_about_credentials {
            return error;
        }
        tracing::debug!(%identity, %error, "credentials refused");
        sleep_until(since + REFUSAL_TIME).await;
        let checked = credentials.token.as_ref().map_or(Ok(()), |token| {
            check_token(token, self.leader.hub_host(), clock::now()).map(|_| ())
        });
        checked.err().unwrap_or_else(|| {
            HubError::Unauthorized(format!("the credentials are not valid for {identity}"))
        })
    }

    /// Writes a refused login to the device log.
    fn record_login(self, identity: &IdentityId, credentials: &Credentials, error: &HubError) {
        let Some(client) = credentials.client else { return };
        let report = match error {
            // The node of the client tries again.
            HubError::NoLeader { .. } => return,
            HubError::Unauthorized(why) => self.diagnose(identity, credentials, why),
            error => device_log::report_error(Event::ConnectionRefused, error),
        };
        self.record_claim(report.with_identity(identity.clone()).with_client(client));
    }

    fn diagnose(self, identity: &IdentityId, credentials: &Credentials, why: &str) -> Report {
        let registered = match self.load_authentication(identity) {
            Ok(registered) => registered,
            Err(error) => return device_log::report_error(Event::ConnectionRefused, &error),
        };
        let token = credentials.token.as_deref();
        let certificate = credentials.certificate.as_deref();
        let host = self.leader.hub_host();
        let now = clock::now();
        let cause = diagnose_login(
            identity,
            &registered,
            token,
            certificate,
            host,
            &self.leader.policies(),
            now,
        );
        let expiry =
            token.and_then(|token| SasToken::parse(token).ok()).map(|token| token.expires());
        let detail = match expiry.filter(|_| cause == Cause::TokenExpired) {
            Some(expiry) => format!("the token expired at {}", expiry.iso8601()),
            None => why.to_owned(),
        };
        Report::new(Event::ConnectionRefused, cause, &detail)
    }

    fn load_authentication(self, identity: &IdentityId) -> Result<Authentication, HubError> {
        let IdentityId { device, module } = identity;
        let context = self.leader.state.context(device);
        let record = context.load_identity(device)?;
        let record = record.ok_or_else(|| HubError::DeviceNotFound(device.to_string()))?;
        let Some(module) = module else { return Ok(record.authentication) };
        let record = context.load_module(device, module)?;
        Ok(record.ok_or_else(|| HubError::ModuleNotFound(identity.to_string()))?.authentication)
    }

    fn is_registered(self, device: &DeviceId) -> bool {
        matches!(self.leader.state.context(device).load_identity(device), Ok(Some(_)))
    }

    /// Writes a report about a device whose partition this node leads.
    pub(in crate::leader) fn record_claim(self, report: Report) {
        let identity = report.identity.as_ref();
        let is_registered = identity.is_some_and(|identity| self.is_registered(&identity.device));
        device_log::add(report, if is_registered { Standing::Claimed } else { Standing::Unknown });
    }
}
