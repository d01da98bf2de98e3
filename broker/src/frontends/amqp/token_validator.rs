//! Validates the tokens of a connection, one after the other in the order in which they arrive. Device actors verify
//! the tokens of devices, which may take a moment.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use ironhub_api::requests::device::AuthenticateClient;
use ironhub_domain::HubError;
use ironhub_domain::auth::{CredentialMark, Principal};
use ironhub_domain::device::GroupTag;
use ironhub_domain::ids::IdentityId;
use ironhub_domain::time::UnixMs;
use ironhub_wire::amqp::LinkId;
use tokio::task::JoinHandle;

use super::cbs::{ClaimedBearer, PresentedToken};
use super::device::inbox::{DeviceInbox, WakeQueue};
use super::grants::Bearer;
use super::requests::Request;
use crate::device_log::Client;
use crate::router::Router;
use crate::router::request::Credentials;

/// Maximum number of waiting put-token requests, over all links of a connection.
pub(super) const WAITING_MAX: usize = 100;

/// A put-token request and its delivery.
pub(super) struct PutToken {
    pub(super) link: LinkId,
    pub(super) delivery: u32,
    pub(super) settled: bool,
    pub(super) request: Request,
}

/// How the client sent the token.
pub(super) enum TokenSource {
    Put(Box<PutToken>),
    Plain,
}

/// A verified token.
pub(super) struct ValidToken {
    pub(super) audience: String,
    pub(super) token: String,
    pub(super) bearer: Bearer,
    /// The key with which the token of a device or module was signed.
    pub(super) credential: Option<CredentialMark>,
    /// The module whose key was used, if a gateway sent the token for another identity.
    pub(super) gateway: Option<Box<IdentityId>>,
    pub(super) expires: UnixMs,
    pub(super) group: Option<GroupTag>,
}

impl ValidToken {
    /// A token that was signed with the key of a shared access policy.
    pub(super) fn of_policy(presented: PresentedToken, principal: Principal) -> Self {
        let PresentedToken { audience, token, .. } = presented;
        let expires = principal.expires;
        let bearer = Bearer::Policy(principal);
        Self { audience, token, bearer, credential: None, gateway: None, expires, group: None }
    }
}

type ValidationResult = Result<ValidToken, HubError>;

/// Validates one token at a time.
pub(super) struct TokenValidator {
    router: Router,
    wake_queue: Arc<WakeQueue>,
    waiting: VecDeque<PutToken>,
    current: Option<Box<Validation>>,
}

/// The validation in progress.
struct Validation {
    source: TokenSource,
    task: JoinHandle<ValidationResult>,
    /// Woken when the device actor has answered.
    inbox: Arc<DeviceInbox>,
}

/// A client without a login must not leave work behind when it disconnects.
impl Drop for TokenValidator {
    fn drop(&mut self) {
        if let Some(current) = &self.current {
            current.task.abort();
        }
    }
}

impl TokenValidator {
    pub(super) fn new(router: Router, wake_queue: Arc<WakeQueue>) -> Self {
        Self { router, wake_queue, waiting: VecDeque::new(), current: None }
    }

    /// Adds a request. Returns false if too many are waiting.
    pub(super) fn push(&mut self, put: PutToken) -> bool {
        let room = self.waiting.len() < WAITING_MAX;
        if room {
            self.waiting.push_back(put);
        }
        room
    }

    /// Memory of the waiting requests.
    pub(super) fn bytes(&self) -> usize {
        self.waiting.iter().map(|put| put.request.bytes()).sum()
    }

    /// Returns the next request, unless a validation is in progress.
    pub(super) fn next(&mut self) -> Option<PutToken> {
        if self.current.is_some() {
            return None;
        }
        let next = self.waiting.pop_front();
        if self.waiting.is_empty() {
            self.waiting = VecDeque::new();
        }
        next
    }

    /// Starts to validate a token with the device actors.
    pub(super) fn start(&mut self, source: TokenSource, presented: PresentedToken, client: Client) {
        let task = tokio::task::spawn_local(validate(self.router.clone(), presented, client));
        // No identity has this number.
        let inbox = DeviceInbox::with_number(self.wake_queue.clone(), u32::MAX);
        self.current = Some(Box::new(Validation { source, task, inbox }));
    }

    /// Returns the result of the validation when it is complete.
    pub(super) fn poll(&mut self) -> Option<(TokenSource, ValidationResult)> {
        let current = self.current.as_mut()?;
        current.inbox.reset();
        let waker = current.inbox.task_waker();
        let mut cx = Context::from_waker(&waker);
        let Poll::Ready(result) = Pin::new(&mut current.task).poll(&mut cx) else {
            return None;
        };
        let result = result.unwrap_or_else(|error| Err(HubError::Internal(error.to_string())));
        self.current.take().map(|current| (current.source, result))
    }
}

/// Tries all identities that the token may belong to.
async fn validate(router: Router, presented: PresentedToken, client: Client) -> ValidationResult {
    let (identities, policy) = match presented.bearer.clone() {
        ClaimedBearer::Policy(principal) => return Ok(ValidToken::of_policy(presented, principal)),
        ClaimedBearer::Identities(identities, policy) => (identities, policy),
    };
    let PresentedToken { audience, token, .. } = presented;
    let mut refused =
        HubError::Unauthorized("token does not identify a device or policy".to_owned());
    // One wrong guess among several is no problem. If all fail, the most likely one is repeated for the device log.
    let guesses = if identities.len() > 1 { &identities[..] } else { &[] };
    for attempt in 0..=guesses.len() {
        let (identity, client) = match guesses.get(attempt) {
            None => (find_likely(guesses, &router).await.or(identities.last()), Some(client)),
            guess => (guess, None),
        };
        let Some(identity) = identity else { break };
        let credentials = Credentials { client, ..Credentials::token(token.clone()) };
        match router.call(AuthenticateClient { identity: identity.clone(), credentials }).await {
            Ok(connected) => {
                let expires = connected.token_expires.unwrap_or_default();
                let bearer = policy.map_or(Bearer::Identity(identity.clone()), Bearer::Policy);
                let credential = Some(connected.credential);
                let group = connected.group.filter(|_| matches!(bearer, Bearer::Identity(_)));
                let gateway = connected.gateway;
                return Ok(ValidToken {
                    audience,
                    token,
                    bearer,
                    credential,
                    gateway,
                    expires,
                    group,
                });
            }
            // The token has a valid signature for the disabled device, so it belongs to no other identity.
            Err(_) if matches!(refused, HubError::DeviceDisabled(_)) => {}
            // The token may belong to an identity that could not be checked.
            Err(_) if refused.class().is_temporary() => {}
            Err(error) => refused = error,
        }
    }
    Err(refused)
}

/// The last reading of an id whose device is registered.
async fn find_likely<'a>(identities: &'a [IdentityId], router: &Router) -> Option<&'a IdentityId> {
    for identity in identities.iter().rev() {
        if router.is_registered(&identity.device).await {
            return Some(identity);
        }
    }
    None
}

/// The status code for a refused token (device-protocols.md 3.3). An unknown device has the same one as a wrong key. Only
/// clients with a valid token learn that their device is disabled: .NET clients report this to the application.
pub(super) fn status(error: &HubError) -> i32 {
    match error {
        HubError::Internal(_) => 500,
        HubError::DeviceDisabled(_) => 404,
        other if other.class().is_temporary() => 503,
        _ => 401,
    }
}
