//! Expressions. The precedence from low to high: OR, AND, NOT, comparisons, sums, products, signs.

use serde_json::Value;

use super::Parser;
use crate::limits::QUERY_ARRAY_MAX;
use crate::query::error::QueryError;
use crate::query::expression::{Arithmetic, Comparison, Expression, Path, Step};
use crate::query::function::Function;
use crate::query::lexer::Kind;
use crate::query::{Aggregate, names};

const COMPARISONS: [(&str, Comparison); 7] = [
    ("=", Comparison::Equal),
    ("!=", Comparison::NotEqual),
    ("<>", Comparison::NotEqual),
    ("<", Comparison::Less),
    ("<=", Comparison::LessOrEqual),
    (">", Comparison::Greater),
    (">=", Comparison::GreaterOrEqual),
];
const SUMS: [(&str, Arithmetic); 2] = [("+", Arithmetic::Add), ("-", Arithmetic::Subtract)];
const PRODUCTS: [(&str, Arithmetic); 3] =
    [("*", Arithmetic::Multiply), ("/", Arithmetic::Divide), ("%", Arithmetic::Remainder)];

type ParseResult = Result<Expression, QueryError>;

impl Parser {
    pub(super) fn expression(&mut self) -> ParseResult {
        self.operand_list("OR", Self::conjunction, Expression::Or)
    }

    fn conjunction(&mut self) -> ParseResult {
        self.operand_list("AND", Self::negation, Expression::And)
    }

    /// One or more operands, separated by a word.
    fn operand_list(
        &mut self,
        word: &str,
        part: fn(&mut Self) -> ParseResult,
        all: fn(Vec<Expression>) -> Expression,
    ) -> ParseResult {
        let first = part(self)?;
        if !self.is_word(word) {
            return Ok(first);
        }
        let mut parts = vec![first];
        while self.take_word(word) {
            parts.push(part(self)?);
        }
        Ok(all(parts))
    }

    fn negation(&mut self) -> ParseResult {
        if !self.take_word("NOT") {
            return self.comparison();
        }
        Ok(Expression::Not(Box::new(self.descend(Self::negation)?)))
    }

    fn comparison(&mut self) -> ParseResult {
        let left = self.sum()?;
        for (word, is_in) in [("IN", true), ("NIN", false)] {
            if self.take_word(word) {
                let array = self.array()?;
                return Ok(Expression::In(Box::new(left), is_in, array));
            }
        }
        let found = COMPARISONS.into_iter().find(|(symbol, _)| self.is_symbol(symbol));
        let Some((_, comparison)) = found else { return Ok(left) };
        self.advance();
        let right = self.sum()?;
        Ok(Expression::Compare(Box::new(left), comparison, Box::new(right)))
    }

    fn sum(&mut self) -> ParseResult {
        self.chain(&SUMS, Self::product)
    }

    fn product(&mut self) -> ParseResult {
        self.chain(&PRODUCTS, Self::operand)
    }

    fn chain(
        &mut self,
        operators: &[(&str, Arithmetic)],
        part: fn(&mut Self) -> ParseResult,
    ) -> ParseResult {
        let first = part(self)?;
        let mut rest = Vec::new();
        while let Some((_, operator)) = operators.iter().find(|(symbol, _)| self.is_symbol(symbol))
        {
            self.advance();
            rest.push((*operator, part(self)?));
        }
        if rest.is_empty() {
            return Ok(first);
        }
        Ok(Expression::Arithmetic(Box::new(first), rest))
    }

    fn operand(&mut self) -> ParseResult {
        match self.kind() {
            Kind::Symbol("(") => {
                self.advance();
                let inside = self.descend(Self::expression)?;
                self.expect_symbol(")")?;
                Ok(inside)
            }
            Kind::Symbol(sign @ ("-" | "+")) => {
                let operator = match *sign {
                    "-" => Arithmetic::Subtract,
                    _ => Arithmetic::Add,
                };
                self.advance();
                let signed = self.descend(Self::operand)?;
                let zero = Expression::Constant(Some(0.into()));
                Ok(Expression::Arithmetic(Box::new(zero), vec![(operator, signed)]))
            }
            Kind::Symbol("[") => self.array_value().map(Expression::Constant),
            Kind::Name(name) if parse_keyword(name).is_none() => self.path_or_call(),
            Kind::Name(_) | Kind::Text(_) | Kind::Number(_) => {
                self.constant().map(Expression::Constant)
            }
            Kind::Member(_) | Kind::Symbol(_) | Kind::End => {
                Err(self.unexpected_token("an expression"))
            }
        }
    }

    /// The elements of an array constant; `None` means undefined.
    fn array(&mut self) -> Result<Vec<Option<Value>>, QueryError> {
        self.expect_symbol("[")?;
        if self.take_symbol("]") {
            return Ok(Vec::new());
        }
        let elements = self.list("array elements", QUERY_ARRAY_MAX, Self::constant)?;
        self.expect_symbol("]")?;
        Ok(elements)
    }

    fn array_value(&mut self) -> Result<Option<Value>, QueryError> {
        // JSON arrays cannot contain undefined values, so they become null.
        Ok(Some(self.array()?.into_iter().map(Option::unwrap_or_default).collect()))
    }

    fn constant(&mut self) -> Result<Option<Value>, QueryError> {
        let constant = match self.kind() {
            Kind::Text(text) => Some(Value::String(text.clone())),
            Kind::Number(number) => Some(Value::Number(number.clone())),
            Kind::Name(name) => {
                parse_keyword(name).ok_or_else(|| self.unexpected_token("a constant"))?
            }
            Kind::Symbol("[") => return self.descend(Self::array_value),
            Kind::Symbol("-") => {
                self.advance();
                let negative = match self.kind() {
                    Kind::Number(number) => match number.as_u64() {
                        Some(whole) => 0_i64.checked_sub_unsigned(whole).map(Value::from),
                        None => number.as_f64().map(|number| Value::from(-number)),
                    },
                    _ => None,
                };
                Some(negative.ok_or_else(|| self.unexpected_token("a number"))?)
            }
            Kind::Member(_) | Kind::Symbol(_) | Kind::End => {
                return Err(self.unexpected_token("a constant"));
            }
        };
        self.advance();
        Ok(constant)
    }

    fn path_or_call(&mut self) -> ParseResult {
        let Kind::Name(name) = self.kind() else { return Err(self.unexpected_token("a name")) };
        if self.is_reserved(name) {
            return Err(self.unexpected_token("an expression"));
        }
        if !self.is_call() {
            return self.path().map(Expression::Path);
        }
        let name = name.to_ascii_uppercase();
        let Some((function, min, max)) = Function::find(&name) else {
            let cause = if Aggregate::find(&name).is_some() {
                format!("{name} is only allowed in SELECT")
            } else {
                format!("unknown function {name}")
            };
            return Err(self.error(cause));
        };
        let position = self.position();
        self.next += 2;
        let mut arguments = Vec::new();
        while !self.take_symbol(")") {
            if !arguments.is_empty() {
                self.expect_symbol(",")?;
            }
            arguments.push(self.descend(Self::expression)?);
        }
        if arguments.len() < min || arguments.len() > max {
            let takes = match (min, max) {
                (1, 1) => "one argument".to_owned(),
                (min, usize::MAX) => format!("{min} or more arguments"),
                (min, max) if min == max => format!("{min} arguments"),
                (min, max) => format!("{min} to {max} arguments"),
            };
            let cause = format!("{name} takes {takes}, not {}", arguments.len());
            return Err(QueryError { position, cause });
        }
        Ok(Expression::Call(function, arguments))
    }

    /// A path. It is in canonical form if the source is already known.
    pub(super) fn path(&mut self) -> Result<Path, QueryError> {
        let position = self.position();
        let mut steps = match self.kind() {
            Kind::Name(name) if !self.is_reserved(name) => vec![Step::Name(name.clone())],
            _ => return Err(self.unexpected_token("a name")),
        };
        self.advance();
        loop {
            if self.take_symbol(".") || matches!(self.kind(), Kind::Member(_)) {
                steps.push(Step::Name(self.member()?));
            } else if self.take_symbol("[") {
                steps.push(self.index()?);
                self.advance();
                self.expect_symbol("]")?;
            } else {
                break;
            }
        }
        let mut path = Path { steps, position };
        if let Some(dialect) = self.dialect {
            names::resolve(&mut path, dialect).map_err(|cause| QueryError { position, cause })?;
        }
        Ok(path)
    }

    /// The name after a dot, or in double brackets.
    pub(super) fn member(&mut self) -> Result<String, QueryError> {
        let Kind::Member(name) = self.kind().clone() else {
            return Err(self.unexpected_token("a name after '.'"));
        };
        self.advance();
        Ok(name)
    }

    /// An index in brackets: a number, or a name in quotes.
    fn index(&self) -> Result<Step, QueryError> {
        let index = match self.kind() {
            Kind::Number(number) => number.as_u64().and_then(|n| usize::try_from(n).ok()),
            Kind::Text(name) => return Ok(Step::Name(name.clone())),
            Kind::Name(_) | Kind::Member(_) | Kind::Symbol(_) | Kind::End => None,
        };
        index.map(Step::Index).ok_or_else(|| self.unexpected_token("an index"))
    }
}

/// The value of a keyword that is a constant. The inner `None` is `undefined`.
fn parse_keyword(name: &str) -> Option<Option<Value>> {
    let constants = [
        ("TRUE", Some(Value::Bool(true))),
        ("FALSE", Some(Value::Bool(false))),
        ("NULL", Some(Value::Null)),
        ("UNDEFINED", None),
    ];
    constants.into_iter().find(|(word, _)| word.eq_ignore_ascii_case(name)).map(|(_, value)| value)
}
