//! Parsers of arguments in JSON. Their errors explain the quoting in a shell.

use serde_json::Value;

pub(crate) fn parse_json_object(text: &str) -> Result<Value, String> {
    match serde_json::from_str(text) {
        Ok(object @ Value::Object(_)) => Ok(object),
        Ok(_) => Err("must be a JSON object, such as '{\"interval\":10}'".into()),
        Err(error) => {
            Err(format!("invalid JSON ({error}); quote it, for example: '{{\"interval\":10}}'"))
        }
    }
}

pub(crate) fn parse_json_value(text: &str) -> Result<Value, String> {
    serde_json::from_str(text)
        .map_err(|error| format!("invalid JSON ({error}); a string needs quotes: '\"text\"'"))
}
