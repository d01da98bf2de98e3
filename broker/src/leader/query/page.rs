//! Pages and groups of query results.

use ironhub_api::views::{QueryPage, QueryRow};
use ironhub_domain::HubError;
use ironhub_domain::json::memory::object_bytes;
use ironhub_domain::query::{Aggregator, Query, Row, Select};
use ironhub_domain::twin::size::json_bytes;

use super::access_path::Candidate;
use super::device_row::Parts;
use super::policy_limits::PageMemory;
use super::scan::{RowSink, SinkStatus};
use super::selection::output_parts;
use super::steps::CountSink;

/// Approximate maximum size of a page as JSON. A page that reaches it is full.
const BYTES_MAX: usize = 4 * 1024 * 1024;

/// A page is also full if its parsed rows need this much memory.
const MEMORY_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Collects the rows of a page.
pub(super) struct PageCollector {
    query: Query,
    output_parts: Parts,
    rows: Vec<QueryRow>,
    rows_max: usize,
    /// The remaining rows of the TOP clause, including those of this page.
    top: Option<u64>,
    bytes: usize,
    memory: PageMemory,
}

impl PageCollector {
    pub(super) fn new(
        query: &Query,
        rows_max: usize,
        top: Option<u64>,
        memory: PageMemory,
    ) -> Self {
        Self {
            query: query.clone(),
            output_parts: output_parts(query),
            rows: Vec::new(),
            rows_max,
            top,
            bytes: 0,
            memory,
        }
    }

    /// The remaining rows of the TOP clause after this page.
    pub(super) fn rows_left(&self) -> Option<u64> {
        self.top.map(|top| top.saturating_sub(self.rows.len() as u64))
    }

    pub(super) fn page(self, continuation: Option<String>) -> QueryPage {
        QueryPage { item_type: self.query.item_type().into(), rows: self.rows, continuation }
    }
}

impl RowSink for PageCollector {
    fn parts(&self) -> Parts {
        self.output_parts
    }

    fn room(&self) -> usize {
        let page = self.rows_max.saturating_sub(self.rows.len());
        let top = self.rows_left().and_then(|top| usize::try_from(top).ok());
        top.map_or(page, |top| page.min(top))
    }

    fn push(&mut self, row: Candidate) -> Result<SinkStatus, HubError> {
        let is_full = self.rows.len() >= self.rows_max
            || self.bytes >= BYTES_MAX
            || self.memory.is_full(MEMORY_BYTES_MAX);
        if is_full || self.rows_left() == Some(0) {
            return Ok(SinkStatus::Full);
        }
        let row = match (&self.query.select, row) {
            (Select::All, Candidate::Twin(found)) => {
                self.bytes += found.twin_bytes();
                let view = Box::new(found.into_view());
                self.memory.add(view.twin.memory_bytes());
                QueryRow::Twin(view)
            }
            (Select::All, Candidate::Job(row)) => {
                let answer = row.outcome.as_ref().map_or(0, |answer| answer.payload.len());
                self.bytes += answer;
                QueryRow::Job(row)
            }
            (Select::Columns(_), candidate) => {
                let columns = match &candidate {
                    Candidate::Twin(found) => self.query.project(&found.row()),
                    Candidate::Job(row) => self.query.project(&**row),
                };
                let columns = columns?.unwrap_or_default();
                self.memory.add(object_bytes(&columns));
                self.bytes += json_bytes(&columns);
                QueryRow::Columns(columns)
            }
        };
        self.rows.push(row);
        Ok(SinkStatus::Ready)
    }
}

/// Collects rows into groups.
#[derive(Clone)]
pub(super) struct GroupCollector {
    item_type: &'static str,
    output_parts: Parts,
    groups: Aggregator,
}

impl GroupCollector {
    pub(super) fn new(query: &Query, groups: Aggregator) -> Self {
        Self { item_type: query.item_type(), output_parts: output_parts(query), groups }
    }

    /// Returns all groups as one page.
    pub(super) fn page(self) -> QueryPage {
        let rows = self.groups.finish().into_iter().map(QueryRow::Columns).collect();
        QueryPage { item_type: self.item_type.into(), rows, continuation: None }
    }
}

impl CountSink for GroupCollector {
    fn add_count(&mut self, row: &dyn Row, rows: u64) -> Result<(), HubError> {
        Ok(self.groups.add_rows(row, rows)?)
    }
}

impl RowSink for GroupCollector {
    fn parts(&self) -> Parts {
        self.output_parts
    }

    fn push(&mut self, row: Candidate) -> Result<SinkStatus, HubError> {
        match &row {
            Candidate::Twin(found) => self.groups.add(&found.row())?,
            Candidate::Job(row) => self.groups.add(&**row)?,
        }
        Ok(SinkStatus::Ready)
    }
}
