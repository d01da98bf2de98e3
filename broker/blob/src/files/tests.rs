//! Tests the copies of files on several nodes. The clock of each test jumps whenever all tasks wait.

use std::fs;
use std::ops::Range;
use std::sync::atomic::Ordering;

use ironhub_domain::blob::{BlockOrigin, Conditions};
use ironhub_domain::ids::NodeId;
use ironhub_domain::time::UnixMs;
use tokio::time::{sleep, timeout};

use super::*;
use crate::blocks::BlockId;
use crate::containers::writing::NewBlob;
use crate::name::BlobName;
use crate::reading::Download;
use crate::service::BlobService;
use crate::sink::Sink;
use crate::test_state::{Link, NOW, ROOMY, TestNode, TestState};

const CHUNK: u64 = CHUNK_BYTES as u64;

/// The first node leads. The nodes do their background work only when a test asks for it.
struct Hub {
    state: Arc<TestState>,
    nodes: Vec<TestNode>,
    service: Arc<BlobService>,
}

fn name(text: &str) -> BlobName {
    BlobName::new(text.into()).unwrap()
}

fn generate(bytes: u64) -> Vec<u8> {
    (0..bytes).map(|position| (position % 251) as u8).collect()
}

impl Hub {
    async fn new(count: u64) -> Self {
        let state = TestState::new();
        let nodes: Vec<_> = (1..=count).map(|id| TestNode::start(&state, id, count)).collect();
        let hub = Self { service: nodes[0].lead(), state, nodes };
        hub.work(1).await;
        hub
    }

    fn begin(&self) -> Result<Sink, BlobError> {
        let uploads = self.service.containers.uploads();
        Sink::begin(uploads, self.service.slots.take()?, None, Default::default(), 0)
    }

    async fn put(&self, blob: &str, content: &[u8]) -> Result<(), BlobError> {
        let mut sink = self.begin()?;
        sink.write(content).await?;
        sink.store(&name(blob), NewBlob::default(), NOW).await.map(drop)
    }

    async fn get(&self, blob: &str, range: Option<Range<u64>>) -> Result<Vec<u8>, BlobError> {
        let uploads = self.service.containers.uploads();
        let (blob, content) = uploads.read(&name(blob)).await?;
        let range = range.unwrap_or(0..blob.bytes);
        let mut download = Download::new(uploads, &content, range, self.service.slots.take()?);
        let mut read = Vec::new();
        while let Some(part) = download.next().await? {
            read.extend(part);
        }
        Ok(read)
    }

    fn set_nodes(&self, count: u64) {
        for node in &self.nodes {
            node.files.set_layout(FileLayout::of((1..=count).map(NodeId)));
        }
    }

    fn set_link(&self, index: usize, link: Option<Link>) {
        let link = link.unwrap_or_else(|| Link::Up(self.nodes[index].files.clone()));
        self.state.links.lock().insert(index as u64 + 1, link);
    }

    /// Lets all nodes compare and fetch this number of times, each after some seconds.
    async fn work(&self, rounds: usize) {
        for _ in 0..rounds {
            sleep(Duration::from_secs(6)).await;
            for node in &self.nodes {
                node.files.compare_once().await.unwrap();
                node.files.fetch_due().await;
            }
        }
    }

    fn count_copies(&self) -> Vec<usize> {
        self.nodes.iter().map(|node| node.paths().len()).collect()
    }

    fn flip(&self, index: usize, position: u64) {
        let path = &self.nodes[index].paths()[0];
        let mut copy = fs::read(path).unwrap();
        copy[position as usize] ^= 1;
        fs::write(path, copy).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn an_upload_needs_two_nodes_and_the_third_fetches_its_copy_later() {
    let content = generate(20 * CHUNK + 1);
    for (faulty, link) in [(0, None), (1, None), (1, Some(Link::Down)), (2, Some(Link::Hanging))] {
        let hub = Hub::new(3).await;
        let free = if link.is_none() { 0 } else { ROOMY };
        hub.nodes[faulty].free.store(free, Ordering::Relaxed);
        hub.set_link(faulty, link);
        hub.put("a", &content).await.unwrap();
        assert!(hub.get("a", None).await.unwrap() == content);
        assert_eq!(hub.count_copies().iter().sum::<usize>(), 2);

        let other = if faulty == 1 { 2 } else { 1 };
        hub.set_link(other, Some(Link::Down));
        let refused = timeout(Duration::from_secs(60), hub.put("b", &content)).await;
        assert!(!matches!(refused, Ok(Ok(()))));
        assert!(matches!(hub.get("b", None).await, Err(BlobError::NotFound)));

        hub.nodes[faulty].free.store(0, Ordering::Relaxed);
        (0..3).for_each(|index| hub.set_link(index, None));
        hub.work(2).await;
        assert_eq!(hub.nodes[faulty].files.report().missing, 1);
        hub.nodes[faulty].free.store(ROOMY, Ordering::Relaxed);
        hub.work(2).await;
        assert_eq!((hub.count_copies(), hub.nodes[faulty].files.report().missing), (vec![1; 3], 0));
    }
}

#[tokio::test(start_paused = true)]
async fn content_crosses_the_network_once_for_each_copy_and_not_for_a_copied_blob() {
    let hub = Hub::new(3).await;
    let content = generate(20 * CHUNK);
    hub.put("a", &content).await.unwrap();
    hub.work(2).await;
    let uploads = hub.service.containers.uploads();
    let source = uploads.read(&name("a")).await.unwrap();
    uploads.copy(&name("b"), source, NewBlob::default(), uploads.stamp(NOW)).await.unwrap();
    assert_eq!(hub.state.sent_bytes.load(Ordering::Relaxed) / CHUNK, 40);
    uploads.delete(&name("a"), Conditions::default(), uploads.stamp(NOW)).await.unwrap();
    hub.work(2).await;
    assert_eq!(hub.count_copies(), [1; 3]);
    assert!(hub.get("b", None).await.unwrap() == content);
}

#[tokio::test(start_paused = true)]
async fn every_range_of_blocks_from_different_leaders_can_be_read() {
    let mut hub = Hub::new(3).await;
    let content = generate(3 * CHUNK + 10);
    let ends = [0, 0, 5, CHUNK + 5, 3 * CHUNK + 6, 3 * CHUNK + 10];
    let mut list = Vec::new();
    for (index, block) in ends.windows(2).enumerate() {
        hub.service = hub.nodes[index % 3].lead();
        let id = BlockId::parse(&format!("AAA{index}")).unwrap();
        let mut sink = hub.begin().unwrap();
        sink.write(&content[block[0] as usize..block[1] as usize]).await.unwrap();
        sink.stage(&name("a"), (id.clone(), UnixMs(u64::MAX)), Conditions::default(), NOW)
            .await
            .unwrap();
        list.push((BlockOrigin::Latest, id));
    }
    let uploads = hub.service.containers.uploads();
    uploads.commit(&name("a"), list, NewBlob::default(), uploads.stamp(NOW)).await.unwrap();
    let places =
        [0, 4, 5, 6, CHUNK + 5, 2 * CHUNK + 5, 3 * CHUNK + 5, 3 * CHUNK + 6, 3 * CHUNK + 10];
    for (index, start) in places.into_iter().enumerate() {
        for end in &places[index..] {
            let read = hub.get("a", Some(start..*end)).await.unwrap();
            assert!(read == content[start as usize..*end as usize], "{start}..{end}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn damage_is_never_delivered_and_each_chunk_needs_only_one_intact_copy() {
    let hub = Hub::new(3).await;
    let content = generate(3 * CHUNK);
    hub.put("a", &content).await.unwrap();
    hub.work(1).await;
    let intact = fs::read(&hub.nodes[0].paths()[0]).unwrap();
    hub.flip(0, 7);
    hub.flip(1, CHUNK);
    // The checksum of the last chunk.
    hub.flip(2, 3 * CHUNK + 11);
    assert!(hub.get("a", None).await.unwrap() == content);
    hub.work(1).await;
    assert!(fs::read(&hub.nodes[0].paths()[0]).unwrap() == intact, "a read repairs");
    fs::write(&hub.nodes[0].paths()[0], &content).unwrap();
    for node in &hub.nodes {
        // Nobody reads the blob.
        let _ = timeout(Duration::from_secs(10), node.files.clone().run(sleep)).await;
    }
    assert!(hub.nodes.iter().all(|node| fs::read(&node.paths()[0]).unwrap() == intact));

    (0..3).for_each(|index| hub.flip(index, CHUNK));
    assert!(matches!(hub.get("a", None).await, Err(BlobError::Lost)));
    hub.work(3).await;
    assert_eq!(hub.nodes[1].files.report().lost, 1);
    hub.flip(2, CHUNK);
    let verified = hub.nodes[1].files.verify(0..=255).await.unwrap();
    assert_eq!(verified, Verification { checked: 1, repaired: 1, failed: 0 });
}

#[tokio::test(start_paused = true)]
async fn a_file_without_a_record_is_deleted_only_when_it_can_no_longer_get_one() {
    let hub = Hub::new(3).await;
    let uploads = hub.service.containers.uploads();
    let file = uploads.finish_file(FileWriter::new(uploads.files(), 0).unwrap()).await.unwrap();
    for (passed, copies) in [(0, 1), (60_000, 1), (1000, 0)] {
        hub.state.clock.fetch_add(passed, Ordering::Relaxed);
        hub.service.sweep(NOW).await.unwrap();
        hub.work(8).await;
        assert_eq!(hub.count_copies(), [copies; 3]);
    }
    let late = uploads.put_file(&name("a"), file, NewBlob::default(), uploads.stamp(NOW)).await;
    assert!(matches!(late, Err(BlobError::Unavailable(_))));
}

#[tokio::test(start_paused = true)]
async fn released_files_stay_while_a_backup_runs() {
    let hub = Hub::new(3).await;
    hub.put("a", &generate(CHUNK)).await.unwrap();
    hub.work(1).await;
    hub.nodes[1].files.keep_for_backup(1, Duration::from_secs(40));
    hub.work(1).await;
    // The backup does not need this version.
    hub.put("a", &generate(CHUNK)).await.unwrap();
    hub.work(1).await;
    hub.put("a", b"small").await.unwrap();
    hub.work(2).await;
    assert_eq!(hub.count_copies(), [0, 1, 0]);
    hub.work(3).await;
    assert_eq!(hub.count_copies(), [0; 3]);
}

#[tokio::test(start_paused = true)]
async fn uploads_continue_while_two_of_five_nodes_are_down() {
    let hub = Hub::new(5).await;
    hub.set_link(3, Some(Link::Down));
    hub.set_link(4, Some(Link::Down));
    let content = generate(2 * CHUNK);
    for number in 0..30 {
        hub.put(&format!("file{number}"), &content).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn no_acknowledged_file_depends_on_leaving_nodes() {
    let hub = Hub::new(6).await;
    let content = generate(2 * CHUNK);
    let uploads = hub.service.containers.uploads();
    let mut running = Vec::new();
    for number in 0..20 {
        hub.put(&format!("old-{number}"), &content).await.unwrap();
        running.push(hub.begin().unwrap());
        running[number].write(&content).await.unwrap();
    }
    let mut layout = FileLayout::of((1..=6).map(NodeId));
    layout.nodes[3..].iter_mut().for_each(|node| node.is_retired = true);
    hub.nodes.iter().for_each(|node| node.files.set_layout(layout.clone()));
    let mut acknowledged = Vec::new();
    for (number, sink) in running.into_iter().enumerate() {
        let [old, copy, new] = ["old", "copy", "new"].map(|kind| format!("{kind}-{number}"));
        let source = uploads.read(&name(&old)).await.unwrap();
        uploads.copy(&name(&copy), source, NewBlob::default(), uploads.stamp(NOW)).await.unwrap();
        acknowledged.push(copy);
        acknowledged
            .extend(sink.store(&name(&new), NewBlob::default(), NOW).await.ok().map(|_| new));
    }
    (2..6).for_each(|index| hub.set_link(index, Some(Link::Down)));
    for blob in acknowledged {
        assert!(hub.get(&blob, None).await.unwrap() == content);
    }
}

#[tokio::test(start_paused = true)]
async fn files_spread_to_new_nodes_and_stay_readable_meanwhile() {
    let mut hub = Hub::new(3).await;
    let content = generate(CHUNK);
    for number in 0..30 {
        hub.put(&number.to_string(), &content).await.unwrap();
    }
    hub.nodes.extend((4..=6).map(|id| TestNode::start(&hub.state, id, 6)));
    hub.set_nodes(6);
    hub.service = hub.nodes[5].lead();
    hub.put("new", &content).await.unwrap();
    for number in 0..30 {
        assert!(hub.get(&number.to_string(), None).await.unwrap() == content);
    }
    hub.work(8).await;
    let copies = hub.count_copies();
    assert!(copies.iter().sum::<usize>() == 31 * COPIES && !copies.contains(&0), "{copies:?}");
}

impl Files {
    /// One round of the tasks that compare copies and records.
    pub(crate) async fn compare_once(self: &Arc<Self>) -> Result<(), BlobError> {
        self.spread_changes();
        self.scan_if_due().await;
        self.follow_once().await
    }
}
