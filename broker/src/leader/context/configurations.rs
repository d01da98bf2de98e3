//! The configurations of the hub, with parsed conditions (service-protocols.md 2.11).

use ironhub_domain::configuration::{
    ApplicableConfiguration, Configuration, PreparedConfiguration, TargetCondition, TargetSource,
};
use ironhub_domain::ids::IdentityId;
use ironhub_domain::query::{Condition, Dialect, QueryError, Row, Source, Target};

#[derive(Default)]
pub(crate) struct Configurations {
    all: Vec<ParsedConfiguration>,
    /// Whether a condition uses the connection state or last activity.
    read_presence: bool,
}

struct ParsedConfiguration {
    prepared: PreparedConfiguration,
    target: Target,
}

impl ParsedConfiguration {
    /// A configuration with an invalid condition targets nothing. Such conditions are refused when it is created.
    fn new(configuration: &Configuration) -> Self {
        let target = target(configuration).unwrap_or_else(|error| {
            tracing::error!(id = %configuration.id, %error, "configuration has an invalid condition");
            Target::Nothing
        });
        Self { prepared: configuration.prepare(), target }
    }

    fn targets(&self, id: &IdentityId, own: &dyn Row, device: &dyn Row) -> bool {
        match &self.target {
            Target::Nothing => false,
            Target::All(source) | Target::Where(source, _) => match source {
                Source::Devices => self.target.is_met(device),
                Source::Modules => id.module.is_some() && self.target.is_met(own),
                Source::Jobs => false,
            },
        }
    }
}

impl Configurations {
    pub(crate) fn new<'a>(all: impl IntoIterator<Item = &'a Configuration>) -> Self {
        let all: Vec<_> = all.into_iter().map(ParsedConfiguration::new).collect();
        Self { read_presence: all.iter().any(|parsed| parsed.target.reads_presence()), all }
    }

    /// Whether a connect, a disconnect or a message can change the targets of a configuration.
    pub(crate) fn read_presence(&self) -> bool {
        self.read_presence
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Whether the twins of modules can depend on the twin of their device.
    pub(crate) fn affect_modules(&self) -> bool {
        self.all.iter().any(|parsed| parsed.prepared.modules().next().is_some())
    }

    /// The configurations that target the identity. `own` is its row, and `device` the row of its device.
    pub(super) fn applicable(
        &self,
        id: &IdentityId,
        own: &dyn Row,
        device: &dyn Row,
    ) -> Vec<ApplicableConfiguration<'_>> {
        let targeting = self.all.iter().filter(|parsed| parsed.targets(id, own, device));
        targeting.filter_map(|parsed| parsed.prepared.for_identity(id)).collect()
    }
}

/// The twins that a configuration targets, in the form of the query module. Returns an error if the condition is
/// invalid.
pub(crate) fn target(configuration: &Configuration) -> Result<Target, QueryError> {
    let target = configuration.target();
    let source = match target.source {
        TargetSource::Devices => Source::Devices,
        TargetSource::Modules => Source::Modules,
    };
    Ok(match &target.condition {
        TargetCondition::Nothing => Target::Nothing,
        TargetCondition::All => Target::All(source),
        TargetCondition::Where(text) => {
            Target::Where(source, Condition::parse(text, Dialect::Rows(source))?)
        }
    })
}
