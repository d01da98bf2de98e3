//! The rules of troubles and changes that take too long for the acceptance tests.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use ironhub_api::replies::changes::{ChangeKind, HubChange};
use ironhub_api::requests::hub::ChangeSearch;
use ironhub_domain::device::trouble::{Trouble, TroubleKind};
use ironhub_domain::ids::NodeId;
use ironhub_domain::time::UnixMs;
use ironhub_domain::version::ClusterVersion;

use crate::clock;
use crate::hub::test_hub::cluster::TestCluster;
use crate::hub::test_hub::*;
use crate::leader::Leader;
use crate::leader::devices::troubles::expire;
use crate::leader::tests::run_with_hub;
use crate::metrics::hub::GaugeSet;

#[test]
fn a_trouble_ends_after_its_lifetime() {
    run_with_hub(async |hub| {
        let leader = Leader::new(hub.state.clone());
        let context = hub.state.context(&device().device);
        for kind in TroubleKind::ALL {
            let trouble = Trouble {
                kind,
                cause: "wrong_key".into(),
                since: UnixMs(5),
                last: UnixMs(5),
                address: None,
            };
            leader
                .devices()
                .store_troubles(context.id(), vec![(device().clone(), trouble)])
                .await
                .unwrap();
            for (age, count) in [(kind.lifetime_ms(), 1), (kind.lifetime_ms() + 1, 0)] {
                expire(&context, kind, UnixMs(5 + age)).await.unwrap();
                let (counts, _) = leader.devices().count_troubles(context.id()).await.unwrap();
                assert_eq!(counts.values().sum::<u64>(), count, "{kind:?}");
            }
        }
    });
}

#[test]
fn changes_of_devices_displace_only_each_other() {
    run_with_hub(async |hub| {
        hub.system().adopt_version(ClusterVersion::V0_2);
        let leader = Leader::new(hub.state.clone()).as_system_leader().unwrap();
        for time in 1..=9 {
            let kind = if [1, 8].contains(&time) { ChangeKind::Hub } else { ChangeKind::Device };
            leader
                .record_change(HubChange {
                    time: UnixMs(time),
                    kind,
                    summary: "x".repeat(1000),
                    ..HubChange::default()
                })
                .await;
        }
        leader.system_records().delete_changes_above(4000).await.unwrap();
        let mut times = Vec::new();
        let mut next = Some(String::new());
        while let Some(after) = next {
            let page = leader
                .system_records()
                .list_changes(ChangeSearch { after, max: 2, ..ChangeSearch::default() })
                .await
                .unwrap();
            times.extend(page.changes.iter().map(|change| change.time.0));
            next = page.continuation;
        }
        assert_eq!(times, [9, 8, 7, 6, 1]);
    });
}

#[test]
fn each_id_is_in_the_list_of_changes_when_its_request_is_answered() {
    run(|| async {
        let disks = Disks::new();
        let hub = TestHub::start(&disks, Default::default()).await;
        hub.system().adopt_version(ClusterVersion::V0_3);
        let router = hub.frontend_router();
        let pattern = HubChange { summary: "Deleted {}".into(), ..HubChange::default() };
        let mut ids = Vec::from_iter((0..450).map(|number| format!("d{number}")));
        router.record_change(&pattern, &ids[..1], true).await;
        router.record_change(&pattern, &ids[1..200], true).await;
        let writes = ids[200..].chunks(1).map(|id| router.record_change(&pattern, id, true));
        join_all(writes).await;

        let hub = hub.restart_from(&disks).await;
        let search = ChangeSearch { max: 1000, ..ChangeSearch::default() };
        let changes = hub.leader.system_records().list_changes(search).await.unwrap().changes;
        let mut listed = Vec::from_iter(changes.iter().flat_map(|change| change.ids.split(',')));
        listed.sort_unstable();
        ids.sort();
        assert_eq!(listed, ids);
        assert!(changes.len() < 50, "requests share entries");
    });
}

#[test]
fn a_trouble_is_reported_again_when_its_partition_has_a_leader() {
    run(|| async {
        let disks = Disks::new();
        let hub = TestHub::with_devices(&disks, ["d"]).await;
        hub.system().adopt_version(ClusterVersion::V0_3);
        let gauges = GaugeSet::new();
        hub.leader.devices().update_gauges(&gauges).await;
        assert!(gauges.text().contains("ironhub_devices_refused 0"));
        let partition = hub.state.partition_of(&device().device);
        hub.stop();

        let hub = TestHub::start_without(Some(partition), &disks, Default::default()).await;
        hub.system().adopt_version(ClusterVersion::V0_3);
        let (kind, now) = (TroubleKind::Refused, clock::now());
        let trouble =
            Trouble { kind, cause: "wrong_key".into(), since: now, last: now, address: None };
        let mut unsent =
            hub.leader.send_troubles(BTreeMap::from([(device().clone(), trouble)])).await;
        hub.leader.devices().update_gauges(&gauges).await;
        assert_eq!(gauges.text(), "", "no outdated value remains");

        let hub = hub.restart_from(&disks).await;
        hub.system().adopt_version(ClusterVersion::V0_3);
        while !unsent.is_empty() {
            unsent = hub.leader.send_troubles(unsent).await;
        }
        hub.leader.devices().update_gauges(&gauges).await;
        assert!(gauges.text().contains("ironhub_devices_refused 1"));
    });
}

#[test]
fn the_summary_of_troubles_names_a_silent_node() {
    run(|| async {
        let cluster = TestCluster::start().await;
        let hub = cluster.node(1);
        hub.system().adopt_version(ClusterVersion::V0_3);
        cluster.change(|faults| faults.without_links.extend([3]));
        cluster.break_links();
        cluster::until(|| hub.state.links.to(NodeId(3)).is_none()).await;
        let summary = hub.leader.devices().summarize_troubles(10).await.unwrap();
        assert!(summary.missing_nodes.iter().any(|missing| missing.node == NodeId(3)));
    });
}
