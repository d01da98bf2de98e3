//! The functions (service-protocols.md 2.7, 4.11). All of them work in all queries. Azure IoT Hub supports only
//! IS_DEFINED for twins and jobs.

use std::borrow::Cow;

use super::datum::Datum;
use super::evaluate::Row;
use super::expression::Expression;
use super::lexer::parse_number;
use crate::limits::QUERY_TEXT_BYTES_MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Function {
    Abs,
    ArrayContains,
    AsNumber,
    Ceiling,
    Concat,
    Contains,
    EndsWith,
    Exp,
    Floor,
    IndexOf,
    IsArray,
    IsBool,
    IsDefined,
    IsNull,
    IsNumber,
    IsObject,
    IsPrimitive,
    IsString,
    Length,
    Lower,
    Power,
    Sign,
    Sqrt,
    Square,
    StartsWith,
    Substring,
    Upper,
}

use Function::*;

/// The names with the minimum and maximum number of arguments.
const FUNCTIONS: [(&str, Function, usize, usize); 29] = [
    ("ABS", Abs, 1, 1),
    ("ARRAY_CONTAINS", ArrayContains, 2, 2),
    ("AS_NUMBER", AsNumber, 1, 1),
    ("CEILING", Ceiling, 1, 1),
    ("CONCAT", Concat, 2, usize::MAX),
    ("CONTAINS", Contains, 2, 2),
    ("ENDS_WITH", EndsWith, 2, 2),
    ("ENDSWITH", EndsWith, 2, 2),
    ("EXP", Exp, 1, 1),
    ("FLOOR", Floor, 1, 1),
    ("INDEX_OF", IndexOf, 2, 2),
    ("IS_ARRAY", IsArray, 1, 1),
    ("IS_BOOL", IsBool, 1, 1),
    ("IS_DEFINED", IsDefined, 1, 1),
    ("IS_NULL", IsNull, 1, 1),
    ("IS_NUMBER", IsNumber, 1, 1),
    ("IS_OBJECT", IsObject, 1, 1),
    ("IS_PRIMITIVE", IsPrimitive, 1, 1),
    ("IS_STRING", IsString, 1, 1),
    ("LENGTH", Length, 1, 1),
    ("LOWER", Lower, 1, 1),
    ("POWER", Power, 2, 2),
    ("SIGN", Sign, 1, 1),
    ("SQRT", Sqrt, 1, 1),
    ("SQUARE", Square, 1, 1),
    ("STARTS_WITH", StartsWith, 2, 2),
    ("STARTSWITH", StartsWith, 2, 2),
    ("SUBSTRING", Substring, 2, 3),
    ("UPPER", Upper, 1, 1),
];

impl Function {
    /// Finds a function by name, ignoring letter case. Returns the minimum and maximum number of arguments, too.
    pub(super) fn find(name: &str) -> Option<(Self, usize, usize)> {
        FUNCTIONS
            .iter()
            .find(|(known, ..)| known.eq_ignore_ascii_case(name))
            .map(|&(_, function, min, max)| (function, min, max))
    }
}

/// The arguments of a call. Each one is evaluated when it is needed. `None` means undefined or of another type.
struct Arguments<'a> {
    arguments: &'a [Expression],
    row: &'a dyn Row,
}

impl<'a> Arguments<'a> {
    fn value(&self, index: usize) -> Option<Datum<'a>> {
        self.arguments.get(index)?.evaluate(self.row)
    }

    fn number(&self, index: usize) -> Option<f64> {
        self.arguments.get(index)?.number(self.row)?.as_f64()
    }

    fn text(&self, index: usize) -> Option<Cow<'a, str>> {
        match self.value(index)? {
            Datum::Text(text) => Some(text),
            Datum::Null | Datum::Bool(_) | Datum::Number(_) | Datum::Composite(_) => None,
        }
    }
}

/// Evaluates a function. Returns undefined if an argument has the wrong type. The `IS_*` functions return false
/// instead.
pub(super) fn call<'a>(
    function: Function,
    arguments: &'a [Expression],
    row: &'a dyn Row,
) -> Option<Datum<'a>> {
    let args = Arguments { arguments, row };
    match function {
        Abs => match arguments.first()?.number(row)? {
            number if number.is_u64() => Some(Datum::Number(number)),
            number => Datum::number(number.as_f64()?.abs()),
        },
        ArrayContains => {
            let Datum::Composite(array) = args.value(0)? else { return None };
            let sought = args.value(1)?;
            let mut elements = array.as_array()?.iter().map(Datum::from);
            Some(Datum::Bool(elements.any(|element| element.equals(&sought) == Some(true))))
        }
        Ceiling => Datum::number(args.number(0)?.ceil()),
        Exp => Datum::number(args.number(0)?.exp()),
        Floor => Datum::number(args.number(0)?.floor()),
        Power => Datum::number(args.number(0)?.powf(args.number(1)?)),
        Sign => Datum::number(match args.number(0)? {
            0.0 => 0.0,
            number => number.signum(),
        }),
        Sqrt => Datum::number(args.number(0)?.sqrt()),
        Square => Datum::number(args.number(0)?.powi(2)),
        AsNumber => as_number(args.value(0)?),
        IsDefined => Some(Datum::Bool(args.value(0).is_some())),
        IsArray | IsBool | IsNull | IsNumber | IsObject | IsPrimitive | IsString => {
            Some(Datum::Bool(args.value(0).is_some_and(|value| is_of_type(function, &value))))
        }
        Concat => concat(arguments, row),
        Contains => Some(Datum::Bool(args.text(0)?.contains(&*args.text(1)?))),
        EndsWith => Some(Datum::Bool(args.text(0)?.ends_with(&*args.text(1)?))),
        StartsWith => Some(Datum::Bool(args.text(0)?.starts_with(&*args.text(1)?))),
        IndexOf => {
            let text = args.text(0)?;
            let part = args.text(1)?;
            let at = text.find(&*part).map(|byte| text[..byte].chars().count());
            Some(Datum::Number(at.map_or_else(|| (-1).into(), Into::into)))
        }
        Length => Some(Datum::Number(args.text(0)?.chars().count().into())),
        Lower => Some(Datum::string(args.text(0)?.to_lowercase())),
        Upper => Some(Datum::string(args.text(0)?.to_uppercase())),
        Substring => {
            let begin = to_index(args.number(1)?)?;
            let length = match arguments.get(2) {
                Some(_) => to_index(args.number(2)?)?,
                None => usize::MAX,
            };
            Some(Datum::string(args.text(0)?.chars().skip(begin).take(length).collect()))
        }
    }
}

/// Parses the number in a string, which may have spaces around it.
fn as_number(value: Datum<'_>) -> Option<Datum<'_>> {
    match value {
        Datum::Number(number) => Some(Datum::Number(number)),
        Datum::Text(text) => {
            let text = text.trim();
            // Rust also parses "inf" and "NaN".
            let is_numeric = text.bytes().all(|b| b.is_ascii_digit() || b"+-.eE".contains(&b));
            is_numeric.then(|| parse_number(text))?.map(Datum::Number)
        }
        Datum::Null | Datum::Bool(_) | Datum::Composite(_) => None,
    }
}

fn is_of_type(function: Function, value: &Datum<'_>) -> bool {
    match value {
        Datum::Null => matches!(function, IsNull | IsPrimitive),
        Datum::Bool(_) => matches!(function, IsBool | IsPrimitive),
        Datum::Number(_) => matches!(function, IsNumber | IsPrimitive),
        Datum::Text(_) => matches!(function, IsString | IsPrimitive),
        Datum::Composite(value) if value.is_array() => function == IsArray,
        Datum::Composite(_) => function == IsObject,
    }
}

fn concat<'a>(arguments: &[Expression], row: &dyn Row) -> Option<Datum<'a>> {
    let mut whole = String::new();
    for argument in arguments {
        let Datum::Text(text) = argument.evaluate(row)? else { return None };
        if whole.len() + text.len() > QUERY_TEXT_BYTES_MAX {
            return None;
        }
        whole.push_str(&text);
    }
    Some(Datum::string(whole))
}

/// Converts a position or length, which must be an integer and not negative.
fn to_index(number: f64) -> Option<usize> {
    (number >= 0.0 && number.fract() == 0.0).then_some(number as usize)
}
