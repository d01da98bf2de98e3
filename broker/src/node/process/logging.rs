//! Logging to standard error, one line for each event.
//!
//! Fields can contain text from clients that have not logged in, such as AMQP addresses. This module escapes all fields,
//! so that they cannot start a new line, move the cursor or color a terminal.

use std::collections::HashMap;
use std::fmt::{self, Debug, Write};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::IsTerminal;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::field::MakeExt;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{Writer, debug_fn};
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;

use super::log_level;

/// Maximum length of a field. Longer fields are truncated.
const VALUE_BYTES_MAX: usize = 4096;
/// Time after which the same line is logged again.
const REPEAT_AFTER: Duration = Duration::from_secs(10);
/// Maximum number of lines that are remembered. Further ones are always logged.
const LINES_MAX: usize = 1024;

/// Installs the subscriber. `IRONHUB_LOG` sets filters such as `info,ironhub::frontends::mqtt=debug`. With
/// `IRONHUB_LOG_FORMAT=json`, each event is a JSON object.
pub fn install() -> anyhow::Result<()> {
    let text = std::env::var("IRONHUB_LOG").ok().filter(|text| !text.is_empty());
    let text = text.unwrap_or_else(|| "info".to_owned());
    let filter = log_level::check(&text)
        .and_then(|()| log_level::parse(&text))
        .map_err(|error| anyhow::anyhow!("IRONHUB_LOG: {error}"))?;
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        // It would print the error to standard error, and panic if that fails, too: on a full disk or a closed terminal.
        .log_internal_errors(false);
    if is_json() {
        // JSON has its own escapes.
        let builder = builder.json().with_filter_reloading();
        log_level::install(text, builder.reload_handle());
        builder.finish().with(RepeatFilter::default()).init();
    } else {
        let builder = builder.with_ansi(std::io::stderr().is_terminal()).fmt_fields(fields());
        let builder = builder.with_filter_reloading();
        log_level::install(text, builder.reload_handle());
        builder.finish().with(RepeatFilter::default()).init();
    }
    Ok(())
}

/// Whether each line of the log is a JSON object.
pub fn is_json() -> bool {
    std::env::var("IRONHUB_LOG_FORMAT").is_ok_and(|format| format.eq_ignore_ascii_case("json"))
}

/// Formats an event as `message name=value …`, with escaped values.
fn fields() -> impl for<'w> FormatFields<'w> + Send + Sync + 'static {
    debug_fn(write_field).delimited(" ")
}

fn write_field(writer: &mut Writer<'_>, field: &Field, value: &dyn Debug) -> fmt::Result {
    match (field.name(), writer.has_ansi_escapes()) {
        ("message", _) => {}
        (name, true) => write!(writer, "\x1b[3m{name}\x1b[0m\x1b[2m=\x1b[0m")?,
        (name, false) => write!(writer, "{name}=")?,
    }
    let mut escaped = Escaped { writer, bytes_left: VALUE_BYTES_MAX };
    // This writer returns an error only if it truncated the value.
    match write!(escaped, "{value:?}") {
        Err(_) if escaped.bytes_left == 0 => writer.write_str("…"),
        written => written,
    }
}

struct Escaped<'a, 'w> {
    writer: &'a mut Writer<'w>,
    bytes_left: usize,
}

impl Write for Escaped<'_, '_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for c in text.chars() {
            self.bytes_left = self.bytes_left.saturating_sub(c.len_utf8());
            if self.bytes_left == 0 {
                return Err(fmt::Error);
            }
            if is_harmless(c) {
                self.writer.write_char(c)?;
            } else {
                write!(self.writer, "{}", c.escape_default())?;
            }
        }
        Ok(())
    }
}

/// Whether a character can be printed as it is: no control character, line separator or change of text direction.
fn is_harmless(c: char) -> bool {
    !c.is_control()
        && !matches!(c, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Drops warnings and errors that repeat a recent line. Many tasks retry several times a second, for example on a full disk,
/// and the log may be on that disk.
///
/// The hashes of the recent lines, and when they were logged.
#[derive(Default)]
pub(crate) struct RepeatFilter(Mutex<HashMap<u64, Instant>>);

impl<S: Subscriber> Layer<S> for RepeatFilter {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        // Each line of the audit log stands for a request.
        if *metadata.level() > Level::WARN || metadata.target() == "ironhub::audit" {
            return true;
        }
        let mut hasher = DefaultHasher::new();
        metadata.callsite().hash(&mut hasher);
        event.record(&mut |_: &Field, value: &dyn Debug| format!("{value:?}").hash(&mut hasher));
        let line = hasher.finish();
        let mut recent = self.0.lock();
        recent.retain(|_, logged| logged.elapsed() < REPEAT_AFTER);
        let is_new = !recent.contains_key(&line);
        if is_new && recent.len() < LINES_MAX {
            recent.insert(line, Instant::now());
        }
        is_new
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::{Arc, Mutex};

    use super::*;

    #[derive(Clone, Default)]
    struct Lines(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Lines {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn logged(log: impl FnOnce()) -> String {
        let lines = Lines::default();
        let writer = lines.clone();
        let subscriber = tracing_subscriber::fmt()
            .with_writer(move || writer.clone())
            .with_ansi(false)
            .without_time()
            .fmt_fields(fields())
            .finish()
            .with(RepeatFilter::default());
        tracing::subscriber::with_default(subscriber, log);
        let bytes = lines.0.lock().unwrap().clone();
        String::from_utf8(bytes).unwrap()
    }

    #[test]
    fn text_from_clients_cannot_start_a_new_line() {
        let text = "x\n2026-01-01 INFO forged\r\x1b[2J\u{202e}\u{9b}ä";
        for line in [
            logged(|| tracing::info!(address = %text, count = 2, "refused")),
            logged(|| tracing::info!(address = ?text, count = 2, "refused")),
            logged(|| tracing::info!(address = text, count = 2, "refused")),
            logged(|| tracing::info!("refused {text} count=2")),
        ] {
            assert_eq!(line.matches('\n').count(), 1, "{line}");
            assert!(line.contains("refused") && line.contains("count=2\n"), "{line}");
            assert!(line.contains(r"x\n2026") && line.contains('ä'), "{line}");
            assert!(!line.trim_end().contains(|c| !is_harmless(c)), "{line}");
        }
    }

    #[test]
    fn only_warnings_and_errors_that_repeat_a_line_are_dropped() {
        let lines = logged(|| {
            for group in [1, 2, 1, 2] {
                tracing::error!(group, "no room");
                tracing::info!(group, "retrying");
            }
        });
        assert_eq!((lines.matches("no room").count(), lines.matches("retrying").count()), (2, 4));
    }

    #[test]
    fn long_fields_are_truncated() {
        let text = "ä".repeat(VALUE_BYTES_MAX);
        let line = logged(|| tracing::info!(address = %text, count = 2, "refused"));
        assert!(line.len() < VALUE_BYTES_MAX + 100, "{}", line.len());
        assert!(line.ends_with("… count=2\n"));
    }
}
