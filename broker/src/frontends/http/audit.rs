//! The audit log: a line for each request that changes the hub or its devices, with the policy that sent it.
//!
//! Changes of the hub itself, all changes from the console, and requests for the keys of enrollments have the level `info`.
//! Other changes of single devices have `debug`, because there can be thousands per second.
//! Requests without valid credentials are not in the log, so that nobody can fill it; metrics count them.

use std::net::SocketAddr;

use http::request::Parts;
use tracing::{Level, debug, info};

use super::HttpContext;
use super::authorize;
use super::console::roles::Visit;
use super::operation::{Matched, Subject};
use crate::{changes, clock};

/// A request that is logged when its result is known.
pub(super) struct Entry {
    subject: Subject,
    operation: &'static str,
    ids: String,
    policy: String,
    /// Known for sessions of the console from OpenID Connect.
    person: Option<String>,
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

    pub(super) fn log(self, status: u16) {
        let Self { subject, operation, ids, policy, person, is_of_console, client } = self;
        let client = client.map(|client| client.to_string()).unwrap_or_default();
        let message = match (status < 400, subject) {
            (true, Subject::Hub) => "hub changed",
            (true, Subject::Device) => "device changed",
            (true, Subject::Keys) => "keys read",
            (false, Subject::Keys) => "reading keys refused",
            (false, _) => "change refused",
        };
        if subject == Subject::Hub && status < 400 {
            changes::record(operation, &ids, &policy, person.as_deref());
        }
        if subject != Subject::Device || is_of_console {
            info!(target: "ironhub::audit", operation, ids, policy, person, client, status, message)
        } else {
            debug!(target: "ironhub::audit", operation, ids, policy, client, status, message)
        }
    }
}
