//! The filter of the log, which can be changed while the node runs.

use std::sync::OnceLock;
use std::time::Duration;

use ironhub_api::replies::diagnostics::NodeLogLevel;
use ironhub_domain::ids::NodeId;
use ironhub_domain::time::UnixMs;
use parking_lot::{Condvar, Mutex};
use tracing::level_filters::LevelFilter;
use tracing_subscriber::{EnvFilter, reload};

use crate::clock;

/// Maximum length of a filter, in bytes.
const FILTER_BYTES_MAX: usize = 1024;

static LEVEL: OnceLock<LogLevel> = OnceLock::new();

pub(crate) struct LogLevel {
    /// The filter with which the node started.
    default: String,
    reload: Box<dyn Fn(EnvFilter) + Send + Sync>,
    state: Mutex<State>,
    /// Ends the timer of the previous change.
    changed: Condvar,
}

struct State {
    filter: String,
    /// When the default returns.
    until: Option<UnixMs>,
    /// Number of changes.
    version: u64,
}

/// Makes the filter behind `handle` changeable. `default` is its text.
pub(crate) fn install<S: 'static>(default: String, handle: reload::Handle<EnvFilter, S>) {
    LEVEL.get_or_init(|| LogLevel {
        state: Mutex::new(State { filter: default.clone(), until: None, version: 0 }),
        default,
        // Fails only if the subscriber is gone.
        reload: Box::new(move |filter| drop(handle.reload(filter))),
        changed: Condvar::new(),
    });
}

pub(crate) fn get() -> Option<&'static LogLevel> {
    LEVEL.get()
}

/// Parses a filter such as `info,ironhub::frontends::mqtt=debug`.
pub(crate) fn parse(filter: &str) -> Result<EnvFilter, String> {
    // The h2 crate logs a warning for each protocol error of a client, with which any client could fill the log.
    let h2 = if filter.contains("h2") { "" } else { ",h2=error" };
    EnvFilter::builder().parse(format!("{filter}{h2}")).map_err(|error| error.to_string())
}

/// Checks the filter of an operator. The library would take a misspelled level for the name of a module, and turn the rest
/// of the log off.
pub(crate) fn check(filter: &str) -> Result<(), String> {
    if filter.len() > FILTER_BYTES_MAX {
        return Err(format!("the filter must have at most {FILTER_BYTES_MAX} bytes"));
    }
    for directive in filter.split(',') {
        let level = directive.rsplit('=').next().unwrap_or_default();
        if level.is_empty() || level.parse::<LevelFilter>().is_err() {
            return Err(format!(
                "{level:?} is not a log level; use error, warn, info, debug, trace or off, alone or as MODULE=LEVEL"
            ));
        }
    }
    parse(filter).map(drop)
}

/// Adds a filter to the `default` of the node, unless it has a level for all other modules.
fn complete(filter: &str, default: &str) -> String {
    let has_default = filter.split(',').any(|directive| !directive.contains('='));
    if has_default { filter.to_owned() } else { format!("{default},{filter}") }
}

impl LogLevel {
    /// Uses a filter for some time, or until the node stops.
    pub(crate) fn set(
        &'static self,
        filter: &str,
        duration: Option<Duration>,
    ) -> Result<(), String> {
        let filter = &complete(filter, &self.default);
        let parsed = parse(filter)?;
        let mut state = self.state.lock();
        if let Some(duration) = duration {
            let version = state.version + 1;
            // A thread, because the tasks of the hub end when another node takes the lead.
            let timer = std::thread::Builder::new().name("log-level".into());
            timer
                .spawn(move || self.reset_after(duration, version))
                .map_err(|error| error.to_string())?;
        }
        let until = duration.map(|duration| UnixMs(clock::now().0 + duration.as_secs() * 1000));
        self.apply(&mut state, filter, parsed, until);
        Ok(())
    }

    /// Returns to the filter with which the node started.
    pub(crate) fn reset(&self) {
        self.apply_default(&mut self.state.lock());
    }

    pub(crate) fn describe(&self, node: NodeId) -> NodeLogLevel {
        let State { filter, until, .. } = &*self.state.lock();
        NodeLogLevel { node, filter: filter.clone(), default: self.default.clone(), until: *until }
    }

    fn reset_after(&self, duration: Duration, version: u64) {
        let mut state = self.state.lock();
        self.changed.wait_while_for(&mut state, |state| state.version == version, duration);
        if state.version == version {
            self.apply_default(&mut state);
        }
    }

    fn apply_default(&self, state: &mut State) {
        // The node has parsed it at its start.
        if let Ok(parsed) = parse(&self.default) {
            self.apply(state, &self.default, parsed, None);
        }
    }

    fn apply(&self, state: &mut State, filter: &str, parsed: EnvFilter, until: Option<UnixMs>) {
        // Before the change, because the new filter may hide this line.
        tracing::info!(filter, until = until.map(UnixMs::iso8601), "the log level changes");
        (self.reload)(parsed);
        *state = State { filter: filter.to_owned(), until, version: state.version + 1 };
        self.changed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::{check, complete};

    #[test]
    fn a_filter_never_turns_the_log_off_by_mistake() {
        for (filter, expected) in [
            ("debug", Some("debug")),
            ("warn,ironhub=trace", Some("warn,ironhub=trace")),
            ("ironhub::frontends=debug", Some("error,ironhub::frontends=debug")),
            ("verbose", None),
            ("ironhub=loud", None),
            ("ironhub=", None),
            ("", None),
        ] {
            let completed = check(filter).map(|()| complete(filter, "error"));
            assert_eq!(completed.ok().as_deref(), expected, "{filter}");
        }
    }
}
