//! IoT Edge: edge devices are gateways, and their module `$edgeHub` connects the devices and modules below them.
//!
//! Only the registry determines which devices are below an edge device. Parents and children are in different
//! partitions, so the caller reads their records: [`Ancestors`] tells which record is needed next, and [`ScopePage`]
//! takes records one by one.

mod ancestors;
mod runtime;
mod scope_page;
mod signer;
#[cfg(test)]
mod tests;

pub use ancestors::Ancestors;
pub use runtime::{MANAGED_BY, runtime_modules};
pub use scope_page::{ScopePage, ScopePosition, is_child};
pub use signer::edge_hub_signers;

use crate::ids::ModuleId;

/// The module that connects an edge device and everything below it to the hub.
pub const EDGE_HUB: &str = "$edgeHub";
/// The module that starts the other modules of an edge device.
pub const EDGE_AGENT: &str = "$edgeAgent";

/// Whether this is the module `$edgeHub`.
pub fn is_edge_hub(module: Option<&ModuleId>) -> bool {
    module.is_some_and(|module| module.as_str() == EDGE_HUB)
}

/// Whether a module belongs to the IoT Edge runtime. These two do not count towards the limit of modules.
pub fn is_runtime_module(module: &str) -> bool {
    matches!(module, EDGE_AGENT | EDGE_HUB)
}
