//! Import and export of the registry (service-protocols.md 2.10). [`registry::import`](crate::registry::import) defines
//! the format of the lines.

pub mod record;
pub mod request;
#[cfg(test)]
mod tests;

pub use record::{TransferEvent, TransferJob, admit};
pub use request::{ContainerUri, TransferDirection, TransferRequest};

/// Default name of the blob with devices and modules.
pub const DEVICES_BLOB: &str = "devices.txt";
/// Default name of the blob with configurations.
pub const CONFIGURATIONS_BLOB: &str = "configurations.txt";
/// Name of the blob with the errors of an import: one line for each device or module that failed. It is not created if
/// there were no errors.
pub const ERRORS_BLOB: &str = "importErrors.log";
/// The same for configurations.
pub const CONFIGURATION_ERRORS_BLOB: &str = "importConfigErrors.log";
