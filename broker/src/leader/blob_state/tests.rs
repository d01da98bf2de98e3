//! Tests of the lease clock with a hub in memory.

use super::*;
use crate::leader::tests::run_with_hub;

#[test]
fn a_node_with_an_empty_disk_is_not_ahead_of_the_lease_clock_of_its_hub() {
    run_with_hub(async |hub| {
        let clock = Arc::new(LeaseClock::default());
        let blobs = PartitionBlobs::new(hub.leader.clone(), clock.clone()).unwrap();
        // The other nodes have run for an hour, and were stopped for the rest of the time.
        let theirs = UnixMs(LEASE_CLOCK_START.0 + 3_600_000);
        assert!(clock.now() < Some(theirs), "its report would end the leases of the others");
        clock.advance(Some(theirs));
        assert!(blobs.lease_clock() >= theirs);
    });
}

#[test]
fn a_lease_waits_until_the_system_leader_has_told_the_time() {
    run_with_hub(async |hub| {
        let clock = Arc::new(LeaseClock::default());
        let blobs = PartitionBlobs::new(hub.leader.clone(), clock.clone()).unwrap();
        clock.follow(None);
        assert!(matches!(blobs.wait_for_lease_clock().await, Err(BlobError::Unavailable(_))));
        let mut waiting = blobs.wait_for_lease_clock();
        assert!((&mut waiting).now_or_never().is_none());
        let theirs = UnixMs(LEASE_CLOCK_START.0 + 3_600_000);
        clock.follow(Some(theirs));
        assert!(waiting.await.is_ok() && blobs.lease_clock() >= theirs);
    });
}

#[test]
fn the_system_leader_waits_a_while_for_the_time_of_each_running_node() {
    let (start, own, later) = (Instant::now(), Some(UnixMs(1000)), Some(UnixMs(900_000)));
    for (other, waited, expected) in [(later, Duration::ZERO, later), (None, REPORTS_WAIT, own)] {
        let clock = LeaseClock::default();
        clock.merge(&[own, None], start);
        assert_eq!(clock.known(), None);
        clock.merge(&[own, other], start + waited);
        assert!(clock.known() >= expected);
    }
}
