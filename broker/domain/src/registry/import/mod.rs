//! Bulk registry operations: the items of `POST /devices` and the lines of import and export files. Both have the same
//! format, which the SDKs call ExportImportDevice (service-protocols.md 2.5, 2.10).
//!
//! [`ImportItem::parse`] parses a single item, so that an invalid one does not affect the others. [`RegistryOperation`]
//! is the operation that it requests. [`line`] creates the lines of an export.

pub mod already_applied;
pub mod fault;
pub mod item;
pub mod line;
pub mod merge;
pub mod mode;
pub mod operation;
#[cfg(test)]
mod tests;

pub use already_applied::ExistingIdentity;
pub use fault::ItemFault;
pub use item::ImportItem;
pub use line::{device_line, module_line};
pub use merge::{LineEffect, MergeCounts, MergeLine, MergeOptions, StoredIdentity};
pub use mode::ImportMode;
pub use operation::{RegistryOperation, TwinImport};
