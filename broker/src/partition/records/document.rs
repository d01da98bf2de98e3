//! Documents, and the delivery positions of endpoints.

use std::ops::ControlFlow;

use ironhub_cluster::storage::{StateStore, StorageError};
use ironhub_domain::document::{Document, DocumentKind};
use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::Stream;

use super::SYSTEM;
use crate::partition::keys;
use crate::partition::record_source::{RecordSource, decode};

/// Returns a document of the hub.
pub fn document(
    store: &dyn StateStore,
    kind: DocumentKind,
    id: &str,
) -> Result<Option<Document>, StorageError> {
    document_in(store, SYSTEM, kind, id)
}

/// Returns a document of any partition.
pub fn document_in(
    store: &dyn StateStore,
    partition: PartitionId,
    kind: DocumentKind,
    id: &str,
) -> Result<Option<Document>, StorageError> {
    store.read(&keys::document(partition, kind, id))
}

/// Visits the documents of a kind after the id `after`, in the order of their ids, until `visit` returns `Break`.
pub fn visit_documents(
    store: &dyn StateStore,
    partition: PartitionId,
    kind: DocumentKind,
    after: Option<&str>,
    mut visit: impl FnMut(Document) -> ControlFlow<()>,
) -> Result<(), StorageError> {
    store.try_scan(&keys::documents_after(partition, kind, after), |_, value| {
        Ok(visit(decode(value)?))
    })
}

/// Returns the number of documents of a partitioned kind in one partition: those with a label, or all if it is empty.
pub fn count_documents(
    store: &dyn StateStore,
    partition: PartitionId,
    kind: DocumentKind,
    label: &str,
) -> Result<u64, StorageError> {
    Ok(store.read(&keys::document_count(partition, kind, label))?.unwrap_or(0))
}

/// Returns all documents of a kind, in the order of their ids. There are at most [`DocumentKind::max`].
pub fn documents(
    store: &dyn StateStore,
    kind: DocumentKind,
) -> Result<Vec<Document>, StorageError> {
    store.read_all(&keys::documents(SYSTEM, kind))
}

/// The sequence number of the first event that was not delivered to its endpoint yet.
pub fn cursor(
    store: &dyn StateStore,
    partition: PartitionId,
    stream: Stream,
) -> Result<u64, StorageError> {
    Ok(store.read(&keys::cursor(partition, stream))?.map_or(0, |cursor| cursor.sequence))
}
