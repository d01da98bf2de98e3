//! After a split, both partitions have the records that they would have if they had always been separate.

use ironhub_api::commands::{RecordCopy, SplitStep};
use ironhub_domain::partition::{KeyHash, Split};

use super::*;
use crate::partition::keys;
use crate::partition::keys::kind::{SPLIT_RULES, SplitRule};
use crate::partition::record_source::RecordSource;
use crate::partition::split::{self, RecordScan};

const SPLIT: Split = Split { parent: PARTITION, modulus: 2 };

/// A partition with the devices below `count`, or only with those that belong to `owner` after the split.
fn fill(count: u64, owner: Option<PartitionId>) -> Rig {
    let mut rig = Rig::new();
    rig.run_one(Command::SetIndexedTags(vec!["room".into()]));
    for number in 0..count {
        let name = format!("d{number}");
        if owner.is_none_or(|owner| KeyHash::of(name.as_bytes()).partition(SPLIT.modulus) == owner)
        {
            rig.run(&[create_device(&name, number), patch_twin(&name, r#"{"tags":{"room":"a"}}"#)]);
        }
    }
    rig
}

fn list_records(store: &dyn StateStore, partition: PartitionId) -> Vec<(Vec<u8>, Vec<u8>)> {
    let kinds = SPLIT_RULES.iter().filter(|(_, rule)| !matches!(rule, SplitRule::Keep));
    let lists = kinds.map(|(kind, _)| {
        store.list(&keys::all_of(partition, *kind), usize::MAX, |key, value| {
            Ok(Some((keys::move_to(PARTITION, key), value.to_vec())))
        })
    });
    lists.flat_map(Result::unwrap).collect()
}

fn read_copies(parent: &Rig, term: u64) -> Vec<RecordCopy> {
    let mut scan = RecordScan::new(SPLIT, SPLIT.child());
    let mut copies = Vec::new();
    while let Some(chunk) = scan.read(&*parent.store).unwrap() {
        copies.push(chunk.into_copy(SPLIT.child(), term));
    }
    copies.push(RecordCopy { term, range: None, rows: scan.into_counters() });
    copies
}

#[test]
fn a_child_has_exactly_the_records_of_the_newest_attempt() {
    let (earlier, newest) = (read_copies(&fill(60, None), 1), read_copies(&fill(40, None), 2));
    let expected = list_records(&*fill(40, Some(SPLIT.child())).store, PARTITION);
    assert!(expected.len() > 40);
    for cut in 0..=earlier.len() {
        let child = MemoryStore::new();
        for copy in
            [&earlier[..cut], &newest, &earlier[cut..], &newest[..newest.len() - 1]].concat()
        {
            let mut tx = StateTx::new(&child, SPLIT.child().group());
            let step = SplitStep::decode(&SplitStep::Copy(copy).encode()).unwrap();
            split::apply(step, SPLIT.child(), &mut tx).unwrap();
            child.write(&tx.into_changes()).unwrap();
        }
        assert_eq!(
            list_records(&child, SPLIT.child()),
            expected,
            "the first attempt ends after {cut} steps"
        );
    }
}

#[test]
fn a_parent_keeps_exactly_its_records_although_its_deletion_is_interrupted() {
    let mut parent = fill(40, None);
    let mut scan = RecordScan::new(SPLIT, PARTITION);
    for steps in 0..100 {
        scan = RecordScan::new(SPLIT, PARTITION);
        for _ in 0..steps {
            if let Some(chunk) = scan.read(&*parent.store).unwrap() {
                parent.apply_one(SplitStep::Delete { keys: chunk.others }.encode());
            }
        }
    }
    parent.apply_one(SplitStep::Finish { counters: scan.into_counters() }.encode());
    assert_eq!(
        list_records(&*parent.store, PARTITION),
        list_records(&*fill(40, Some(PARTITION)).store, PARTITION)
    );
}
