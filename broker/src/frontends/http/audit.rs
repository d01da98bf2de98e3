//! The audit log: a line for each request that changes the hub or its devices, with the policy that sent it.
//!
//! Changes of the hub itself, all changes from the console, and requests for the keys of policies and enrollments have
//! the level `info`. Other changes of single devices have `debug`, because there can be thousands per second.
//! Requests without valid credentials are not in the log, so that nobody can fill it; metrics count them.
//!
//! Changes that were not refused also get an entry in the stored list of changes.

use std::net::SocketAddr;

use http::request::Parts;
use hyper::header::{HeaderName, HeaderValue};
use ironhub_api::replies::changes::{ChangeKind, HubChange};
use ironhub_domain::console::Person;
use ironhub_domain::registry::PutMode;
use tracing::{debug, info};

use super::console::roles::Visit;
use super::errors::Reply;
use super::operation::{Matched, Subject};
use super::{HttpContext, authorize};
use crate::clock;
use crate::router::Router;

/// The longest valid id: a device and a module.
const ID_BYTES_MAX: usize = 257;

/// Longest sentence in the list of changes, without its ids.
const SENTENCE_BYTES_MAX: usize = 1024;

/// Carries the sentence of [`describe`], also from the system leader. Clients do not get it.
const SENTENCE: HeaderName = HeaderName::from_static("ironhub-change");

/// The verb for the sentence of a bulk request. An item without a mode is a deletion.
pub(super) fn choose_verb<'a>(modes: impl Iterator<Item = Option<&'a PutMode>>) -> &'static str {
    let verbs = modes.map(|mode| match mode {
        Some(PutMode::Create) => "Created",
        Some(PutMode::Update(_)) => "Changed",
        Some(PutMode::CreateOrUpdate(_)) => "Saved",
        None => "Deleted",
    });
    verbs
        .reduce(|all, verb| if all == verb { all } else { "Created, changed or deleted" })
        .unwrap_or_default()
}

/// Replaces the [sentence](super::operation::Operation::sentence) of the operation for this request. Viewers can read it, so it must
/// contain neither secrets nor the content of twins. An empty one says that nothing has changed.
pub(super) fn describe(sentence: &str, mut reply: Reply) -> Reply {
    let sentence =
        sentence[..sentence.floor_char_boundary(SENTENCE_BYTES_MAX)].replace(char::is_control, " ");
    reply.headers_mut().extend(HeaderValue::try_from(sentence).ok().map(|value| (SENTENCE, value)));
    reply
}

/// A request that is logged when its result is known.
pub(super) struct Entry {
    subject: Subject,
    operation: &'static str,
    sentence: &'static str,
    ids: String,
    policy: String,
    /// Known for sessions of the console from OpenID Connect.
    person: Option<Person>,
    is_of_console: bool,
    client: Option<SocketAddr>,
}

impl Entry {
    /// Returns `None` if the operation is not audited, or if its sender has no valid token of a shared access policy.
    pub(super) fn of(matched: &Matched, head: &Parts, context: &HttpContext) -> Option<Self> {
        let subject = matched.operation.changes?;
        let visit = head.extensions.get::<Visit>();
        if subject == Subject::Keys && visit.is_some_and(|visit| visit.hides_keys) {
            return None;
        }
        Some(Self {
            subject,
            operation: matched.operation.name,
            sentence: matched.operation.sentence,
            ids: matched.ids.join("/"),
            policy: authorize::policy(&head.headers, &context.router, clock::now())?,
            person: visit.and_then(|visit| visit.person.clone()),
            is_of_console: visit.is_some(),
            client: head.extensions.get::<SocketAddr>().copied(),
        })
    }

    /// After a success, it waits for the entry in the list of changes.
    pub(super) async fn log(self, reply: &mut Reply, router: &Router) {
        let status = reply.status().as_u16();
        let sentence = match reply.headers_mut().remove(SENTENCE) {
            Some(sentence) if sentence.is_empty() => {
                return self.write("", Outcome::Unchanged, status);
            }
            Some(sentence) => String::from_utf8_lossy(sentence.as_bytes()).into_owned(),
            None => self.sentence.to_owned(),
        };
        let outcome = match status {
            // Commands check like this whether a name is free.
            404 if self.subject == Subject::Keys => return,
            ..400 => Outcome::Done,
            400..500 => Outcome::Refused,
            _ => Outcome::Unknown,
        };
        let results = match reply.extensions_mut().remove::<Batch>() {
            Some(Batch { changed, refused }) => {
                vec![(changed, Outcome::Done), (refused, Outcome::Refused)]
            }
            None => vec![(
                vec![self.ids[..self.ids.floor_char_boundary(ID_BYTES_MAX)].to_owned()],
                outcome,
            )],
        };
        let mut stored = None;
        for (ids, outcome) in results.into_iter().filter(|(ids, _)| !ids.is_empty()) {
            self.write(&ids.join(","), outcome, status);
            if outcome != Outcome::Refused && !sentence.is_empty() {
                let may_share = self.is_frequent() || outcome == Outcome::Unknown;
                let write =
                    router.record_change(&self.to_change(&sentence, outcome), &ids, may_share);
                // An error does not wait, because its cause may also hold up the entry.
                stored = (outcome == Outcome::Done).then_some(write);
            }
        }
        if let Some(stored) = stored {
            stored.await;
        }
    }

    /// Whether it is the daily work of a back end.
    fn is_frequent(&self) -> bool {
        matches!(self.subject, Subject::Device | Subject::Twin) && !self.is_of_console
    }

    fn to_change(&self, sentence: &str, outcome: Outcome) -> HubChange {
        HubChange {
            kind: match self.subject {
                Subject::Hub | Subject::Keys => ChangeKind::Hub,
                Subject::Device => ChangeKind::Device,
                Subject::Twin => ChangeKind::Twin,
                Subject::Backup => ChangeKind::Backup,
            },
            summary: sentence.into(),
            operation: self.operation.into(),
            policy: self.policy.clone(),
            person: self.person.as_ref().map(|person| person.name.clone()),
            subject: self.person.as_ref().map(|person| person.subject.clone()),
            address: self.client.map(|client| client.ip().to_canonical().to_string()),
            is_uncertain: outcome == Outcome::Unknown,
            ..HubChange::default()
        }
    }

    fn write(&self, ids: &str, outcome: Outcome, status: u16) {
        let Self { operation, policy, .. } = self;
        let (person, subject) = identify(self.person.as_ref());
        let client = self.client.map(|client| client.to_string()).unwrap_or_default();
        let message = match (outcome, self.subject) {
            (Outcome::Done, Subject::Hub | Subject::Backup) => "hub changed",
            (Outcome::Done, Subject::Device | Subject::Twin) => "device changed",
            (Outcome::Done, Subject::Keys) => "keys read",
            (_, Subject::Keys) => "reading keys refused",
            (Outcome::Unchanged, _) => "nothing changed",
            (Outcome::Refused, _) => "change refused",
            (Outcome::Unknown, _) => "change failed, and may have taken effect",
        };
        if !self.is_frequent() {
            info!(target: "ironhub::audit", operation, ids, policy, person, subject, client, status, message)
        } else {
            debug!(target: "ironhub::audit", operation, ids, policy, client, status, message)
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Done,
    Unchanged,
    Refused,
    Unknown,
}

/// The results of a request that has its ids in the body. Its status does not say which of them have changed, so its handler
/// adds this to the extensions of the response.
#[derive(Clone)]
pub(super) struct Batch {
    changed: Vec<String>,
    refused: Vec<String>,
}

impl Batch {
    /// `requested` may contain the ids in `refused`, which may be invalid.
    pub(super) fn new(mut requested: Vec<String>, mut refused: Vec<String>) -> Self {
        // An id can be requested twice, and succeed once.
        for id in &mut refused {
            if let Some(place) = requested.iter().position(|requested| *requested == *id) {
                requested.remove(place);
            }
            id.truncate(id.floor_char_boundary(ID_BYTES_MAX));
        }
        Self { changed: requested, refused }
    }

    pub(super) fn attach(self, mut reply: Reply) -> Reply {
        reply.extensions_mut().insert(self);
        reply
    }
}

/// The fields `person` and `subject` of a line. Only the second one is proof, because people can choose their names.
pub(super) fn identify(person: Option<&Person>) -> (Option<&str>, Option<&str>) {
    person.map(|person| (person.name.as_str(), person.subject.as_str())).unzip()
}
