//! Queries and their results.

use super::aggregate::{Aggregate, Aggregator};
use super::error::QueryError;
use super::evaluate::Row;
use super::expression::{Expression, Path};
use super::parse;
use super::plan::{self, Plan};
use crate::json::memory::value_bytes;
use crate::limits::QUERY_ROW_BYTES_MAX;
use crate::twin::Object;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// Twins of devices.
    Devices,
    /// Twins of modules.
    Modules,
    /// The state of jobs on devices and modules.
    Jobs,
}

impl Source {
    /// The name in FROM.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Devices => "devices",
            Self::Modules => "devices.modules",
            Self::Jobs => "devices.jobs",
        }
    }

    /// Parses a name, ignoring letter case.
    pub(super) fn parse(name: &str) -> Option<Self> {
        [Self::Devices, Self::Modules, Self::Jobs]
            .into_iter()
            .find(|source| source.as_str().eq_ignore_ascii_case(name))
    }
}

/// The result for each row or group.
#[derive(Clone, Debug)]
pub enum Select {
    /// `*`: the whole document.
    All,
    /// These columns, at least one. Their names are unique.
    Columns(Vec<Column>),
}

#[derive(Clone, Debug)]
pub struct Column {
    /// The alias, or the last name of the path: `tags.location.floor` is `floor`, and `tags.list[0]` is `list`. Names
    /// of the hub have their canonical form. Aggregates without alias are `$1`, `$2` and so on. Azure's documentation
    /// does not define these names.
    pub name: String,
    pub value: ColumnValue,
}

#[derive(Clone, Debug)]
pub enum ColumnValue {
    /// The value at this path in the row, or in the group if the query has groups.
    Path(Path),
    /// An aggregate of the rows in a group. All aggregates except COUNT have a path.
    Aggregate(Aggregate, Option<Path>),
}

#[derive(Clone, Debug)]
pub struct Query {
    pub select: Select,
    /// TOP: the maximum number of rows.
    pub top: Option<u64>,
    pub source: Source,
    pub condition: Option<Expression>,
    pub group_by: Vec<Path>,
}

impl Query {
    pub fn parse(text: &str) -> Result<Self, QueryError> {
        parse::query(text)
    }

    /// Whether a row belongs to the result.
    pub fn is_met(&self, row: &dyn Row) -> bool {
        self.condition.as_ref().is_none_or(|condition| condition.is_met(row))
    }

    /// Whether the query aggregates rows. If so, [`aggregator`](Self::aggregator) computes the result.
    pub fn is_aggregate(&self) -> bool {
        let Select::Columns(columns) = &self.select else { return !self.group_by.is_empty() };
        !self.group_by.is_empty()
            || columns.iter().any(|column| matches!(column.value, ColumnValue::Aggregate(..)))
    }

    /// A new aggregator; `None` if the query returns single rows.
    pub fn aggregator(&self) -> Option<Aggregator> {
        match &self.select {
            Select::Columns(columns) if self.is_aggregate() => {
                Some(Aggregator::new(columns, &self.group_by, self.top))
            }
            Select::Columns(_) | Select::All => None,
        }
    }

    /// The columns of a row. Undefined values are omitted. `None` for `SELECT *` and for aggregates. Fails if they need
    /// more than [`QUERY_ROW_BYTES_MAX`] of memory.
    pub fn project(&self, row: &dyn Row) -> Result<Option<Object>, QueryError> {
        let Select::Columns(columns) = &self.select else { return Ok(None) };
        let mut object = Object::new();
        let mut bytes = 0;
        for column in columns {
            let ColumnValue::Path(path) = &column.value else { return Ok(None) };
            if let Some(value) = row.value(&path.steps).map(|datum| datum.into_value()) {
                bytes += value_bytes(&value);
                if bytes > QUERY_ROW_BYTES_MAX {
                    let cause = "a row is too large; select fewer or smaller values".to_owned();
                    return Err(QueryError { position: path.position, cause });
                }
                object.insert(column.name.clone(), value);
            }
        }
        Ok(Some(object))
    }

    /// The rows that can be in the result, see [`Plan`]. `indexed` are the indexed tags, split into names:
    /// `tags.location.floor` is `["location", "floor"]`.
    pub fn plan(&self, indexed: &[Vec<String>]) -> Plan {
        plan::plan(self.source, self.condition.as_ref(), indexed)
    }

    /// The value of the header `x-ms-item-type` (service-protocols.md 2.7).
    pub fn item_type(&self) -> &'static str {
        match (&self.select, self.source) {
            (Select::All, Source::Devices | Source::Modules) => "Twin",
            (Select::All, Source::Jobs) => "DeviceJob",
            (Select::Columns(_), _) => "Raw",
        }
    }
}
