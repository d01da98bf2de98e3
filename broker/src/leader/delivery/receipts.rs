//! The outcomes of the last deliveries to an endpoint. Its log cannot tell them, because it keeps only messages that wait.

use std::collections::VecDeque;
use std::sync::Arc;

use ironhub_api::requests::inspection::{DeliveryOutcome, Receipt};
use ironhub_domain::event::MessageKey;

/// Number of delivered messages that are remembered, and of failed ones. Together they need at most a few megabytes.
pub(super) const RECEIPTS_MAX: usize = 20_000;

/// Failures have their own list, so that deliveries do not displace them.
#[derive(Default)]
pub(super) struct Receipts([VecDeque<(MessageKey, Arc<Receipt>)>; 2]);

impl Receipts {
    pub(super) fn add(&mut self, keys: Vec<MessageKey>, receipt: Receipt) {
        let list = &mut self.0[usize::from(receipt.outcome == DeliveryOutcome::Delivered)];
        list.drain(..(list.len() + keys.len()).saturating_sub(RECEIPTS_MAX).min(list.len()));
        let receipt = Arc::new(receipt);
        list.extend(keys.into_iter().map(|key| (key, receipt.clone())));
    }

    pub(super) fn find(&self, key: MessageKey) -> Option<Receipt> {
        let all = self.0.iter().flatten();
        let similar = all.filter_map(|(other, receipt)| Some((key.distance(*other)?, receipt)));
        similar.min_by_key(|(distance, _)| *distance).map(|(_, receipt)| Receipt::clone(receipt))
    }
}
