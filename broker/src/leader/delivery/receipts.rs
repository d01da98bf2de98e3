//! The outcomes of the last deliveries to an endpoint. Its log cannot tell them, because it keeps only messages that wait.

use std::collections::VecDeque;
use std::sync::Arc;

use ironhub_api::requests::inspection::{DeliveryOutcome, Receipt};
use ironhub_domain::event::{MessageKey, MessageSource};
use ironhub_domain::ids::{DeviceId, PartitionId};

/// Number of delivered messages that are remembered, and of failed ones. Together they need at most a few megabytes.
pub(super) const RECEIPTS_MAX: usize = 10_000;

/// All that remains of a message after its delivery.
#[derive(Clone)]
pub(crate) struct Summary {
    pub(crate) key: MessageKey,
    pub(crate) partition: PartitionId,
    pub(crate) source: MessageSource,
    pub(crate) device: DeviceId,
    pub(crate) message_id: Option<String>,
}

/// Failures have their own list, so that deliveries do not displace them.
#[derive(Default)]
pub(super) struct Receipts([VecDeque<(Summary, Arc<Receipt>)>; 2]);

impl Receipts {
    pub(super) fn add(&mut self, messages: Vec<Summary>, receipt: Receipt) {
        let list = &mut self.0[usize::from(receipt.outcome == DeliveryOutcome::Delivered)];
        list.drain(..(list.len() + messages.len()).saturating_sub(RECEIPTS_MAX).min(list.len()));
        let receipt = Arc::new(receipt);
        list.extend(messages.into_iter().map(|summary| (summary, receipt.clone())));
    }

    pub(super) fn find(&self, key: MessageKey) -> Option<Receipt> {
        let all = self.0.iter().flatten();
        let similar = all.filter_map(|(other, receipt)| Some((key.distance(other.key)?, receipt)));
        similar.min_by_key(|(distance, _)| *distance).map(|(_, receipt)| Receipt::clone(receipt))
    }

    /// The newest `max` messages of each list that meet a condition.
    pub(super) fn search(&self, is_wanted: impl Fn(&Summary) -> bool, max: usize) -> Vec<Summary> {
        let lists = self.0.iter().map(|list| list.iter().rev().map(|(message, _)| message));
        lists
            .flat_map(|list| list.filter(|summary| is_wanted(summary)).take(max))
            .cloned()
            .collect()
    }
}
