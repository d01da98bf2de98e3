//! Drops warnings and errors that repeat a recent line. Many tasks retry several times a second, for example on a full disk,
//! and the log may be on that disk.

use std::collections::HashMap;
use std::fmt::Debug;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

/// Time after which the same line is logged again.
const REPEAT_AFTER: Duration = Duration::from_secs(10);
/// Maximum number of lines that are remembered. Further ones are always logged.
const LINES_MAX: usize = 1024;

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
