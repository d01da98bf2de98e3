//! Validates the tokens of a connection. Device actors verify the tokens of devices, which may take a moment.
//!
//! A put-token request that cannot be decided waits until it can, because IoT Edge discards its stored messages after a status of 500
//! or more. Tokens are validated in their order, but those of other audiences overtake one that waits.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use ironhub_api::requests::device::AuthenticateClient;
use ironhub_domain::HubError;
use ironhub_domain::auth::{CredentialMark, Principal};
use ironhub_domain::device::GroupTag;
use ironhub_domain::ids::IdentityId;
use ironhub_domain::time::UnixMs;
use ironhub_wire::amqp::LinkId;
use tokio::task::{self, JoinSet};
use tokio::time::Instant;

use super::cbs::{ClaimedBearer, PresentedToken};
use super::device::inbox::{DeviceInbox, WakeQueue};
use super::errors;
use super::grants::Bearer;
use super::requests::Request;
use crate::device_log::Client;
use crate::router::Router;
use crate::router::request::Credentials;

/// Maximum numbers of unanswered put-token requests, over all links of a connection.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    pending: usize,
    running: usize,
}

impl Limits {
    pub(super) const ANONYMOUS: Self = Self { pending: 100, running: 8 };
    /// The .NET SDK has up to 995 devices on a connection, and all may wait for a leader.
    pub(super) const LOGGED_IN: Self = Self { pending: 2048, running: 1024 };
}

/// The approximate memory of the task of a validation, without its token.
const TASK_BYTES: usize = 4096;
/// Time after which a validation no longer holds up the tokens of other audiences.
const OVERTAKING_TIME: Duration = Duration::from_secs(1);
/// The mean pause before an undecided validation is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// A put-token request and the link on which it arrived.
pub(super) struct PutToken {
    pub(super) link: LinkId,
    pub(super) request: Request,
}

impl PutToken {
    pub(super) fn audience(&self) -> &str {
        self.request.text("name").unwrap_or_default()
    }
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

/// The unanswered tokens of a connection.
pub(super) struct TokenValidator {
    router: Router,
    wake_queue: Arc<WakeQueue>,
    waiting: VecDeque<PutToken>,
    running: Option<Box<Validations>>,
    bytes: usize,
}

/// The validations in progress. They end with the connection: a client without a login must not leave work behind.
struct Validations {
    tasks: JoinSet<ValidationResult>,
    sources: HashMap<task::Id, TokenSource>,
    audiences: HashSet<String>,
    /// From when further validations can start.
    open_from: Instant,
    /// Woken when a task has ended.
    inbox: Arc<DeviceInbox>,
}

impl TokenValidator {
    pub(super) fn new(router: Router, wake_queue: Arc<WakeQueue>) -> Self {
        Self { router, wake_queue, waiting: VecDeque::new(), running: None, bytes: 0 }
    }

    /// Adds a request. Returns false if too many are unanswered.
    pub(super) fn push(&mut self, put: PutToken, limits: Limits) -> bool {
        let room = self.waiting.len() + self.count_running() < limits.pending;
        if room {
            self.bytes += put.request.bytes();
            self.waiting.push_back(put);
        }
        room
    }

    /// Memory of the unanswered requests.
    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.count_running() * TASK_BYTES
    }

    /// Whether the client waits for the decision about a token.
    pub(super) fn is_busy(&self) -> bool {
        self.running.is_some()
    }

    /// The time until which requests wait for the validation in progress.
    pub(super) fn due(&self) -> Option<Instant> {
        let running = self.running.as_ref().filter(|_| !self.waiting.is_empty())?;
        Some(running.open_from).filter(|time| Instant::now() < *time)
    }

    fn count_running(&self) -> usize {
        self.running.as_ref().map_or(0, |running| running.tasks.len())
    }

    /// Returns the next request that can start.
    pub(super) fn next(&mut self, limits: Limits) -> Option<PutToken> {
        if self.count_running() >= limits.running || self.due().is_some() {
            return None;
        }
        let is_free = |put: &PutToken| {
            self.running.as_ref().is_none_or(|running| !running.audiences.contains(put.audience()))
        };
        let next = self.waiting.remove(self.waiting.iter().position(is_free)?)?;
        self.bytes -= next.request.bytes();
        if self.waiting.is_empty() {
            self.waiting = VecDeque::new();
        }
        Some(next)
    }

    /// Starts to validate a token with the device actors.
    pub(super) fn start(&mut self, source: TokenSource, presented: PresentedToken, client: Client) {
        let running = self.running.get_or_insert_with(|| {
            Box::new(Validations {
                tasks: JoinSet::new(),
                sources: HashMap::new(),
                audiences: HashSet::new(),
                open_from: Instant::now() + OVERTAKING_TIME,
                // No identity has this number.
                inbox: DeviceInbox::with_number(self.wake_queue.clone(), u32::MAX),
            })
        });
        let router = self.router.clone();
        let task = match &source {
            TokenSource::Plain => running.tasks.spawn_local(validate(router, presented, client)),
            TokenSource::Put(put) => {
                self.bytes += put.request.bytes();
                running.audiences.insert(put.audience().to_owned());
                running.tasks.spawn_local(decide(router, presented, client))
            }
        };
        running.sources.insert(task.id(), source);
    }

    /// Returns the result of a validation that is complete.
    pub(super) fn poll(&mut self) -> Option<(TokenSource, ValidationResult)> {
        let running = self.running.as_mut()?;
        running.inbox.reset();
        let waker = running.inbox.task_waker();
        let polled = running.tasks.poll_join_next_with_id(&mut Context::from_waker(&waker));
        let Poll::Ready(Some(joined)) = polled else { return None };
        let (id, result) =
            joined.unwrap_or_else(|error| (error.id(), Err(HubError::Internal(error.to_string()))));
        let source = running.sources.remove(&id)?;
        if let TokenSource::Put(put) = &source {
            self.bytes -= put.request.bytes();
            running.audiences.remove(put.audience());
        }
        self.running.take_if(|running| running.tasks.is_empty());
        Some((source, result))
    }
}

/// Repeats the validation until its result is final.
async fn decide(router: Router, presented: PresentedToken, client: Client) -> ValidationResult {
    loop {
        match validate(router.clone(), presented.clone(), client).await {
            Err(error) if errors::is_passing(&error) => {
                tokio::time::sleep(RETRY_PAUSE.mul_f64(rand::random_range(0.5..1.5))).await;
            }
            result => return result,
        }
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
            Err(_) if errors::is_passing(&refused) => {}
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
