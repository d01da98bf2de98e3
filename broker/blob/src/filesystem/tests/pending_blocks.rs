//! Tests that the cache of uncommitted blocks changes no result and always matches the folder.

use super::super::pending::PendingBlocks;
use super::*;
use crate::blocks::PENDING_BLOCKS_MAX;

const LATER: UnixMs = UnixMs(UNTIL.0 + 5);

impl Folder {
    fn pending_dir(&self, blob: &str) -> PathBuf {
        self.store.pending.join(name(blob).digest())
    }

    /// The files of the uncommitted blocks of a blob.
    fn waiting(&self, blob: &str) -> Vec<String> {
        let files = pending_files(&self.pending_dir(blob)).unwrap();
        files.into_iter().map(|block| block.file).collect()
    }

    /// The number of cached blocks of a blob, if they are cached. Checks that they match the folder.
    fn remembered(&self, blob: &str) -> Option<usize> {
        let dir = self.pending_dir(blob);
        let count = self.store.recent.cached_blocks(&dir)?;
        let waiting = self.store.recent.take(&dir).unwrap();
        assert_eq!(waiting, PendingBlocks::read(&dir).unwrap());
        self.store.recent.keep(dir, waiting);
        Some(count)
    }
}

fn shown<T>(result: Result<T, BlobError>) -> String {
    result.map_or_else(|error| format!("{error:?}"), |_| "done".into())
}

#[test]
fn results_are_the_same_with_and_without_the_cache() {
    use Origin::Latest;
    type Step = fn(&Folder) -> String;
    let steps: &[(Step, &str)] = &[
        (|f| shown(f.block("d1/a", "AAAA", "1", UNTIL)), "done"),
        (|f| shown(f.block("d1/a", "AAAA", "2", LATER)), "done"),
        (|f| shown(f.block("d1/a", "AAAA", "3", UNTIL)), "done"),
        (|f| shown(f.block("d1/a", "AAAA", "4", UNTIL)), "done"),
        (|f| shown(f.block("d1/a", "BBBB", "5", LATER)), "done"),
        (|f| shown(f.block("d1/a", "AAAAAAAA", "6", UNTIL)), "BlockId"),
        (|f| shown(f.block("d1/b", "AAAAAAAA", "7", UNTIL)), "done"),
        // Expires one of the two blocks of `d1/a`, and the only block of `d1/b`.
        (|f| f.store.sweep(UNTIL).unwrap().to_string(), "2"),
        (|f| shown(f.block("d1/b", "AAAA", "8", LATER)), "done"),
        (|f| shown(f.block("d1/a", "AAAA", "9", LATER)), "done"),
        (|f| shown(f.commit("d1/a", &[(Latest, "CCCC")])), "UnknownBlock"),
        (|f| shown(f.block("d1/a", "AAAAAAAA", "x", LATER)), "BlockId"),
        (|f| shown(f.commit("d1/a", &[(Latest, "AAAA"), (Latest, "BBBB")])), "done"),
        // There are no uncommitted blocks any more, so ids may have another length.
        (|f| shown(f.block("d1/a", "AAAAAAAA", "x", LATER)), "done"),
        (|f| shown(f.put("d1/a", "whole")), "done"),
        (|f| shown(f.block("d1/a", "AAAA", "x", LATER)), "done"),
        (|f| shown(f.store.delete(&name("d1/a"), &Conditions::default(), NOW)), "done"),
        (|f| shown(f.block("d1/a", "AAAAAAAA", "x", LATER)), "done"),
        (|f| f.store.sweep(LATER).unwrap().to_string(), "2"),
        (|f| shown(f.block("d1/a", "AAAA", "x", LATER)), "done"),
    ];
    let with = Folder::new();
    let without = Folder::remembering(0);
    for (number, (step, expected)) in steps.iter().enumerate() {
        assert_eq!(step(&with), *expected, "step {number}");
        assert_eq!(step(&without), *expected, "step {number}, nothing remembered");
        assert_eq!(with.files(), without.files(), "step {number}");
        for blob in ["d1/a", "d1/b"] {
            assert_eq!(with.waiting(blob), without.waiting(blob), "step {number}");
            assert_eq!(with.read(blob), without.read(blob), "step {number}");
            with.remembered(blob);
            assert_eq!(without.remembered(blob), None);
        }
    }
}

#[test]
fn other_changes_of_a_folder_invalidate_the_cache() {
    let folder = Folder::new();
    folder.block("d1/a", "AAAA", "x", UNTIL).unwrap();
    folder.block("d1/a", "BBBB", "x", LATER).unwrap();
    assert_eq!(folder.remembered("d1/a"), Some(2));
    // A refused block does not remove the folder from the cache.
    folder.block("d1/a", "AAAAAAAA", "x", UNTIL).unwrap_err();
    assert_eq!(folder.store.sweep(NOW).unwrap(), 0);
    assert_eq!(folder.remembered("d1/a"), Some(2));
    assert_eq!(folder.store.sweep(UNTIL).unwrap(), 1);
    assert_eq!(folder.remembered("d1/a"), None);
    folder.block("d1/a", "CCCC", "x", LATER).unwrap();
    assert_eq!(folder.remembered("d1/a"), Some(2));
    folder.commit("d1/a", &[(Origin::Latest, "CCCC")]).unwrap();
    assert_eq!(folder.remembered("d1/a"), None);
    folder.block("d1/a", "AAAA", "x", UNTIL).unwrap();
    folder.store.delete(&name("d1/a"), &Conditions::default(), NOW).unwrap();
    assert_eq!(folder.remembered("d1/a"), None);
}

#[test]
fn uncommitted_blocks_survive_a_restart() {
    let folder = Folder::new();
    folder.block("d1/a", "AAAA", "x", UNTIL).unwrap();
    let store = FileStore::open(&folder.dir, PendingCache::new(CACHED_BLOCKS_MAX)).unwrap();
    let put = |block, until| store.put_block(&name("d1/a"), &id(block), folder.content("y"), until);
    assert!(matches!(put("AAAAAAAA", UNTIL), Err(BlobError::BlockId)));
    put("AAAA", LATER).unwrap();
    assert_eq!(folder.waiting("d1/a"), [file_name(LATER.0, &id("AAAA").hex())]);
}

#[test]
fn next_block_replaces_duplicate_files_after_a_crash() {
    let folder = Folder::remembering(0);
    folder.block("d1/a", "AAAA", "x", UNTIL).unwrap();
    let hex = id("AAAA").hex();
    fs::write(folder.pending_dir("d1/a").join(file_name(LATER.0, &hex)), "y").unwrap();
    folder.block("d1/a", "AAAA", "z", NOW).unwrap();
    assert_eq!(folder.waiting("d1/a"), [file_name(NOW.0, &hex)]);
}

#[test]
fn folder_is_read_again_after_an_error() {
    let folder = Folder::new();
    folder.block("d1/a", "AAAA", "x", UNTIL).unwrap();
    let file = folder.waiting("d1/a").remove(0);
    fs::remove_file(folder.pending_dir("d1/a").join(file)).unwrap();
    assert!(matches!(folder.block("d1/a", "AAAA", "x", LATER), Err(BlobError::Io(_))));
    assert_eq!(folder.remembered("d1/a"), None);
    folder.block("d1/a", "AAAA", "x", LATER).unwrap();
    assert_eq!(folder.remembered("d1/a"), Some(1));
}

#[test]
fn least_recently_used_folder_is_evicted_first() {
    // Each of these folders counts as 16 blocks.
    let folder = Folder::remembering(32);
    for blob in ["d1/a", "d1/b", "d1/a", "d1/c"] {
        folder.block(blob, "AAAA", "x", UNTIL).unwrap();
    }
    let remembered = || {
        ["d1/a", "d1/b", "d1/c"]
            .map(|blob| folder.store.recent.cached_blocks(&folder.pending_dir(blob)))
    };
    assert_eq!(remembered(), [Some(1), None, Some(1)]);
    // The seventeenth block evicts the other folder from the cache.
    for number in 0..16 {
        folder.block("d1/b", &format!("AA{number:02}"), "x", UNTIL).unwrap();
    }
    assert_eq!(remembered(), [None, Some(17), None]);
}

#[test]
fn uncommitted_blocks_are_limited_but_can_be_replaced() {
    let mut waiting = PendingBlocks::read(Path::new("/nonexistent")).unwrap();
    for number in 0..PENDING_BLOCKS_MAX {
        let hex = format!("{number:08x}");
        waiting.check(&hex).unwrap();
        assert!(waiting.add(hex, 5).is_empty());
    }
    assert!(matches!(waiting.check("ffffffff"), Err(BlobError::TooManyBlocks)));
    assert!(matches!(waiting.check("ff"), Err(BlobError::BlockId)));
    waiting.check("00000000").unwrap();
    assert_eq!(waiting.add("00000000".into(), 6), [file_name(5, "00000000")]);
    assert!(waiting.add("00000000".into(), 6).is_empty());
}
