//! Collects the rows or the groups of a query in one partition.

use ironhub_api::replies::Json;
use ironhub_api::requests::reads::{PageLimits, ScanReply};
use ironhub_api::views::QueryRow;
use ironhub_domain::HubError;
use ironhub_domain::json::memory::object_bytes;
use ironhub_domain::query::{
    Aggregator, ColumnValue, Datum, Query, Row, Select, SortedPage, SortedRows, Step,
};
use ironhub_domain::twin::size::json_bytes;

use super::access_path::Candidate;
use super::device_row::Parts;
use super::policy_limits::PageMemory;
use super::scan::{RowSink, SinkStatus};
use super::selection::output_parts;
use super::steps::CountSink;

/// Collects rows for a page.
pub(super) struct PageCollector {
    query: Query,
    output_parts: Parts,
    rows: Vec<QueryRow>,
    limits: PageLimits,
    bytes: usize,
    memory: PageMemory,
}

impl PageCollector {
    pub(super) fn new(query: &Query, limits: PageLimits, memory: PageMemory) -> Self {
        Self {
            query: query.clone(),
            output_parts: output_parts(query),
            rows: Vec::new(),
            limits,
            bytes: 0,
            memory,
        }
    }
}

impl From<PageCollector> for ScanReply {
    fn from(PageCollector { rows, bytes, memory, .. }: PageCollector) -> Self {
        Self { rows, json_bytes: bytes, memory_bytes: memory.bytes(), ..Self::default() }
    }
}

impl RowSink for PageCollector {
    fn parts(&self) -> Parts {
        self.output_parts
    }

    fn room(&self) -> usize {
        self.limits.rows - self.rows.len()
    }

    fn push(&mut self, row: Candidate) -> Result<SinkStatus, HubError> {
        if self.room() == 0
            || self.bytes >= self.limits.json_bytes
            || self.memory.is_full(self.limits.memory_bytes)
        {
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
                    Candidate::Twin(found) => self.query.project(found.as_ref()),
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

/// Collects the rows for a page of a sorted result.
pub(super) struct SortedCollector {
    query: Query,
    output_parts: Parts,
    /// The path of the column that decides.
    path: Vec<Step>,
    page: SortedPage,
    rows: SortedRows,
}

impl SortedCollector {
    /// Returns `None` if the query does not have the column.
    pub(super) fn new(query: &Query, page: SortedPage) -> Option<Self> {
        let Select::Columns(columns) = &query.select else { return None };
        let ColumnValue::Path(path) =
            &columns.iter().find(|column| column.name == page.column)?.value
        else {
            return None;
        };
        Some(Self {
            query: query.clone(),
            output_parts: output_parts(query),
            path: path.steps.clone(),
            page,
            rows: SortedRows::default(),
        })
    }
}

impl From<SortedCollector> for ScanReply {
    fn from(collector: SortedCollector) -> Self {
        Self { sorted: Some(collector.rows), ..Self::default() }
    }
}

impl RowSink for SortedCollector {
    fn parts(&self) -> Parts {
        self.output_parts
    }

    fn push(&mut self, row: Candidate) -> Result<SinkStatus, HubError> {
        // The rows of jobs have no columns.
        let Candidate::Twin(found) = row else { return Ok(SinkStatus::Ready) };
        let value = found.value(&self.path).map(Datum::into_value);
        let key = self.page.key(value.as_ref(), &found.identity());
        if self.rows.admits(&self.page, &key) {
            self.rows.add(&self.page, key, self.query.project(found.as_ref())?.unwrap_or_default());
        }
        Ok(SinkStatus::Ready)
    }
}

/// Collects rows into groups.
pub(super) struct GroupCollector {
    output_parts: Parts,
    groups: Aggregator,
}

impl GroupCollector {
    pub(super) fn new(query: &Query, groups: Aggregator) -> Self {
        Self { output_parts: output_parts(query), groups }
    }
}

impl From<GroupCollector> for ScanReply {
    fn from(collector: GroupCollector) -> Self {
        Self { groups: Json(collector.groups.into_partial()), ..Self::default() }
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
            Candidate::Twin(found) => self.groups.add(found.as_ref())?,
            Candidate::Job(row) => self.groups.add(&**row)?,
        }
        Ok(SinkStatus::Ready)
    }
}
