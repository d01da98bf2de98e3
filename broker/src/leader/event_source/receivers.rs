//! Decides which receivers can read a partition in the same consumer group at the same time (service-protocols.md 4.6).
//!
//! The table is in the memory of the partition's leader. A new leader starts with an empty one, and the nodes register their
//! receivers again. The order of their first admission decides, so a late registration never replaces a newer epoch.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use ironhub_api::requests::receivers::{Admission, Claim, ReceiverError, ReceiverKey};
use ironhub_domain::HubError;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::limits::RECEIVERS_PER_GROUP_AND_PARTITION_MAX;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::EventLogs;
use crate::defects::Defect;
use crate::leader::dispatch::calls::{HANDOVER_TIME, LEADER_TIME};

/// Time for which the place of a new receiver is kept until its node holds it.
const RESERVATION_TIME: Duration = Duration::from_secs(2);

/// Time in which the leader learns that a receiver on another node has just closed, or that node learns of its eviction.
const RELEASE_TIME: Duration = Duration::from_millis(100);

/// The receivers of one partition.
#[derive(Default)]
pub(crate) struct Receivers(Mutex<Table>);

#[derive(Default)]
struct Table {
    last_number: u64,
    /// In the order of their admission.
    receivers: HashMap<ReceiverKey, Vec<Seat>>,
}

struct Seat {
    admission: Admission,
    claim: Claim,
    holder: Holder,
}

enum Holder {
    ReservedAt(Instant),
    /// A request waits for the eviction. The seat is free when it no longer waits.
    Waiting(oneshot::Sender<ReceiverError>),
}

impl Seat {
    fn is_taken(&self) -> bool {
        match &self.holder {
            Holder::ReservedAt(at) => at.elapsed() < RESERVATION_TIME,
            Holder::Waiting(evict) => !evict.is_closed(),
        }
    }

    fn evict(self, error: ReceiverError) {
        if let Holder::Waiting(evict) = self.holder {
            // The receiver may already be closed.
            let _ = evict.send(error);
        }
    }
}

impl Receivers {
    /// Reserves a seat for a new receiver, and evicts those that it replaces.
    fn admit(&self, key: ReceiverKey, claim: Claim, term: u64) -> Result<Admission, ReceiverError> {
        let mut table = self.0.lock();
        table.remove_closed();
        table.last_number += 1;
        let admission = (term, table.last_number);
        let seats = table.receivers.entry(key).or_default();
        let seat = Seat { admission, claim, holder: Holder::ReservedAt(Instant::now()) };
        add(seats, seat).map(|()| admission).map_err(|refused| refused.1)
    }

    /// Keeps the seat of an admitted receiver until the result is dropped. It resolves when the receiver is evicted.
    fn hold(
        &self,
        key: ReceiverKey,
        claim: Claim,
        admission: Admission,
    ) -> oneshot::Receiver<ReceiverError> {
        let (evict, evicted) = oneshot::channel();
        let mut table = self.0.lock();
        table.remove_closed();
        let seats = table.receivers.entry(key).or_default();
        let mut all = std::mem::take(seats);
        all.retain(|seat| seat.admission != admission);
        all.push(Seat { admission, claim, holder: Holder::Waiting(evict) });
        if !Defect::NewerReceiverEvicted.is_seeded() {
            all.sort_by_key(|seat| seat.admission);
        }
        for seat in all {
            if let Err(refused) = add(seats, seat) {
                refused.0.evict(refused.1);
            }
        }
        evicted
    }
}

impl Table {
    fn remove_closed(&mut self) {
        self.receivers.retain(|_, seats| {
            seats.retain(Seat::is_taken);
            !seats.is_empty()
        });
    }
}

/// Adds a receiver after the others, or returns it with the reason for its refusal.
fn add(seats: &mut Vec<Seat>, new: Seat) -> Result<(), Box<(Seat, ReceiverError)>> {
    match decide(seats.iter().map(|seat| &seat.claim), &new.claim) {
        Decision::Join => {}
        Decision::Replace => {
            for old in seats.drain(..) {
                let text = replacement_text(&old.claim, &new.claim);
                old.evict(ReceiverError::Replaced(text));
            }
        }
        Decision::Refuse(error) => return Err(Box::new((new, error))),
    }
    seats.push(new);
    Ok(())
}

impl EventLogs<'_> {
    /// Whether this node would learn of the eviction of a receiver of this partition.
    pub(crate) fn has_contact(self, partition: PartitionId) -> bool {
        let links = &self.leader.state.links;
        self.leader.has_facts() && (!links.has_others() || links.leaders.get(partition).is_some())
    }

    /// Waits a while for [contact](Self::has_contact), and then for evictions that this node has missed.
    pub(crate) async fn wait_for_contact(self, partition: PartitionId) -> Result<(), HubError> {
        self.leader.wait_for_facts().await?;
        self.leader.state.links.leaders.find(partition, LEADER_TIME).await;
        tokio::time::sleep(RELEASE_TIME).await;
        Ok(())
    }

    pub(in crate::leader) async fn admit_receiver(
        self,
        key: ReceiverKey,
        claim: Claim,
    ) -> Result<Result<Admission, ReceiverError>, HubError> {
        let directory = self.leader.state.directory_at(key.partition())?;
        // Nodes register their receivers while they attach their sessions, which takes long in a large partition.
        let _ = tokio::time::timeout(
            5 * HANDOVER_TIME,
            self.leader.devices().wait_for_sessions(&directory),
        )
        .await;
        if self.leader.state.may_move() {
            // The present receivers register with a new leader first.
            tokio::time::sleep(
                HANDOVER_TIME.saturating_mul(2).saturating_sub(directory.context().resumes().age()),
            )
            .await;
        }
        let partition = directory.context().partition();
        let term = partition.led_term().filter(|_| partition.has_lead());
        let term = term.ok_or_else(|| partition.no_leader())?;
        let admitted = directory.receivers.admit(key.clone(), claim.clone(), term);
        if admitted.is_ok() || !self.leader.state.links.has_others() {
            return Ok(admitted);
        }
        tokio::time::sleep(RELEASE_TIME).await;
        Ok(directory.receivers.admit(key, claim, term))
    }

    pub(in crate::leader) async fn hold_receiver(
        self,
        key: ReceiverKey,
        claim: Claim,
        admission: Admission,
    ) -> Result<ReceiverError, HubError> {
        let directory = self.leader.state.directory_at(key.partition())?;
        let partition = directory.context().partition();
        tokio::select! {
            // Fails if the same receiver is held again, on a new link.
            evicted = directory.receivers.hold(key, claim, admission) => {
                evicted.map_err(|_| partition.no_leader())
            }
            () = partition.wait_for_end() => Err(partition.no_leader()),
        }
    }
}

fn name(claim: &Claim) -> &str {
    claim.name.as_deref().unwrap_or("nil")
}

#[derive(Debug, PartialEq)]
enum Decision {
    /// Add it to the attached receivers.
    Join,
    /// Replace all attached receivers.
    Replace,
    Refuse(ReceiverError),
}

/// Applies the rules to a new receiver. `there` contains either one receiver with an epoch, or only receivers without.
fn decide<'a>(there: impl Iterator<Item = &'a Claim> + Clone, newcomer: &Claim) -> Decision {
    let owner = there.clone().find_map(|claim| Some((claim, claim.epoch?)));
    match (owner, newcomer.epoch) {
        (None, Some(_)) => Decision::Replace,
        (None, None) if there.clone().count() < RECEIVERS_PER_GROUP_AND_PARTITION_MAX => {
            Decision::Join
        }
        (None, None) => Decision::Refuse(ReceiverError::TooMany(full(there))),
        (Some((_, held)), Some(wanted)) if wanted >= held => Decision::Replace,
        (Some((owner, held)), Some(wanted)) => Decision::Refuse(ReceiverError::Replaced(format!(
            "Receiver '{}' with a higher epoch '{held}' already exists. Receiver '{}' with epoch {wanted} cannot be \
             created. Make sure you are creating receiver with increasing epoch value to ensure connectivity, or \
             ensure all old epoch receivers are closed or disconnected.",
            name(owner),
            name(newcomer)
        ))),
        (Some((_, held)), None) => Decision::Refuse(ReceiverError::Replaced(format!(
            "At least one receiver for the endpoint is created with epoch of '{held}', and so non-epoch receiver is \
             not allowed. Either reconnect with a higher epoch, or make sure all epoch receivers are closed or \
             disconnected."
        ))),
    }
}

fn full<'a>(there: impl Iterator<Item = &'a Claim>) -> String {
    let names: Vec<&str> = there.map(name).collect();
    format!(
        "Exceeded the maximum number of allowed receivers per partition in a consumer group which is \
         {RECEIVERS_PER_GROUP_AND_PARTITION_MAX}. List of connected receivers - {}.",
        names.join(", ")
    )
}

/// Receivers without an epoch have the lowest one.
fn replacement_text(old: &Claim, new: &Claim) -> String {
    format!(
        "New receiver '{}' with higher epoch of '{}' is created hence current receiver '{}' with epoch '{}' is getting \
         disconnected. If you are recreating the receiver, make sure a higher epoch is used.",
        name(new),
        new.epoch.unwrap_or(-1),
        name(old),
        old.epoch.unwrap_or(-1)
    )
}

#[cfg(test)]
mod tests;
