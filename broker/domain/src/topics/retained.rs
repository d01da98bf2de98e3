//! Retained messages, which the system partition stores by topic.

use std::sync::Arc;

use super::limits::{DEVICE_RETAINED_BYTES_MAX, DEVICE_RETAINED_MAX};
use super::{Owner, TopicMessage, TopicSettings};
use crate::time::RunningMs;

#[derive(Clone, Debug)]
pub struct Retained {
    pub message: Arc<TopicMessage>,
    /// [`Owner::label`] of the publisher.
    pub owner: String,
}

/// Stored beside a retained message, so that the check of a small PUBLISH does not read a large one.
#[derive(Clone, Debug)]
pub struct RetainedSummary {
    pub owner: String,
    /// [`TopicMessage::size`]
    pub size: usize,
    pub expires: Option<RunningMs>,
}

impl Retained {
    pub fn summarize(&self) -> RetainedSummary {
        RetainedSummary {
            owner: self.owner.clone(),
            size: self.message.size(),
            expires: self.message.expires,
        }
    }
}

/// The retained messages of an owner, or of the hub.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetainedUsage {
    pub messages: u64,
    pub bytes: u64,
    /// Messages that have an expiry.
    pub expiring: u64,
}

impl RetainedUsage {
    /// The limit for an owner, or for the hub.
    pub fn limit(owner: Option<&Owner>, settings: &TopicSettings) -> Self {
        let (messages, bytes) = match owner {
            None => (settings.retained_max, settings.retained_bytes_max),
            Some(Owner::Device(_)) => (DEVICE_RETAINED_MAX, DEVICE_RETAINED_BYTES_MAX),
            Some(_) => (settings.account_retained_max, settings.retained_bytes_max / 2),
        };
        Self { messages, bytes, expiring: messages }
    }

    /// `sign` is 1 for a new message, and -1 for a deleted one.
    pub fn count(&mut self, message: &RetainedSummary, sign: i64) {
        self.messages = self.messages.saturating_add_signed(sign);
        self.bytes = self.bytes.saturating_add_signed(sign * message.size as i64);
        self.expiring =
            self.expiring.saturating_add_signed(sign * i64::from(message.expires.is_some()));
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetainedQuery {
    pub filter: String,
    /// Empty for the first page.
    pub after: String,
    pub messages_max: usize,
}

/// In the order of the topics. Can be empty although more messages follow, and includes expired ones.
#[derive(Clone, Debug, Default)]
pub struct RetainedPage {
    pub messages: Vec<Retained>,
    /// The `after` of the next page.
    pub next: Option<String>,
}
