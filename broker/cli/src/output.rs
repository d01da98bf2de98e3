//! Output of results to standard output.

use std::fmt::Display;
use std::io::Write;

use ironhub_api::replies::MissingNode;
use ironhub_domain::time::UnixMs;
use serde::Serialize;
use serde_json::Value;

use super::{CommandError, colored_stdout};

/// Prints one line.
pub(super) fn println(line: &str) -> Result<(), CommandError> {
    Ok(writeln!(std::io::stdout(), "{line}")?)
}

/// Prints indented JSON.
pub(super) fn print_json(value: &impl Serialize) -> Result<(), CommandError> {
    println(&serde_json::to_string_pretty(value).map_err(std::io::Error::from)?)
}

/// Prints a line with a name and a value for each field that is not empty.
pub(super) fn print_fields(fields: &[(&str, String)]) -> Result<(), CommandError> {
    for (name, value) in fields.iter().filter(|(_, value)| !value.is_empty()) {
        println(&format!("{}{value}", paint(colored_stdout(), "1", &format!("{name:18}"))))?;
    }
    Ok(())
}

/// Returns a JSON string, or an empty string for other values.
pub(super) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// The name that a variant of an enum has in JSON.
pub(super) fn label(variant: impl Serialize) -> String {
    text(&serde_json::json!(variant))
}

/// Like [`escape`]. Returns an empty text for `None`.
pub(super) fn escape_optional(text: &Option<String>) -> String {
    escape(text.as_deref().unwrap_or_default())
}

/// Formats a text with an ANSI code such as `1;36`, if colors are used.
pub(super) fn paint(colored: bool, code: &str, text: &str) -> String {
    if colored { format!("\x1b[{code}m{text}\x1b[0m") } else { text.to_owned() }
}

/// Escapes control characters, so that data from devices cannot control the terminal.
pub(super) fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if c.is_control() { escaped.extend(c.escape_default()) } else { escaped.push(c) }
    }
    escaped
}

/// Formats a time in ISO 8601, or returns an empty text.
pub(super) fn format_time(time: Option<UnixMs>) -> String {
    time.map(UnixMs::iso8601).unwrap_or_default()
}

pub(super) fn join_ids(ids: impl IntoIterator<Item: Display>, separator: &str) -> String {
    ids.into_iter().map(|id| id.to_string()).collect::<Vec<_>>().join(separator)
}

/// Says which nodes are not part of a reply.
pub(super) fn note_missing_nodes(missing: &[MissingNode]) {
    for MissingNode { node, reason } in missing {
        eprintln!("node {node} did not answer: {}", escape(reason));
    }
}
