//! Lists the blobs of a container page by page, sorted by name: its files and its small blobs.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use super::leasing::LEASE_BLOB;
use super::{Container, blocking};
use crate::error::BlobError;
use crate::filesystem::manifest::Manifest;
use crate::name::BlobName;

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
}

/// One entry of a page.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all entries are blobs")]
pub enum Entry {
    /// A blob, without its segments.
    Blob(Manifest),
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

/// The first keys of a page. Holds no more keys than a page has, and one more: the next page begins there.
struct Keys<'w> {
    request: &'w PageRequest,
    max: usize,
    keys: BTreeSet<String>,
}

impl Keys<'_> {
    /// Adds the entry for a blob if it belongs to the page. Returns false if the entry is after the page.
    fn add(&mut self, name: &str) -> bool {
        let Some(key) = self.request.key(name) else { return true };
        if key < self.request.from.as_str() {
            return true;
        }
        if self.keys.len() > self.max && self.keys.last().is_some_and(|last| key > last.as_str()) {
            return false;
        }
        if self.keys.insert(key.to_owned()) && self.keys.len() > self.max + 1 {
            self.keys.pop_last();
        }
        true
    }
}

impl Container {
    /// Calls `each` with every blob, without long lists of segments. May miss blobs that are written or deleted at the
    /// same time. Takes long, so call it on a thread for blocking work.
    pub fn for_each_blob(&self, each: &mut dyn FnMut(Manifest)) -> Result<(), BlobError> {
        self.state.visit_blobs(&self.id, "", &mut |name, blob| {
            if let Ok(name) = BlobName::new(name.to_owned()) {
                each(Manifest::of_small(&name, blob));
            }
            ControlFlow::Continue(())
        })?;
        match self.folder.files() {
            Some(files) => Ok(files.for_each_blob(each)?),
            None => Ok(()),
        }
    }

    /// Reads a page. Blobs that are written or deleted during the listing may be missing; all others are on exactly one
    /// page.
    pub async fn list(self: &Arc<Self>, request: PageRequest) -> Result<Page, BlobError> {
        let container = self.clone();
        blocking(move || container.read_page(&request)).await
    }

    fn read_page(&self, request: &PageRequest) -> Result<Page, BlobError> {
        let max = request.max.clamp(1, PAGE_ENTRIES_MAX);
        let mut keys = Keys { request, max, keys: BTreeSet::new() };
        let from = request.from.as_str().max(&request.prefix);
        self.state.visit_blobs(&self.id, from, &mut |name, _| {
            // They are sorted, so the rest does not have the prefix either.
            let goes_on =
                name == LEASE_BLOB || (name.starts_with(&request.prefix) && keys.add(name));
            if goes_on { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        if let Some(files) = self.folder.files() {
            files.for_each_name(&mut |name| {
                keys.add(name);
            })?;
        }
        let keys = keys.keys;
        let mut page = Page::default();
        let mut bytes = 0;
        for (count, key) in keys.into_iter().enumerate() {
            if count == max || bytes > PAGE_BYTES_MAX {
                page.next = Some(key);
                break;
            }
            bytes += key.len();
            if request.is_prefix(&key) {
                page.entries.push(Entry::Prefix(key));
                continue;
            }
            let Ok(name) = BlobName::new(key) else { continue };
            let Some(mut blob) = self.read_properties(&name)? else { continue };
            blob.segments = Vec::new();
            bytes +=
                blob.headers.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>();
            page.entries.push(Entry::Blob(blob));
        }
        Ok(page)
    }
}

impl PageRequest {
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
