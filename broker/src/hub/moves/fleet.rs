//! Devices on all nodes use everything at once, while leaders move and links break at random.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use ironhub_api::requests::steps::GetAppliedIndex;
use ironhub_api::requests::twins::SendC2d;
use ironhub_domain::HubError;
use ironhub_domain::c2d::Settlement;
use ironhub_domain::event::D2cMessage;
use ironhub_domain::ids::{DeviceId, GroupId, IdentityId, PartitionId};

use super::check;
use crate::hub::test_hub::cluster::TestCluster;
use crate::hub::test_hub::{Client, bodies, message};

const DEVICES: u64 = 12;
const FAULTS: u32 = 60;
/// Batches of a device that are sent without waiting.
const WINDOW: u32 = 4;

#[test]
fn nothing_is_lost_reordered_or_applied_twice() {
    check(&[], async |cluster| {
        let mut devices = Vec::new();
        for number in 0..DEVICES {
            let name = format!("device{number}");
            cluster.node(1).create(&name).await;
            let identity = IdentityId::device(DeviceId::new(&name).unwrap());
            devices.push((cluster.node(number % 3 + 1).connect(&identity).await, identity));
        }
        let is_over = Cell::new(false);
        let faults = async {
            for _ in 0..FAULTS {
                match rand::random_range(0..8) {
                    0 => cluster.break_links(),
                    _ => {
                        let partition = GroupId(rand::random_range(0..=2)).partition();
                        cluster.move_leader(partition, rand::random_range(1..=3)).await
                    }
                }
                tokio::time::sleep(Duration::from_millis(rand::random_range(0..150))).await;
            }
            is_over.set(true);
        };
        let work =
            devices.iter().map(|(client, identity)| work(cluster, client, identity, &is_over));
        let (counts, ()) = tokio::join!(join_all(work), faults);
        for partition in PartitionId::devices(2) {
            let leader = &cluster.node(1).leader;
            let (_, index) = leader.call(GetAppliedIndex { partition }).await.unwrap();
            leader.wait_until_applied(partition, index, Duration::from_secs(60)).await.unwrap();
        }
        let events = cluster.node(1).events(0).await;
        for ((client, identity), count) in devices.iter().zip(counts) {
            assert_eq!(client.sink.close_reason(), None, "{identity}");
            let mut next = 0;
            for event in events.iter().filter(|event| event.origin.device == identity.device) {
                let number: u32 =
                    std::str::from_utf8(&event.message.body).unwrap().parse().unwrap();
                assert!(number <= next, "{identity}: {number} is stored before {next}");
                next = next.max(number + 1);
            }
            assert_eq!(next, count, "{identity}");
        }
    });
}

/// Returns the number of acknowledged telemetry messages.
async fn work(
    cluster: &TestCluster,
    client: &Client,
    identity: &IdentityId,
    is_over: &Cell<bool>,
) -> u32 {
    let mut sent = 0;
    let mut version = 1;
    client.want_c2d(0);
    while !is_over.get() {
        let send = |number: u32| {
            let message = D2cMessage { body: number.to_string().into(), ..D2cMessage::default() };
            client.session.send_d2c(vec![message]).unwrap()
        };
        let stored: Vec<_> = (sent..sent + WINDOW).map(send).collect();
        sent += WINDOW;
        let patched =
            client.session.patch_reported(Bytes::from_static(br#"{"a":1}"#), None).unwrap();
        let body = sent.to_string();
        let request = SendC2d { identity: identity.clone(), message: message(&body) };
        match cluster.node(rand::random_range(1..=3)).leader.call(request).await {
            Ok(_) => receive(client, &body).await,
            Err(HubError::OutcomeUnknown | HubError::NoLeader { .. }) => {}
            Err(error) => panic!("{identity}: {error}"),
        }
        version += 1;
        assert_eq!(patched.await.unwrap(), Ok(version), "{identity}");
        for stored in stored {
            assert_eq!(stored.await.unwrap(), Ok(()), "{identity}");
        }
    }
    sent
}

/// Completes messages up to this one. Earlier ones are those whose sender does not know the outcome.
async fn receive(client: &Client, body: &str) {
    loop {
        client.session.add_c2d_credit(1);
        let deliveries = client.c2d(1).await;
        assert_eq!(deliveries.len(), 1, "more messages than credit");
        let settled = client.session.settle_c2d(deliveries[0].lock, Settlement::Complete).unwrap();
        assert_eq!(settled.await.unwrap(), Ok(()));
        if bodies(&deliveries) == [body] {
            return;
        }
    }
}
