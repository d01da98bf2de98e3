//! Copies of blobs. A copy shares the content files of its source.

use std::collections::BTreeMap;
use std::fs;
use std::io;

use ironhub_domain::blob::record::METADATA;
use ironhub_domain::blob::{BlobRefusal, Conditions, Stamp};

use super::manifest::Manifest;
use super::{FileStore, NewBlob, RetainedProperties};
use crate::error::BlobError;
use crate::name::BlobName;

/// Prefix of the headers that only copies have.
const OF_COPIES: &str = "x-ms-copy-";

/// Checks the conditions for the source of a copy.
pub(crate) fn check_source(source: &Manifest, conditions: &Conditions) -> Result<(), BlobError> {
    match conditions.check_read(Some(source.current())) {
        Err(BlobRefusal::NotModified) => Err(BlobError::ConditionNotMet),
        outcome => Ok(outcome?),
    }
}

/// The properties of a copy: those of its source, except for headers that `new` replaces. Metadata is replaced as a
/// whole.
pub(crate) fn with_headers_of(source: &Manifest, mut new: NewBlob) -> NewBlob {
    let mut headers: BTreeMap<_, _> = source.headers.clone();
    let has_metadata = new.headers.keys().any(|name| name.starts_with(METADATA));
    headers.retain(|name, _| {
        !name.starts_with(OF_COPIES) && (!has_metadata || !name.starts_with(METADATA))
    });
    headers.append(&mut new.headers);
    NewBlob { headers, md5: source.md5.clone(), conditions: new.conditions }
}

impl FileStore {
    /// Copies a blob to `name`. The source may be in another container, and must meet `source_conditions`. On disk when
    /// this returns.
    pub fn copy(
        &self,
        name: &BlobName,
        (source, source_name, source_conditions): (&Self, &BlobName, &Conditions),
        new: NewBlob,
        stamp: Stamp,
    ) -> Result<Manifest, BlobError> {
        let from = source.blob_dir(&source_name.digest());
        let blob = Manifest::read(&from)?.ok_or(BlobError::NotFound)?;
        check_source(&blob, source_conditions)?;
        let digest = name.digest();
        let _lock = self.lock(&digest);
        let old = Manifest::read_properties(&self.blob_dir(&digest))?;
        new.conditions.check_write(old.as_ref().map(Manifest::current), stamp.lease_clock)?;
        let new = with_headers_of(&blob, new);
        let kept = RetainedProperties::of(old.as_ref(), stamp);
        let copied =
            self.replace(name, &digest, kept, new, blob.segments, stamp.now, |dir, segments| {
                for segment in segments {
                    let file = from.join(&segment.file);
                    let place = dir.join(&segment.file);
                    match fs::hard_link(&file, &place) {
                        // The block is listed twice, or the blob is copied onto itself.
                        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                        // File systems limit the number of hard links to a file.
                        Err(error) if error.kind() == io::ErrorKind::TooManyLinks => {
                            fs::copy(&file, &place)?;
                            fs::File::open(&place)?.sync_all()?;
                        }
                        outcome => outcome?,
                    }
                }
                Ok(())
            });
        match copied {
            // The source was replaced or deleted in the meantime. Clients retry after this error.
            Err(BlobError::Io(error)) if error.kind() == io::ErrorKind::NotFound => {
                Err(BlobError::Busy)
            }
            outcome => outcome,
        }
    }
}
