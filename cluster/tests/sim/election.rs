//! Elections and transfers of leadership.

use crate::scenario::{GROUP, SECOND, acknowledge, cluster, followers, leader, until};
use ironhub_cluster::testing::sim::SimOptions;

#[test]
fn lone_voter_leads_before_any_tick() {
    let options = SimOptions { voters: 1, groups: 33, ..SimOptions::default() };
    let sim = cluster(1, options);
    assert!(sim.now < 45_000, "it took {} us", sim.now);
}

#[test]
fn silent_leader_is_replaced_within_two_seconds() {
    for seed in 1..=100 {
        let mut sim = cluster(seed, SimOptions { groups: 8, ..SimOptions::default() });
        let old = leader(&sim);
        acknowledge(&mut sim, 3);
        // Its packets are dropped, so no broken connection reveals that it is gone.
        sim.isolate(old);
        let silent = sim.now;
        // The old leader still believes that it leads, but no longer in the newest term.
        until(&mut sim, "every group has another leader", |sim| {
            sim.groups().all(|group| sim.leader(group).is_some_and(|new| new != old))
        });
        acknowledge(&mut sim, 1);
        assert!(sim.now - silent < 2 * SECOND, "seed {seed}: {} us", sim.now - silent);
    }
}

#[test]
fn leader_stays_although_its_followers_have_slow_disks() {
    for seed in 1..=10 {
        let mut sim = cluster(seed, SimOptions::default());
        let old = leader(&sim);
        let term = sim.status(old, GROUP).unwrap().leadership.term;
        for follower in followers(&sim) {
            sim.set_write_delay(follower, 5 * SECOND);
        }
        for _ in 0..100 {
            sim.propose(old, GROUP);
            sim.run_for(SECOND / 5).unwrap();
        }
        let leadership = sim.status(old, GROUP).unwrap().leadership;
        assert!(leadership.leading && leadership.term == term, "seed {seed}: {leadership:?}");
    }
}

#[test]
fn leader_without_a_quorum_steps_down_and_refuses() {
    let mut sim = cluster(2, SimOptions::default());
    let old = leader(&sim);
    sim.isolate(old);
    until(&mut sim, "it steps down", |sim| {
        sim.status(old, GROUP).is_some_and(|status| !status.leadership.leading)
    });
    let before = sim.acknowledged_commands(GROUP).len();
    sim.propose(old, GROUP);
    sim.run_for(SECOND).unwrap();
    assert_eq!(sim.pending_commands(), 0, "the command must be refused");
    assert_eq!(sim.acknowledged_commands(GROUP).len(), before);
}

#[test]
fn follower_that_was_cut_off_does_not_disturb_the_leader_when_it_returns() {
    let mut sim = cluster(3, SimOptions::default());
    let old = leader(&sim);
    let away = followers(&sim)[0];
    let term = sim.status(old, GROUP).unwrap().leadership.term;
    sim.isolate(away);
    sim.run_for(20 * SECOND).unwrap();
    sim.network.heal();
    sim.run_for(5 * SECOND).unwrap();
    assert_eq!(leader(&sim), old);
    assert_eq!(sim.status(away, GROUP).unwrap().leadership.term, term);
}

#[test]
fn leadership_is_transferred_to_the_requested_node() {
    let mut sim = cluster(4, SimOptions::default());
    acknowledge(&mut sim, 2);
    let old = leader(&sim);
    let target = followers(&sim)[1];
    sim.transfer_leader(old, GROUP, target);
    let start = sim.now;
    until(&mut sim, "the target leads", |sim| sim.leader(GROUP) == Some(target));
    assert!(sim.now - start < SECOND, "the transfer must not wait for an election timeout");
    acknowledge(&mut sim, 2);
}

#[test]
fn leader_whose_entries_do_not_arrive_steps_down() {
    let mut sim = cluster(1, SimOptions::default());
    acknowledge(&mut sim, 3);
    let former = leader(&sim);
    sim.network.loses_appends = Some(former);
    sim.propose(former, GROUP).unwrap();
    until(&mut sim, "the other nodes lead all groups", |sim| {
        sim.groups().all(|group| sim.leader(group).is_some_and(|node| node != former))
    });
    acknowledge(&mut sim, 3);
}

#[test]
fn leader_stays_while_the_entries_of_its_other_groups_arrive() {
    let mut sim = cluster(1, SimOptions { groups: 4, ..SimOptions::default() });
    let groups: Vec<_> = sim.groups().collect();
    let mut pairs = groups.iter().flat_map(|one| groups.iter().map(move |other| (*one, *other)));
    let (quiet, busy) = pairs
        .find(|(one, other)| one != other && sim.leader(*one) == sim.leader(*other))
        .expect("one of three nodes leads two of four groups");
    let lead = sim.leader(quiet).unwrap();
    let term = sim.status(lead, quiet).unwrap().leadership.term;
    sim.network.starved_group = Some(quiet);
    sim.propose(lead, quiet).unwrap();
    for _ in 0..10 {
        sim.propose(lead, busy).unwrap();
        sim.run_for(SECOND).unwrap();
    }
    let status = sim.status(lead, quiet).unwrap();
    assert!(status.committed < status.last_index, "the entry still waits");
    assert!(status.leadership.leading && status.leadership.term == term);
}

#[test]
fn leader_stays_if_no_other_one_could_commit() {
    let mut sim = cluster(1, SimOptions::default());
    let lead = leader(&sim);
    let term = sim.status(lead, GROUP).unwrap().leadership.term;
    for node in followers(&sim) {
        sim.set_write_delay(node, 1_000 * SECOND);
    }
    sim.propose(lead, GROUP).unwrap();
    sim.run_for(20 * SECOND).unwrap();
    let status = sim.status(lead, GROUP).unwrap();
    assert!(status.committed < status.last_index, "the disks of the followers hang");
    assert!(status.leadership.leading && status.leadership.term == term);
}
