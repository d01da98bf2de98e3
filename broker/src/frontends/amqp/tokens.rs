//! Adds, renews, expires and revokes the tokens of a connection.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use ironhub_domain::HubError;
use ironhub_domain::auth::{CredentialMark, Permissions};
use ironhub_domain::ids::IdentityId;
use ironhub_wire::amqp::{Error, LinkId, Text, condition};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::time::Instant;

use super::cbs::{self, ClaimedBearer};
use super::connection::ClientConnection;
use super::grants::Bearer;
use super::links::Link;
use super::requests::Response;
use super::token_validator::{self, Limits, PutToken, TokenSource, ValidToken};
use super::{AmqpContext, errors, metrics};
use crate::clock;
use crate::net::Identity;
use crate::router::Router;
use crate::router::request::Credentials;

/// Interval for checking the tokens of devices without links.
const REVIEW_EVERY: Duration = Duration::from_secs(1);
/// Interval for checking whether the node has the facts of the hub again.
const FACTS_CHECK: Duration = Duration::from_millis(50);

/// Resolves when shared access policies have changed, and returns the receiver for the next change.
pub(super) type Revocations = Pin<Box<dyn Future<Output = Option<watch::Receiver<u64>>>>>;

/// Resolves to whether the credential of any token still exists.
pub(super) type Review = Pin<Box<dyn Future<Output = Result<bool, HubError>>>>;

async fn is_any_valid(
    router: Router,
    credentials: Vec<(IdentityId, CredentialMark)>,
) -> Result<bool, HubError> {
    for (identity, credential) in credentials.iter().rev() {
        if router.check_credential(identity, *credential).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Subscribes to future changes.
fn changes_of(context: &AmqpContext) -> Revocations {
    let mut changes = context.options.router.watch_credentials();
    changes.mark_unchanged();
    next_change(changes)
}

fn next_change(mut changes: watch::Receiver<u64>) -> Revocations {
    Box::pin(async move { changes.changed().await.is_ok().then_some(changes) })
}

impl<S: AsyncRead + AsyncWrite + Unpin> ClientConnection<S> {
    pub(super) fn on_plain(&mut self, user: &Text, password: &Text) {
        match cbs::plain(user.as_str(), password.as_str(), &self.context, clock::now()) {
            Ok(presented) => {
                self.token_validator.start(TokenSource::Plain, presented, self.devices.client)
            }
            Err(error) => {
                self.record_user_name(user.as_str());
                self.on_validated(TokenSource::Plain, Err(error));
            }
        }
    }

    pub(super) fn on_put_token(&mut self, put: PutToken) {
        if !self.token_validator.push(put, self.token_limits()) {
            let text = "too many pending put-token requests";
            self.close_with(Error::new(condition::RESOURCE_LIMIT_EXCEEDED, text));
        }
    }

    fn token_limits(&self) -> Limits {
        if self.token_due.is_some() { Limits::ANONYMOUS } else { Limits::LOGGED_IN }
    }

    /// Processes the waiting put-token requests.
    pub(super) fn work_tokens(&mut self) {
        loop {
            // When a leader returns, more tokens may be decided at once than the client has credit for.
            while !self.replies.is_crowded()
                && let Some((source, result)) = self.token_validator.poll()
            {
                self.on_validated(source, result);
            }
            let Some(put) = self.token_validator.next(self.token_limits()) else { return };
            match cbs::put_token(&put.request, &self.context, clock::now()) {
                Ok(presented) => match presented.bearer.clone() {
                    ClaimedBearer::Policy(principal) => {
                        let token = ValidToken::of_policy(presented, principal);
                        self.on_validated(TokenSource::Put(Box::new(put)), Ok(token));
                    }
                    ClaimedBearer::Identities(..) => {
                        let source = TokenSource::Put(Box::new(put));
                        self.token_validator.start(source, presented, self.devices.client);
                    }
                },
                Err(answer) => {
                    metrics::count_refused_token("unauthorized");
                    self.record_put_token(&put.request, &answer);
                    self.reply(put.link, &put.request, &answer);
                }
            }
        }
    }

    fn on_validated(&mut self, source: TokenSource, result: Result<ValidToken, HubError>) {
        metrics::count_token(&result);
        let outcome = match result {
            Ok(mut token) => self.grant(&mut token),
            Err(error) => {
                tracing::debug!(%error, "credentials refused");
                Err(Response::error(token_validator::status(&error), None, &error.to_string()))
            }
        };
        match source {
            TokenSource::Plain if outcome.as_ref().is_err_and(|failed| failed.status >= 500) => {
                self.connection.sasl_unavailable();
            }
            TokenSource::Plain => {
                self.plain = outcome.is_ok();
                self.connection.sasl_outcome(outcome.is_ok());
            }
            TokenSource::Put(put) => match outcome {
                Ok(()) => {
                    self.reply(put.link, &put.request, &Response::accept_token(put.audience()))
                }
                Err(failed) if failed.status >= 500 => {
                    let text = "the hub cannot accept this connection now";
                    self.close_with(Error::new(condition::CONNECTION_FORCED, text));
                }
                Err(failed) => self.reply(put.link, &put.request, &failed),
            },
        }
    }

    /// Accepts the token of a `$management` request like a token that was sent to `$cbs`.
    pub(super) fn on_token_in_request(&mut self, token: &str) -> Result<(), Response> {
        let result = cbs::token_in_request(token, &self.context, clock::now())
            .map(|(presented, principal)| ValidToken::of_policy(presented, principal));
        metrics::count_token(&result);
        let mut token = result.map_err(|error| {
            tracing::debug!(%error, "credentials refused");
            let unauthorized = Some(condition::UNAUTHORIZED_ACCESS);
            Response::error(token_validator::status(&error), unauthorized, &error.to_string())
        })?;
        self.grant(&mut token)
    }

    fn grant(&mut self, token: &mut ValidToken) -> Result<(), Response> {
        if let Bearer::Policy(principal) = &mut token.bearer {
            // Subscribe before you read the policies, so that no change is missed.
            self.revocations.get_or_insert_with(|| changes_of(&self.context));
            let policies = self.context.options.router.policies();
            // They may have changed during the validation.
            principal.permissions = policies.permissions_of(principal.key);
            if principal.permissions == Permissions::NONE {
                return Err(Response::error(401, None, "the key of the policy was removed"));
            }
        }
        let now = clock::now();
        let identity = match &token.bearer {
            Bearer::Policy(principal) => Identity::Policy(&principal.policy),
            Bearer::Identity(identity) => identity.into(),
        };
        let login = self.login.complete_in(identity, token.group);
        login.map_err(|error| {
            if let Bearer::Identity(identity) = &token.bearer {
                self.record_too_many(identity.clone());
            } else if let Some(identity) = crate::device_log::find_identity(&token.audience) {
                self.record_too_many(identity);
            }
            Response::error(token_validator::status(&error), None, &error.to_string())
        })?;
        self.grants
            .put(token, now)
            .map_err(|error| Response::error(403, None, &error.to_string()))?;
        (self.token_due, self.review) = (None, None);
        self.tokens_end = self.grants.next_end(now);
        let credentials = Credentials {
            token: Some(token.token.clone()),
            certificate: self.certificate.clone(),
            ..Credentials::default()
        };
        self.devices.renew(|identity| token.bearer.may_act_as(identity), &credentials);
        Ok(())
    }

    /// The error for a missing token. It is final, unless the client may be waiting for the hub: then it gets the condition `forced`.
    fn lack_of_token(&self, forced: &'static str, text: &'static str) -> Error {
        if self.token_validator.is_busy() || self.facts_due.is_some() {
            return Error::new(forced, "the hub cannot check tokens now");
        }
        Error::new(condition::UNAUTHORIZED_ACCESS, text)
    }

    /// Detaches links whose token has expired. Closes the connection if it has received no token in time, or has no
    /// valid one left. Clients that renew their token too late then reconnect instead of waiting for detached links.
    pub(super) fn check_deadlines(&mut self) {
        if self.token_due.is_some_and(|due| due <= Instant::now()) {
            self.token_due = None;
            let text = "no token was sent in time";
            return self.close_with(self.lack_of_token(condition::CONNECTION_FORCED, text));
        }
        if self.plain && self.connection.is_open() && !self.is_authorized() {
            let text = "the token of the connection has expired";
            return self.close_with(Error::new(condition::UNAUTHORIZED_ACCESS, text));
        }
        self.review_unused_tokens();
        self.expect_credentials();
        if self.redirect_due.is_some_and(|due| due <= Instant::now()) {
            self.redirect_due = None;
            self.redirect_all();
        }
        let now = clock::now();
        if self.tokens_end.is_some_and(|end| end <= now) {
            self.detach_expired();
            self.tokens_end = self.grants.next_end(now);
            if !self.is_authorized() {
                let text = "the connection has no valid token";
                self.close_with(self.lack_of_token(condition::CONNECTION_FORCED, text));
            }
        }
    }

    /// Returns whether input may be processed. This node authorizes services itself, and its policies may be outdated after
    /// a pause, or without contact to the majority. Devices are authorized by their leaders.
    pub(super) fn check_facts(&mut self) -> bool {
        let must_wait = !self.context.options.router.has_facts()
            && self.connection.is_open()
            && (self.services.is_some() || !self.devices.any_open());
        self.facts_due = must_wait.then(|| Instant::now() + FACTS_CHECK);
        !must_wait
    }

    /// Whether there is a valid token, or an open device that does not need one.
    fn is_authorized(&self) -> bool {
        self.grants.any(clock::now()) || self.devices.any_open()
    }

    /// Closes the connection if the credentials of all its tokens were revoked. This is only for connections without
    /// device links, because device actors close the sessions of connected devices.
    fn review_unused_tokens(&mut self) {
        let is_unused = self.connection.is_open() && !self.devices.any_open();
        if !is_unused || !self.grants.any_of_identity() {
            (self.review_due, self.review) = (None, None);
            return;
        }
        let now = Instant::now();
        if now < *self.review_due.get_or_insert(now + REVIEW_EVERY) {
            return;
        }
        // All connections ask at the same moment, so that they share frames and quorum reads.
        self.review_due = Some(clock::sleep_aligned(REVIEW_EVERY).deadline());
        if self.review.is_none()
            && let Some(credentials) = self.grants.list_credentials(clock::now())
        {
            self.review =
                Some(Box::pin(is_any_valid(self.context.options.router.clone(), credentials)));
        }
    }

    /// Returns true if the review of the tokens has closed the connection.
    pub(super) fn poll_review(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(Poll::Ready(outcome)) =
            self.review.as_mut().map(|review| review.as_mut().poll(cx))
        else {
            return false;
        };
        self.review = None;
        self.close_with(match outcome {
            Ok(true) => return false,
            Ok(false) => {
                Error::new(condition::UNAUTHORIZED_ACCESS, "the device's credentials were revoked")
            }
            Err(error) => errors::retryable(&error, condition::CONNECTION_FORCED),
        });
        true
    }

    /// Starts the login timeout again if the connection has neither tokens nor devices. This happens when a client with
    /// a certificate, which needs no token, has detached all its links.
    fn expect_credentials(&mut self) {
        let is_unused = self.connection.is_open()
            && self.token_due.is_none()
            && !self.plain
            && self.devices.is_empty()
            && self.grants.len() == 0;
        if is_unused {
            self.token_due = Some(Instant::now() + self.context.options.handshake_timeout);
        }
    }

    /// Removes access that depended on deleted policies, keys or permissions. Returns true if policies have changed.
    pub(super) fn poll_revocations(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(revocations) = &mut self.revocations else { return false };
        let Poll::Ready(changes) = revocations.as_mut().poll(cx) else { return false };
        self.revocations = changes.map(next_change);
        let was_authorized = self.is_authorized();
        self.grants.review(&self.context.options.router.policies());
        self.detach_expired();
        if was_authorized && !self.is_authorized() {
            let text = "the connection has no valid token";
            self.close_with(Error::new(condition::UNAUTHORIZED_ACCESS, text));
        }
        true
    }

    fn may_keep(&self, link: &Link) -> bool {
        match link {
            Link::CbsRequests | Link::CbsReplies | Link::Redirected(_) => true,
            Link::ManagementRequests | Link::ManagementReplies { .. } => {
                self.authorize_management().is_ok()
            }
            Link::Receiver(receiver) => self.authorize(&receiver.paths()).is_ok(),
        }
    }

    fn detach_expired(&mut self) {
        let expired: Vec<LinkId> =
            self.links.iter().filter(|(_, link)| !self.may_keep(link)).map(|(id, _)| id).collect();
        for link in expired {
            let text = "the token has expired or was revoked";
            self.detach(link, Error::new(condition::UNAUTHORIZED_ACCESS, text));
        }
        self.expire_services();
        let grants = &self.grants;
        let now = clock::now();
        let error = self.lack_of_token(condition::DETACH_FORCED, "the token has expired");
        let may_stay = |identity: &IdentityId| grants.keep_links_of(identity, now);
        self.devices.expire(may_stay, &error, &mut self.connection);
    }
}
