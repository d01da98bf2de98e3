//! Documents of the hub.

use std::collections::BTreeSet;

use crate::HubError;
use crate::document::{Document, DocumentKind, check_delete, check_put};
use crate::limits::{DOCUMENT_BYTES_MAX, DOCUMENT_ID_CHARS_MAX};
use crate::partition::outcome::Outcome;
use crate::partition::records::Records;
use crate::registry::{IfMatch, PutMode};

pub(in crate::partition) fn put<R: Records + ?Sized>(
    kind: DocumentKind,
    document: Document,
    mode: &PutMode,
    records: &mut R,
) -> Result<Outcome, R::Error> {
    let chars = document.id.chars().count();
    if chars == 0 || chars > DOCUMENT_ID_CHARS_MAX || document.id.contains('\0') {
        let why = format!("a document id must have 1 to {DOCUMENT_ID_CHARS_MAX} characters");
        return Ok(Outcome::Refused(HubError::InvalidArgument(why)));
    }
    if document.body.len() > DOCUMENT_BYTES_MAX {
        let size = document.body.len();
        let max = DOCUMENT_BYTES_MAX;
        return Ok(Outcome::Refused(HubError::MessageTooLarge { size, max }));
    }
    let existing = records.document(kind, &document.id)?;
    let count = records.count_documents(kind, "")?;
    Ok(match check_put(kind, &document.id, existing.as_ref(), mode, count) {
        Ok(()) => {
            records.put_document(kind, &document);
            update_counts(kind, existing.as_ref(), Some(&document), records)?;
            Outcome::Document(document)
        }
        Err(refusal) => Outcome::Refused(refusal),
    })
}

pub(in crate::partition) fn delete<R: Records + ?Sized>(
    kind: DocumentKind,
    id: &str,
    if_match: &IfMatch,
    records: &mut R,
) -> Result<Outcome, R::Error> {
    let existing = records.document(kind, id)?;
    Ok(match check_delete(kind, id, existing.as_ref(), if_match) {
        Ok(()) => {
            update_counts(kind, existing.as_ref(), None, records)?;
            records.delete_document(kind, id);
            Outcome::Deleted
        }
        Err(refusal) => Outcome::Refused(refusal),
    })
}

/// Updates the number of all documents of a partitioned kind, and the numbers of the labels.
fn update_counts<R: Records + ?Sized>(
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
