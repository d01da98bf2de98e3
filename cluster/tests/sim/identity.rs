//! Lost disks, former replicas, and messages that contradict the log.

use ironhub_cluster::partition::{Defect, Defects, MemberChange, MessageKind, PeerMessage};
use ironhub_cluster::testing::sim::SimOptions;
use ironhub_cluster::testing::sim_node::CrashKind;
use ironhub_cluster::{NodeId, ReplicaId};
use prost11::Message as _;
use raft::eraftpb::{ConfState, Entry, Message, MessageType, Snapshot};
use rand::Rng;

use crate::scenario::{
    Cluster, GROUP, SECOND, acknowledge, await_agreement, await_catch_up, cluster, followers,
    leader, place_on_all_nodes, reconcile, until,
};

#[test]
fn nodes_lose_their_disks_one_after_the_other_and_no_write_is_lost() {
    let mut sim = cluster(3, SimOptions::default());
    for node in sim.node_ids() {
        acknowledge(&mut sim, 20);
        let before = sim.status(node, GROUP).unwrap().replica;
        assert!(sim.may_lose_disk());
        sim.lose_disk(node);
        sim.run_for(3 * SECOND).unwrap();
        sim.restart(node).unwrap();
        place_on_all_nodes(&mut sim);
        assert_ne!(sim.status(node, GROUP).unwrap().replica, before, "the replica id was reused");
        until(&mut sim, "the other groups have moved too", |sim| sim.leader(GROUP).is_some());
        reconcile(&mut sim, 100);
    }
    // Every disk is new by now.
    acknowledge(&mut sim, 5);
    await_agreement(&mut sim);
}

/// One disk is lost while the leader is away; the third node did not have the newest entries.
fn lose_disk_of_the_only_other_copy(defect: Option<Defect>) -> Result<(), String> {
    let defects = Defects::new(defect);
    let mut sim = cluster(5, SimOptions { defects, ..SimOptions::default() });
    acknowledge(&mut sim, 5);
    let old = leader(&sim);
    let [wiped, away] = followers(&sim)[..] else { unreachable!("three nodes") };
    sim.isolate(away);
    acknowledge(&mut sim, 5);
    sim.crash(old, CrashKind::Kill);
    sim.lose_disk(wiped);
    sim.network.heal();
    sim.restart(wiped)?;
    for _ in 0..60 {
        sim.reconcile();
        sim.run_for(SECOND / 3)?;
    }
    // Two of three replicas are unavailable, so no leader may be elected.
    assert_eq!(sim.leader(GROUP), None);
    sim.restart(old)?;
    until(&mut sim, "the old leader is back", |sim| sim.leader(GROUP).is_some());
    Ok(())
}

#[test]
fn node_that_lost_its_disk_does_not_vote_for_a_stale_leader() {
    lose_disk_of_the_only_other_copy(None).unwrap();
    let error = lose_disk_of_the_only_other_copy(Some(Defect::TrustNewDisk)).unwrap_err();
    assert!(error.contains("was acknowledged"), "{error}");
}

fn message(kind: MessageType, from: ReplicaId, to: ReplicaId, term: u64) -> Message {
    let mut message = Message { from: from.0, to: to.0, term, ..Message::default() };
    message.set_msg_type(kind);
    message
}

fn inject(sim: &mut Cluster, from: NodeId, to: NodeId, message: &Message) {
    let payload = message.encode_to_vec().into();
    sim.inject(from, to, PeerMessage { group: GROUP, kind: MessageKind::Control, payload });
}

#[test]
fn late_answer_of_a_former_replica_is_ignored() {
    let mut sim = cluster(9, SimOptions { spares: 1, ..SimOptions::default() });
    acknowledge(&mut sim, 20);
    let lead = leader(&sim);
    let moved = followers(&sim).into_iter().find(|node| *node != NodeId(4)).unwrap();
    let status = sim.status(lead, GROUP).unwrap();
    let former = ReplicaId::first(moved);
    let mut answer = message(
        MessageType::MsgAppendResponse,
        former,
        ReplicaId::first(lead),
        status.leadership.term,
    );
    answer.index = status.last_index;
    sim.change_membership(lead, GROUP, &[MemberChange::Remove(former)]);
    until(&mut sim, "removed", |sim| {
        let members = sim.status(lead, GROUP).unwrap().members;
        members.outgoing.is_empty() && !members.contains(former)
    });
    sim.destroy(GROUP, former);
    let again = ReplicaId::new(moved, 1);
    sim.create(moved, GROUP, again);
    sim.run_for(SECOND / 10).unwrap();
    sim.isolate(moved);
    sim.change_membership(lead, GROUP, &[MemberChange::AddLearner(again)]);
    until(&mut sim, "a member again", |sim| {
        sim.status(lead, GROUP).unwrap().members.contains(again)
    });
    inject(&mut sim, moved, lead, &answer);
    sim.run_for(SECOND / 10).unwrap();
    // If the leader had accepted the response, it would believe that the empty replica has all entries.
    let lag = sim.status(lead, GROUP).unwrap().lag;
    assert!(lag.iter().all(|(replica, lag)| *replica != again || *lag != Some(0)), "{lag:?}");
    sim.network.heal();
    await_catch_up(&mut sim, &[moved]);
}

#[test]
fn snapshot_that_is_older_than_the_state_is_refused() {
    let mut sim = cluster(4, SimOptions::default());
    acknowledge(&mut sim, 5);
    let lead = leader(&sim);
    let [stale, current] = followers(&sim)[..] else { unreachable!("three nodes") };
    await_catch_up(&mut sim, &[stale, current]);
    sim.network.separate(lead, stale);
    acknowledge(&mut sim, 5);
    await_catch_up(&mut sim, &[current]);
    // After a heartbeat, the replica would fetch from the real leader.
    sim.network.separate(lead, current);
    sim.run_for(SECOND / 10).unwrap();
    let before = sim.status(current, GROUP).unwrap();
    let term = before.leadership.term;
    let mut offer =
        message(MessageType::MsgSnapshot, ReplicaId::first(stale), ReplicaId::first(current), term);
    let metadata = offer.mut_snapshot().mut_metadata();
    metadata.index = before.last_index + 10;
    metadata.term = term;
    inject(&mut sim, stale, current, &offer);
    until(&mut sim, "the fetch begins", |sim| sim.status(current, GROUP).unwrap().fetching);
    until(&mut sim, "the fetch ends", |sim| !sim.status(current, GROUP).unwrap().fetching);
    assert_eq!((sim.snapshots, sim.status(current, GROUP).unwrap().applied), (0, before.applied));
}

/// A message of any type, with fields that are often just beyond a limit.
fn random_message(sim: &mut Cluster, from: NodeId, to: NodeId) -> Message {
    let status = sim.status(to, GROUP).unwrap();
    let replicas: Vec<ReplicaId> = sim.node_ids().map(ReplicaId::first).collect();
    let rng = &mut sim.rng;
    let number = |near: u64, rng: &mut rand::rngs::StdRng| match rng.random_range(0..8) {
        0 => 0,
        1 => u64::MAX,
        2 => u64::MAX - 1,
        3 => rng.random(),
        _ => near.saturating_add_signed(rng.random_range(-3..4)),
    };
    let last = status.last_index;
    let term = status.leadership.term;
    let kind = MessageType::from_i32(rng.random_range(0..19)).unwrap();
    let to = if rng.random_bool(0.9) { to } else { from };
    let mut message = message(kind, ReplicaId::first(from), replicas[to.0 as usize - 1], 0);
    // A higher term is valid: it only causes an election.
    message.term = number(term, rng).min(term);
    message.log_term = number(term, rng);
    message.index = number(last, rng);
    message.commit = number(last, rng);
    message.commit_term = number(term, rng);
    message.reject = rng.random();
    message.reject_hint = number(last, rng);
    message.request_snapshot = if rng.random_bool(0.9) { 0 } else { number(last, rng) };
    message.context = vec![7; rng.random_range(0..9)];
    for place in 0..rng.random_range(0..3) {
        let index = if rng.random_bool(0.7) {
            message.index.wrapping_add(1 + place)
        } else {
            number(last, rng)
        };
        let data = vec![9; rng.random_range(0..20)];
        message.entries.push(Entry { index, term: number(term, rng), data, ..Entry::default() });
    }
    if rng.random_bool(0.3) {
        let mut snapshot = Snapshot { data: vec![1], ..Snapshot::default() };
        let metadata = snapshot.mut_metadata();
        metadata.index = number(last, rng);
        metadata.term = number(term, rng);
        metadata.set_conf_state(ConfState::from((vec![number(2, rng)], vec![])));
        message.set_snapshot(snapshot);
    }
    message
}

/// A peer with a lost disk or a defect must not stop its neighbors. The simulator ends a run when a replica fails.
#[test]
fn messages_with_invalid_fields_stop_no_replica() {
    for seed in 0..20 {
        let mut sim = cluster(seed, SimOptions::default());
        acknowledge(&mut sim, 3);
        for _ in 0..400 {
            let from = NodeId(sim.rng.random_range(1..4));
            let to = NodeId(1 + (from.0 + sim.rng.random_range(0..2)) % 3);
            let forged = random_message(&mut sim, from, to);
            // These types can be false although they are plausible, which Raft cannot detect. The next test covers
            // them.
            let kind = forged.get_msg_type();
            let plausible = [
                MessageType::MsgAppend,
                MessageType::MsgAppendResponse,
                MessageType::MsgRequestVoteResponse,
                MessageType::MsgHeartbeatResponse,
            ];
            if !plausible.contains(&kind) {
                inject(&mut sim, from, to, &forged);
            }
            let pause = sim.rng.random_range(0..5_000);
            sim.run_for(pause).unwrap_or_else(|error| panic!("{error}\nafter {forged:?}"));
        }
        // The last message may have caused an election.
        sim.run_for(SECOND).unwrap();
        until(&mut sim, "a leader", |sim| sim.leader(GROUP).is_some());
        acknowledge(&mut sim, 3);
    }
}

/// Like the previous test, but also with appends and responses. They may violate invariants, but must not cause a
/// panic.
#[test]
fn forged_appends_and_responses_cause_no_panic() {
    for seed in 0..20 {
        let mut sim = cluster(seed, SimOptions::default());
        acknowledge(&mut sim, 3);
        for _ in 0..200 {
            let from = NodeId(sim.rng.random_range(1..4));
            let to = NodeId(1 + (from.0 + sim.rng.random_range(0..2)) % 3);
            if sim.status(to, GROUP).is_none() {
                break;
            }
            let forged = random_message(&mut sim, from, to);
            inject(&mut sim, from, to, &forged);
            if let Err(error) = sim.run_for(2_000) {
                assert!(!error.contains("panicked"), "seed {seed}: {error}\nafter {forged:?}");
                break;
            }
        }
    }
}
