//! The storage of the hub: containers of blobs, and uploads to an external storage account.
//!
//! A device asks the hub for the URL of an upload ([`Storage::upload_target`]), sends its file there with any storage
//! client, and reports the end of the upload (device-protocols.md 5). The hub then checks whether the file exists
//! ([`Storage::stat`]). For the hub's own blobs, [`http`] implements a subset of the protocol of Azure Blob Storage.
//!
//! Containers and blobs are part of the hub's replicated state ([`ReplicatedState`]). The content of larger blobs is in
//! [`files`] on several nodes. Read next: `sas.rs`, `containers/mod.rs`, `files/mod.rs`, `http/mod.rs`.

mod account_key;
mod bearer;
mod blocks;
mod checksum;
mod conditions;
mod containers;
pub mod disk_space;
mod error;
mod exchange;
pub mod files;
pub mod http;
mod name;
mod permission;
mod query;
mod quota;
mod reading;
pub mod reads;
#[cfg_attr(not(feature = "cloud-storage"), path = "remote_absent.rs")]
mod remote;
mod sas;
mod service;
mod settings;
mod signing_key;
mod sink;
pub mod state;
mod storage;
mod structured;
#[cfg(test)]
mod test_state;
mod transfer_slots;
mod xml;

pub use bearer::CredentialCheck;
pub use bearer::Validity;
pub use containers::ContainerName;
pub use error::BlobError;
#[cfg(feature = "cloud-storage")]
pub use exchange::bucket::Bucket;
pub use exchange::{BlobReader, BlobWriter, Lines, SasContainer};
pub use files::CHUNK_BYTES;
pub use name::{BlobName, NameError};
pub use remote::RemoteStorage;
pub use service::{BlobService, CONTAINER, ConnectionStrings};
pub use settings::{Secret, StorageSettings, UploadStorage};
pub use state::ReplicatedState;
pub use storage::{BlobFacts, Storage, UploadTarget};

/// Runs `work` on a thread for blocking work.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, BlobError> + Send + 'static,
) -> Result<T, BlobError> {
    tokio::task::spawn_blocking(work).await.map_err(std::io::Error::other)?
}
