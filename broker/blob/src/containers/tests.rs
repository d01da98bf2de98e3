//! Tests containers, and small blobs that need files.

use bytes::Bytes;
use ironhub_domain::blob::record::SMALL_BLOBS_MAX;
use ironhub_domain::blob::{Conditions, Usage};

use super::writing::NewBlob;
use super::*;
use crate::reading::Download;
use crate::service::CONTAINER;
use crate::test_state::{Endpoint, NOW};

const STAMP: Stamp = Stamp { now: NOW, lease_clock: NOW };

impl Endpoint {
    async fn create(&self, container: &str) -> Container {
        self.service.containers.create(&named(container), Default::default(), NOW).await.unwrap();
        self.service.containers.get(&named(container)).await.unwrap()
    }

    async fn read_first_part(&self, container: &Container) -> Bytes {
        let (blob, content) = container.read(&name()).await.unwrap();
        let mut download =
            Download::new(container, &content, 0..blob.bytes, self.service.slots.take().unwrap());
        download.next().await.unwrap().unwrap()
    }
}

fn named(container: &str) -> ContainerName {
    ContainerName::new(container).unwrap()
}

fn name() -> BlobName {
    BlobName::new("a".into()).unwrap()
}

#[tokio::test]
async fn small_blobs_are_stored_as_files_if_the_state_is_full() {
    let hub = Endpoint::new();
    let container = hub.create("abc").await;
    let full = Usage { blobs: SMALL_BLOBS_MAX, bytes: 0 };
    hub.node.state.records.lock().usage.insert(container.id.clone(), full);
    let blob = container.put_small(&name(), "1".into(), NewBlob::default(), STAMP).await.unwrap();
    assert!(!blob.is_small());
    assert_eq!(hub.read_first_part(&container).await, "1");
}

#[tokio::test]
async fn containers_are_listed_in_pages_and_their_number_is_limited() {
    let hub = Endpoint::new();
    for container in ["zzz", "up-1", "up-2", "abc"] {
        hub.create(container).await;
    }
    let names = async |from: &str, prefix: &str, max| {
        let (page, next) = hub.service.containers.list(prefix, from, max).await.unwrap();
        (page.into_iter().map(|(_, one)| one.id.name).collect::<Vec<_>>().join(" "), next)
    };
    assert_eq!(names("", "", 3).await, (format!("abc {CONTAINER} up-1"), Some("up-2".into())));
    assert_eq!(names("up-2", "", 3).await, ("up-2 zzz".into(), None));
    assert_eq!(names("", "up", 10).await, ("up-1 up-2".into(), None));
    let again = hub.service.containers.create(&named("abc"), Default::default(), NOW).await;
    assert!(matches!(again, Err(BlobError::ContainerExists)));
    let own = hub.service.containers.delete(&named(CONTAINER), Conditions::default(), NOW).await;
    assert!(matches!(own, Err(BlobError::ContainerOfHub)));
    for number in 5..CONTAINERS_MAX {
        hub.create(&format!("c-{number}")).await;
    }
    let refused = hub.service.containers.create(&named("one-more"), Default::default(), NOW).await;
    assert!(matches!(refused, Err(BlobError::TooManyContainers)));
}
