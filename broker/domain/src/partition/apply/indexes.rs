//! Indexes for queries.

use super::{ApplyResult, refuse};
use crate::limits::{INDEXED_TAGS_MAX, TWIN_KEY_BYTES_MAX};
use crate::partition::outcome::Outcome;
use crate::partition::records::Records;

pub(in crate::partition) fn set_indexed_tags<R: Records>(
    paths: &[String],
    records: &mut R,
) -> ApplyResult<R> {
    let are_valid = paths.iter().all(|path| (1..=TWIN_KEY_BYTES_MAX).contains(&path.len()));
    if paths.len() > INDEXED_TAGS_MAX || !are_valid {
        return refuse(format!(
            "invalid indexed tags: the maximum is {INDEXED_TAGS_MAX} paths, each with 1 to {TWIN_KEY_BYTES_MAX} bytes"
        ));
    }
    records.set_indexed_tags(paths)?;
    Ok(Outcome::Done)
}
