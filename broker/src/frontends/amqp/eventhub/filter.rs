//! Reads the start position of a receiver from the selector filter of its source (service-protocols.md 4.4, 4.5).

use ironhub_domain::event::StartPosition;
use ironhub_wire::amqp::{Error, Map, Source, Value, condition};

use crate::frontends::amqp::errors;

/// Name of the filter, and its descriptor as a symbol.
const SELECTOR: &str = "apache.org:selector-filter:string";
/// Its numeric descriptors: the registered one, and the one that .NET's Event Hubs clients use.
const SELECTOR_CODES: [u64; 2] = [0x0000_468c_0000_0004, 0x0000_0013_7000_000a];

/// Returns the start position. Without a filter, it is the oldest event.
pub(super) fn start_position(source: Option<&Source>) -> Result<StartPosition, Error> {
    let Some(selector) = source.and_then(|source| source.filter.as_ref()).and_then(selector) else {
        return Ok(StartPosition::Earliest);
    };
    let text = match selector {
        Value::String(text) => text.as_str(),
        // The name identifies the filter, because clients use different descriptors.
        Value::Described(described) => match &described.value {
            Value::String(text) => text.as_str(),
            _ => return Err(invalid("the filter must be a described string")),
        },
        _ => return Err(invalid("the filter must be a string")),
    };
    StartPosition::parse_selector(text).map_err(|error| errors::error(&error))
}

/// Finds the filter by its name or, if it has another name, by its descriptor. Null means no filter.
fn selector(filters: &Map) -> Option<&Value> {
    let mut values = filters.0.iter().map(|(_, value)| value);
    let found = filters.get(SELECTOR).or_else(|| values.find(|value| is_selector(value)));
    found.filter(|value| **value != Value::Null)
}

fn is_selector(value: &Value) -> bool {
    let Value::Described(described) = value else { return false };
    match &described.descriptor {
        Value::Symbol(name) => *name == SELECTOR,
        Value::Ulong(code) => SELECTOR_CODES.contains(code),
        _ => false,
    }
}

fn invalid(text: &'static str) -> Error {
    // The condition that Event Hubs uses for filters of a wrong type.
    Error::new(condition::NOT_ALLOWED, text.to_owned())
}

#[cfg(test)]
mod tests {
    use ironhub_wire::amqp::Described;

    use super::*;

    fn check(filter: Option<Map>, expected: Result<StartPosition, &str>) {
        let shown = format!("{filter:?}");
        let source = Source { filter, ..Source::default() };
        let position = start_position(Some(&source));
        let got = position.as_ref().map(|p| *p).map_err(|error| error.condition.as_str());
        assert_eq!(got, expected, "{shown}");
    }

    fn described(descriptor: Value, text: &'static str) -> Value {
        Value::Described(Box::new(Described { descriptor, value: Value::string(text) }))
    }

    fn under(key: &'static str, value: Value) -> Option<Map> {
        Some(Map::default().with(key, value))
    }

    const FIVE: &str = "amqp.annotation.x-opt-sequence-number > '5'";

    #[test]
    fn accepts_any_descriptor_and_plain_strings() {
        let five = Ok(StartPosition::Sequence { value: 5, inclusive: false });
        check(under(SELECTOR, described(Value::symbol(SELECTOR), FIVE)), five);
        for code in SELECTOR_CODES {
            check(under(SELECTOR, described(Value::Ulong(code), FIVE)), five);
            check(under("selector", described(Value::Ulong(code), FIVE)), five);
        }
        check(under(SELECTOR, described(Value::Ulong(1), FIVE)), five);
        check(under(SELECTOR, Value::string(FIVE)), five);
    }

    #[test]
    fn starts_at_the_oldest_event_without_a_filter() {
        check(None, Ok(StartPosition::Earliest));
        check(Some(Map::default()), Ok(StartPosition::Earliest));
        check(under(SELECTOR, Value::Null), Ok(StartPosition::Earliest));
        check(
            under("apache.org:no-local-filter:list", Value::List(vec![])),
            Ok(StartPosition::Earliest),
        );
        assert_eq!(start_position(None), Ok(StartPosition::Earliest));
    }

    #[test]
    fn refuses_invalid_filters() {
        check(under(SELECTOR, Value::Int(5)), Err("amqp:not-allowed"));
        let number = Described { descriptor: Value::symbol(SELECTOR), value: Value::Int(5) };
        let number = Value::Described(Box::new(number));
        check(under(SELECTOR, number), Err("amqp:not-allowed"));
        let nonsense = described(Value::symbol(SELECTOR), "color = 'red'");
        check(under(SELECTOR, nonsense), Err("com.microsoft:argument-error"));
    }
}
