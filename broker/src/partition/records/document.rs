//! Documents in the system partition, and the delivery positions of endpoints.

use ironhub_cluster::GroupId;
use ironhub_cluster::storage::{StateStore, StorageError};
use ironhub_domain::document::{Document, DocumentKind};
use ironhub_domain::partition::Stream;

use super::SYSTEM;
use crate::partition::keys;
use crate::partition::record_source::RecordSource;

/// Returns a document of the hub.
pub fn document(
    store: &dyn StateStore,
    kind: DocumentKind,
    id: &str,
) -> Result<Option<Document>, StorageError> {
    store.read(&keys::document(SYSTEM, kind, id))
}

/// Returns all documents of a kind, in the order of their ids. There are at most [`DocumentKind::max`].
pub fn documents(
    store: &dyn StateStore,
    kind: DocumentKind,
) -> Result<Vec<Document>, StorageError> {
    store.read_all(&keys::documents(SYSTEM, kind))
}

/// The sequence number of the first event that was not delivered to its endpoint yet.
pub fn cursor(store: &dyn StateStore, group: GroupId, stream: Stream) -> Result<u64, StorageError> {
    Ok(store.read(&keys::cursor(group, stream))?.map_or(0, |cursor| cursor.sequence))
}
