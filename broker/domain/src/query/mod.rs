//! The query language (service-protocols.md 2.7): queries for twins and jobs, and the conditions of jobs,
//! configurations and routes.
//!
//! [`Query::parse`] and [`Condition::parse`] parse a text in linear time, and return errors with their position. The
//! caller reads the rows: [`Query::plan`] tells which rows are needed, [`Query::is_met`] which ones belong to the
//! result, and [`Query::project`] or an [`Aggregator`] creates the result. All types that implement [`Row`] can be
//! rows. [`TwinRow`] and [`DeviceJob`](crate::job::DeviceJob) read the records of the hub without creating JSON.

mod aggregate;
mod condition;
mod datum;
mod error;
mod evaluate;
mod expression;
mod function;
mod job_row;
mod lexer;
mod names;
mod parse;
mod plan;
mod sort;
mod statement;
#[cfg(test)]
mod tests;
mod twin_row;
mod walk;

pub use aggregate::{Aggregate, Aggregator, PartialGroups};
pub use condition::{Condition, Target};
pub use datum::{Datum, index_key};
pub use error::QueryError;
pub use evaluate::Row;
pub use expression::{Arithmetic, Comparison, Expression, Path, Step};
pub use function::Function;

pub use names::Dialect;
pub use plan::{IndexKey, Plan};
pub use sort::{SortedPage, SortedRows};
pub use statement::{Column, ColumnValue, Query, Select, Source};
pub use twin_row::TwinRow;
pub use walk::walk_members;
