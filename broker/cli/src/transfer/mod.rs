//! `ironhub export` and `ironhub import`: export and import all devices and modules.
//!
//! Files are transferred through a temporary container in the hub's own storage.

mod export;
mod import;
mod split;
mod watch;

use clap::Args;
use ironhub_client::blobs::{BlobContainer, BlobTransferError, StorageAccount};
use uuid::Uuid;

use super::CommandError;
use super::connection::{ConnectionArgs, HubConnection};
use super::hub_files::STORAGE_VARIABLE;

pub use export::{ExportArgs, export};
pub use import::{ImportArgs, import};

/// Common options of both commands.
#[derive(Clone, Debug, Args)]
pub struct TransferArgs {
    /// SAS URL of a blob container, instead of a file
    #[arg(long, value_name = "URI", conflicts_with = "file")]
    pub container_uri: Option<String>,
    /// Name of the blob in that container
    #[arg(long, value_name = "NAME", default_value = "devices.txt", requires = "container_uri")]
    pub blob: String,
    /// Connection string of the hub's own storage, for a file [env: IRONHUB_STORAGE_CONNECTION_STRING] [default: the one in DIR/hub.env]
    #[arg(long, value_name = "STRING")]
    pub storage_connection_string: Option<String>,
    /// Print the job as JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

impl TransferArgs {
    /// Creates a temporary container in the hub's own storage.
    async fn temporary(&self, hub: &HubConnection) -> Result<BlobContainer, CommandError> {
        hub.rest().check_hub_id().await?;
        let given = self.storage_connection_string.as_deref();
        let text = given.or(hub.storage.as_deref()).ok_or_else(|| {
            CommandError::Usage(format!(
                "connection string of the hub's storage not found, which is needed to transfer a file: \
                 set --storage-connection-string or {STORAGE_VARIABLE} (see hub.env of the hub), or use \
                 --container-uri with your own container"
            ))
        })?;
        let account = StorageAccount::parse(text)?;
        let name = format!("transfer-{}", Uuid::from_bytes(rand::random()));
        let mut container = BlobContainer::new(account, &name, &hub.https, &hub.trust);
        container.create().await?;
        Ok(container)
    }
}

impl From<BlobTransferError> for CommandError {
    fn from(error: BlobTransferError) -> Self {
        match error {
            BlobTransferError::Client(error) => Self::Client(error),
            BlobTransferError::File(error) => Self::Output(error),
        }
    }
}
