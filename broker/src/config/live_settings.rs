//! The current settings of the hub in memory.

use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use ironhub_domain::hub_settings::HubSettings;
use tokio::sync::watch;

/// The current settings of the hub. All clones show the same settings, so a change is in force everywhere at once.
/// Reading takes a few nanoseconds.
#[derive(Clone, Default)]
pub struct LiveSettings {
    current: Arc<ArcSwap<HubSettings>>,
    changes: watch::Sender<()>,
}

impl LiveSettings {
    /// Starts with these settings.
    pub fn new(settings: HubSettings) -> Self {
        Self { current: Arc::new(ArcSwap::from_pointee(settings)), changes: watch::Sender::new(()) }
    }

    /// The current settings. Do not keep them for longer than one request.
    pub fn load(&self) -> Guard<Arc<HubSettings>> {
        self.current.load()
    }

    /// The current settings, for longer use.
    pub fn load_full(&self) -> Arc<HubSettings> {
        self.current.load_full()
    }

    /// Notifies the receiver when the settings change.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Puts settings into force, and notifies watchers if they differ.
    pub(crate) fn replace(&self, settings: HubSettings) {
        if settings != **self.current.load() {
            self.current.store(Arc::new(settings));
            self.changes.send_replace(());
        }
    }
}
