//! Conditions of routes, jobs and configurations.

use super::error::QueryError;
use super::evaluate::Row;
use super::expression::Expression;
use super::lexer::{self, Kind};
use super::names::Dialect;
use super::parse;
use super::plan::{self, Plan};
use super::statement::Source;

/// The members of a row that depend on the connection state.
const PRESENCE: [&str; 4] =
    ["connectionState", "connectionStateUpdatedTime", "lastActivityTime", "modelId"];

/// A condition that is not part of a query.
#[derive(Clone, Debug)]
pub struct Condition {
    expression: Expression,
}

impl Condition {
    /// Parses an expression as it can follow WHERE. Fails for an empty text and `*`; see [`Target`].
    pub fn parse(text: &str, dialect: Dialect) -> Result<Self, QueryError> {
        Ok(Self { expression: parse::condition(text, dialect)? })
    }

    pub fn is_met(&self, row: &dyn Row) -> bool {
        self.expression.is_met(row)
    }

    pub fn expression(&self) -> &Expression {
        &self.expression
    }

    /// Splits the condition of a route at each AND and OR outside of parentheses. Each part has the operator before it,
    /// which is empty for the first one.
    pub fn split(text: &str) -> Vec<(&'static str, String)> {
        let chars: Vec<char> = text.chars().collect();
        let part = |from: usize, to: usize| String::from_iter(&chars[from..to]).trim().to_owned();
        let mut parts = Vec::new();
        let mut start = ("", 0);
        let mut depth = 0;
        for token in lexer::tokens(text, true).unwrap_or_default() {
            let operator = match &token.kind {
                Kind::Name(name) => {
                    ["AND", "OR"].into_iter().find(|keyword| keyword.eq_ignore_ascii_case(name))
                }
                _ => None,
            };
            depth += i32::from(token.kind == Kind::Symbol("("));
            depth -= i32::from(token.kind == Kind::Symbol(")"));
            if let Some(operator) = operator.filter(|_| depth == 0) {
                parts.push((start.0, part(start.1, token.position - 1)));
                start = (operator, token.position - 1 + operator.len());
            }
        }
        parts.push((start.0, part(start.1, chars.len())));
        parts
    }
}

/// The devices or modules to which a job or configuration applies.
#[derive(Clone, Debug)]
pub enum Target {
    /// None.
    Nothing,
    /// All devices or modules.
    All(Source),
    /// The devices or modules that meet the condition.
    Where(Source, Condition),
}

impl Target {
    /// Parses the `queryCondition` of a job. An empty text and `*` match all devices (service-protocols.md 2.9). The
    /// condition can also be for modules: `FROM devices.modules WHERE ...`.
    pub fn of_job(text: &str) -> Result<Self, QueryError> {
        if matches!(text.trim(), "" | "*") {
            return Ok(Self::All(Source::Devices));
        }
        Ok(match parse::target(text)? {
            (source, Some(expression)) => Self::Where(source, Condition { expression }),
            (source, None) => Self::All(source),
        })
    }

    /// Parses the `targetCondition` of a configuration. Like [`of_job`](Self::of_job), but an empty text matches
    /// nothing (service-protocols.md 2.11).
    pub fn of_configuration(text: &str) -> Result<Self, QueryError> {
        if text.trim().is_empty() { Ok(Self::Nothing) } else { Self::of_job(text) }
    }

    /// Whether a row is a target. The row must be of the right source.
    pub fn is_met(&self, row: &dyn Row) -> bool {
        match self {
            Self::Nothing => false,
            Self::All(_) => true,
            Self::Where(_, condition) => condition.is_met(row),
        }
    }

    /// Whether the condition depends on the connection state. If so, the targets can change without a change of a twin.
    pub fn reads_presence(&self) -> bool {
        match self {
            Self::Nothing | Self::All(_) => false,
            Self::Where(_, condition) => {
                PRESENCE.iter().any(|name| condition.expression.reads(name))
            }
        }
    }

    /// The rows that can be targets; see [`Query::plan`](super::Query::plan).
    pub fn plan(&self, indexed: &[Vec<String>]) -> Plan {
        match self {
            Self::Nothing => Plan::Devices(Vec::new()),
            Self::All(_) => Plan::Scan,
            Self::Where(source, condition) => {
                plan::plan(*source, Some(&condition.expression), indexed)
            }
        }
    }
}
