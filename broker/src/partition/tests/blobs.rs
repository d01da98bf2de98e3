//! Tests containers and blobs: their commands, their records, and lists.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use ironhub_api::commands::decode;
use ironhub_cluster::partition::limits::COMMAND_BYTES_MAX;
use ironhub_domain::blob::lease::Action;
use ironhub_domain::blob::record::BLOCKS_MAX;
use ironhub_domain::blob::{
    BlobAction, BlobChange, BlobCommand, BlobOutcome, BlobRefusal, BlockOrigin, Claim, Conditions,
    ContainerId, Content, ContentSource, FileId, HeaderChange, NewContent, Segment, StagedBlock,
    Stamp,
};
use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::{Command, Outcome};
use ironhub_domain::time::UnixMs;

use super::{PARTITION, Rig};
use crate::partition::{commands, records};

fn id(number: u32) -> ContainerId {
    ContainerId { name: "checkpoints".into(), number }
}

fn command(number: u32, action: BlobAction) -> Command {
    let stamp = Stamp { now: UnixMs(9000), lease_clock: UnixMs(5000) };
    Command::Blob(Box::new(BlobCommand { container: id(number), stamp, action }))
}

fn apply(rig: &mut Rig, number: u32, action: BlobAction) -> Result<BlobOutcome, BlobRefusal> {
    match rig.run_one(command(number, action)) {
        Outcome::Blob(outcome) => outcome,
        other => panic!("{other:?}"),
    }
}

fn change(name: &str, change: BlobChange) -> BlobAction {
    BlobAction::Blob { name: name.into(), change }
}

fn create() -> BlobAction {
    BlobAction::Create { etag: "\"e0\"".into(), metadata: headers() }
}

fn headers() -> BTreeMap<String, String> {
    [("x-ms-meta-a".into(), "1".into()), ("content-type".into(), "text/plain".into())].into()
}

fn write(etag: &str, content: &'static str) -> BlobChange {
    BlobChange::Write(Box::new(NewContent {
        etag: etag.into(),
        headers: headers(),
        md5: Some("md5".into()),
        content: ContentSource::Inline(Bytes::from_static(content.as_bytes())),
        conditions: Conditions::default(),
    }))
}

fn replace(content: ContentSource) -> BlobChange {
    let BlobChange::Write(new) = write("\"e1\"", "") else { unreachable!() };
    BlobChange::Write(Box::new(NewContent { content, ..*new }))
}

fn segment(shard: u8) -> Segment {
    let file = FileId::new(u64::from(shard) << 56, PartitionId::Device(0), UnixMs(5000), 0);
    Segment { file, bytes: 3, block: vec![shard; 64].into(), is_superseded: false }
}

fn stage(shard: u8) -> BlobChange {
    let block = StagedBlock { segment: segment(shard), expires: UnixMs(7) };
    BlobChange::Stage { block, conditions: Conditions::default() }
}

fn names(rig: &Rig, number: u32, from: &str) -> Vec<String> {
    let mut names = Vec::new();
    records::visit_blobs(&*rig.store, PARTITION, &id(number), from, &mut |name, _| {
        names.push(name.to_owned());
        ControlFlow::Continue(())
    })
    .unwrap();
    names
}

#[test]
fn blob_commands_can_be_decoded() {
    let conditions = Conditions {
        matches: Some("\"e1\"".into()),
        none_matches: Some("*".into()),
        modified_since: Some(-1),
        unmodified_since: Some(2),
        must_be_new: true,
        claim: Some(Claim(Some("lease".into()))),
    };
    let describe = |headers| BlobChange::Describe {
        headers,
        etag: "\"e2\"".into(),
        conditions: conditions.clone(),
    };
    let lease = |action| BlobChange::Lease { action, conditions: conditions.clone() };
    let no_id = Conditions { claim: Some(Claim(None)), ..Conditions::default() };
    let changes = [
        write("\"e1\"", "one"),
        replace(ContentSource::Files(vec![segment(1)])),
        replace(ContentSource::Blocks(vec![
            (BlockOrigin::Committed, segment(1).block);
            BLOCKS_MAX
        ])),
        stage(1),
        BlobChange::DropBlocks(UnixMs(7)),
        describe(HeaderChange::Metadata(headers())),
        describe(HeaderChange::Properties(headers(), Some("md5".into()))),
        lease(Action::Acquire("a".into(), Some(15))),
        lease(Action::Renew("a".into())),
        lease(Action::Change("a".into(), "b".into())),
        lease(Action::Release("a".into())),
        lease(Action::Break(Some(0))),
        BlobChange::Delete(no_id),
    ];
    let metadata = headers();
    let mut actions = vec![
        create(),
        BlobAction::SetMetadata { etag: "\"e1\"".into(), metadata, conditions: conditions.clone() },
        BlobAction::Delete(conditions.clone()),
        BlobAction::Clear,
    ];
    actions.extend(changes.map(|one| change("a/b", one)));
    for action in actions {
        let command = command(7, action);
        assert_eq!(decode(&commands::encode(&command)).unwrap(), command);
        assert!(commands::encode(&command).len() <= COMMAND_BYTES_MAX);
    }
}

#[test]
fn blobs_are_listed_in_order_and_read_with_their_content() {
    let mut rig = Rig::new();
    apply(&mut rig, 1, create()).unwrap();
    for name in ["b", "a/2", "é", "a"] {
        apply(&mut rig, 1, change(name, write("\"e1\"", "one"))).unwrap();
    }
    assert_eq!(names(&rig, 1, ""), ["a", "a/2", "b", "é"]);
    assert_eq!(names(&rig, 1, "a/"), ["a/2", "b", "é"]);
    let read = |rig: &Rig, name: &str| {
        records::blob_with_content(&*rig.store, PARTITION, &id(1), name).unwrap()
    };
    let (blob, content) = read(&rig, "a").unwrap();
    assert_eq!(
        (blob.etag.as_str(), blob.headers, &content.inline[..]),
        ("\"e1\"", headers(), &b"one"[..])
    );
    apply(&mut rig, 1, change("a", write("\"e2\"", ""))).unwrap();
    assert_eq!(read(&rig, "a").unwrap().1, Content::default());
    apply(&mut rig, 1, change("a", BlobChange::Delete(Conditions::default()))).unwrap();
    assert_eq!(read(&rig, "a"), None);
    let clock = records::lease_clock(&*rig.store, PARTITION).unwrap();
    assert_eq!(clock, Some(UnixMs(5000)));
}

#[test]
fn a_deleted_container_is_cleared_and_leaves_no_records() {
    let mut rig = Rig::new();
    apply(&mut rig, 9, create()).unwrap();
    apply(&mut rig, 9, BlobAction::Delete(Conditions::default())).unwrap();
    apply(&mut rig, 9, BlobAction::Clear).unwrap();
    let empty = rig.digest();
    apply(&mut rig, 1, create()).unwrap();
    for number in 0..600 {
        apply(&mut rig, 1, change(&format!("{number}"), write("\"e1\"", "one"))).unwrap();
    }
    apply(&mut rig, 1, change("0", replace(ContentSource::Files(vec![segment(0)])))).unwrap();
    apply(&mut rig, 1, change("1", stage(1))).unwrap();
    apply(&mut rig, 1, change("10 uncommitted", stage(255))).unwrap();
    for shard in [0, 1, 255] {
        assert_eq!(
            records::file_lengths(&*rig.store, PARTITION, shard).unwrap(),
            [(segment(shard).file, segment(shard).bytes)]
        );
    }
    assert_eq!(records::staged_blocks(&*rig.store, PARTITION, &id(1), "1").unwrap().len(), 1);
    apply(&mut rig, 1, BlobAction::Delete(Conditions::default())).unwrap();
    // The new container has none of the old blobs, and keeps its own.
    apply(&mut rig, 2, create()).unwrap();
    apply(&mut rig, 2, change("new", write("\"e1\"", "one"))).unwrap();
    assert_eq!(names(&rig, 2, ""), ["new"]);
    assert_eq!(records::deleted_blob_containers(&*rig.store, PARTITION).unwrap(), [id(1)]);
    assert_eq!(apply(&mut rig, 1, BlobAction::Clear), Ok(BlobOutcome::Remaining));
    assert_eq!(apply(&mut rig, 1, BlobAction::Clear), Ok(BlobOutcome::Deleted));
    assert_eq!(records::deleted_blob_containers(&*rig.store, PARTITION).unwrap(), []);
    assert_eq!(names(&rig, 2, ""), ["new"]);
    apply(&mut rig, 2, BlobAction::Delete(Conditions::default())).unwrap();
    apply(&mut rig, 2, BlobAction::Clear).unwrap();
    assert_eq!(rig.digest(), empty);
}
