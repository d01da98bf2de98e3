//! Owners that exist once in a hub, and facts that every node must know.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use ironhub_api::requests::hub::DeletePolicy;
use ironhub_api::requests::receivers::{AdmitReceiver, Claim, HoldReceiver, ReceiverKey};
use ironhub_api::requests::registry::{CountRegistry, GetDevice};
use ironhub_api::requests::twins::SendC2d;
use ironhub_domain::HubError;
use ironhub_domain::ids::PartitionId;

use super::{check, expect_end};
use crate::defects::Defect;
use crate::hub::test_hub::cluster::until;
use crate::hub::test_hub::{device, message};
use crate::leader::dispatch::scopes;

#[test]
fn a_receiver_that_registers_late_does_not_evict_a_newer_one() {
    check(&[(Defect::NewerReceiverEvicted, "newer receiver has lost")], async |cluster| {
        let key = || ReceiverKey::new(0, "$Default", PartitionId::Device(0));
        let claim = || Claim { name: None, epoch: Some(1) };
        let router = &cluster.node(3).leader;
        let admit = async || {
            router.call(AdmitReceiver { key: key(), claim: claim() }).await.unwrap().unwrap()
        };
        let hold = |admission| router.call(HoldReceiver { key: key(), claim: claim(), admission });
        let older = admit().await;
        cluster.move_leader(PartitionId::Device(0), 3).await;
        let newer = admit().await;
        tokio::select! {
            biased;
            evicted = hold(newer) => panic!("the newer receiver has lost: {evicted:?}"),
            evicted = hold(older) => assert!(evicted.is_ok()),
        }
    });
}

#[test]
fn a_node_that_is_cut_off_does_not_use_a_deleted_policy() {
    check(&[(Defect::FactsNotSpread, "policy is in use")], async |cluster| {
        let cut_off = &cluster.node(3).leader;
        until(|| cut_off.has_facts()).await;
        cluster.change(|faults| {
            faults.without_raft.insert(3);
            faults.without_links.insert(3);
        });
        cluster
            .node(2)
            .leader
            .call(DeletePolicy { name: "device".into(), if_match: None })
            .await
            .unwrap();
        assert!(cluster.node(2).leader.policies().get("device").is_none(), "the policy is in use");
        assert!(!cut_off.has_facts(), "the policy is in use on the node that is cut off");
    });
}

#[test]
fn a_leader_without_a_quorum_answers_no_read() {
    check(&[(Defect::ReadBarrierSkipped, "former leader has answered")], async |cluster| {
        // No node has a quorum, so the answer cannot come from a successor.
        cluster.change(|faults| faults.without_raft.extend([2, 3]));
        let read = cluster.node(2).leader.call(GetDevice { device: device().device.clone() });
        assert!(read.await.is_err(), "the former leader has answered");
    });
}

#[test]
fn a_leader_without_a_quorum_passes_a_read_to_its_successor() {
    check(&[(Defect::ReadBarrierSkipped, "former leader has answered")], async |cluster| {
        let former = cluster.node(2);
        cluster.change(|faults| faults.without_raft.extend([2]));
        former.leader.call(GetDevice { device: device().device.clone() }).await.unwrap();
        // Not `is_led`: the engine refuses the read before it publishes the end of its term.
        let leader = former.state.links.leaders.get(cluster.partition());
        assert!(
            leader.is_none_or(|leader| leader.link.is_some()),
            "the former leader has answered"
        );
    });
}

#[test]
fn a_count_on_a_node_that_lags_includes_every_acknowledged_device() {
    check(&[], async |cluster| {
        cluster.change(|faults| faults.without_raft.extend([1]));
        cluster.node(2).create("new").await;
        let heal = async {
            tokio::time::sleep(Duration::from_millis(100)).await;
            cluster.change(|faults| faults.without_raft.clear());
        };
        let count = crate::leader::Answer::answer(&cluster.node(1).leader, CountRegistry {});
        assert_eq!(tokio::join!(count, heal).0.unwrap().devices, 2, "a device is missing");
    });
}

#[test]
fn a_former_leader_of_the_system_partition_changes_nothing() {
    check(&[(Defect::FormerLeaderCalls, "was accepted")], async |cluster| {
        let task = cluster.node(1).leader.as_system_leader().unwrap();
        let send = || task.call(SendC2d { identity: device().clone(), message: message("1") });
        send().await.unwrap();
        cluster.move_leader(PartitionId::System, 3).await;
        cluster.node(3).leader.as_system_leader().unwrap().spread_facts().await.unwrap();
        let refusal = send().await.expect_err("the request was accepted");
        assert!(matches!(refusal, HubError::NoLeader { .. }), "{refusal}");
    });
}

#[test]
fn the_tasks_of_a_leader_end_with_its_term() {
    check(&[(Defect::TaskOutlivesTerm, "still runs")], async |cluster| {
        let is_running = Rc::new(Cell::new(false));
        let state = cluster.node(2).state.clone();
        let flag = is_running.clone();
        actix_rt::spawn(async move {
            let task = || async {
                flag.set(true);
                let _end = scopeguard::guard((), |()| flag.set(false));
                std::future::pending::<()>().await;
            };
            scopes::follow(&state, PartitionId::Device(0), task).await;
        });
        until(|| is_running.get()).await;
        cluster.move_leader(PartitionId::Device(0), 3).await;
        expect_end("the task still runs", until(|| !is_running.get())).await;
    });
}
