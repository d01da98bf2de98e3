//! COUNT, AVG, SUM, MIN and MAX, over all rows or in groups.
//!
//! Azure's documentation says little about them (service-protocols.md 2.7). In this hub, rows are in the same group if
//! the values of all GROUP BY paths are equal or undefined. Without GROUP BY all rows are one group, even if there are
//! none. AVG and SUM use only numbers. MIN and MAX use only primitives, in the order null, booleans, numbers, strings.
//! Without any such value, AVG, SUM, MIN and MAX are undefined, and their column is omitted.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Number, Value};

use super::datum::{Datum, to_integer};
use super::error::QueryError;
use super::evaluate::Row;
use super::expression::Path;
use super::statement::{Column, ColumnValue};
use crate::json::memory::value_bytes;
use crate::limits::{QUERY_GROUP_BYTES_MAX, QUERY_GROUPS_MAX};
use crate::twin::Object;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aggregate {
    /// The number of rows.
    Count,
    Avg,
    Sum,
    Min,
    Max,
}

impl Aggregate {
    /// Finds an aggregate by name, ignoring letter case.
    pub(super) fn find(name: &str) -> Option<Self> {
        let all = [
            ("COUNT", Self::Count),
            ("AVG", Self::Avg),
            ("SUM", Self::Sum),
            ("MIN", Self::Min),
            ("MAX", Self::Max),
        ];
        all.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|found| found.1)
    }
}

/// Aggregates rows.
#[derive(Clone, Debug)]
pub struct Aggregator {
    columns: Vec<Column>,
    group_by: Vec<Path>,
    top: Option<u64>,
    /// By the key of the values that the rows of a group have in common, so that the order of results is defined.
    groups: BTreeMap<String, Group>,
    /// The estimated size of the groups.
    bytes: usize,
}

/// The groups of some of the rows, for [`Aggregator::merge`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct PartialGroups(BTreeMap<String, Group>);

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Group {
    /// One for each column.
    totals: Vec<Total>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Total {
    /// The number of rows, or of numbers for AVG and SUM.
    count: u64,
    /// The sum of the integers.
    integers: i128,
    /// The sum of the other numbers.
    #[serde(deserialize_with = "read_sum")]
    fractions: f64,
    /// The smallest or largest value. For a column with a path, its value.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "read_value")]
    value: Option<Value>,
}

/// JSON has null for a sum that has overflowed.
fn read_sum<'a, D: Deserializer<'a>>(from: D) -> Result<f64, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or(f64::NAN))
}

/// Keeps null apart from undefined.
fn read_value<'a, D: Deserializer<'a>>(from: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(from).map(Some)
}

/// The estimated size of a group: its key, the values in the key, and its columns.
fn group_bytes(key: &str, totals: &[Total]) -> usize {
    const COLUMN_BYTES: usize = 96;
    let owned: usize = totals.iter().flat_map(|total| &total.value).map(value_bytes).sum();
    key.len() + owned + (totals.len() + 1) * COLUMN_BYTES
}

impl Aggregator {
    pub(super) fn new(columns: &[Column], group_by: &[Path], top: Option<u64>) -> Self {
        let mut aggregator = Self {
            columns: columns.to_vec(),
            group_by: group_by.to_vec(),
            top,
            groups: BTreeMap::new(),
            bytes: 0,
        };
        if group_by.is_empty() {
            let totals = vec![Total::default(); columns.len()];
            aggregator.groups.insert(String::new(), Group { totals });
        }
        aggregator
    }

    /// Adds a row that meets the condition. Fails if there are more than [`QUERY_GROUPS_MAX`] groups, or if they need
    /// more than [`QUERY_GROUP_BYTES_MAX`] of memory.
    pub fn add(&mut self, row: &dyn Row) -> Result<(), QueryError> {
        self.add_rows(row, 1)
    }

    /// Adds several rows with the same values at all paths of the query.
    pub fn add_rows(&mut self, row: &dyn Row, rows: u64) -> Result<(), QueryError> {
        if rows == 0 {
            return Ok(());
        }
        let mut key = String::new();
        for path in &self.group_by {
            write_key(&mut key, row.value(&path.steps));
        }
        let count = self.groups.len();
        let group = match self.groups.entry(key) {
            Entry::Occupied(group) => group.into_mut(),
            Entry::Vacant(vacant) => {
                check_count(count + 1, &self.group_by)?;
                let mut totals = Vec::with_capacity(self.columns.len());
                let mut bytes = self.bytes;
                for column in &self.columns {
                    let value = match &column.value {
                        ColumnValue::Path(path) => row.value(&path.steps).map(Datum::into_value),
                        ColumnValue::Aggregate(..) => None,
                    };
                    // Each column can be a copy of the whole twin.
                    bytes += value.as_ref().map_or(0, value_bytes);
                    check_bytes(bytes, &self.group_by)?;
                    totals.push(Total { value, ..Total::default() });
                }
                self.bytes += group_bytes(vacant.key(), &totals);
                vacant.insert(Group { totals })
            }
        };
        for (column, total) in self.columns.iter().zip(&mut group.totals) {
            if let ColumnValue::Aggregate(aggregate, path) = &column.value {
                let value = path.as_ref().and_then(|path| row.value(&path.steps));
                let before = total.text_bytes();
                total.add(*aggregate, value, rows);
                self.bytes = self.bytes.saturating_sub(before) + total.text_bytes();
            }
        }
        check_bytes(self.bytes, &self.group_by)
    }

    /// The groups so far, for another aggregator of the same query.
    pub fn into_partial(self) -> PartialGroups {
        PartialGroups(self.groups)
    }

    /// Adds the rows that another aggregator of the same query has seen. Fails like [`Aggregator::add`].
    pub fn merge(&mut self, partial: PartialGroups) -> Result<(), QueryError> {
        for (key, other) in partial.0 {
            let Some(group) = self.groups.get_mut(&key) else {
                self.bytes += group_bytes(&key, &other.totals);
                self.groups.insert(key, other);
                continue;
            };
            let totals = group.totals.iter_mut().zip(other.totals);
            for (column, (total, other)) in self.columns.iter().zip(totals) {
                if let ColumnValue::Aggregate(aggregate, _) = column.value {
                    let before = total.text_bytes();
                    total.merge(aggregate, other);
                    self.bytes = self.bytes.saturating_sub(before) + total.text_bytes();
                }
            }
        }
        check_count(self.groups.len(), &self.group_by)?;
        check_bytes(self.bytes, &self.group_by)
    }

    /// The result: one row for each group, sorted by the values of the groups, and limited by TOP.
    pub fn finish(self) -> Vec<Object> {
        let top = self.top.map_or(usize::MAX, |top| usize::try_from(top).unwrap_or(usize::MAX));
        self.groups.into_values().take(top).map(|group| group.into_row(&self.columns)).collect()
    }
}

fn check_count(groups: usize, group_by: &[Path]) -> Result<(), QueryError> {
    if groups <= QUERY_GROUPS_MAX {
        return Ok(());
    }
    Err(limit_error(group_by, format!("too many groups, the maximum is {QUERY_GROUPS_MAX}")))
}

fn check_bytes(bytes: usize, group_by: &[Path]) -> Result<(), QueryError> {
    if bytes <= QUERY_GROUP_BYTES_MAX {
        return Ok(());
    }
    let cause = format!("the groups are too large, the maximum is {QUERY_GROUP_BYTES_MAX} bytes");
    Err(limit_error(group_by, cause))
}

fn limit_error(group_by: &[Path], cause: String) -> QueryError {
    QueryError { position: group_by.first().map_or(1, |path| path.position), cause }
}

/// Appends a value to the key of a group. The length comes first, so that the key is unambiguous.
fn write_key(key: &mut String, value: Option<Datum<'_>>) {
    let mut part = String::new();
    if let Some(value) = value {
        value.write_key(&mut part);
    }
    key.push_str(&part.len().to_string());
    key.push(':');
    key.push_str(&part);
}

impl Group {
    /// The result for this group. Undefined values are omitted.
    fn into_row(self, columns: &[Column]) -> Object {
        let mut row = Object::new();
        for (column, total) in columns.iter().zip(self.totals) {
            let value = match &column.value {
                ColumnValue::Path(_) => total.value,
                ColumnValue::Aggregate(aggregate, _) => total.finish(*aggregate),
            };
            row.extend(value.map(|value| (column.name.clone(), value)));
        }
        row
    }
}

impl Total {
    /// Adds a value that several rows have.
    fn add(&mut self, aggregate: Aggregate, value: Option<Datum<'_>>, rows: u64) {
        match (aggregate, value) {
            (Aggregate::Count, _) => self.count += rows,
            (Aggregate::Avg | Aggregate::Sum, Some(Datum::Number(number))) => {
                self.sum(&number, rows)
            }
            (Aggregate::Min, Some(value)) => self.take_extreme(Ordering::Less, value),
            (Aggregate::Max, Some(value)) => self.take_extreme(Ordering::Greater, value),
            (Aggregate::Avg | Aggregate::Sum, _) | (Aggregate::Min | Aggregate::Max, None) => {}
        }
    }

    fn merge(&mut self, aggregate: Aggregate, other: Self) {
        self.count += other.count;
        self.fractions += other.fractions;
        match self.integers.checked_add(other.integers) {
            Some(sum) => self.integers = sum,
            None => self.fractions += other.integers as f64,
        }
        self.add(aggregate, other.value.as_ref().map(Datum::from), 0);
    }

    fn text_bytes(&self) -> usize {
        self.value.as_ref().and_then(Value::as_str).map_or(0, str::len)
    }

    fn sum(&mut self, number: &Number, rows: u64) {
        self.count += rows;
        let product = to_integer(number).and_then(|integer| integer.checked_mul(rows.into()));
        match product.and_then(|integer| self.integers.checked_add(integer)) {
            Some(sum) => self.integers = sum,
            None => self.fractions += number.as_f64().unwrap_or_default() * rows as f64,
        }
    }

    fn take_extreme(&mut self, wanted: Ordering, value: Datum<'_>) {
        let Some(rank) = value.rank() else { return };
        let is_better = self.value.as_ref().is_none_or(|extreme| {
            let extreme = Datum::from(extreme);
            let by_rank = Some(rank).cmp(&extreme.rank());
            by_rank.then_with(|| value.order(&extreme).unwrap_or(Ordering::Equal)) == wanted
        });
        if is_better {
            self.value = Some(value.into_value());
        }
    }

    fn finish(self, aggregate: Aggregate) -> Option<Value> {
        let sum = self.integers as f64 + self.fractions;
        match aggregate {
            Aggregate::Count => Some(self.count.into()),
            Aggregate::Min | Aggregate::Max => self.value,
            Aggregate::Avg | Aggregate::Sum if self.count == 0 => None,
            Aggregate::Avg => Datum::number(sum / self.count as f64).map(Datum::into_value),
            Aggregate::Sum if self.fractions != 0.0 => Datum::number(sum).map(Datum::into_value),
            Aggregate::Sum => match i64::try_from(self.integers) {
                Ok(sum) => Some(sum.into()),
                Err(_) => Datum::number(sum).map(Datum::into_value),
            },
        }
    }
}
