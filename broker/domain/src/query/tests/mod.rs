//! Queries and conditions.

mod aggregates;
mod conditions;
mod functions;
mod hostile;
mod parsing;
mod plans;
mod refusals;
mod rows;

use serde_json::Value;

use super::*;

fn document(json: &str) -> Value {
    serde_json::from_str(json).unwrap_or_else(|error| panic!("{json}: {error}"))
}

#[track_caller]
fn query(text: &str) -> Query {
    Query::parse(text).unwrap_or_else(|error| panic!("{text}: {error}"))
}

#[track_caller]
fn condition(text: &str) -> Condition {
    Condition::parse(text, Dialect::Rows(Source::Devices))
        .unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// The value of an expression for a row, as JSON or `undefined`.
#[track_caller]
fn value_of(text: &str, row: &Value) -> String {
    let condition = condition(text);
    match condition.expression().evaluate(row) {
        Some(datum) => datum.into_value().to_string(),
        None => "undefined".to_owned(),
    }
}
