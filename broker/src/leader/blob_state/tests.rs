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
