//! Splits the text of a query into tokens.

use serde_json::Number;

use super::error::QueryError;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Kind {
    /// A name or keyword.
    Name(String),
    /// A name in double brackets or after a dot. It is never a keyword.
    Member(String),
    /// A string constant without quotes and escapes.
    Text(String),
    Number(Number),
    Symbol(&'static str),
    End,
}

#[derive(Clone, Debug)]
pub(super) struct Token {
    pub(super) kind: Kind,
    /// The position in the text, in characters from 1.
    pub(super) position: usize,
}

/// The longest symbols come first.
const SYMBOLS: [&str; 18] =
    ["!=", "<>", "<=", ">=", "=", "<", ">", "(", ")", "[", "]", ",", ".", "+", "-", "*", "/", "%"];

/// Splits a text into tokens. The last one is [`Kind::End`]. A name after a dot may contain hyphens before letters or
/// digits, like names in twins. With `hyphens` this applies to all names, because names of message properties contain
/// hyphens. Subtraction therefore needs spaces.
pub(super) fn tokens(text: &str, hyphens: bool) -> Result<Vec<Token>, QueryError> {
    let mut lexer = Lexer { text, byte: 0, last_start: (0, 1), hyphens, tokens: Vec::new() };
    while lexer.next()? {}
    Ok(lexer.tokens)
}

struct Lexer<'a> {
    text: &'a str,
    byte: usize,
    /// The start of the last token: its byte, and its position in characters.
    last_start: (usize, usize),
    hyphens: bool,
    tokens: Vec<Token>,
}

impl<'a> Lexer<'a> {
    fn rest(&self) -> &'a str {
        &self.text[self.byte..]
    }

    fn refuse<T>(&self, byte: usize, cause: impl Into<String>) -> Result<T, QueryError> {
        Err(QueryError::at(self.text, byte, cause))
    }

    /// Adds a token. Returns false at the end of the text.
    fn next(&mut self) -> Result<bool, QueryError> {
        let blanks = self.rest().len() - self.rest().trim_start().len();
        self.byte += blanks;
        let byte = self.byte;
        let position = self.last_start.1 + self.text[self.last_start.0..byte].chars().count();
        self.last_start = (byte, position);
        let kind = self.kind(blanks == 0)?;
        let more = kind != Kind::End;
        self.tokens.push(Token { kind, position });
        Ok(more)
    }

    fn kind(&mut self, adjacent: bool) -> Result<Kind, QueryError> {
        let Some(first) = self.rest().chars().next() else { return Ok(Kind::End) };
        let is_member = matches!(self.tokens.last(), Some(Token { kind: Kind::Symbol("."), .. }));
        let is_alias = matches!(self.tokens.last(), Some(Token { kind: Kind::Name(name), .. }) if name.eq_ignore_ascii_case("as"));
        if self.rest().starts_with("[[")
            && (is_member || is_alias || (adjacent && self.follows_name()))
        {
            return self.bracketed_name();
        }
        match first {
            '\'' | '"' => self.string(first),
            _ if is_member && is_name_char(first) => Ok(Kind::Member(self.name(true))),
            _ if is_name_start(first) => Ok(Kind::Name(self.name(self.hyphens))),
            '0'..='9' => self.number(),
            _ => match SYMBOLS.into_iter().find(|symbol| self.rest().starts_with(symbol)) {
                Some(symbol) => {
                    self.byte += symbol.len();
                    Ok(Kind::Symbol(symbol))
                }
                None => self.refuse(self.byte, format!("unexpected character {first:?}")),
            },
        }
    }

    /// Whether `[[` after the last token starts a name. After IN it starts an array that contains an array.
    fn follows_name(&self) -> bool {
        match self.tokens.last().map(|token| &token.kind) {
            Some(Kind::Name(name)) => {
                !name.eq_ignore_ascii_case("in") && !name.eq_ignore_ascii_case("nin")
            }
            Some(Kind::Member(_)) => true,
            Some(Kind::Text(_) | Kind::Number(_) | Kind::Symbol(_) | Kind::End) | None => false,
        }
    }

    fn name(&mut self, hyphens: bool) -> String {
        let rest = self.rest();
        let end = rest
            .char_indices()
            .find(|&(at, c)| !(is_name_char(c) || hyphens && is_inner_hyphen(&rest[at..])))
            .map_or(rest.len(), |(at, _)| at);
        self.byte += end;
        rest[..end].to_owned()
    }

    /// `[[name]]`
    fn bracketed_name(&mut self) -> Result<Kind, QueryError> {
        let inside = &self.rest()[2..];
        match inside.find("]]") {
            Some(0) => self.refuse(self.byte, "name in brackets must not be empty"),
            Some(end) => {
                self.byte += end + 4;
                Ok(Kind::Member(inside[..end].to_owned()))
            }
            None => self.refuse(self.byte, "missing closing ]] after name"),
        }
    }

    fn string(&mut self, quote: char) -> Result<Kind, QueryError> {
        let begin = self.byte;
        self.byte += 1;
        let mut text = String::new();
        loop {
            match self.rest().chars().next() {
                None => return self.refuse(begin, "missing closing quote"),
                Some('\\') => text.push(self.escape()?),
                Some(c) => {
                    self.byte += c.len_utf8();
                    if c == quote {
                        return Ok(Kind::Text(text));
                    }
                    text.push(c);
                }
            }
        }
    }

    /// A backslash and the escaped character.
    fn escape(&mut self) -> Result<char, QueryError> {
        let begin = self.byte;
        self.byte += 1;
        match self.rest().chars().next() {
            Some(c @ ('\'' | '"' | '\\')) => {
                self.byte += 1;
                Ok(c)
            }
            Some('u') => {
                let first = self.code_unit()?;
                let mut units = vec![first];
                if (0xd800..0xdc00).contains(&first) && self.rest().starts_with("\\u") {
                    self.byte += 1;
                    units.push(self.code_unit()?);
                }
                match char::decode_utf16(units).next() {
                    Some(Ok(c)) => Ok(c),
                    Some(Err(_)) | None => self.refuse(begin, "incomplete surrogate pair"),
                }
            }
            Some(_) | None => self.refuse(begin, r#"unknown escape, use \' \" \\ \uXXXX"#),
        }
    }

    /// `uXXXX`
    fn code_unit(&mut self) -> Result<u16, QueryError> {
        let digits = self.rest().get(1..5).filter(|d| d.bytes().all(|b| b.is_ascii_hexdigit()));
        match digits.and_then(|digits| u16::from_str_radix(digits, 16).ok()) {
            Some(unit) => {
                self.byte += 5;
                Ok(unit)
            }
            None => self.refuse(self.byte, "\\u must have four hexadecimal digits"),
        }
    }

    fn number(&mut self) -> Result<Kind, QueryError> {
        let begin = self.byte;
        let bytes = self.rest().as_bytes();
        let hexadecimal = bytes.len() > 1 && bytes[1].eq_ignore_ascii_case(&b'x');
        let end = if hexadecimal {
            2 + bytes[2..].iter().take_while(|b| b.is_ascii_hexdigit()).count()
        } else {
            let mut end = count_digits(bytes);
            if bytes.get(end) == Some(&b'.') && count_digits(&bytes[end + 1..]) > 0 {
                end += 1 + count_digits(&bytes[end + 1..]);
            }
            if matches!(bytes.get(end), Some(b'e' | b'E')) {
                let sign = usize::from(matches!(bytes.get(end + 1), Some(b'+' | b'-')));
                // Without digits this is not an exponent, and the letter is refused below.
                if bytes.get(end + 1 + sign).is_some_and(u8::is_ascii_digit) {
                    end += 1 + sign + count_digits(&bytes[end + 1 + sign..]);
                }
            }
            end
        };
        let text = &self.rest()[..end];
        let number = if hexadecimal {
            u64::from_str_radix(&text[2..], 16).ok().map(Number::from)
        } else {
            parse_number(text)
        };
        self.byte += end;
        if self.rest().chars().next().is_some_and(is_name_char) {
            return self.refuse(begin, "number followed by letters");
        }
        match number {
            Some(number) => Ok(Kind::Number(number)),
            None => self.refuse(begin, "number too large or without digits"),
        }
    }
}

/// Parses a decimal number. The result is an integer if it has at most 64 bits.
pub(super) fn parse_number(text: &str) -> Option<Number> {
    if let Ok(number) = text.parse::<u64>() {
        return Some(number.into());
    }
    if let Ok(number) = text.parse::<i64>() {
        return Some(number.into());
    }
    Number::from_f64(text.parse().ok()?)
}

fn is_name_start(c: char) -> bool {
    c.is_alphabetic() || c == '_' || c == '$'
}

fn is_name_char(c: char) -> bool {
    c.is_alphanumeric() || c == '_' || c == '$'
}

/// Whether the text starts with a hyphen that a letter or digit follows.
fn is_inner_hyphen(text: &str) -> bool {
    text.strip_prefix('-').is_some_and(|rest| rest.starts_with(char::is_alphanumeric))
}

fn count_digits(bytes: &[u8]) -> usize {
    bytes.iter().take_while(|byte| byte.is_ascii_digit()).count()
}
