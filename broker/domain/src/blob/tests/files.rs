//! Tests blobs that consist of files, and uncommitted blocks.

use std::collections::BTreeSet;

use super::*;
use crate::blob::record::BLOCKS_MAX;
use crate::ids::PartitionId;

const DEADLINE: UnixMs = UnixMs(NOW.0 + 60_000);

/// A segment whose file has this number as its key and as its length.
fn segment(number: u64, block: &str) -> Segment {
    let block = Bytes::copy_from_slice(block.as_bytes());
    Segment {
        file: FileId::new(number, PartitionId::Device(0), DEADLINE, 0),
        bytes: number,
        block,
        is_superseded: false,
    }
}

fn stage(number: u64, block: &str, expires: u64) -> BlobChange {
    let block = StagedBlock { segment: segment(number, block), expires: UnixMs(expires) };
    BlobChange::Stage { block, conditions: Conditions::default() }
}

fn replace(content: ContentSource) -> BlobChange {
    let BlobChange::Write(new) = write("e1", "", Conditions::default()) else { unreachable!() };
    BlobChange::Write(Box::new(NewContent { content, ..*new }))
}

fn put(number: u64) -> BlobChange {
    replace(ContentSource::Files(vec![segment(number, "")]))
}

fn commit(list: &[(BlockOrigin, &'static str)]) -> BlobChange {
    replace(ContentSource::Blocks(list.iter().map(|(from, id)| (*from, (*id).into())).collect()))
}

impl Rig {
    /// Applies a change. Returns the files of the blob and those of its uncommitted blocks, or the refusal. Checks that
    /// exactly these files have records, and that all sums are right.
    fn describe_change(&mut self, change: BlobChange) -> String {
        let outcome = self.act(BlobAction::Blob { name: "a".into(), change });
        let Ok(committed) = self.records.segments(&self.container, "a");
        let Ok(staged) = self.records.blocks(&self.container, "a");
        let staged: Vec<_> = staged.into_iter().map(|block| block.segment).collect();
        let used: BTreeSet<_> =
            committed.iter().chain(&staged).map(|segment| segment.file).collect();
        assert_eq!(self.records.files.keys().copied().collect::<BTreeSet<_>>(), used);
        let [committed, staged] = [committed, staged]
            .map(|all| all.iter().map(|segment| segment.bytes).collect::<Vec<_>>());
        let Ok(staging) = self.records.staging(&self.container, "a");
        let sums = staging.map(|staging| (staging.blocks as usize, staging.bytes));
        assert_eq!(sums, (!staged.is_empty()).then(|| (staged.len(), staged.iter().sum())));
        let Ok(blob) = self.records.blob(&self.container, "a");
        let Ok(usage) = self.records.usage(&self.container);
        assert_eq!(usage.blobs, blob.iter().filter(|blob| blob.is_small()).count() as u64);
        if let Some(blob) = blob.filter(|blob| !blob.is_small()) {
            assert_eq!(blob.bytes, committed.iter().sum::<u64>());
        }
        outcome
            .map_or_else(|refusal| format!("{refusal:?}"), |_| format!("{committed:?} {staged:?}"))
    }
}

#[test]
fn exactly_the_files_in_use_have_records() {
    use BlockOrigin::{Committed, Latest, Uncommitted};
    let mut rig = Rig::new();
    let steps = [
        (put(1), "[1] []"),
        (stage(2, "x", 10), "[1] [2]"),
        (stage(3, "y", 10), "[1] [2, 3]"),
        (stage(4, "x", 20), "[1] [4, 3]"),
        (stage(5, "long", 10), "BlockIdLength"),
        (stage(6, "z", 10), "[1] [4, 3, 6]"),
        (commit(&[(Latest, "y"), (Committed, "x")]), "UnknownBlock"),
        (commit(&[(Latest, "y"), (Uncommitted, "x"), (Latest, "y")]), "[3, 4, 3] []"),
        (stage(7, "x", 10), "[3, 4, 3] [7]"),
        (commit(&[(Uncommitted, "y")]), "UnknownBlock"),
        (commit(&[(Committed, "x"), (Latest, "x")]), "[4, 7] []"),
        (stage(8, "x", 10), "[4, 7] [8]"),
        (stage(9, "y", 20), "[4, 7] [8, 9]"),
        (BlobChange::DropBlocks(UnixMs(10)), "[4, 7] [9]"),
        (commit(&[(Latest, "x"), (Latest, "y")]), "UnknownBlock"),
        (commit(&[(Committed, "x"), (Latest, "y")]), "[7, 9] []"),
        (commit(&[(Latest, "x")]), "[7] []"),
        (stage(14, "x", 10), "[7] [14]"),
        (write("e2", "small", Conditions::default()), "[] []"),
        (put(12), "[12] []"),
        (stage(13, "x", 10), "[12] [13]"),
        (BlobChange::Delete(Conditions::default()), "[] []"),
        (commit(&[]), "[] []"),
    ];
    for (change, expected) in steps {
        assert_eq!(rig.describe_change(change.clone()), expected, "{change:?}");
    }
}

#[test]
fn no_command_adds_a_file_after_its_deadline() {
    let mut rig = Rig::new();
    rig.pass(60);
    assert_eq!(rig.describe_change(stage(1, "x", 10)), "[] [1]");
    rig.pass(1);
    assert_eq!(rig.describe_change(commit(&[(BlockOrigin::Latest, "x")])), "[1] []");
    // The stored clock counts, because the nodes delete by it.
    rig.stamp.lease_clock = NOW;
    for change in [put(2), stage(3, "y", 10)] {
        assert_eq!(rig.describe_change(change), "DeadlinePassed");
    }
}

#[test]
fn uncommitted_blocks_are_limited_and_end_with_their_container() {
    let mut rig = Rig::new();
    for number in 0..BLOCKS_MAX as u64 {
        let change = stage(number, &format!("{number:05}"), 10);
        rig.act(BlobAction::Blob { name: "a".into(), change }).unwrap();
    }
    assert_eq!(rig.describe_change(stage(60_000, "other", 10)), "TooManyBlocks");
    assert!(rig.describe_change(stage(60_001, "00000", 10)).starts_with("[] [60001, 1,"));
    rig.act(BlobAction::Blob { name: "b".into(), change: stage(60_002, "x", 10) }).unwrap();
    rig.act(BlobAction::Blob { name: "c".into(), change: put(60_003) }).unwrap();
    rig.act(BlobAction::Delete(Conditions::default())).unwrap();
    assert_eq!(rig.act(BlobAction::Clear), Ok(BlobOutcome::Remaining));
    assert_eq!(rig.act(BlobAction::Clear), Ok(BlobOutcome::Deleted));
    assert!(rig.records.files.is_empty() && rig.records.stagings.is_empty());
}
