//! Selects the deployments of an IoT Edge gateway (learn.microsoft.com, "Understand IoT Edge automatic deployments for single devices
//! or at scale").
//!
//! A gateway has one *base* deployment, which sets all desired properties of `$edgeAgent`: the one with the highest priority. Every
//! other `modulesContent` is a *layer*, and applies only on top of a base with a lower priority.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::resolve::{Contenders, Role};
use super::{PreparedConfiguration, Settings};
use crate::edge::{EDGE_AGENT, is_runtime_module};
use crate::ids::IdentityId;
use crate::limits::MODULES_MAX;

impl<'a> Contenders<'a> {
    /// `targeting` are the configurations whose condition the identity or its device meets.
    pub fn new(
        targeting: &[&'a PreparedConfiguration],
        identity: &IdentityId,
        is_gateway: bool,
    ) -> Self {
        let deployments = targeting.iter().copied().filter(|one| !one.modules.is_empty());
        let active = is_gateway.then(|| select_active(deployments.collect()));
        let list = targeting.iter().filter_map(|one| {
            let role = match &active {
                _ if one.modules.is_empty() => Role::Configuration,
                Some(active) if !active.iter().any(|other| other.id == one.id) => Role::Inactive,
                _ => Role::Deployment,
            };
            one.for_identity(identity, role)
        });
        Self { list: list.collect(), has_base: active.is_some_and(|active| !active.is_empty()) }
    }
}

/// The base deployment and the layers that have an effect.
fn select_active(mut deployments: Vec<&PreparedConfiguration>) -> Vec<&PreparedConfiguration> {
    let bases = deployments.iter().filter(|one| one.agent().is_some_and(|agent| agent.is_base));
    let Some(base) = bases.copied().min_by_key(|one| one.rank()) else { return Vec::new() };
    deployments.retain(|one| one.priority > base.priority);
    // With too many modules, the agent starts none. The older layers come first, so that a new one stops nothing that runs.
    deployments.sort_by_key(|one| (one.created, &one.id));
    let mut modules = BTreeSet::from_iter(base.list_started());
    deployments.retain(|layer| {
        let sum = &modules | &layer.list_started().collect();
        let fits = sum.len() <= MODULES_MAX;
        if fits {
            modules = sum;
        }
        fits
    });
    let layers = deployments.iter().copied().filter(|layer| !layer.is_replaced(&deployments));
    layers.chain([base]).collect()
}

impl PreparedConfiguration {
    /// Sorts the winner first.
    pub(super) fn rank(&self) -> impl Ord + '_ {
        (Reverse((self.priority, self.created)), &self.id)
    }

    fn agent(&self) -> Option<&Settings> {
        self.modules.iter().find(|(id, _)| id.as_str() == EDGE_AGENT).map(|(_, settings)| settings)
    }

    /// The names of the modules that it makes the agent start, with repetitions.
    fn list_started(&self) -> impl Iterator<Item = &str> {
        let paths = self.agent().into_iter().flat_map(|agent| agent.values.keys());
        let names = paths.filter(|path| path.names().next() == Some("modules"));
        names.filter_map(|path| path.names().nth(1)).filter(|name| !is_runtime_module(name))
    }

    /// Whether higher layers replace all its settings.
    fn is_replaced(&self, layers: &[&Self]) -> bool {
        let higher = Vec::from_iter(layers.iter().filter(|other| other.rank() < self.rank()));
        self.modules.iter().all(|(module, own)| {
            let mut above = higher.iter().filter_map(|other| other.modules.get(module));
            if own.values.is_empty() {
                above.any(|other| other.is_base)
            } else {
                own.values.keys().all(|path| above.clone().any(|it| it.replaces(path)))
            }
        })
    }
}
