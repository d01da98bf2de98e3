//! Evaluates expressions on a row (service-protocols.md 2.7).
//!
//! Azure's documentation does not define the behavior of undefined values. In this hub:
//! - A path that does not exist in the row is undefined. Operations on undefined values are undefined.
//! - `=`, `!=`, IN and NIN compare primitives of all types. Values of different types are not equal. `<`, `<=`, `>` and
//!   `>=` compare two numbers, strings or booleans. All other comparisons are undefined, including those with objects
//!   and arrays.
//! - AND is false if one operand is false. OR is true if one operand is true. Otherwise, and for NOT, the result is
//!   undefined if an operand is not a boolean.
//! - Arithmetic operations need numbers. A result that is not finite is undefined.
//!
//! So rows without `tags.floor` meet neither `tags.floor != 1` nor `NOT tags.floor = 1`.

use std::cmp::Ordering;

use serde_json::Number;

use super::datum::{Datum, to_integer};
use super::expression::{Arithmetic, Comparison, Expression, Step};
use super::function;

/// A row. Values are only computed when a condition needs them.
pub trait Row {
    /// The value at a path with at least one step. Names have their canonical letter case. `None` means undefined.
    fn value(&self, path: &[Step]) -> Option<Datum<'_>>;
}

impl Expression {
    /// Whether the condition is true.
    pub fn is_met(&self, row: &dyn Row) -> bool {
        self.evaluate(row) == Some(Datum::Bool(true))
    }

    /// The value; `None` means undefined.
    pub fn evaluate<'a>(&'a self, row: &'a dyn Row) -> Option<Datum<'a>> {
        match self {
            Self::Constant(value) => value.as_ref().map(Datum::from),
            Self::Path(path) => row.value(&path.steps),
            Self::Or(parts) => combine(parts, row, true),
            Self::And(parts) => combine(parts, row, false),
            Self::Not(part) => part.truth(row).map(|value| Datum::Bool(!value)),
            Self::Compare(left, comparison, right) => {
                let left = left.evaluate(row)?;
                let right = right.evaluate(row)?;
                compare(&left, *comparison, &right).map(Datum::Bool)
            }
            Self::In(part, is_in, array) => {
                let value = part.evaluate(row)?;
                value.rank()?;
                let is_found = array
                    .iter()
                    .flatten()
                    .any(|constant| Datum::from(constant).equals(&value) == Some(true));
                Some(Datum::Bool(is_found == *is_in))
            }
            Self::Arithmetic(first, rest) => {
                let mut value = first.number(row)?;
                for (operator, part) in rest {
                    value = compute(&value, *operator, &part.number(row)?)?;
                }
                Some(Datum::Number(value))
            }
            Self::Call(function, arguments) => function::call(*function, arguments, row),
        }
    }

    fn truth(&self, row: &dyn Row) -> Option<bool> {
        match self.evaluate(row)? {
            Datum::Bool(value) => Some(value),
            Datum::Null | Datum::Number(_) | Datum::Text(_) | Datum::Composite(_) => None,
        }
    }

    pub(super) fn number(&self, row: &dyn Row) -> Option<Number> {
        match self.evaluate(row)? {
            Datum::Number(number) => Some(number),
            Datum::Null | Datum::Bool(_) | Datum::Text(_) | Datum::Composite(_) => None,
        }
    }
}

/// OR, if `decisive` is true, or AND, if it is false.
fn combine<'a>(parts: &[Expression], row: &dyn Row, decisive: bool) -> Option<Datum<'a>> {
    let mut outcome = Some(Datum::Bool(!decisive));
    for part in parts {
        match part.truth(row) {
            Some(value) if value == decisive => return Some(Datum::Bool(decisive)),
            Some(_) => {}
            None => outcome = None,
        }
    }
    outcome
}

fn compare(left: &Datum<'_>, comparison: Comparison, right: &Datum<'_>) -> Option<bool> {
    Some(match comparison {
        Comparison::Equal => left.equals(right)?,
        Comparison::NotEqual => !left.equals(right)?,
        Comparison::Less => left.order(right)? == Ordering::Less,
        Comparison::LessOrEqual => left.order(right)? != Ordering::Greater,
        Comparison::Greater => left.order(right)? == Ordering::Greater,
        Comparison::GreaterOrEqual => left.order(right)? != Ordering::Less,
    })
}

/// The result is an integer if the operands are integers and it has at most 64 bits.
fn compute(a: &Number, operator: Arithmetic, b: &Number) -> Option<Number> {
    if let (Some(a), Some(b)) = (to_integer(a), to_integer(b))
        && let Some(exact) = match operator {
            Arithmetic::Add => a.checked_add(b),
            Arithmetic::Subtract => a.checked_sub(b),
            Arithmetic::Multiply => a.checked_mul(b),
            Arithmetic::Divide if b != 0 && a % b == 0 => a.checked_div(b),
            Arithmetic::Divide => None,
            Arithmetic::Remainder => a.checked_rem(b),
        }
        && let Some(exact) = i64::try_from(exact).map(Number::from).ok()
    {
        return Some(exact);
    }
    let a = a.as_f64()?;
    let b = b.as_f64()?;
    Number::from_f64(match operator {
        Arithmetic::Add => a + b,
        Arithmetic::Subtract => a - b,
        Arithmetic::Multiply => a * b,
        Arithmetic::Divide => a / b,
        Arithmetic::Remainder => a % b,
    })
}
