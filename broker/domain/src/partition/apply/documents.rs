//! Documents of the hub.

use std::collections::BTreeSet;

use super::ApplyError::Refused;
use super::{ApplyResult, refuse};
use crate::document::{Document, DocumentKind, check_delete, check_put};
use crate::error::check_size;
use crate::limits::{DOCUMENT_BYTES_MAX, DOCUMENT_ID_CHARS_MAX};
use crate::partition::outcome::Outcome;
use crate::partition::records::Records;
use crate::registry::{IfMatch, PutMode};

pub(in crate::partition) fn put<R: Records>(
    kind: DocumentKind,
    document: Document,
    mode: &PutMode,
    records: &mut R,
) -> ApplyResult<R> {
    let chars = document.id.chars().count();
    if chars == 0 || chars > DOCUMENT_ID_CHARS_MAX || document.id.contains('\0') {
        return refuse(format!("a document id must have 1 to {DOCUMENT_ID_CHARS_MAX} characters"));
    }
    check_size(document.body.len(), DOCUMENT_BYTES_MAX).map_err(Refused)?;
    let existing = records.document(kind, &document.id)?;
    // Counting can read all documents of the kind.
    let count = if kind.max() == usize::MAX { 0 } else { records.count_documents(kind, "")? };
    check_put(kind, &document.id, existing.as_ref(), mode, count).map_err(Refused)?;
    records.put_document(kind, &document);
    update_counts(kind, existing.as_ref(), Some(&document), records)?;
    Ok(Outcome::Document(document))
}

pub(in crate::partition) fn delete<R: Records>(
    kind: DocumentKind,
    id: &str,
    if_match: &IfMatch,
    records: &mut R,
) -> ApplyResult<R> {
    let existing = records.document(kind, id)?;
    check_delete(kind, id, existing.as_ref(), if_match).map_err(Refused)?;
    update_counts(kind, existing.as_ref(), None, records)?;
    records.delete_document(kind, id);
    Ok(Outcome::Deleted)
}

/// Updates the number of all documents of a partitioned kind, and the numbers of the labels.
fn update_counts<R: Records>(
    kind: DocumentKind,
    before: Option<&Document>,
    after: Option<&Document>,
    records: &mut R,
) -> Result<(), R::Error> {
    if !kind.is_partitioned() {
        return Ok(());
    }
    let [before, after] = [before, after].map(|version| {
        version.map_or(BTreeSet::new(), |document| ["", document.label.as_str()].into())
    });
    for label in before.symmetric_difference(&after) {
        let count = records.count_documents(kind, label)?;
        let count = if after.contains(label) { count + 1 } else { count.saturating_sub(1) };
        records.put_document_count(kind, label, count);
    }
    Ok(())
}
