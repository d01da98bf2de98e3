//! The audit log: a line for each request that changes the hub or its devices, with the policy that sent it.
//!
//! Changes of the hub itself have the level `info`, and changes of single devices `debug`, because there can be thousands
//! per second. Requests without valid credentials are not in the log, so that nobody can fill it; metrics count them.

use std::net::SocketAddr;

use http::request::Parts;
use tracing::{Level, debug, info};

use super::HttpContext;
use super::authorize;
use super::operation::{Matched, Subject};
use crate::clock;

/// A request that is logged when its result is known.
pub(super) struct Entry {
    subject: Subject,
    operation: &'static str,
    ids: String,
    policy: String,
    client: Option<SocketAddr>,
}

impl Entry {
    /// Returns `None` if the request changes nothing, or if its sender has no valid token of a shared access policy.
    pub(super) fn of(matched: &Matched, head: &Parts, context: &HttpContext) -> Option<Self> {
        let subject = matched.operation.changes?;
        if subject == Subject::Device && !tracing::enabled!(target: "ironhub::audit", Level::DEBUG)
        {
            return None;
        }
        Some(Self {
            subject,
            operation: matched.operation.name,
            ids: matched.ids.join("/"),
            policy: authorize::policy(&head.headers, &context.router, clock::now())?,
            client: head.extensions.get::<SocketAddr>().copied(),
        })
    }

    pub(super) fn log(self, status: u16) {
        let Self { subject, operation, ids, policy, client } = self;
        let client = client.map(|client| client.to_string()).unwrap_or_default();
        let message = match (status < 400, subject) {
            (true, Subject::Hub) => "hub changed",
            (true, Subject::Device) => "device changed",
            (false, _) => "change refused",
        };
        match subject {
            Subject::Hub => {
                info!(target: "ironhub::audit", operation, ids, policy, client, status, message)
            }
            Subject::Device => {
                debug!(target: "ironhub::audit", operation, ids, policy, client, status, message)
            }
        }
    }
}
