//! Writes refused tokens and links, and the errors of connections, to the device log. The leader writes the logins with wrong
//! credentials, and [`super::device`] everything about devices that have logged in.

use ironhub_domain::ids::IdentityId;
use ironhub_wire::amqp::{Error, condition};
use tokio::io::{AsyncRead, AsyncWrite};

use super::connection::ClientConnection;
use super::faults;
use super::listener::CloseCause;
use super::requests::{Request, Response};
use super::socket::SocketEnd;
use crate::clock;
use crate::device_log::{self, Cause, Event, Report, Standing, find_identity, parse_identity};

/// The report about an AMQP error that the hub or the client has sent.
pub(super) fn report_error(event: Event, error: &Error) -> Report {
    let text = error.description.as_ref().map_or("", |text| text.as_str());
    let cause = match error.condition.as_str() {
        _ if text == faults::TEXT => Cause::FaultInjected,
        // AMQP 1.0 part 2.4.5 has no condition of its own for this.
        condition::RESOURCE_LIMIT_EXCEEDED if text.contains("idle time-out") => {
            Cause::KeepAliveTimeout
        }
        condition::RESOURCE_LIMIT_EXCEEDED => Cause::LimitExceeded,
        condition::MESSAGE_SIZE_EXCEEDED => Cause::TooLarge,
        condition::UNAUTHORIZED_ACCESS if event == Event::Disconnected => Cause::TokenExpired,
        condition::UNAUTHORIZED_ACCESS => Cause::TokenMissing,
        condition::NOT_FOUND => Cause::UnknownAddress,
        condition::CONNECTION_FORCED => Cause::ConnectionLost,
        _ if event == Event::Disconnected => Cause::ProtocolError,
        _ => Cause::InvalidRequest,
    };
    Report::new(event, cause, &error.to_string())
}

/// The report for devices whose links or connection were closed, with or without an error.
pub(super) fn report_close(error: Option<&Error>) -> Report {
    match error {
        None => Report::new(Event::Disconnected, Cause::Disconnected, ""),
        Some(error) if error.condition == condition::MESSAGE_SIZE_EXCEEDED => {
            report_error(Event::MessageRefused, error)
        }
        Some(error) => report_error(Event::Disconnected, error),
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> ClientConnection<S> {
    /// Records a put-token request for a device that was refused without the leader.
    pub(super) fn record_put_token(&self, request: &Request, answer: &Response) {
        let Some(identity) = request.text("name").and_then(find_identity) else { return };
        // Only the audience of another hub is "not found".
        let cause = if answer.status == 404 { Cause::WrongHostName } else { Cause::TokenMalformed };
        let report = Report::new(Event::ConnectionRefused, cause, &answer.description);
        self.record_claim(report, Some(identity));
    }

    /// Records a SASL PLAIN login that was refused for its user name, unless it is the login of a service.
    pub(super) fn record_user_name(&self, user: &str) {
        let (name, cause) = match user.rsplit_once("@sas.") {
            Some((_, hub)) if hub.starts_with("root.") => return,
            Some((name, _)) => (name, Cause::WrongHostName),
            None => (user.split('@').next().unwrap_or(user), Cause::InvalidUserName),
        };
        let Some(identity) = parse_identity(name) else { return };
        // Without `@`, it is usually the name of a policy.
        let is_device = user.contains('@');
        let report = Report::new(Event::ConnectionRefused, cause, &format!("user name {user:?}"));
        let report = report.with_identity(identity.clone()).with_client(self.devices.client);
        self.context.options.router.find_registered(vec![identity], move |registered| {
            if !registered.is_empty() {
                device_log::add(report, Standing::Claimed);
            } else if is_device {
                device_log::add(report, Standing::Unknown);
            }
        });
    }

    /// Records a refused link, unless it is that of a service.
    pub(super) fn record_link(&self, address: &str, error: &Error) {
        let named = find_identity(address);
        let own = self
            .devices
            .first_open()
            .map(|(identity, _)| identity)
            .or_else(|| self.grants.first_identity());
        let is_unauthorized = error.condition == condition::UNAUTHORIZED_ACCESS;
        let cause = match (&named, own) {
            (None, None) => return,
            // The valid tokens are those of policies.
            (Some(_), None) if is_unauthorized && self.grants.any(clock::now()) => {
                Cause::PermissionMissing
            }
            (Some(named), Some(own))
                if is_unauthorized && named != own && self.grants.len() <= 1 =>
            {
                Cause::WrongTokenResource
            }
            _ => report_error(Event::RequestRefused, error).cause,
        };
        let report =
            Report::new(Event::RequestRefused, cause, &format!("link {address:?}: {error}"));
        self.record_claim(report, named.or_else(|| own.cloned()));
    }

    /// Records the end of the connection for its devices, or for its address if the client never spoke AMQP.
    pub(super) fn record_end(&mut self, end: &CloseCause) {
        let (cause, before_login) = match end {
            CloseCause::Closed(_) => (Cause::Disconnected, Cause::ProtocolError),
            CloseCause::Dropped => (Cause::FaultInjected, Cause::FaultInjected),
            CloseCause::Socket(SocketEnd::Stalled) => (Cause::SlowClient, Cause::LoginTimeout),
            // Node.js checks the certificate after the handshake.
            CloseCause::Socket(_) => (Cause::ConnectionLost, Cause::HandshakeAborted),
        };
        let detail = end.to_string();
        if !self.has_spoken && !*self.context.options.draining.borrow() {
            device_log::record_unidentified(self.devices.client, before_login, &detail);
        }
        self.devices.clear(&Report::new(Event::Disconnected, cause, &detail));
    }

    /// Records a login of an identity that has reached its limit of connections.
    pub(super) fn record_too_many(&self, identity: IdentityId) {
        let detail = "the device and its modules have too many";
        let report = Report::new(Event::ConnectionRefused, Cause::TooManyConnections, detail);
        self.record_claim(report, Some(identity));
    }

    fn record_claim(&self, report: Report, identity: Option<IdentityId>) {
        let report = report.with_identity(identity).with_client(self.devices.client);
        self.context.options.router.record_claim(report);
    }
}
