//! Twins: the JSON documents of devices and modules (device-protocols.md 7.3, service-protocols.md 2.6).
//!
//! [`parse`] reads requests, [`update`] changes a twin, and [`view`] creates the JSON for clients. Times and limits are
//! parameters.

pub mod check;
mod deleted;
pub mod digital;
pub mod document;
pub mod merge;
pub mod metadata;
pub mod parse;
mod repeats;
pub mod size;
#[cfg(test)]
mod tests;
pub mod text;
mod unconfirmed;
pub mod update;
pub mod view;

pub use deleted::DeletedKeys;
pub use document::{Object, Section, Twin};
pub use metadata::{Metadata, Stamp};
pub use repeats::{PatchNumber, RecentPatches};
pub use unconfirmed::Unconfirmed;
pub use update::{DesiredNotice, SectionChange, TwinChange, TwinUpdate};
