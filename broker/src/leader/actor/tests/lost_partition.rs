//! The hub works without a partition that has no leader.

use ironhub_api::session::SessionStart;
use ironhub_domain::HubError;
use ironhub_domain::hub_settings::HubSettings;
use ironhub_domain::ids::{DeviceId, PartitionId};
use ironhub_domain::partition::KeyHash;
use ironhub_domain::registry::{DeviceRequest, PutMode};

use crate::hub::test_hub::{Disks, TestHub, run};
use crate::leader::tests::device_named;

const LOST: PartitionId = PartitionId::Device(1);

fn is_refused<T>(result: Result<T, HubError>) -> bool {
    match result {
        Ok(_) => false,
        Err(HubError::NoLeader { partition }) if partition == LOST => true,
        Err(error) => panic!("{error}"),
    }
}

#[test]
fn only_devices_of_a_partition_without_leader_are_refused() {
    run(|| async {
        let disks = Disks::new();
        let names = ["d0", "d1", "d2", "d3", "d4", "d5"];
        TestHub::with_devices(&disks, names).await.stop();

        let hub = TestHub::start_without(Some(LOST), &disks, HubSettings::default()).await;
        let mut refused = 0;
        for name in names {
            let is_lost = KeyHash::of(name.as_bytes()).partition(2) == LOST;
            refused += u32::from(is_lost);
            let identity = device_named(name);
            let client = hub.try_connect(&identity, SessionStart::None).await;
            assert_eq!(is_refused(client), is_lost, "{name}");
            let view = hub.leader.registry().identity(&identity.device).await;
            assert_eq!(is_refused(view), is_lost, "{name}");
            let query = format!("SELECT * FROM devices WHERE deviceId = '{name}'");
            let page = hub.leader.queries().page("service", &query, 10, None).await;
            assert_eq!(is_refused(page), is_lost, "{name}");
        }
        assert!((1..6).contains(&refused));

        // A result without these devices would be wrong.
        let all = hub.leader.queries().page("service", "SELECT * FROM devices", 10, None).await;
        assert!(is_refused(all));
        assert!(is_refused(hub.leader.registry().list_identities(10, None).await));
        assert!(is_refused(hub.leader.queries().counts().await));
        let new = DeviceRequest::new(DeviceId::new("new1").unwrap());
        let is_lost = KeyHash::of("new1").partition(2) == LOST;
        assert_eq!(is_refused(hub.leader.registry().put(PutMode::Create, new).await), is_lost);
    });
}
