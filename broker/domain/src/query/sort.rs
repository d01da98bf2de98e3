//! Sorts the result of a query by one column. Each page is a scan of all rows, which keeps only the first ones from its start on.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde_json::Value;

use super::{Query, Select};
use crate::error::{HubError, refuse};
use crate::ids::IdentityId;
use crate::json::memory::object_bytes;
use crate::twin::Object;

/// Texts are compared up to this length, because the key is also the continuation token.
const TEXT_BYTES_MAX: usize = 128;

/// A page ends early if its rows need this much memory.
const PAGE_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The request for a page of a sorted result.
#[derive(Clone, Debug, Default)]
pub struct SortedPage {
    /// The name of a column of the query.
    pub column: String,
    pub is_descending: bool,
    /// The key of the first row; empty for the first page.
    pub start: Bytes,
    /// At least 1.
    pub rows_max: usize,
}

impl SortedPage {
    /// Refuses a query that cannot be sorted like this.
    pub fn check(&self, query: &Query) -> Result<(), HubError> {
        if query.is_aggregate() || query.top.is_some() {
            return refuse("orderBy cannot be combined with TOP, GROUP BY or aggregates");
        }
        match &query.select {
            Select::Columns(columns) if columns.iter().any(|column| column.name == self.column) => {
                Ok(())
            }
            _ => refuse("orderBy must be the name of a column in SELECT"),
        }
    }

    /// Bytes in the order of the rows: booleans, numbers and texts, and in both directions all other values last. The id decides between
    /// equal values.
    pub fn key(&self, value: Option<&Value>, identity: &IdentityId) -> Bytes {
        let mut key = match value {
            Some(Value::Bool(value)) => vec![1, u8::from(*value)],
            Some(Value::Number(number)) => {
                // Negative doubles are in reverse order, and have the highest bit.
                let bits = number.as_f64().unwrap_or_default().to_bits();
                let ordered = if bits >> 63 == 1 { !bits } else { bits | 1 << 63 };
                [&[2], &ordered.to_be_bytes()[..]].concat()
            }
            Some(Value::String(text)) => {
                [&[3], &text.as_bytes()[..text.len().min(TEXT_BYTES_MAX)], &[0]].concat()
            }
            _ => Vec::new(),
        };
        if self.is_descending {
            key.iter_mut().for_each(|byte| *byte = !*byte);
        }
        key.push(u8::MAX);
        key.extend(identity.to_string().into_bytes());
        key.into()
    }
}

/// The first rows of a page among those that were added.
#[derive(Clone, Debug, Default)]
pub struct SortedRows {
    /// By their keys.
    pub rows: BTreeMap<Bytes, Object>,
    /// The key of the first row that did not fit, at which the next page starts.
    pub end: Option<Bytes>,
    /// The memory of the rows.
    pub bytes: usize,
}

impl SortedRows {
    /// Whether a row with this key can be on the page.
    pub fn admits(&self, page: &SortedPage, key: &Bytes) -> bool {
        *key >= page.start && self.end.as_ref().is_none_or(|end| key < end)
    }

    pub fn add(&mut self, page: &SortedPage, key: Bytes, row: Object) {
        if !self.admits(page, &key) {
            return;
        }
        self.bytes += object_bytes(&row);
        self.rows.insert(key, row);
        while self.rows.len() > page.rows_max || self.bytes > PAGE_BYTES_MAX && self.rows.len() > 1
        {
            if let Some(last) = self.rows.keys().next_back().cloned() {
                self.end_at(last);
            }
        }
    }

    /// Adds the result of another part of the scan.
    pub fn merge(&mut self, page: &SortedPage, other: Self) {
        if let Some(end) = other.end.filter(|end| self.admits(page, end)) {
            self.end_at(end);
        }
        other.rows.into_iter().for_each(|(key, row)| self.add(page, key, row));
    }

    fn end_at(&mut self, end: Bytes) {
        self.bytes -= self.rows.split_off(&end).values().map(object_bytes).sum::<usize>();
        self.end = Some(end);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::ids::DeviceId;

    #[test]
    fn the_pages_of_several_partitions_have_each_row_once_and_in_order() {
        let values = json!([false, true, -7.5, -1, 0, 9, 10, 10, "", "a", "ab", "b", null]);
        for (is_descending, expected) in [(false, "abcdefghijklm"), (true, "lkjighfedcbam")] {
            let mut ids = String::new();
            let mut next = Some(Bytes::new());
            while let Some(start) = next {
                let page = SortedPage { column: String::new(), is_descending, start, rows_max: 2 };
                let mut parts = vec![SortedRows::default(); 3];
                for (id, value) in ('a'..).zip(values.as_array().unwrap()) {
                    let key =
                        page.key(Some(value), &DeviceId::new(&id.to_string()).unwrap().into());
                    parts[id as usize / 4 % 3].add(
                        &page,
                        key,
                        Object::from_iter([(id.into(), Value::Null)]),
                    );
                }
                let mut all = SortedRows::default();
                parts.into_iter().for_each(|part| all.merge(&page, part));
                ids.extend(all.rows.values().flat_map(Object::keys).cloned());
                next = all.end;
            }
            assert_eq!(ids, expected);
        }
    }
}
