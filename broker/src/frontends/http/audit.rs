//! The audit log: a line for each request that changes the hub or its devices, with the policy that sent it.
//!
//! Changes of the hub itself, all changes from the console, and requests for the keys of policies and enrollments have
//! the level `info`. Other changes of single devices have `debug`, because there can be thousands per second.
//! Requests without valid credentials are not in the log, so that nobody can fill it; metrics count them.

use std::net::SocketAddr;

use http::request::Parts;
use ironhub_domain::console::Person;
use tracing::{Level, debug, info};

use super::console::roles::Visit;
use super::errors::Reply;
use super::operation::{Matched, Subject};
use super::{HttpContext, authorize};
use crate::{changes, clock};

/// The longest valid id: a device and a module.
const ID_BYTES_MAX: usize = 257;

/// A request that is logged when its result is known.
pub(super) struct Entry {
    subject: Subject,
    operation: &'static str,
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
        let is_logged = tracing::enabled!(target: "ironhub::audit", Level::DEBUG);
        if subject == Subject::Device && visit.is_none() && !is_logged {
            return None;
        }
        if subject == Subject::Keys && visit.is_some_and(|visit| visit.hides_keys) {
            return None;
        }
        Some(Self {
            subject,
            operation: matched.operation.name,
            ids: matched.ids.join("/"),
            policy: authorize::policy(&head.headers, &context.router, clock::now())?,
            person: visit.and_then(|visit| visit.person.clone()),
            is_of_console: visit.is_some(),
            client: head.extensions.get::<SocketAddr>().copied(),
        })
    }

    pub(super) fn log(self, reply: &Reply) {
        let status = reply.status().as_u16();
        let Some(Batch { changed, refused }) = reply.extensions().get::<Batch>() else {
            let outcome = match status {
                // Commands check like this whether a name is free.
                404 if self.subject == Subject::Keys => return,
                ..400 => Outcome::Done,
                400..500 => Outcome::Refused,
                _ => Outcome::Unknown,
            };
            return self.write(&self.ids, outcome, status);
        };
        for (ids, outcome) in [(changed, Outcome::Done), (refused, Outcome::Refused)] {
            if !ids.is_empty() {
                self.write(&ids.join(","), outcome, status);
            }
        }
    }

    fn write(&self, ids: &str, outcome: Outcome, status: u16) {
        let Self { operation, policy, .. } = self;
        let (person, subject) = identify(self.person.as_ref());
        let client = self.client.map(|client| client.to_string()).unwrap_or_default();
        let message = match (outcome, self.subject) {
            (Outcome::Done, Subject::Hub) => "hub changed",
            (Outcome::Done, Subject::Device) => "device changed",
            (Outcome::Done, Subject::Keys) => "keys read",
            (_, Subject::Keys) => "reading keys refused",
            (Outcome::Refused, _) => "change refused",
            (Outcome::Unknown, _) => "change failed, and may have taken effect",
        };
        if self.subject == Subject::Hub && outcome == Outcome::Done {
            changes::record(operation, ids, policy, self.person.as_ref());
        }
        if self.subject != Subject::Device || self.is_of_console {
            info!(target: "ironhub::audit", operation, ids, policy, person, subject, client, status, message)
        } else {
            debug!(target: "ironhub::audit", operation, ids, policy, client, status, message)
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Done,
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
