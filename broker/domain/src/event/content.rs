//! Searches the content of messages, for people.

use std::collections::BTreeMap;

use serde_json::Value;

use super::D2cMessage;

/// Limits of the numbers that one message contributes to charts.
const NUMBERS_MAX: usize = 32;
const PATH_BYTES_MAX: usize = 100;

/// Larger bodies are not parsed for charts.
const BODY_BYTES_MAX: usize = 32 * 1024;

impl D2cMessage {
    /// Whether the body, the message id or a property contains `text`, which must be in lower case. Ignores the case of ASCII letters.
    pub fn contains(&self, text: &str) -> bool {
        let body = String::from_utf8_lossy(&self.body);
        let properties = self
            .properties
            .iter()
            .flat_map(|property| property.value.iter().chain([&property.name]));
        let others = properties.chain(&self.system.message_id).map(String::as_str);
        others.chain([&*body]).any(|part| part.to_ascii_lowercase().contains(text))
    }

    /// The numbers in a JSON body by their paths, such as `motor.rpm`, without those in arrays. A body that is a number has the
    /// path `value`.
    pub fn numbers(&self) -> BTreeMap<String, f64> {
        let mut numbers = BTreeMap::new();
        if self.body.len() <= BODY_BYTES_MAX
            && let Ok(body) = serde_json::from_slice(&self.body)
        {
            collect_numbers("", &body, &mut numbers);
        }
        numbers
    }
}

/// `path` has a dot before each name.
fn collect_numbers(path: &str, value: &Value, numbers: &mut BTreeMap<String, f64>) {
    if numbers.len() == NUMBERS_MAX || path.len() > PATH_BYTES_MAX {
        return;
    }
    if let Some(number) = value.as_f64() {
        numbers.insert(path.strip_prefix('.').unwrap_or("value").into(), number);
    }
    for (name, member) in value.as_object().into_iter().flatten() {
        collect_numbers(&format!("{path}.{name}"), member, numbers);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_their_paths() {
        for (body, expected) in [
            (r#"{"a":1.5,"m":{"rpm":9},"t":"2","list":[3]}"#, &[("a", 1.5), ("m.rpm", 9.0)][..]),
            ("21", &[("value", 21.0)]),
            ("no JSON", &[]),
        ] {
            let numbers = D2cMessage { body: body.into(), ..D2cMessage::default() }.numbers();
            assert_eq!(
                Vec::from_iter(numbers.iter().map(|(path, value)| (&**path, *value))),
                expected
            );
        }
    }
}
