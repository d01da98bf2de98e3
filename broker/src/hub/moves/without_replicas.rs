//! Node 1 leads the system partition and has no other replica. Its answers must still include every partition.

use ironhub_api::requests::device::{Authenticate, ReceiveC2d, SettleC2d};
use ironhub_api::requests::notices::{ReleaseNotices, TakeNotices};
use ironhub_api::requests::registry::{CountRegistry, DeleteDevice, ListDevices};
use ironhub_api::requests::twins::UpdateTwin;
use ironhub_api::views::QueryRow;
use ironhub_domain::auth::{IdSpace, RegisteredIds};
use ironhub_domain::c2d::Settlement;
use ironhub_domain::ids::{DeviceId, IdentityId};
use ironhub_domain::notice::{Notice, NoticeKind};
use ironhub_domain::registry::{AuthenticationRequest, IfMatch};
use ironhub_domain::twin::TwinUpdate;
use serde_json::{Value, json};

use super::check;
use crate::defects::Defect;
use crate::hub::test_hub::{KEY, OTHER_KEY, TestHub, device, key_token, keys};

/// Creates the devices `n0` to `n5`, which are in both partitions.
async fn create_devices(hub: &TestHub) -> Vec<IdentityId> {
    let mut devices = Vec::new();
    for name in (0..6).map(|number| format!("n{number}")) {
        hub.create(&name).await;
        devices.push(DeviceId::new(&name).unwrap().into());
    }
    devices
}

#[test]
fn counts_lists_and_similar_ids_include_every_partition() {
    check(&[(Defect::AbsentPartitionOmitted, "devices are missing")], async |cluster| {
        cluster.delete_replicas(1).await;
        let leader = &cluster.node(1).leader;
        create_devices(cluster.node(1)).await;
        assert_eq!(leader.call(CountRegistry {}).await.unwrap().devices, 7, "devices are missing");
        assert_eq!(leader.call(ListDevices { top: 10, after: None }).await.unwrap().len(), 7);
        for number in 0..7 {
            let search = |ids: &dyn RegisteredIds| {
                ids.has_other(IdSpace::Devices, &format!("N{number}"), "")
            };
            assert_eq!(leader.logins().check_with_ids(search).await, Ok(number < 6));
        }
    });
}

#[test]
fn the_groups_of_all_leaders_are_merged() {
    check(&[], async |cluster| {
        cluster.delete_replicas(1).await;
        let hub = cluster.node(1);
        for (number, identity) in create_devices(hub).await.into_iter().enumerate() {
            let patch = json!({"tags": {"number": number, "odd": number % 2}}).to_string();
            let update = TwinUpdate::parse_patch(patch.as_bytes()).unwrap();
            hub.leader.call(UpdateTwin { identity, update, if_match: IfMatch::Any }).await.unwrap();
        }
        let text = "SELECT tags.odd, COUNT() AS n, SUM(tags.number) AS total, MIN(tags.number) AS low, MAX(tags.number) AS high \
            FROM devices GROUP BY tags.odd";
        let page = hub.leader.queries().page("service", text, 10, None).await.unwrap();
        let rows = page.rows.into_iter().map(|row| match row {
            QueryRow::Columns(columns) => Value::from(columns),
            other => panic!("{other:?}"),
        });
        let even = json!({"odd": 0, "n": 3, "total": 6, "low": 0, "high": 4});
        let odd = json!({"odd": 1, "n": 3, "total": 9, "low": 1, "high": 5});
        assert_eq!(Vec::from_iter(rows), [json!({"n": 1}), even, odd]);
    });
}

#[test]
fn a_revoked_key_is_not_valid() {
    check(&[(Defect::CredentialCheckedLocally, "revoked key is valid")], async |cluster| {
        cluster.delete_replicas(1).await;
        let hub = cluster.node(1);
        let login = hub.leader.call(Authenticate {
            identity: device().clone(),
            credentials: key_token(device(), KEY),
        });
        let credential = login.await.unwrap().credential;
        assert_eq!(hub.frontend_router().check_credential(device(), credential).await, Ok(true));
        hub.update_device(|request| {
            request.authentication = AuthenticationRequest::Sas(keys(OTHER_KEY))
        })
        .await;
        assert_eq!(
            hub.frontend_router().check_credential(device(), credential).await,
            Ok(false),
            "the revoked key is valid"
        );
    });
}

#[test]
fn feedback_comes_from_every_partition_and_ends_with_its_device() {
    check(&[], async |cluster| {
        cluster.delete_replicas(1).await;
        let hub = cluster.node(1);
        let mut devices = create_devices(hub).await;
        for identity in devices.iter().cloned() {
            hub.send_c2d(&identity, "a").await;
            let lock = hub
                .leader
                .call(ReceiveC2d { identity: identity.clone() })
                .await
                .unwrap()
                .unwrap()
                .lock;
            hub.leader
                .call(SettleC2d { identity, lock, settlement: Settlement::Complete })
                .await
                .unwrap();
        }
        let kind = NoticeKind::Feedback;
        while let Some(last) = devices.last().cloned() {
            let batch = hub.leader.call(TakeNotices { kind }).await.unwrap().unwrap();
            assert_eq!(batch.notices.len(), devices.len());
            assert!(batch.notices.iter().all(|notice| matches!(notice, Notice::Feedback { identity, .. } if devices.contains(identity))));
            hub.leader.call(ReleaseNotices { kind, lock: batch.lock }).await.unwrap();
            hub.leader.call(DeleteDevice { device: last.device, if_match: None }).await.unwrap();
            devices.pop();
        }
        assert_eq!(hub.leader.call(TakeNotices { kind }).await, Ok(None));
    });
}
