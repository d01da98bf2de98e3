//! Tests blobs that move between the replicated state and files, and the containers of older versions.

use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use bytes::Bytes;
use ironhub_domain::blob::lease::Action;
use ironhub_domain::blob::record::{SMALL_BLOB_BYTES_MAX, SMALL_BLOBS_MAX};
use ironhub_domain::blob::{Conditions, Usage};

use super::writing::Content;
use super::*;
use crate::blocks::Origin;
use crate::filesystem::NewBlob;
use crate::test_state::TestState;

const NOW: UnixMs = UnixMs(1_767_323_045_678);
const STAMP: Stamp = Stamp { now: NOW, lease_clock: NOW };

/// A node with its own folder, which is deleted on drop.
struct Node {
    state: Arc<TestState>,
    dir: PathBuf,
    containers: Containers,
}

impl Node {
    async fn new() -> Self {
        Self::with_folder(|_| {}).await
    }

    /// Starts a node with the folder that `fill` creates.
    async fn with_folder(fill: impl FnOnce(&std::path::Path)) -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let dir = format!("ironhub-containers-{}-{number}", std::process::id());
        let dir = std::env::temp_dir().join(dir);
        let _ = fs::remove_dir_all(&dir);
        fill(&dir);
        let state = TestState::new(NOW);
        let containers = open(&dir, &state).await;
        Self { state, dir, containers }
    }

    async fn restart(&mut self) {
        self.containers = open(&self.dir, &self.state).await;
    }

    async fn create(&self, container: &str) -> Arc<Container> {
        self.containers.create(&named(container), Default::default(), NOW).await.unwrap();
        self.get(container)
    }

    fn get(&self, container: &str) -> Arc<Container> {
        self.containers.get(&named(container)).unwrap()
    }

    fn is_in_state(&self, container: &Container, blob: &str) -> bool {
        self.state.blob(container.id(), blob).unwrap().is_some()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.dir);
    }
}

async fn open(dir: &std::path::Path, state: &Arc<TestState>) -> Containers {
    Containers::open(dir, named("uploads"), state.clone(), NOW).await.unwrap()
}

fn named(container: &str) -> ContainerName {
    ContainerName::new(container).unwrap()
}

fn name(text: &str) -> BlobName {
    BlobName::new(text.into()).unwrap()
}

fn if_match(blob: &Manifest) -> NewBlob {
    NewBlob { conditions: Conditions::if_match(blob.etag.clone()), ..NewBlob::default() }
}

impl Container {
    async fn write(
        self: &Arc<Self>,
        blob: &str,
        content: Vec<u8>,
        new: NewBlob,
    ) -> Result<Manifest, BlobError> {
        let content = if content.len() <= SMALL_BLOB_BYTES_MAX {
            Content::Small(content.into())
        } else {
            let mut file = self.folder.create()?.receive()?;
            file.write(&content)?;
            Content::File(file)
        };
        self.put(&name(blob), content, new, STAMP).await
    }

    async fn bytes(self: &Arc<Self>, blob: &str) -> Option<Bytes> {
        let found = Container::read(self, &name(blob)).await.unwrap()?;
        Some(match &found.content {
            Some(content) => content.clone(),
            None => self.folder.files().unwrap().read_small(&name(blob), &found).unwrap(),
        })
    }
}

#[tokio::test]
async fn a_checkpoint_is_one_command_and_needs_no_files() {
    let mut node = Node::new().await;
    let container = node.create("checkpoints").await;
    let before = node.state.commands.load(Ordering::Relaxed);
    let first = container.write("a", b"1".to_vec(), NewBlob::default()).await.unwrap();
    let second = container.write("a", b"2".to_vec(), if_match(&first)).await.unwrap();
    let lease = Action::Acquire("x".into(), None);
    container.lease(&name("a"), lease, Conditions::default(), STAMP).await.unwrap();
    assert_eq!(node.state.commands.load(Ordering::Relaxed), before + 3);
    let late = container.write("a", b"3".to_vec(), if_match(&first)).await;
    assert!(matches!(late, Err(BlobError::ConditionNotMet)));

    // Another node takes over. It has none of the files.
    fs::remove_dir_all(&node.dir).unwrap();
    node.restart().await;
    let container = node.get("checkpoints");
    let found = container.find(&name("a")).await.unwrap().unwrap();
    assert_eq!((found.etag, found.lease.unwrap().id), (second.etag, "x".to_owned()));
    assert_eq!(container.bytes("a").await.as_deref(), Some(&b"2"[..]));
}

#[tokio::test]
async fn a_blob_moves_when_its_size_changes_and_its_conditions_hold() {
    let node = Node::new().await;
    let container = node.create("abc").await;
    let large = vec![b'x'; SMALL_BLOB_BYTES_MAX + 1];
    let mut last = container.write("a", b"small".to_vec(), NewBlob::default()).await.unwrap();
    let created = last.created;
    for content in [large.clone(), b"small".to_vec(), large.clone(), large, b"".to_vec()] {
        let is_small = content.len() <= SMALL_BLOB_BYTES_MAX;
        let stale =
            NewBlob { conditions: Conditions::if_match("\"0x1\"".into()), ..NewBlob::default() };
        let refused = container.write("a", content.clone(), stale).await;
        assert!(matches!(refused, Err(BlobError::ConditionNotMet)));
        last = container.write("a", content.clone(), if_match(&last)).await.unwrap();
        assert_eq!(last.created, created);
        assert_eq!(node.is_in_state(&container, "a"), is_small);
        assert_eq!(container.find_file(&name("a")).await.unwrap().is_some(), !is_small);
        assert_eq!(container.bytes("a").await.unwrap(), content);
        assert_eq!(container.find(&name("a")).await.unwrap().unwrap().etag, last.etag);
    }
    container.delete(&name("a"), Conditions::if_match(last.etag), STAMP).await.unwrap();
    assert!(container.find(&name("a")).await.unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn readers_find_every_version_in_order_while_a_blob_moves() {
    let node = Node::new().await;
    let container = node.create("abc").await;
    let content = |number: u8| match number % 2 {
        0 => vec![number; 10],
        _ => vec![number; SMALL_BLOB_BYTES_MAX + 1],
    };
    container.write("a", content(0), NewBlob::default()).await.unwrap();
    let done = Arc::new(AtomicBool::new(false));
    let readers: Vec<_> = (0..3)
        .map(|_| {
            let container = container.clone();
            let done = done.clone();
            tokio::spawn(async move {
                let mut last = 0;
                while !done.load(Ordering::Relaxed) {
                    let found = container.find(&name("a")).await.unwrap().expect("a gap");
                    let version =
                        found.headers.get("version").map_or(0, |text| text.parse().unwrap());
                    assert!(version >= last, "{version} after {last}");
                    last = version;
                }
            })
        })
        .collect();
    for number in 1..60u8 {
        let headers = [("version".to_owned(), number.to_string())].into();
        let new = NewBlob { headers, ..NewBlob::default() };
        container.write("a", content(number), new).await.unwrap();
    }
    done.store(true, Ordering::Relaxed);
    for reader in readers {
        reader.await.unwrap();
    }
}

#[tokio::test]
async fn slow_reader_does_not_find_the_files_of_an_unfinished_move() {
    let node = Node::new().await;
    let container = node.create("abc").await;
    let small = container.write("a", vec![1; 10], NewBlob::default()).await.unwrap();
    // A write has stored the next version as files, but has not removed the record yet.
    let files = container.folder().create().unwrap();
    files.put(&name("a"), files.receive().unwrap(), NewBlob::default(), STAMP).unwrap();
    // The reader first looked for the record before it existed.
    let is_first = AtomicBool::new(true);
    let name = name("a");
    let found = container.search(&name, |container, name| {
        if is_first.swap(false, Ordering::Relaxed) { Ok(None) } else { container.read_small(name) }
    });
    assert_eq!(found.await.unwrap().unwrap().etag, small.etag);
}

#[tokio::test]
async fn short_block_list_is_replicated_with_its_blocks() {
    let node = Node::new().await;
    let container = node.create("abc").await;
    let a = BlockId::parse("AAAA").unwrap();
    let b = BlockId::parse("BBBB").unwrap();
    let block = |id: &BlockId, text: &str| {
        let files = container.folder.create().unwrap();
        let mut file = files.receive().unwrap();
        file.write(text.as_bytes()).unwrap();
        files.put_block(&name("a"), id, file, UnixMs(u64::MAX)).unwrap();
    };
    block(&a, "first,");
    let list = vec![(Origin::Latest, a.clone())];
    container.commit(&name("a"), list, NewBlob::default(), STAMP).await.unwrap();
    assert!(node.is_in_state(&container, "a"));
    block(&b, "second");
    assert_eq!(
        container.blocks(&name("a")).await.unwrap(),
        (vec![(a.clone(), 6)], vec![(b.clone(), 6)])
    );
    let unknown = vec![(Origin::Committed, b.clone())];
    let refused = container.commit(&name("a"), unknown, NewBlob::default(), STAMP).await;
    assert!(matches!(refused, Err(BlobError::UnknownBlock)));
    assert_eq!(container.bytes("a").await.as_deref(), Some(&b"first,"[..]));
    let list = vec![(Origin::Committed, a), (Origin::Uncommitted, b)];
    container.commit(&name("a"), list, NewBlob::default(), STAMP).await.unwrap();
    assert_eq!(container.bytes("a").await.as_deref(), Some(&b"first,second"[..]));
    assert!(!container.has_files(&name("a")).await.unwrap());
}

#[tokio::test]
async fn containers_of_older_versions_and_their_blobs_move_to_the_state() {
    let mut etag = String::new();
    let mut node = Node::with_folder(|dir| {
        let folder = dir.join("containers/old.0000002a");
        fs::create_dir_all(&folder).unwrap();
        let properties = r#"{"etag":"\"0x5\"","modified":7,"metadata":{"x-ms-meta-a":"1"}}"#;
        fs::write(folder.join("container.json"), properties).unwrap();
        fs::create_dir_all(dir.join("containers/unknown.0000002b")).unwrap();
        let folder = Folder::new(folder, crate::filesystem::pending::PendingCache::new(10));
        let files = folder.create().unwrap();
        for blob in ["owner", "checkpoint"] {
            let mut file = files.receive().unwrap();
            file.write(blob.as_bytes()).unwrap();
            etag = files.put(&name(blob), file, NewBlob::default(), STAMP).unwrap().etag;
        }
    })
    .await;
    let properties = node.containers.properties(&named("old")).unwrap();
    assert_eq!(
        (properties.etag.as_str(), properties.modified, properties.id.number),
        ("\"0x5\"", UnixMs(7), 42)
    );
    assert_eq!(properties.metadata["x-ms-meta-a"], "1");
    assert!(!node.dir.join("containers/unknown.0000002b").exists());

    let container = node.get("old");
    assert_eq!(container.bytes("checkpoint").await.as_deref(), Some(&b"checkpoint"[..]));
    // The condition is for the version on disk. The lease moves the blob.
    let lease = Action::Acquire("x".into(), Some(15));
    let conditions = Conditions::if_match(etag.clone());
    container.lease(&name("checkpoint"), lease, conditions, STAMP).await.unwrap();
    assert!(node.is_in_state(&container, "checkpoint"));
    assert_eq!(container.find(&name("checkpoint")).await.unwrap().unwrap().etag, etag);
    node.containers.move_small_blobs(NOW).await.unwrap();
    assert!(node.is_in_state(&container, "owner"));

    // A deleted container does not appear again.
    node.containers.delete(&named("old"), Conditions::default(), NOW).await.unwrap();
    node.restart().await;
    assert!(matches!(node.containers.get(&named("old")), Err(BlobError::ContainerNotFound)));
    node.containers.clear_deleted(NOW).await.unwrap();
    assert!(node.state.records.lock().blobs.is_empty());
}

#[tokio::test]
async fn files_of_an_interrupted_move_never_appear_again() {
    let node = Node::new().await;
    let container = node.create("abc").await;
    container.write("a", b"new".to_vec(), NewBlob::default()).await.unwrap();
    let files = container.folder.create().unwrap();
    for blob in ["a", "b"] {
        let mut file = files.receive().unwrap();
        file.write(b"older").unwrap();
        files.put(&name(blob), file, NewBlob::default(), STAMP).unwrap();
    }
    assert_eq!(container.bytes("a").await.as_deref(), Some(&b"new"[..]));
    let page =
        container.list(listing::PageRequest { max: 10, ..Default::default() }).await.unwrap();
    assert_eq!(page.entries.len(), 2);
    container.delete(&name("a"), Conditions::default(), STAMP).await.unwrap();
    assert_eq!(container.bytes("a").await, None);
    assert_eq!(container.bytes("b").await.as_deref(), Some(&b"older"[..]));
}

#[tokio::test]
async fn small_blobs_are_stored_as_files_if_the_state_is_full() {
    let node = Node::new().await;
    let container = node.create("abc").await;
    let full = Usage { blobs: SMALL_BLOBS_MAX, bytes: 0 };
    node.state.records.lock().usage.insert(container.id().clone(), full);
    let first = container.write("a", b"1".to_vec(), NewBlob::default()).await.unwrap();
    container.write("a", b"2".to_vec(), if_match(&first)).await.unwrap();
    assert!(!node.is_in_state(&container, "a"));
    assert_eq!(container.bytes("a").await.as_deref(), Some(&b"2"[..]));
}

#[tokio::test]
async fn containers_are_listed_in_pages_and_their_number_is_limited() {
    let node = Node::new().await;
    for container in ["zzz", "up-1", "up-2", "abc"] {
        node.create(container).await;
    }
    let names = |from: &str, prefix: &str, max| {
        let (page, next) = node.containers.list(prefix, from, max).unwrap();
        (page.into_iter().map(|one| one.id.name).collect::<Vec<_>>().join(" "), next)
    };
    assert_eq!(names("", "", 3), ("abc up-1 up-2".into(), Some("uploads".into())));
    assert_eq!(names("uploads", "", 3), ("uploads zzz".into(), None));
    assert_eq!(names("", "up", 10), ("up-1 up-2 uploads".into(), None));
    let again = node.containers.create(&named("abc"), Default::default(), NOW).await;
    assert!(matches!(again, Err(BlobError::ContainerExists)));
    let own = node.containers.delete(&named("uploads"), Conditions::default(), NOW).await;
    assert!(matches!(own, Err(BlobError::ContainerOfHub)));
    for number in 5..CONTAINERS_MAX {
        node.create(&format!("c-{number}")).await;
    }
    let refused = node.containers.create(&named("one-more"), Default::default(), NOW).await;
    assert!(matches!(refused, Err(BlobError::TooManyContainers)));
}
