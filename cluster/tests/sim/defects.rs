//! Deliberate defects: the simulator must notice each of them.
//!
//! Some need a scenario of their own. `AppendWithGap` also makes messages too large, which `tests/node/peers.rs`
//! notices. The others are noticed by random faults, within a fixed number of runs.

use ironhub_cluster::NodeId;
use ironhub_cluster::partition::{Defect, Defects};
use ironhub_cluster::testing::sim::{Sim, SimOptions};
use ironhub_cluster::testing::sim_node::CrashKind;
use ironhub_cluster::testing::workload::EventLogWorkload;
use rand::Rng;

use crate::chaos::run;
use crate::scenario::{Cluster, GROUP, SECOND, short_log};

const MS: u64 = SECOND / 1_000;
/// Part of the error with which the simulator reports different states at the same index.
const STATES_DIFFER: &str = "differs between nodes";

/// A scenario that runs with a seed, with or without a defect.
type Scenario = fn(u64, Defects) -> Result<(), String>;

/// Asserts that the scenario passes without the defect, and fails with it for one of the seeds, with `reason` in the
/// error.
fn assert_noticed(defect: Defect, seeds: u64, scenario: Scenario, reason: &str) {
    for seed in 1..=seeds {
        if let Err(error) = scenario(seed, Defects::new(Some(defect))) {
            println!("{defect:?} noticed with seed {seed}: {error}");
            // Which effect of a defect shows first depends on the timing of messages.
            if !error.contains(reason) {
                continue;
            }
            for seed in 1..=seed {
                scenario(seed, Defects::default())
                    .unwrap_or_else(|error| panic!("seed {seed} without a defect: {error}"));
            }
            return;
        }
    }
    panic!("{defect:?} was not noticed with {reason:?} in {seeds} seeds");
}

fn random_faults(seed: u64, defects: Defects) -> Result<(), String> {
    run(seed, defects).map(|_| ())
}

fn cluster(seed: u64, options: SimOptions) -> Result<Cluster, String> {
    let mut sim = Sim::new(seed, options, EventLogWorkload::default())?;
    await_leaders(&mut sim)?;
    Ok(sim)
}

/// Waits for a leader of every group; the simulator checks that it has everything that was acknowledged.
fn await_leaders(sim: &mut Cluster) -> Result<(), String> {
    if sim.run_until(30 * SECOND, Cluster::has_leaders)? { Ok(()) } else { Err("no leader".into()) }
}

/// All nodes lose power as soon as a command is acknowledged.
fn power_cut_after_answer(seed: u64, defects: Defects) -> Result<(), String> {
    let mut sim = cluster(seed, SimOptions { defects, ..SimOptions::default() })?;
    let all: Vec<NodeId> = sim.node_ids().collect();
    for _ in 0..5 {
        all.iter().for_each(|node| sim.set_write_delay(*node, 100 * MS));
        let leader = sim.leader(GROUP).ok_or("no leader")?;
        let before = sim.acknowledged_commands(GROUP).len();
        sim.propose(leader, GROUP);
        sim.run_until(5 * SECOND, |sim| sim.acknowledged_commands(GROUP).len() > before)?;
        all.iter().for_each(|node| sim.crash(*node, CrashKind::PowerCut));
        all.iter().for_each(|node| sim.set_write_delay(*node, 2 * MS));
        for node in &all {
            sim.restart(*node)?;
        }
        await_leaders(&mut sim)?;
    }
    Ok(())
}

/// Two candidates can reach only the third voter, which loses power whenever it votes.
fn power_cut_after_vote(seed: u64, defects: Defects) -> Result<(), String> {
    let mut sim = cluster(seed, SimOptions { groups: 8, defects, ..SimOptions::default() })?;
    for _ in 0..4 {
        let center = sim.leader(GROUP).ok_or("no leader")?;
        let others: Vec<NodeId> = sim.node_ids().filter(|node| *node != center).collect();
        sim.network.separate(others[0], others[1]);
        sim.network.late = 0.5;
        sim.crash(center, CrashKind::PowerCut);
        sim.schedule_restart(center, MS);
        sim.crash_in_write = 0.7;
        sim.run_for(5 * SECOND)?;
        sim.crash_in_write = 0.0;
        sim.network.end_faults();
        for node in sim.node_ids() {
            sim.restart(node)?;
        }
        await_leaders(&mut sim)?;
    }
    Ok(())
}

/// A leader is paused and cut off, others take over, and it resumes.
fn pause_and_resume(seed: u64, defects: Defects) -> Result<(), String> {
    let mut sim = cluster(seed, SimOptions { defects, ..SimOptions::default() })?;
    let old = sim.leader(GROUP).ok_or("no leader")?;
    sim.isolate(old);
    sim.pause(old, 6 * SECOND);
    sim.run_until(5 * SECOND, |sim| sim.leader(GROUP).is_some_and(|leader| leader != old))?;
    let new = sim.leader(GROUP).ok_or("no leader")?;
    sim.propose(new, GROUP);
    sim.run_for(3 * SECOND)?;
    // The request reaches the node while it is paused.
    sim.read_barrier(old, GROUP);
    sim.run_for(5 * SECOND)
}

/// A former leader with entries of its own hears the new one, which gets no responses and so never replaces these entries.
fn commits_at_a_deposed_leader(seed: u64, defects: Defects) -> Result<(), String> {
    let mut sim = cluster(seed, SimOptions { defects, ..SimOptions::default() })?;
    let old = sim.leader(GROUP).ok_or("no leader")?;
    sim.isolate(old);
    sim.propose(old, GROUP);
    sim.run_until(5 * SECOND, |sim| sim.leader(GROUP).is_some_and(|leader| leader != old))?;
    let new = sim.leader(GROUP).ok_or("no leader")?;
    sim.network.heal();
    sim.network.cut(old, new);
    sim.run_for(SECOND / 2)?;
    sim.propose(new, GROUP);
    sim.run_for(SECOND / 2)
}

/// A leader serves reads while others have taken over.
fn read_at_a_deposed_leader(seed: u64, defects: Defects) -> Result<(), String> {
    let mut sim = cluster(seed, SimOptions { defects, ..SimOptions::default() })?;
    let old = sim.leader(GROUP).ok_or("no leader")?;
    sim.isolate(old);
    sim.run_until(5 * SECOND, |sim| sim.leader(GROUP).is_some_and(|leader| leader != old))?;
    let new = sim.leader(GROUP).ok_or("no leader")?;
    let before = sim.acknowledged_commands(GROUP).len();
    sim.propose(new, GROUP);
    sim.run_until(SECOND, |sim| sim.acknowledged_commands(GROUP).len() > before)?;
    sim.read_barrier(old, GROUP);
    sim.run_for(SECOND)
}

/// A replica is brought up to date by snapshots while old rows are deleted and the sender restarts.
fn snapshots_and_deletions(seed: u64, defects: Defects) -> Result<(), String> {
    let mut sim = cluster(seed, SimOptions { defects, ..short_log() })?;
    for _ in 0..4 {
        let leader = sim.leader(GROUP).ok_or("no leader")?;
        let away = sim.node_ids().find(|node| *node != leader).ok_or("no follower")?;
        sim.crash(away, CrashKind::Kill);
        for _ in 0..150 {
            let leader = sim.leader(GROUP).ok_or("no leader")?;
            sim.propose(leader, GROUP);
            sim.run_for(10 * MS)?;
        }
        sim.restart(away)?;
        for _ in 0..4 {
            let fetches = |sim: &Cluster| sim.status(away, GROUP).is_some_and(|s| s.fetching);
            sim.run_until(3 * SECOND, fetches)?;
            let leader = sim.leader(GROUP).ok_or("no leader")?;
            for _ in 0..5 {
                sim.propose(leader, GROUP);
                sim.run_for(MS)?;
            }
            sim.crash(leader, CrashKind::Kill);
            sim.restart(leader)?;
            await_leaders(&mut sim)?;
        }
        sim.run_for(5 * SECOND)?;
    }
    Ok(())
}

/// A replica fetches snapshots in parts of a few rows, while the sender changes the same rows.
fn changes_during_a_snapshot(seed: u64, defects: Defects) -> Result<(), String> {
    let mut sim = cluster(seed, SimOptions { snapshot_bytes: 64, defects, ..short_log() })?;
    let leader = sim.leader(GROUP).ok_or("no leader")?;
    let away = sim.node_ids().find(|node| *node != leader).ok_or("no follower")?;
    sim.crash(away, CrashKind::Kill);
    write(&mut sim, 100, 10 * MS)?;
    sim.restart(away)?;
    // Writes slowly, so that the fetch reaches the rows that change with every command.
    write(&mut sim, 100, 20 * MS)?;
    sim.run_for(5 * SECOND)
}

/// Proposes commands at the leader, one in each `interval`.
fn write(sim: &mut Cluster, count: usize, interval: u64) -> Result<(), String> {
    for _ in 0..count {
        sim.propose_at_leader(GROUP);
        sim.run_for(interval)?;
    }
    Ok(())
}

/// A hub on one node with a slow disk loses power again and again, while its state is being flushed.
fn power_cuts_of_a_slow_node(seed: u64, defects: Defects) -> Result<(), String> {
    let options = SimOptions { voters: 1, flush_bytes: 1 << 10, defects, ..SimOptions::default() };
    let mut sim = cluster(seed, options)?;
    let node = NodeId(1);
    for _ in 0..30 {
        sim.set_write_delay(node, 200 * MS);
        let commands = sim.rng.random_range(50..150);
        write(&mut sim, commands, 10 * MS)?;
        sim.crash(node, CrashKind::PowerCut);
        sim.set_write_delay(node, 2 * MS);
        sim.restart(node)?;
        await_leaders(&mut sim)?;
    }
    Ok(())
}

#[test]
fn ack_before_sync_is_noticed() {
    assert_noticed(Defect::AckBeforeSync, 10, power_cut_after_answer, "was acknowledged");
}

#[test]
fn follower_ack_before_sync_is_noticed() {
    assert_noticed(Defect::FollowerAckBeforeSync, 20, power_cut_after_answer, "was acknowledged");
}

#[test]
fn applying_twice_is_noticed() {
    // The stored applied index lags behind the state by one round, and the rounds of the replicas differ.
    assert_noticed(Defect::ApplyTwice, 5, random_faults, STATES_DIFFER);
}

#[test]
fn ignoring_the_term_of_an_answer_is_noticed() {
    assert_noticed(Defect::IgnoreTerm, 40, random_faults, "was acknowledged");
}

#[test]
fn dropping_entries_that_a_finished_write_commits_is_noticed() {
    assert_noticed(Defect::DropAfterPersist, 5, random_faults, STATES_DIFFER);
}

#[test]
fn assigning_a_sequence_number_again_is_noticed() {
    assert_noticed(Defect::ReuseSequence, 5, random_faults, STATES_DIFFER);
}

#[test]
fn vote_before_sync_is_noticed() {
    assert_noticed(Defect::VoteBeforeSync, 400, power_cut_after_vote, "both lead");
}

#[test]
fn forgotten_vote_is_noticed() {
    assert_noticed(Defect::ForgetVote, 400, power_cut_after_vote, "both lead");
}

#[test]
fn log_reset_before_the_state_is_flushed_is_noticed() {
    assert_noticed(Defect::LogBeforeState, 40, random_faults, "but the state is gone");
}

#[test]
fn log_cut_ahead_of_flushed_state_is_noticed() {
    assert_noticed(Defect::CompactAhead, 20, power_cuts_of_a_slow_node, "entries are lost");
}

#[test]
fn leading_before_everything_is_applied_is_noticed() {
    assert_noticed(Defect::LeadBeforeApplied, 20, random_faults, "was acknowledged");
}

#[test]
fn queue_that_survives_a_change_of_leader_is_noticed() {
    assert_noticed(Defect::QueueSurvives, 40, random_faults, "commands are never answered");
}

#[test]
fn read_without_a_quorum_is_noticed() {
    let reason = "was acknowledged";
    assert_noticed(Defect::ReadWithoutQuorum, 10, read_at_a_deposed_leader, reason);
}

#[test]
fn lease_read_after_a_pause_is_noticed() {
    assert_noticed(Defect::LeaseRead, 10, pause_and_resume, "was acknowledged");
}

#[test]
fn former_leader_that_continues_after_a_pause_is_noticed() {
    assert_noticed(Defect::LeadAfterPause, 10, pause_and_resume, "acts for group");
}

#[test]
fn proposal_of_a_former_leadership_is_noticed() {
    assert_noticed(Defect::AcceptOldTerm, 20, random_faults, "of a former leadership took effect");
}

#[test]
fn trusted_new_disk_is_noticed() {
    // The node bootstraps the group a second time, and votes for a leader that lacks acknowledged commands.
    assert_noticed(Defect::TrustNewDisk, 60, random_faults, "was acknowledged");
}

#[test]
fn snapshot_of_several_views_is_noticed() {
    assert_noticed(Defect::MixedSnapshot, 20, changes_during_a_snapshot, STATES_DIFFER);
}

#[test]
fn old_rows_in_a_snapshot_are_noticed() {
    assert_noticed(Defect::KeepOldRows, 20, snapshots_and_deletions, STATES_DIFFER);
}

#[test]
fn trusted_partial_state_is_noticed() {
    assert_noticed(Defect::TrustPartialState, 20, random_faults, STATES_DIFFER);
}

// The next three defects were chosen by a reviewer who had not seen the simulator.

#[test]
fn commitment_of_entries_that_differ_is_noticed() {
    assert_noticed(Defect::CommitUnmatched, 3, commits_at_a_deposed_leader, STATES_DIFFER);
}

#[test]
fn unknown_outcome_reported_as_a_refusal_is_noticed() {
    assert_noticed(Defect::GuessDropped, 40, random_faults, "took effect though it was refused");
}

#[test]
fn snapshot_that_is_offered_only_once_is_noticed() {
    assert_noticed(Defect::OfferOnce, 200, random_faults, "never agree");
}

#[test]
fn membership_change_that_is_not_durable_is_noticed() {
    assert_noticed(Defect::ForgetMembers, 20, random_faults, "serves nobody");
}

#[test]
fn announced_commit_of_entries_that_differ_is_noticed() {
    assert_noticed(Defect::AnnounceUnmatched, 3, commits_at_a_deposed_leader, STATES_DIFFER);
}

// `tests/storage/segments.rs` has all defects of segment files. These two show that the cluster has the files, too.

#[test]
fn applied_index_before_the_sync_of_segments_is_noticed() {
    assert_noticed(Defect::RecordsBeforeSegments, 20, power_cuts_of_a_slow_node, "segment file");
}

#[test]
fn segment_file_without_a_durable_name_is_noticed() {
    assert_noticed(Defect::ForgetSegmentNames, 20, power_cuts_of_a_slow_node, "segment file");
}

#[test]
fn trusted_old_disk_is_noticed() {
    assert_noticed(Defect::TrustOldDisk, 40, random_faults, "was acknowledged");
}
