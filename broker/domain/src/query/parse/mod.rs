//! Parses queries and conditions. Each token is read once, so the time is linear in the length of the text.

mod expression;
mod statement;

use super::error::QueryError;
use super::lexer::{Kind, Token, tokens};
use super::names::Dialect;
use super::{Expression, Plan, Query, Source};
use crate::error::truncate;
use crate::limits::{QUERY_CHARS_MAX, QUERY_DEPTH_MAX};

/// Words that cannot be the first name of a path.
const EXPRESSION_WORDS: [&str; 9] =
    ["AND", "OR", "NOT", "IN", "NIN", "TRUE", "FALSE", "NULL", "UNDEFINED"];
const STATEMENT_WORDS: [&str; 7] = ["SELECT", "FROM", "WHERE", "GROUP", "BY", "AS", "TOP"];

pub(super) fn query(text: &str) -> Result<Query, QueryError> {
    // The source follows the columns. Their paths are resolved when it is known.
    Parser::new(text, None)?.statement()
}

pub(super) fn condition(text: &str, dialect: Dialect) -> Result<Expression, QueryError> {
    let mut parser = Parser::new(text, Some(dialect))?;
    let expression = parser.expression()?;
    parser.end("the end of the condition")?;
    Ok(expression)
}

/// A condition for devices, or for the source that it contains: `FROM devices.modules WHERE ...`. Without a condition,
/// all rows of the source.
pub(super) fn target(text: &str) -> Result<(Source, Option<Expression>), QueryError> {
    let mut parser = Parser::new(text, Some(Dialect::Rows(Source::Devices)))?;
    let mut source = Source::Devices;
    if parser.take_word("FROM") {
        let position = parser.position();
        source = parser.source()?;
        // A job can be for some results of another one, such as its failures.
        let names_job = || {
            query(&format!("SELECT * {text}"))
                .is_ok_and(|query| matches!(query.plan(&[]), Plan::Jobs(_)))
        };
        if source == Source::Jobs && !names_job() {
            return refuse(
                position,
                "devices.jobs cannot contain targets without a condition on jobId",
            );
        }
        if *parser.kind() == Kind::End {
            return Ok((source, None));
        }
        parser.expect_word("WHERE")?;
    }
    parser.dialect = Some(Dialect::Rows(source));
    let expression = parser.expression()?;
    parser.end("the end of the condition")?;
    Ok((source, Some(expression)))
}

fn refuse<T>(position: usize, cause: impl Into<String>) -> Result<T, QueryError> {
    Err(QueryError { position, cause: cause.into() })
}

struct Parser {
    tokens: Vec<Token>,
    next: usize,
    depth: usize,
    dialect: Option<Dialect>,
}

impl Parser {
    fn new(text: &str, dialect: Option<Dialect>) -> Result<Self, QueryError> {
        // Checks the number of bytes first, because counting the characters of a very long text is slow.
        let too_long = text.len() > 4 * QUERY_CHARS_MAX || text.chars().count() > QUERY_CHARS_MAX;
        if too_long {
            let cause = format!("text too long, the maximum is {QUERY_CHARS_MAX} characters");
            return refuse(QUERY_CHARS_MAX + 1, cause);
        }
        let tokens = tokens(text, dialect == Some(Dialect::Routing))?;
        Ok(Self { tokens, next: 0, depth: 0, dialect })
    }

    fn kind(&self) -> &Kind {
        self.tokens.get(self.next).map_or(&Kind::End, |token| &token.kind)
    }

    /// The position of the next token, in characters from 1. The last token is the end.
    fn position(&self) -> usize {
        self.tokens.get(self.next).or(self.tokens.last()).map_or(1, |token| token.position)
    }

    fn advance(&mut self) {
        self.next += 1;
    }

    fn error(&self, cause: impl Into<String>) -> QueryError {
        QueryError { position: self.position(), cause: cause.into() }
    }

    fn unexpected_token(&self, what: &str) -> QueryError {
        /// Longer tokens are truncated.
        const SHOWN_CHARS: usize = 32;
        let found = match self.kind() {
            Kind::Name(name) | Kind::Member(name) => truncate(name, SHOWN_CHARS),
            Kind::Text(text) => format!("the string {:?}", truncate(text, SHOWN_CHARS)),
            Kind::Number(number) => format!("the number {number}"),
            Kind::Symbol(symbol) => format!("'{symbol}'"),
            Kind::End => "end of text".to_owned(),
        };
        self.error(format!("expected {what}, found {found}"))
    }

    fn is_symbol(&self, symbol: &str) -> bool {
        matches!(self.kind(), Kind::Symbol(found) if *found == symbol)
    }

    fn take_symbol(&mut self, symbol: &str) -> bool {
        let found = self.is_symbol(symbol);
        self.next += usize::from(found);
        found
    }

    fn expect_symbol(&mut self, symbol: &str) -> Result<(), QueryError> {
        if self.take_symbol(symbol) {
            Ok(())
        } else {
            Err(self.unexpected_token(&format!("'{symbol}'")))
        }
    }

    /// Whether a parenthesis follows the next token.
    fn is_call(&self) -> bool {
        self.tokens.get(self.next + 1).is_some_and(|token| token.kind == Kind::Symbol("("))
    }

    fn is_word(&self, word: &str) -> bool {
        matches!(self.kind(), Kind::Name(name) if name.eq_ignore_ascii_case(word))
    }

    fn take_word(&mut self, word: &str) -> bool {
        let found = self.is_word(word);
        self.next += usize::from(found);
        found
    }

    fn expect_word(&mut self, word: &str) -> Result<(), QueryError> {
        if self.take_word(word) { Ok(()) } else { Err(self.unexpected_token(word)) }
    }

    fn end(&self, what: &str) -> Result<(), QueryError> {
        if *self.kind() == Kind::End { Ok(()) } else { Err(self.unexpected_token(what)) }
    }

    /// Whether a word cannot be the first name of a path.
    fn is_reserved(&self, name: &str) -> bool {
        let is_routing = self.dialect == Some(Dialect::Routing);
        let statement_words: &[&str] = if is_routing { &[] } else { &STATEMENT_WORDS };
        EXPRESSION_WORDS.iter().chain(statement_words).any(|word| word.eq_ignore_ascii_case(name))
    }

    /// One to `max` items, separated by commas. `what` names them in the error.
    fn list<T>(
        &mut self,
        what: &str,
        max: usize,
        item: fn(&mut Self) -> Result<T, QueryError>,
    ) -> Result<Vec<T>, QueryError> {
        let mut items = vec![item(self)?];
        while self.take_symbol(",") {
            if items.len() >= max {
                return Err(self.error(format!("too many {what}, the maximum is {max}")));
            }
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// Parses an expression one level deeper.
    fn descend<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, QueryError>,
    ) -> Result<T, QueryError> {
        if self.depth >= QUERY_DEPTH_MAX {
            return Err(
                self.error(format!("nested too deeply, the maximum is {QUERY_DEPTH_MAX} levels"))
            );
        }
        self.depth += 1;
        let outcome = read(self);
        self.depth -= 1;
        outcome
    }
}
