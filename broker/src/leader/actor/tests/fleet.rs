//! The rules of troubles and changes that take too long for the acceptance tests.

use ironhub_api::replies::changes::{ChangeKind, HubChange};
use ironhub_api::requests::hub::ChangeSearch;
use ironhub_domain::device::trouble::{Trouble, TroubleKind};
use ironhub_domain::time::UnixMs;
use ironhub_domain::version::ClusterVersion;

use crate::hub::test_hub::*;
use crate::leader::Leader;
use crate::leader::devices::troubles::expire;
use crate::leader::tests::run_with_hub;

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
