//! Lists the blobs of a container page by page, sorted by name.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use ironhub_api::{choice, message};
use ironhub_domain::blob::{Blob, ContainerId};

use super::Container;
use super::registry::LEASE_BLOB;
use crate::error::BlobError;
use crate::reads::ListBlobs;
use crate::state::PartitionRecords;

/// Most entries of a page (Azure: List Blobs).
pub const PAGE_ENTRIES_MAX: usize = 5000;
/// A page ends early when the names and headers of its blobs have this many bytes.
const PAGE_BYTES_MAX: usize = 4 << 20;

/// The parameters of a list.
#[derive(Clone, Debug, Default)]
pub struct PageRequest {
    /// Lists only names that begin with this text.
    pub prefix: String,
    /// Names with this text after the prefix are grouped: the entry is their common beginning, up to and including it.
    pub delimiter: Option<String>,
    /// Where the page begins: [`Page::next`] of the previous page.
    pub from: String,
    /// Maximum number of entries, up to [`PAGE_ENTRIES_MAX`].
    pub max: usize,
    /// Also lists the names that have only uncommitted blocks, as empty blobs.
    pub with_uncommitted: bool,
}

/// One entry of a page.
#[derive(Clone, Debug)]
pub enum Entry {
    /// A blob with its name.
    Blob(String, Blob),
    /// A group of names: their common beginning, including the delimiter.
    Prefix(String),
}

/// A page of a list.
#[derive(Clone, Debug, Default)]
pub struct Page {
    /// Sorted by the bytes of their names.
    pub entries: Vec<Entry>,
    /// Where the next page begins; `None` if this is the last.
    pub next: Option<String>,
}

message!(PageRequest { 1 prefix, 2 delimiter, 3 from, 4 max, 5 with_uncommitted });
choice!(Entry { 1 Blob(1 name, 2 blob), 2 Prefix(prefix) });
message!(Page { 1 entries, 2 next });

/// Visits names in order, starting at the first argument.
type NameSource<'a> =
    &'a dyn Fn(&str, &mut dyn FnMut(&str) -> ControlFlow<()>) -> Result<(), BlobError>;

impl Container {
    /// Reads a page. Blobs that are written or deleted during the listing may be missing; all others are on exactly one
    /// page.
    pub async fn list(&self, request: PageRequest) -> Result<Page, BlobError> {
        self.ask(|container| ListBlobs { container, request }).await
    }
}

impl PageRequest {
    pub(crate) fn read(
        &self,
        state: &dyn PartitionRecords,
        id: &ContainerId,
    ) -> Result<Page, BlobError> {
        let max = self.max.clamp(1, PAGE_ENTRIES_MAX);
        // One more, because the next page begins there.
        let mut keys = self.find_keys(max + 1, &|from, visit| {
            state.visit_blobs(id, from, &mut |name, _| visit(name))
        })?;
        let mut uncommitted = BTreeSet::new();
        if self.with_uncommitted {
            uncommitted = self.find_keys(max + 1, &|from, visit| {
                state.visit_stagings(id, from, &mut |name, _| visit(name))
            })?;
            keys.extend(uncommitted.iter().cloned());
        }
        let mut page = Page::default();
        let mut bytes = 0;
        for (count, key) in keys.into_iter().enumerate() {
            if count == max || bytes > PAGE_BYTES_MAX {
                page.next = Some(key);
                break;
            }
            bytes += key.len();
            if self.is_prefix(&key) {
                page.entries.push(Entry::Prefix(key));
            } else if let Some(blob) = state.blob(id, &key)? {
                bytes += blob
                    .headers
                    .iter()
                    .map(|(name, value)| name.len() + value.len())
                    .sum::<usize>();
                page.entries.push(Entry::Blob(key, blob));
            } else if uncommitted.contains(&key) {
                page.entries.push(Entry::Blob(key, Blob::default()));
            }
        }
        Ok(page)
    }

    /// Returns the first `max` entries. Skips the names in a group, which may be millions.
    fn find_keys(&self, max: usize, source: NameSource<'_>) -> Result<BTreeSet<String>, BlobError> {
        let mut keys = BTreeSet::new();
        let mut next = Some(self.from.as_str().max(&self.prefix).to_owned());
        while let Some(from) = next.take() {
            source(&from, &mut |name| {
                let Some(key) = self.key(name).filter(|_| keys.len() < max) else {
                    return ControlFlow::Break(());
                };
                let is_new =
                    name != LEASE_BLOB && key >= self.from.as_str() && keys.insert(key.to_owned());
                if is_new && self.is_prefix(key) {
                    next = Some(format!("{key}{}", char::MAX));
                    return ControlFlow::Break(());
                }
                ControlFlow::Continue(())
            })?;
        }
        Ok(keys)
    }

    /// The entry for a blob with this name. `None` if the name does not begin with the prefix.
    fn key<'n>(&self, name: &'n str) -> Option<&'n str> {
        let rest = name.strip_prefix(self.prefix.as_str())?;
        let cut = self.delimiter.as_deref().filter(|d| !d.is_empty()).and_then(|delimiter| {
            rest.find(delimiter).map(|at| self.prefix.len() + at + delimiter.len())
        });
        Some(cut.map_or(name, |end| &name[..end]))
    }

    /// Returns whether an entry is a group. Only groups contain the delimiter after the prefix.
    fn is_prefix(&self, key: &str) -> bool {
        let delimiter = self.delimiter.as_deref().filter(|delimiter| !delimiter.is_empty());
        delimiter.is_some_and(|delimiter| {
            key.get(self.prefix.len()..).is_some_and(|rest| rest.contains(delimiter))
        })
    }
}
