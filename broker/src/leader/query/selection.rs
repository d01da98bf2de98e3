//! The rows that a scan selects.

use ironhub_api::requests::reads::SelectionText;
use ironhub_domain::query::{
    ColumnValue, Condition, Dialect, Expression, Path, Plan, Query, QueryError, Row, Select,
    Source, Target,
};

use super::device_row::Parts;

/// The rows of a query, or the targets of a job or configuration.
#[derive(Clone)]
pub(super) enum Selection {
    Query(Query),
    Target(Target),
}

impl Selection {
    pub(super) fn parse(text: &SelectionText) -> Result<Self, QueryError> {
        let (source, condition) = match text {
            SelectionText::Query(text) => return Query::parse(text).map(Self::Query),
            SelectionText::Job(text) => return Target::of_job(text).map(Self::Target),
            SelectionText::Devices(text) => (Source::Devices, text),
            SelectionText::Modules(text) => (Source::Modules, text),
        };
        Ok(Self::Target(Target::Where(source, Condition::parse(condition, Dialect::Rows(source))?)))
    }

    pub(super) fn source(&self) -> Source {
        match self {
            Self::Query(query) => query.source,
            Self::Target(Target::Nothing) => Source::Devices,
            Self::Target(Target::All(source) | Target::Where(source, _)) => *source,
        }
    }

    pub(super) fn is_met(&self, row: &dyn Row) -> bool {
        match self {
            Self::Query(query) => query.is_met(row),
            Self::Target(target) => target.is_met(row),
        }
    }

    pub(super) fn plan(&self, indexed: &[Vec<String>]) -> Plan {
        match self {
            Self::Query(query) => query.plan(indexed),
            Self::Target(target) => target.plan(indexed),
        }
    }

    /// Whether there is no condition.
    pub(super) fn is_all(&self) -> bool {
        match self {
            Self::Query(query) => query.condition.is_none(),
            Self::Target(target) => matches!(target, Target::All(_)),
        }
    }

    /// The records that are necessary to evaluate the condition.
    pub(super) fn parts(&self) -> Parts {
        self.condition().map_or(Parts::NONE, of_expression)
    }

    pub(super) fn condition(&self) -> Option<&Expression> {
        match self {
            Self::Query(query) => query.condition.as_ref(),
            Self::Target(Target::Where(_, condition)) => Some(condition.expression()),
            Self::Target(Target::Nothing | Target::All(_)) => None,
        }
    }
}

/// The records that are necessary to return a row, or to add it to its group.
pub(super) fn output_parts(query: &Query) -> Parts {
    let mut parts = Parts::NONE;
    match &query.select {
        Select::All => parts = Parts::ALL,
        Select::Columns(columns) => {
            for column in columns {
                match &column.value {
                    ColumnValue::Path(path) | ColumnValue::Aggregate(_, Some(path)) => {
                        parts.add(of_path(path));
                    }
                    ColumnValue::Aggregate(_, None) => {}
                }
            }
        }
    }
    query.group_by.iter().for_each(|path| parts.add(of_path(path)));
    parts
}

fn of_expression(expression: &Expression) -> Parts {
    let mut parts = Parts::NONE;
    expression.visit_paths(&mut |path| parts.add(of_path(path)));
    parts
}

fn of_path(path: &Path) -> Parts {
    match path.root() {
        Some("tags" | "properties" | "configurations" | "etag" | "version") => {
            Parts { twin: true, ..Parts::NONE }
        }
        Some(
            "connectionState"
            | "connectionStateUpdatedTime"
            | "lastActivityTime"
            | "modelId"
            | "trouble",
        ) => Parts { presence: true, ..Parts::NONE },
        Some("rollouts") => Parts { twin: true, presence: true, rollouts: true, c2d: false },
        Some("cloudToDeviceMessageCount") => Parts { c2d: true, ..Parts::NONE },
        Some(_) | None => Parts::NONE,
    }
}
