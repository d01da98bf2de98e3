//! The list of changes. Each one is a document, whose id is its kind and its *key*. Keys have the newest change first.
//!
//! An entry is written after its change, which may be in another partition, and before the answer to its request.

use std::ops::ControlFlow;
use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use futures_util::{StreamExt, TryStreamExt, stream};
use ironhub_api::replies::Json;
use ironhub_api::replies::changes::{ChangeKind, ChangePage, HubChange};
use ironhub_api::requests::hub::{ChangeSearch, StoreChange};
use ironhub_domain::HubError;
use ironhub_domain::document::{Document, DocumentKind};
use ironhub_domain::ids::PartitionId;
use ironhub_domain::registry::{IfMatch, PutMode};
use ironhub_domain::version::ClusterVersion;
use tokio::sync::{Semaphore, watch};

use super::SystemRecords;
use crate::leader::{HubState, Leader, internal_error, run_blocking};
use crate::partition::reader::hub_error;
use crate::partition::records;

/// The size of each kind of changes above which the oldest are deleted. A change has about 300 bytes.
const KIND_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The size is checked after this many new bytes.
const TRIM_BYTES: usize = KIND_BYTES_MAX / 16;

const DELETIONS_AT_ONCE: usize = 64;

/// A page ends when the search has read this many bytes of one kind.
const SEARCH_BYTES_MAX: usize = 2 * 1024 * 1024;

/// Time for which a request waits for its entry. It outlasts an election.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// A failed write is repeated for five minutes.
const RETRIES: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(50))
    .with_max_delay(Duration::from_secs(2))
    .with_max_times(155);

/// Limits the entries of this node whose write is repeated.
static UNSTORED: Semaphore = Semaphore::const_new(4096);

/// An entry that can still grow. A task stores its newest revision, so the requests during one write share the next one.
pub(crate) struct ChangeEntry {
    /// The content, with the number of its revision.
    newest: watch::Sender<(u64, HubChange)>,
    progress: watch::Receiver<Progress>,
}

#[derive(Clone, Copy, Default)]
struct Progress {
    /// The newest revision that is stored.
    stored: u64,
    is_disk_full: bool,
}

impl ChangeEntry {
    /// Replaces the content with one that has further ids.
    pub(crate) fn extend(&self, change: HubChange) {
        self.newest.send_modify(|newest| *newest = (newest.0 + 1, change));
    }

    /// Resolves when the present content is stored, or after [`WAIT_MAX`]: the change has taken effect, so an error would only make
    /// its client repeat it. It does not wait for space on a full disk, because the requests that free it must be quick.
    pub(crate) fn wait(&self) -> impl Future<Output = ()> + use<> {
        let (revision, mut progress) = (self.newest.borrow().0, self.progress.clone());
        async move {
            let stored = progress.wait_for(|now| now.stored >= revision || now.is_disk_full);
            let _ = tokio::time::timeout(WAIT_MAX, stored).await;
        }
    }
}

impl Leader {
    /// Adds a change by the hub itself to the list. Usually returns when it is stored.
    pub(crate) async fn record_change(&self, change: HubChange) {
        if self.cluster_version() >= ClusterVersion::V0_2 {
            self.open_change(change).wait().await;
        }
    }

    /// Begins to store an entry, and continues if the result is dropped. Since version 0.2.
    pub(crate) fn open_change(&self, change: HubChange) -> ChangeEntry {
        let id =
            format!("{}/{:016x}{:08x}", change.kind.label(), !change.time.0, rand::random::<u32>());
        let (newest, revisions) = watch::channel((1, change));
        let (reporter, progress) = watch::channel(Progress::default());
        tokio::spawn(Self::new(self.state.clone()).write_change(id, revisions, reporter));
        ChangeEntry { newest, progress }
    }

    async fn write_change(
        self,
        id: String,
        mut revisions: watch::Receiver<(u64, HubChange)>,
        progress: watch::Sender<Progress>,
    ) {
        let (mut pauses, mut permit) = (RETRIES.build(), None);
        loop {
            let (revision, change) = revisions.borrow_and_update().clone();
            let Err(error) = self.call(StoreChange { id: id.clone(), change: Json(change) }).await
            else {
                progress.send_replace(Progress { stored: revision, is_disk_full: false });
                match revisions.changed().await {
                    Ok(()) => continue,
                    Err(_) => return,
                }
            };
            progress.send_modify(|now| now.is_disk_full = error == HubError::StorageFull);
            permit = permit.or_else(|| UNSTORED.try_acquire().ok());
            let Some(pause) = pauses.next().filter(|_| permit.is_some()) else {
                let change = revisions.borrow().1.clone();
                return tracing::warn!(%error, ?change, "failed to store an entry of the list of changes");
            };
            tokio::time::sleep(pause).await;
        }
    }
}

impl SystemRecords<'_> {
    pub(in crate::leader) async fn store_change(
        self,
        id: &str,
        change: &HubChange,
    ) -> Result<(), HubError> {
        let body = serde_json::to_vec(change).map_err(internal_error)?;
        let known = records::document(self.leader.state.store(), DocumentKind::Change, id);
        let known_bytes = known.map_err(hub_error)?.map_or(0, |known| known.body.len());
        // An entry only grows, so a shorter one is a delayed attempt.
        let Some(added) = body.len().checked_sub(known_bytes) else { return Ok(()) };
        self.leader.system()?.change_bytes.send_modify(|bytes| *bytes += added);
        self.put_document(
            DocumentKind::Change,
            id,
            body.into(),
            PutMode::CreateOrUpdate(IfMatch::Any),
        )
        .await
        .map(drop)
    }

    pub(in crate::leader) async fn list_changes(
        self,
        search: ChangeSearch,
    ) -> Result<ChangePage, HubError> {
        let state = self.leader.state.clone();
        self.leader.queries().read(move || read_page(&state, &search)).await?
    }

    /// Deletes the oldest changes, until dropped.
    pub(super) async fn trim_changes(self) {
        let Ok(mut written) = self.leader.system().map(|system| system.change_bytes.subscribe())
        else {
            return;
        };
        loop {
            let next = *written.borrow() + TRIM_BYTES;
            if let Err(error) = self.delete_changes_above(KIND_BYTES_MAX).await {
                tracing::warn!(%error, "failed to delete old changes");
            }
            // The sender lives as long as this term.
            let _ = written.wait_for(|bytes| *bytes >= next).await;
        }
    }

    pub(in crate::leader) async fn delete_changes_above(
        self,
        bytes_max: usize,
    ) -> Result<(), HubError> {
        for kind in ChangeKind::ALL {
            let state = self.leader.state.clone();
            let find = move || {
                let mut bytes = 0;
                let mut surplus = Vec::new();
                let visited = visit(&state, kind, "", |_, document| {
                    bytes += document.body.len();
                    surplus.extend((bytes > bytes_max).then(|| document.id.clone()));
                    ControlFlow::Continue(())
                });
                visited.map(|()| surplus)
            };
            let delete = |id: String| async move {
                self.delete_document(DocumentKind::Change, &id, IfMatch::Any).await
            };
            stream::iter(run_blocking(find).await??)
                .map(Ok)
                .try_for_each_concurrent(DELETIONS_AT_ONCE, delete)
                .await?;
        }
        Ok(())
    }
}

fn read_page(state: &HubState, search: &ChangeSearch) -> Result<ChangePage, HubError> {
    let text = search.text.to_lowercase();
    let mut found = Vec::new();
    // The last keys of the kinds that may have more. The page is complete only up to the first of them.
    let mut ends = Vec::new();
    for kind in
        ChangeKind::ALL.into_iter().filter(|kind| search.kind.is_none_or(|wanted| wanted == *kind))
    {
        let (mut bytes, count_max) = (0, found.len() + search.max);
        visit(state, kind, &search.after, |key, document| {
            bytes += document.body.len();
            let change = serde_json::from_slice(&document.body)
                .ok()
                .filter(|change| contains(change, &text));
            found.extend(change.map(|change| (key.to_owned(), change)));
            if found.len() <= count_max && bytes < SEARCH_BYTES_MAX {
                return ControlFlow::Continue(());
            }
            ends.push(key.to_owned());
            ControlFlow::Break(())
        })?;
    }
    found.sort_by(|(a, _), (b, _)| a.cmp(b));
    if found.len() > search.max {
        ends.push(found[search.max - 1].0.clone());
    }
    let continuation = ends.into_iter().min();
    found.retain(|(key, _)| continuation.as_ref().is_none_or(|end| key <= end));
    Ok(ChangePage { changes: found.into_iter().map(|(_, change)| change).collect(), continuation })
}

fn contains(change: &HubChange, text: &str) -> bool {
    let parts = [&change.summary, &change.ids, &change.policy].into_iter();
    parts
        .chain(&change.person)
        .chain(&change.address)
        .any(|part| part.to_lowercase().contains(text))
}

/// Visits the changes of a kind after a key, with their keys.
fn visit(
    state: &HubState,
    kind: ChangeKind,
    after: &str,
    mut visit: impl FnMut(&str, &Document) -> ControlFlow<()>,
) -> Result<(), HubError> {
    let prefix = format!("{}/", kind.label());
    let after = format!("{prefix}{after}");
    records::visit_documents(
        state.store(),
        PartitionId::System,
        DocumentKind::Change,
        Some(&after),
        |document| {
            document
                .id
                .strip_prefix(&prefix)
                .map_or(ControlFlow::Break(()), |key| visit(key, &document))
        },
    )
    .map_err(hub_error)
}
