//! Tests the commands for containers and blobs.

mod files;

use std::collections::BTreeMap;

use bytes::Bytes;

use super::lease::{Action, LeaseError, State, state};
use super::memory::MemoryBlobs;
use super::record::{SMALL_BLOBS_BYTES_MAX, SMALL_BLOBS_MAX};
use super::*;
use crate::time::UnixMs;

const NOW: UnixMs = UnixMs(1_767_323_045_678);

/// A partition with the container `c`. Both clocks start at [`NOW`].
struct Rig {
    records: MemoryBlobs,
    container: ContainerId,
    stamp: Stamp,
}

impl Rig {
    fn new() -> Self {
        let container = ContainerId { name: "c".into(), number: 1 };
        let stamp = Stamp { now: NOW, lease_clock: NOW };
        let mut rig = Self { records: MemoryBlobs::default(), container, stamp };
        rig.act(create("e0")).unwrap();
        rig
    }

    fn act(&mut self, action: BlobAction) -> Result<BlobOutcome, BlobRefusal> {
        let command = BlobCommand { container: self.container.clone(), stamp: self.stamp, action };
        apply(command, &mut self.records).unwrap()
    }

    fn change(&mut self, change: BlobChange) -> Result<Blob, BlobRefusal> {
        match self.act(BlobAction::Blob { name: "a".into(), change })? {
            BlobOutcome::Blob(blob) => Ok(*blob),
            other => panic!("{other:?}"),
        }
    }

    fn write(
        &mut self,
        etag: &str,
        content: &str,
        conditions: Conditions,
    ) -> Result<Blob, BlobRefusal> {
        self.change(write(etag, content, conditions))
    }

    fn lease(&mut self, action: Action) -> Result<State, BlobRefusal> {
        let blob = self.change(BlobChange::Lease { action, conditions: Conditions::default() })?;
        Ok(state(blob.lease.as_ref(), self.stamp.lease_clock))
    }

    fn content(&self) -> Option<&[u8]> {
        self.records
            .blobs
            .get(&(self.container.clone(), "a".into()))
            .map(|(_, content)| &content.inline[..])
    }

    fn pass(&mut self, seconds: u64) {
        self.stamp.now.0 += seconds * 1000;
        self.stamp.lease_clock.0 += seconds * 1000;
    }
}

fn create(etag: &str) -> BlobAction {
    BlobAction::Create { etag: etag.into(), metadata: BTreeMap::new() }
}

fn write(etag: &str, content: &str, conditions: Conditions) -> BlobChange {
    BlobChange::Write(Box::new(NewContent {
        etag: etag.into(),
        headers: BTreeMap::new(),
        md5: None,
        content: ContentSource::Inline(Bytes::copy_from_slice(content.as_bytes())),
        conditions,
    }))
}

fn acquire(id: &str) -> Action {
    Action::Acquire(id.into(), Some(15))
}

fn with_lease(id: &str) -> Conditions {
    Conditions { claim: Some(Claim(Some(id.into()))), ..Conditions::default() }
}

#[test]
fn only_one_of_two_writers_with_the_same_etag_succeeds() {
    let mut rig = Rig::new();
    let first = rig.write("e1", "one", Conditions::default()).unwrap();
    rig.pass(1);
    let second = rig.write("e2", "two", Conditions::if_match("e1".into())).unwrap();
    assert_eq!((second.created, second.modified), (first.created, rig.stamp.now));
    let late = rig.write("e3", "three", Conditions::if_match("e1".into()));
    assert_eq!(late, Err(BlobRefusal::ConditionNotMet));
    assert_eq!(rig.content(), Some(&b"two"[..]));
    let new_only = Conditions::of_token(true);
    assert_eq!(rig.write("e3", "three", new_only.clone()), Err(BlobRefusal::AlreadyExists));
    rig.act(BlobAction::Blob {
        name: "a".into(),
        change: BlobChange::Delete(Conditions::default()),
    })
    .unwrap();
    assert_eq!(rig.content(), None);
    rig.write("e3", "three", new_only).unwrap();
}

#[test]
fn metadata_changes_the_etag_and_keeps_the_content() {
    let mut rig = Rig::new();
    let describe = |etag: &str, conditions| BlobChange::Describe {
        headers: HeaderChange::Metadata([("x-ms-meta-ownerid".into(), "me".into())].into()),
        etag: etag.into(),
        conditions,
    };
    let missing = rig.change(describe("e1", Conditions::default()));
    assert_eq!(missing, Err(BlobRefusal::NotFound));
    rig.write("e1", "one", Conditions::default()).unwrap();
    let changed = rig.change(describe("e2", Conditions::if_match("e1".into()))).unwrap();
    assert_eq!((changed.etag.as_str(), changed.content_tag.as_str()), ("e2", "e1"));
    assert_eq!(changed.headers["x-ms-meta-ownerid"], "me");
    assert_eq!(rig.content(), Some(&b"one"[..]));
    let late = rig.change(describe("e3", Conditions::if_match("e1".into())));
    assert_eq!(late, Err(BlobRefusal::ConditionNotMet));
}

#[test]
fn lease_expires_by_the_lease_clock_and_not_the_wall_clock() {
    let mut rig = Rig::new();
    rig.write("e1", "", Conditions::default()).unwrap();
    assert_eq!(rig.lease(acquire("x")), Ok(State::Leased));
    // The wall clock jumps two days ahead, and then four days back.
    for jump in [2 * 86_400_000, -4 * 86_400_000] {
        rig.stamp.now = UnixMs(rig.stamp.now.0.saturating_add_signed(jump));
        assert_eq!(rig.lease(acquire("y")), Err(LeaseError::Present.into()));
        let refused =
            rig.write("e2", "", Conditions { claim: Some(Claim(None)), ..Default::default() });
        assert_eq!(refused, Err(LeaseError::IdMissing.into()));
        rig.write("e2", "", with_lease("x")).unwrap();
    }
    rig.pass(15);
    assert_eq!(rig.lease(acquire("y")), Ok(State::Leased));
    assert_eq!(rig.lease(Action::Renew("x".into())), Err(LeaseError::Mismatch.into()));
}

#[test]
fn the_lease_clock_never_runs_backward() {
    let mut rig = Rig::new();
    rig.write("e1", "", Conditions::default()).unwrap();
    rig.pass(100);
    rig.lease(acquire("x")).unwrap();
    assert_eq!(rig.records.clock, rig.stamp.lease_clock);
    // A new leader that starts with an earlier time continues with the stored one.
    rig.stamp.lease_clock = NOW;
    let blob = rig.change(BlobChange::Lease {
        action: Action::Renew("x".into()),
        conditions: Conditions::default(),
    });
    assert_eq!(blob.unwrap().lease.unwrap().until, NOW.0 + 115_000);
}

#[test]
fn a_blob_of_a_deleted_container_is_never_changed() {
    let mut rig = Rig::new();
    rig.write("e1", "one", Conditions::default()).unwrap();
    assert_eq!(rig.act(create("e1")), Err(BlobRefusal::ContainerExists));
    assert_eq!(rig.act(BlobAction::Clear), Err(BlobRefusal::ContainerExists));
    let stale = BlobAction::Delete(Conditions::if_match("e9".into()));
    assert_eq!(rig.act(stale), Err(BlobRefusal::ConditionNotMet));
    rig.act(BlobAction::Delete(Conditions::default())).unwrap();
    assert_eq!(rig.write("e2", "", Conditions::default()), Err(BlobRefusal::ContainerNotFound));
    // The container is created again. Requests for the old one still fail.
    let old = std::mem::replace(&mut rig.container, ContainerId { name: "c".into(), number: 2 });
    rig.act(create("e3")).unwrap();
    rig.write("e4", "new", Conditions::default()).unwrap();
    let new = std::mem::replace(&mut rig.container, old);
    assert_eq!(rig.write("e5", "", Conditions::default()), Err(BlobRefusal::ContainerNotFound));
    assert_eq!(rig.act(BlobAction::Clear), Ok(BlobOutcome::Deleted));
    assert_eq!(rig.content(), None);
    rig.container = new;
    assert_eq!(rig.content(), Some(&b"new"[..]));
    assert!(rig.records.deleted.is_empty());
}

#[test]
fn a_container_has_limited_room_and_its_blobs_can_always_shrink() {
    let mut rig = Rig::new();
    rig.write("e1", "twelve bytes", Conditions::default()).unwrap();
    let id = rig.container.clone();
    let used = rig.records.usage[&rig.container];
    for usage in [
        Usage { blobs: SMALL_BLOBS_MAX, bytes: used.bytes },
        Usage { blobs: 1, bytes: SMALL_BLOBS_BYTES_MAX },
    ] {
        rig.records.usage.insert(id.clone(), usage);
        let other =
            BlobAction::Blob { name: "b".into(), change: write("e2", "x", Default::default()) };
        assert_eq!(rig.act(other), Err(BlobRefusal::NoRoom));
        rig.write("e2", "shorter", Conditions::default()).unwrap();
        rig.write("e2", "twelve bytes", Conditions::default()).unwrap();
        assert_eq!(rig.records.usage[&id], usage);
    }
    rig.records.usage.insert(id.clone(), used);
    let change = BlobChange::Delete(Conditions::default());
    rig.act(BlobAction::Blob { name: "a".into(), change }).unwrap();
    assert_eq!(rig.records.usage[&id], Usage::default());
}

#[test]
fn the_deletion_of_a_container_checks_its_lease() {
    let mut rig = Rig::new();
    let lease = BlobChange::Lease { action: acquire("l"), conditions: Conditions::default() };
    for change in [write("e1", "", Conditions::default()), lease] {
        rig.act(BlobAction::Blob { name: lease::CONTAINER_BLOB.into(), change }).unwrap();
    }
    let without_id = Conditions { claim: Some(Claim(None)), ..Conditions::default() };
    assert!(matches!(rig.act(BlobAction::Delete(without_id)), Err(BlobRefusal::Lease(_))));
    assert_eq!(rig.act(BlobAction::Delete(with_lease("l"))), Ok(BlobOutcome::Deleted));
}
