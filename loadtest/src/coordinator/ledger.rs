//! Matches acknowledged messages with received events, so that neither a duplicate nor an unacknowledged message hides a lost one.

use std::collections::HashMap;

use crate::engine::MessageSet;

/// Longer than any timeout. An event that had no acknowledgement within this time never gets one.
const UNMATCHED_SECONDS: u32 = 600;

/// The messages that only one side has reported, for one consumer. Its size does not grow with the length of a run.
#[derive(Clone, Default)]
pub struct Ledger(HashMap<u64, Word>);

/// See [`MessageSet`].
#[derive(Clone, Default)]
struct Word {
    acknowledged: u64,
    received: u64,
    /// The last change.
    second: u32,
}

impl Ledger {
    pub fn add(&mut self, acknowledged: &MessageSet, received: &MessageSet, second: u32) {
        let acknowledged = acknowledged.words().map(|(at, bits)| (at, bits, 0));
        for (at, acknowledged, received) in
            acknowledged.chain(received.words().map(|(at, bits)| (at, 0, bits)))
        {
            let known = self.0.remove(&at).unwrap_or_default();
            let (acknowledged, received) =
                (acknowledged | known.acknowledged, received | known.received);
            if acknowledged != received {
                self.0.insert(
                    at,
                    Word {
                        acknowledged: acknowledged & !received,
                        received: received & !acknowledged,
                        second,
                    },
                );
            }
        }
    }

    /// Call it for each second.
    pub fn expire(&mut self, second: u32) {
        if second.is_multiple_of(60) {
            self.0.retain(|_, word| {
                word.acknowledged != 0 || word.second + UNMATCHED_SECONDS > second
            });
        }
    }

    pub fn count_missing(&self) -> u64 {
        self.0.values().map(|word| u64::from(word.acknowledged.count_ones())).sum()
    }
}
