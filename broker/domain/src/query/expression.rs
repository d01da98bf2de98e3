//! The expression tree.
//!
//! Chains of AND, OR and arithmetic operators have only one level. The depth of the tree is limited by
//! [`QUERY_DEPTH_MAX`](crate::limits::QUERY_DEPTH_MAX).

use serde_json::Value;

use super::function::Function;

/// One step of a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// A member of an object.
    Name(String),
    /// An element of an array, from 0.
    Index(usize),
}

impl Step {
    /// Whether this is the member with exactly this name.
    pub(crate) fn is_name(&self, name: &str) -> bool {
        matches!(self, Self::Name(own) if own == name)
    }
}

/// A path to a value in a row.
#[derive(Clone, Debug)]
pub struct Path {
    /// At least one step, starting at the row. Names of the hub have their canonical letter case.
    pub steps: Vec<Step>,
    /// The position in the text, in characters from 1.
    pub position: usize,
}

impl Path {
    pub fn last_name(&self) -> Option<&str> {
        self.steps.iter().rev().find_map(|step| match step {
            Step::Name(name) => Some(name.as_str()),
            Step::Index(_) => None,
        })
    }

    /// The first name, if the path starts with one.
    pub fn root(&self) -> Option<&str> {
        match self.steps.first()? {
            Step::Name(name) => Some(name),
            Step::Index(_) => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// `=`
    Equal,
    /// `!=` or `<>`
    NotEqual,
    /// `<`
    Less,
    /// `<=`
    LessOrEqual,
    /// `>`
    Greater,
    /// `>=`
    GreaterOrEqual,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arithmetic {
    /// `+`
    Add,
    /// `-`
    Subtract,
    /// `*`
    Multiply,
    /// `/`
    Divide,
    /// `%`
    Remainder,
}

/// An expression. Its value for a row is a JSON value or undefined.
#[derive(Clone, Debug)]
pub enum Expression {
    /// A constant; `None` is `undefined`.
    Constant(Option<Value>),
    /// The value at this path in the row.
    Path(Path),
    /// True if one operand is true.
    Or(Vec<Expression>),
    /// True if all operands are true.
    And(Vec<Expression>),
    Not(Box<Expression>),
    Compare(Box<Expression>, Comparison, Box<Expression>),
    /// IN (`true`) or NIN (`false`) with an array of constants.
    In(Box<Expression>, bool, Vec<Option<Value>>),
    /// Operators of the same precedence, from left to right.
    Arithmetic(Box<Expression>, Vec<(Arithmetic, Expression)>),
    /// A function call with a valid number of arguments.
    Call(Function, Vec<Expression>),
}

impl Expression {
    /// Calls `visit` for every path in the expression.
    pub fn visit_paths(&self, visit: &mut dyn FnMut(&Path)) {
        match self {
            Self::Constant(_) => {}
            Self::Path(path) => visit(path),
            Self::Or(all) | Self::And(all) | Self::Call(_, all) => {
                all.iter().for_each(|part| part.visit_paths(visit));
            }
            Self::Not(part) | Self::In(part, _, _) => part.visit_paths(visit),
            Self::Compare(left, _, right) => {
                left.visit_paths(visit);
                right.visit_paths(visit);
            }
            Self::Arithmetic(first, rest) => {
                first.visit_paths(visit);
                rest.iter().for_each(|(_, part)| part.visit_paths(visit));
            }
        }
    }

    /// Whether a path in the expression starts with this name.
    pub fn reads(&self, root: &str) -> bool {
        let mut found = false;
        self.visit_paths(&mut |path| found |= path.root() == Some(root));
        found
    }
}
