//! The JSON text of twins. `$version` is the last member of each object, because small devices stop reading a section
//! when they find its version.

use std::fmt::Write as _;

use serde_json::Value;

const VERSION: &str = "$version";

/// The text of a document that can contain twins.
pub fn json_text(document: &Value) -> String {
    let mut text = String::new();
    write(document, &mut text);
    text
}

fn write(value: &Value, out: &mut String) {
    match value {
        Value::Array(items) => {
            out.push('[');
            for (at, item) in items.iter().enumerate() {
                out.push_str(if at > 0 { "," } else { "" });
                write(item, out);
            }
            out.push(']');
        }
        Value::Object(members) => {
            out.push('{');
            let others = members.iter().filter(|(name, _)| *name != VERSION);
            for (at, (name, value)) in others.chain(members.get_key_value(VERSION)).enumerate() {
                out.push_str(if at > 0 { "," } else { "" });
                write_scalar(&Value::from(name.as_str()), out);
                out.push(':');
                write(value, out);
            }
            out.push('}');
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
            write_scalar(value, out)
        }
    }
}

fn write_scalar(value: &Value, out: &mut String) {
    // Writing to a string cannot fail.
    let _ = write!(out, "{value}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_is_the_last_member_at_every_level() {
        let text = r#"{"desired":{"$metadata":{"a":{}},"a":[{"b":1.5,"$version":1}],"z":null,"$version":3},"x":"\"\u0001"}"#;
        let value: Value = serde_json::from_str(text).unwrap();
        assert_eq!(json_text(&value), text);
    }
}
