//! Makes groups and their members agree again after a partition was recovered from an older copy.
//!
//! That partition sends a *review* to all shards. Members then join again, which also founds a lost group and frees the messages whose
//! settlement was lost. Groups *probe* their members, so that the lost ones leave.

use super::delivery::TURN_COST;
use super::group::group_key;
use super::{Context, RECEIVER_COST, TopicShard};
use crate::ids::PartitionId;
use crate::partition::{KeyHash, PartitionLayout, RestoreTime};
use crate::topics::{
    Envelope, EnvelopeContent, GroupReview, Lane, MemberAddress, Serial, ShardCounters, TopicRow,
};

impl ShardCounters {
    /// Returns a row of the outbox with the reviews for the recovery of `partition`, and its key. Store it with these counters.
    /// `recovered` has all partitions that are recovered together. Each of these reviews all its own groups and members.
    pub fn request_reviews(
        &mut self,
        partition: PartitionId,
        recovered: &[PartitionId],
        layout: &PartitionLayout,
    ) -> (Serial, TopicRow) {
        let envelopes = list_reviews(partition, recovered, layout).map(|(to, content)| {
            self.last.0 += 1;
            Envelope { serial: self.last, to: Some(to), lane: Lane::default(), content }
        });
        let envelopes = envelopes.collect();
        (self.last, TopicRow::Outbox { source: partition, envelopes })
    }
}

/// The reviews that `partition` sends, with their destinations.
fn list_reviews(
    partition: PartitionId,
    recovered: &[PartitionId],
    layout: &PartitionLayout,
) -> impl Iterator<Item = (KeyHash, EnvelopeContent)> {
    let (modulus, first) = (layout.modulus_of(partition), Serial::default());
    let review = GroupReview { partition, modulus, session: first, member: first };
    PartitionId::devices(layout.active)
        .filter(move |other| *other == partition || !recovered.contains(other))
        .filter_map(PartitionId::number)
        // A partition has the hash that equals its number.
        .map(move |number| (KeyHash(number.into()), EnvelopeContent::Review(review)))
}

impl TopicShard {
    /// Continues as after a recovery at `time`, unless it already does. Other partitions may have later serials of this one, and
    /// would ignore its next messages.
    pub fn skip_lost_serials(&mut self, time: RestoreTime, layout: &PartitionLayout) {
        let Context { changes, outbox, .. } = &mut self.context;
        if changes.skip_serials(time) {
            for (to, content) in list_reviews(self.partition, &[], layout) {
                outbox.push(Some(to), content, Lane::default(), changes);
            }
        }
    }

    /// Does one turn of a review. It sends the rest to `own`, a place in this shard, so that the next leader would continue it.
    pub(super) fn review_groups(&mut self, review: GroupReview, own: Option<KeyHash>) {
        let GroupReview { partition, modulus, .. } = review;
        let is_affected =
            |other: KeyHash| self.partition == partition || other.partition(modulus) == partition;
        let context = &mut self.context;
        let end = context.changes.cost + TURN_COST;
        let mut rest = None;
        'sessions: for (&serial, session) in self.sessions.range(review.session..) {
            let first = if serial == review.session { review.member } else { Serial::default() };
            if context.changes.cost >= end {
                rest = Some((serial, first));
                break;
            }
            context.changes.cost += RECEIVER_COST;
            for (subscription, filter) in session.subscriptions.shared() {
                if is_affected(group_key(filter).place()) {
                    session.join_group(subscription, filter, context);
                }
            }
            for (key, member) in session.members.iter().flat_map(|all| all.list_from(first)) {
                if context.changes.cost >= end {
                    rest = Some((serial, key));
                    break 'sessions;
                }
                if is_affected(member.place) {
                    let filter = session.record.key.client_id.as_str().into();
                    let (probe, lane) =
                        (EnvelopeContent::Probe { filter, member }, session.quota.lane);
                    context.outbox.push(Some(member.place), probe, lane, &mut context.changes);
                }
            }
        }
        if let Some((session, member)) = rest {
            let content = EnvelopeContent::Review(GroupReview { session, member, ..review });
            context.outbox.push(own, content, Lane::default(), &mut context.changes);
        }
    }

    pub(super) fn take_probe(&mut self, filter: String, member: MemberAddress, lane: Lane) {
        let session = self.sessions.get(&member.session);
        if session.and_then(|session| session.subscriptions.get(member.subscription)).is_none() {
            let group = Some(group_key(&filter).place());
            let content = EnvelopeContent::Leave { filter, member };
            self.context.outbox.push(group, content, lane, &mut self.context.changes);
        }
    }
}
