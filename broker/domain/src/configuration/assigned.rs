//! The state of all configurations on a twin, which is stored with the twin.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::configuration::id::ConfigurationId;
use crate::configuration::path::DesiredPath;
use crate::twin::Object;

/// `configurations.[[id]].status`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AssignmentStatus {
    /// `Targeted`: configurations with a higher priority override all its settings.
    Targeted,
    /// `Applied`: at least one of its settings is on the twin, or it has no settings for this twin.
    Applied,
}

impl AssignmentStatus {
    /// The value in JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Targeted => "Targeted",
            Self::Applied => "Applied",
        }
    }
}

/// The state of a configuration on a twin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    pub status: AssignmentStatus,
    /// Paths of the desired properties that this configuration has set, sorted.
    pub owned: Vec<DesiredPath>,
    /// Whether these properties stay when the configuration ends, until another base deployment replaces them.
    pub stays: bool,
    /// For a configuration with a plan: the values that the twin had before, or null for none.
    pub replaced: BTreeMap<DesiredPath, Value>,
}

/// The state of all configurations on a twin.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assignments(pub BTreeMap<ConfigurationId, Assignment>);

impl Assignments {
    /// Whether no configuration targets the twin.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The status of the configuration with this id.
    pub fn status(&self, id: &str) -> Option<AssignmentStatus> {
        let found = self.0.iter().find(|(known, _)| known.as_str() == id);
        found.map(|(_, assignment)| assignment.status)
    }

    /// The member `configurations` of the twin, as services see it.
    pub fn json(&self) -> Value {
        let members = self.0.iter().map(|(id, assignment)| {
            (id.as_str().to_owned(), json!({"status": assignment.status.as_str()}))
        });
        members.collect::<Object>().into()
    }

    /// The state to store if the twin could not be changed to `wanted`, because it would have been too large. The
    /// settings stay on the twin, and new configurations are `Targeted`.
    pub fn keep_and_target(&self, wanted: &Self) -> Self {
        let new = wanted.0.keys().map(|id| {
            let status = AssignmentStatus::Targeted;
            (
                id.clone(),
                Assignment { status, owned: Vec::new(), stays: false, replaced: BTreeMap::new() },
            )
        });
        let mut kept: BTreeMap<_, _> = new.collect();
        kept.extend(self.0.clone());
        Self(kept)
    }
}
