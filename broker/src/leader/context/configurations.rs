//! The configurations of the hub, with parsed conditions (service-protocols.md 2.11).

use ironhub_domain::configuration::tracker::Tracker;
use ironhub_domain::configuration::{Assignments, Configuration, ConfigurationId, Contenders};
use ironhub_domain::ids::IdentityId;
use ironhub_domain::query::{Source, Target, TwinRow};

#[derive(Default)]
pub(crate) struct Configurations {
    all: Vec<Tracker>,
    /// Whether a condition uses the connection state or last activity.
    read_presence: bool,
}

impl Configurations {
    /// A configuration with an invalid condition targets nothing. Such conditions are refused when it is created.
    pub(crate) fn new<'a>(all: impl IntoIterator<Item = &'a Configuration>) -> Self {
        let all = Vec::from_iter(all.into_iter().filter_map(|configuration| {
            Tracker::new(configuration)
                .inspect_err(|error| tracing::error!(id = %configuration.id, %error, "configuration has an invalid condition"))
                .ok()
        }));
        Self { read_presence: all.iter().any(|tracker| tracker.target.reads_presence()), all }
    }

    /// Whether a connect, a disconnect or a message can change the targets of a configuration.
    pub(crate) fn read_presence(&self) -> bool {
        self.read_presence
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(crate) fn find(&self, id: &str) -> Option<&Tracker> {
        self.all.iter().find(|tracker| tracker.prepared.id().as_str() == id)
    }

    /// Whether the twins of modules can depend on the twin of their device.
    pub(crate) fn affect_modules(&self) -> bool {
        self.all.iter().any(|tracker| tracker.prepared.modules().next().is_some())
    }

    /// The configurations that target the identity. `own` is its row, and `device` the row of its device.
    pub(super) fn applicable(
        &self,
        id: &IdentityId,
        own: &TwinRow<'_>,
        device: &TwinRow<'_>,
        admitted: Option<&ConfigurationId>,
    ) -> Contenders<'_> {
        let targeting = self.all.iter().filter(|tracker| {
            let is_admitted = admitted == Some(tracker.prepared.id());
            match tracker.target {
                Target::All(Source::Modules) | Target::Where(Source::Modules, _) => {
                    id.module.is_some() && tracker.includes(own, is_admitted)
                }
                _ => tracker.includes(device, is_admitted),
            }
        });
        let targeting = Vec::from_iter(targeting.map(|tracker| &tracker.prepared));
        Contenders::new(&targeting, id, device.device.iot_edge)
    }

    /// See [`Assignments::forget_rolled_back`].
    pub(super) fn forget_rolled_back(&self, assigned: &Assignments) -> Assignments {
        let mut assigned = assigned.clone();
        assigned.forget_rolled_back(self.all.iter().map(|tracker| &tracker.prepared));
        assigned
    }
}
