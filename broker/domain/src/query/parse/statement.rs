//! Parses SELECT, FROM, WHERE and GROUP BY, and checks them together.

use super::{Parser, refuse};
use crate::limits::{QUERY_COLUMNS_MAX, QUERY_GROUP_PATHS_MAX};
use crate::query::error::QueryError;
use crate::query::expression::Path;
use crate::query::lexer::Kind;
use crate::query::names::{self, Dialect};
use crate::query::{Aggregate, Column, ColumnValue, Query, Select, Source};

/// A column before the rest of the query is known, which determines its name and path.
struct ParsedColumn {
    alias: Option<String>,
    value: ColumnValue,
    position: usize,
}

impl Parser {
    pub(super) fn statement(&mut self) -> Result<Query, QueryError> {
        self.expect_word("SELECT")?;
        let top = self.top()?;
        let select_at = self.position();
        let columns = if self.take_symbol("*") { None } else { Some(self.parsed_columns()?) };
        self.expect_word("FROM")?;
        let source = self.source()?;
        self.dialect = Some(Dialect::Rows(source));
        let condition = if self.take_word("WHERE") { Some(self.expression()?) } else { None };
        let group_at = self.position();
        let group_by = if self.take_word("GROUP") { self.group_by()? } else { Vec::new() };
        self.end(match (&condition, group_by.is_empty()) {
            (None, true) => "WHERE, GROUP BY or the end of the query",
            (Some(_), true) => "an operator, GROUP BY or the end of the query",
            (_, false) => "the end of the query",
        })?;

        if source == Source::Jobs && columns.is_some() {
            return refuse(select_at, "devices.jobs supports only SELECT *");
        }
        if !group_by.is_empty() && source == Source::Jobs {
            return refuse(group_at, "devices.jobs does not support GROUP BY");
        }
        let select = match columns {
            None if !group_by.is_empty() => {
                return refuse(select_at, "SELECT * cannot be combined with GROUP BY");
            }
            None => Select::All,
            Some(written) => Select::Columns(columns_of(written, source, &group_by)?),
        };
        Ok(Query { select, top, source, condition, group_by })
    }

    fn top(&mut self) -> Result<Option<u64>, QueryError> {
        if !self.take_word("TOP") {
            return Ok(None);
        }
        let top = match self.kind() {
            Kind::Number(number) => number.as_u64(),
            Kind::Name(_) | Kind::Member(_) | Kind::Text(_) | Kind::Symbol(_) | Kind::End => None,
        };
        let top = top.ok_or_else(|| self.unexpected_token("a number of rows"))?;
        self.advance();
        Ok(Some(top))
    }

    fn parsed_columns(&mut self) -> Result<Vec<ParsedColumn>, QueryError> {
        self.list("columns", QUERY_COLUMNS_MAX, |parser| {
            let position = parser.position();
            let value = parser.column_value()?;
            let alias = if parser.take_word("AS") { Some(parser.alias()?) } else { None };
            Ok(ParsedColumn { alias, value, position })
        })
    }

    fn column_value(&mut self) -> Result<ColumnValue, QueryError> {
        let name = match self.kind() {
            Kind::Name(name) if self.is_call() => name,
            Kind::Name(name) if !self.is_reserved(name) => {
                return self.path().map(ColumnValue::Path);
            }
            _ => return Err(self.unexpected_token("a column")),
        };
        let Some(aggregate) = Aggregate::find(name) else {
            return Err(
                self.error(format!("unknown aggregate {name}; use COUNT, AVG, SUM, MIN or MAX"))
            );
        };
        self.next += 2;
        let path = match aggregate {
            Aggregate::Count => None,
            Aggregate::Avg | Aggregate::Sum | Aggregate::Min | Aggregate::Max => Some(self.path()?),
        };
        self.expect_symbol(")")?;
        Ok(ColumnValue::Aggregate(aggregate, path))
    }

    fn alias(&mut self) -> Result<String, QueryError> {
        let (Kind::Name(alias) | Kind::Member(alias)) = self.kind().clone() else {
            return Err(self.unexpected_token("a name for the column"));
        };
        self.advance();
        Ok(alias)
    }

    pub(super) fn source(&mut self) -> Result<Source, QueryError> {
        let position = self.position();
        let Kind::Name(first) = self.kind() else {
            return Err(self.unexpected_token("devices, devices.modules or devices.jobs"));
        };
        let mut name = first.clone();
        self.advance();
        while self.take_symbol(".") {
            name.push('.');
            name.push_str(&self.member()?);
        }
        match Source::parse(&name) {
            Some(source) => Ok(source),
            None => {
                refuse(position, "unknown source; use devices, devices.modules or devices.jobs")
            }
        }
    }

    fn group_by(&mut self) -> Result<Vec<Path>, QueryError> {
        self.expect_word("BY")?;
        self.list("paths in GROUP BY", QUERY_GROUP_PATHS_MAX, Self::path)
    }
}

/// The columns with their names and canonical paths. In a query with aggregates or groups, GROUP BY must contain all
/// paths.
fn columns_of(
    parsed: Vec<ParsedColumn>,
    source: Source,
    group_by: &[Path],
) -> Result<Vec<Column>, QueryError> {
    let is_aggregate = !group_by.is_empty()
        || parsed.iter().any(|column| matches!(column.value, ColumnValue::Aggregate(..)));
    let mut columns: Vec<Column> = Vec::with_capacity(parsed.len());
    let mut unnamed = 0;
    for ParsedColumn { alias, mut value, position } in parsed {
        let path = match &mut value {
            ColumnValue::Path(path) | ColumnValue::Aggregate(_, Some(path)) => Some(path),
            ColumnValue::Aggregate(_, None) => None,
        };
        if let Some(path) = path {
            names::resolve(path, Dialect::Rows(source))
                .map_err(|cause| QueryError { position: path.position, cause })?;
        }
        let name = match (&value, alias) {
            (_, Some(alias)) => alias,
            (ColumnValue::Path(path), None) => path.last_name().unwrap_or_default().to_owned(),
            (ColumnValue::Aggregate(..), None) => {
                unnamed += 1;
                format!("${unnamed}")
            }
        };
        if let ColumnValue::Path(path) = &value
            && is_aggregate
            && !group_by.iter().any(|group| group.steps == path.steps)
        {
            return refuse(position, "GROUP BY must contain all columns without an aggregate");
        }
        if columns.iter().any(|column| column.name == name) {
            return refuse(position, format!("duplicate column name {name}; use AS"));
        }
        columns.push(Column { name, value });
    }
    Ok(columns)
}
