//! Counts registrations while a partition has no leader.

use super::*;
use crate::hub::test_hub::cluster::{TestCluster, until};
use crate::hub::test_hub::{TestHub, run};

#[test]
fn a_partition_that_cannot_be_counted_is_not_empty() {
    run(|| async {
        let hub = TestHub::without_leader_of("d").await;
        hub.system().adopt_version(ClusterVersion::V0_3);
        let result = hub.leader.provisioner().has_registrations("", 1).await;
        assert!(matches!(result, Err(HubError::NoLeader { .. })), "{result:?}");
    });
}

#[test]
fn the_last_replica_of_a_partition_counts_its_registrations() {
    run(|| async {
        let cluster = TestCluster::start().await;
        let (kind, id) = (DocumentKind::Registration, RegistrationId::new("d").unwrap());
        let provisioner = cluster.node(2).leader.provisioner();
        provisioner.store(kind, &id, &String::new(), "", "e", None).await.unwrap();
        let hub = cluster.node(1);
        hub.system().adopt_version(ClusterVersion::V0_3);
        cluster.move_leader(cluster.partition(), 3).await;
        cluster.delete_replicas(1).await;
        cluster.delete_replicas(2).await;
        until(|| hub.state.links.leaders.get(cluster.partition()).is_none()).await;
        assert_eq!(hub.leader.provisioner().has_registrations("", 1).await, Ok(true));
    });
}
