//! Access paths: the rows that a query must read.

use serde_json::Value;

use super::datum::index_key;
use super::expression::{Comparison, Expression, Path, Step};
use super::statement::Source;
use crate::device::trouble::TroubleKind;
use crate::device_log::Cause;

/// The smallest set of rows that certainly contains the result. The condition is evaluated for all of them, because
/// some may not meet it.
///
/// | Part of the condition (combined with AND) | Plan |
/// |---|---|
/// | `deviceId = 'x'`, `deviceId IN ['x', ...]` | [`Devices`](Self::Devices) |
/// | `jobId = 'x'`, `jobId IN [...]` of devices.jobs | [`Jobs`](Self::Jobs) |
/// | the same for `trouble.kind`, `trouble.cause`, an indexed tag, `connectionState` and `status` | [`Index`](Self::Index), in this order |
/// | all other parts, and everything after NOT | [`Scan`](Self::Scan) |
///
/// An OR of such parts for the same key is equivalent to IN.
#[derive(Clone, Debug, PartialEq)]
pub enum Plan {
    /// Rows of these devices: their twins, the twins of their modules, or their jobs.
    Devices(Vec<String>),
    /// Rows of these jobs.
    Jobs(Vec<String>),
    /// Rows with one of these values. [`index_key`] converts a value to its key in the index.
    Index(IndexKey, Vec<Value>),
    /// All rows.
    Scan,
}

/// The member of a row that has an index.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum IndexKey {
    /// The names below `tags.`.
    Tag(Vec<String>),
    /// `connectionState`
    ConnectionState,
    /// `status`
    Status,
    /// `trouble.kind` and `trouble.cause`, as [`TroubleKind::index_value`] combines them.
    Trouble,
}

pub(super) fn plan(
    source: Source,
    condition: Option<&Expression>,
    indexed: &[Vec<String>],
) -> Plan {
    condition.map_or(Plan::Scan, |condition| Planner { source, indexed }.plan(condition))
}

struct Planner<'a> {
    source: Source,
    indexed: &'a [Vec<String>],
}

impl Planner<'_> {
    fn plan(&self, condition: &Expression) -> Plan {
        match condition {
            Expression::And(parts) => {
                let plans = parts.iter().map(|part| self.plan(part));
                plans.min_by_key(Plan::cost).unwrap_or(Plan::Scan)
            }
            Expression::Or(parts) => {
                let mut plans = parts.iter().map(|part| self.plan(part));
                let first = plans.next().unwrap_or(Plan::Scan);
                plans.fold(first, Plan::or).dedup()
            }
            Expression::Compare(left, Comparison::Equal, right) => match (&**left, &**right) {
                (Expression::Path(path), Expression::Constant(value))
                | (Expression::Constant(value), Expression::Path(path)) => {
                    self.lookup(path, value.iter())
                }
                _ => Plan::Scan,
            },
            Expression::In(part, true, values) => match &**part {
                Expression::Path(path) => self.lookup(path, values.iter().flatten()),
                _ => Plan::Scan,
            },
            Expression::Path(path) => self.lookup(path, std::iter::once(&Value::Bool(true))),
            Expression::Compare(..)
            | Expression::In(..)
            | Expression::Constant(_)
            | Expression::Not(_)
            | Expression::Arithmetic(..)
            | Expression::Call(..) => Plan::Scan,
        }
    }

    /// Rows with one of these values at a path.
    fn lookup<'v>(&self, path: &Path, values: impl Iterator<Item = &'v Value>) -> Plan {
        let Some(root) = path.root() else { return Plan::Scan };
        let values = values.filter(|value| !value.is_array() && !value.is_object());
        let is_job = self.source == Source::Jobs;
        let plan = match (root, &path.steps[1..]) {
            ("deviceId", []) => Plan::Devices(collect_texts(values)),
            ("jobId", []) if is_job => Plan::Jobs(collect_texts(values)),
            _ if is_job => return Plan::Scan,
            ("status", []) => Plan::Index(IndexKey::Status, values.cloned().collect()),
            ("connectionState", []) => {
                Plan::Index(IndexKey::ConnectionState, values.cloned().collect())
            }
            ("trouble", [Step::Name(member)]) if member == "kind" || member == "cause" => {
                Plan::Index(IndexKey::Trouble, list_troubles(&collect_texts(values)))
            }
            ("tags", below) => match self.indexed.iter().find(|names| is_same_path(names, below)) {
                Some(names) => Plan::Index(IndexKey::Tag(names.clone()), values.cloned().collect()),
                None => return Plan::Scan,
            },
            _ => return Plan::Scan,
        };
        plan.dedup()
    }
}

fn collect_texts<'v>(values: impl Iterator<Item = &'v Value>) -> Vec<String> {
    values.filter_map(|value| value.as_str().map(str::to_owned)).collect()
}

/// The values of the index of troubles that have one of these texts as their kind or cause.
fn list_troubles(texts: &[String]) -> Vec<Value> {
    let all =
        Cause::ALL.iter().flat_map(|cause| TroubleKind::ALL.map(|kind| (kind, cause.label())));
    let wanted =
        all.filter(|(kind, cause)| texts.iter().any(|text| text == kind.label() || text == cause));
    wanted.map(|(kind, cause)| kind.index_value(cause).into()).collect()
}

fn is_same_path(names: &[String], steps: &[Step]) -> bool {
    names.len() == steps.len() && names.iter().zip(steps).all(|(name, step)| step.is_name(name))
}

impl Plan {
    /// The estimated cost: the type of the access path, and the number of lookups.
    fn cost(&self) -> (u8, usize) {
        match self {
            Self::Devices(ids) => (0, ids.len()),
            Self::Jobs(ids) => (1, ids.len()),
            Self::Index(IndexKey::Trouble, values) => (1, values.len()),
            Self::Index(IndexKey::Tag(_), values) => (2, values.len()),
            Self::Index(IndexKey::ConnectionState, values) => (3, values.len()),
            Self::Index(IndexKey::Status, values) => (4, values.len()),
            Self::Scan => (5, 0),
        }
    }

    /// Rows of both plans.
    fn or(self, other: Self) -> Self {
        match (self, other) {
            (Self::Devices(mut ids), Self::Devices(more)) => {
                ids.extend(more);
                Self::Devices(ids)
            }
            (Self::Jobs(mut ids), Self::Jobs(more)) => {
                ids.extend(more);
                Self::Jobs(ids)
            }
            (Self::Index(key, mut values), Self::Index(other, more)) if key == other => {
                values.extend(more);
                Self::Index(key, values)
            }
            _ => Self::Scan,
        }
    }

    fn dedup(mut self) -> Self {
        match &mut self {
            Self::Devices(ids) | Self::Jobs(ids) => {
                ids.sort_unstable();
                ids.dedup();
            }
            Self::Index(_, values) => {
                values.sort_by_cached_key(index_key);
                values.dedup_by(|a, b| index_key(a) == index_key(b));
            }
            Self::Scan => {}
        }
        self
    }
}
