//! `ironhub storage container` and `ironhub storage blob`.

use std::path::{Path, PathBuf};

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use ironhub_client::blobs::{BlobContainer, StorageAccount, StorageEntry};
use ironhub_client::container_name::ContainerName;
use ironhub_client::{ClientError, Trust};

use crate::CommandError;
use crate::blob_file::{self, DASH};
use crate::confirmation::{Confirmation, hub as effects};
use crate::connection::{ConnectionArgs, HEADING, HubConnection};
use crate::hub_files::STORAGE_VARIABLE;
use crate::output::escape;
use crate::resource::{Listing, allow_missing, report_creation, report_deletion};

pub(super) const CONTAINER_EXAMPLES: &str = "\
Create the container for the checkpoints of an event processor, and list all containers:
  ironhub storage container create checkpoints
  ironhub storage container list

`create` succeeds if the container exists, and `delete` if it does not, so scripts can repeat them.";

pub(super) const BLOB_EXAMPLES: &str = "\
Upload a firmware image, and create a URL with which devices can download it for a week:
  ironhub storage container create firmware
  ironhub storage blob upload firmware image-2.1.bin
  ironhub storage sas --container firmware --blob image-2.1.bin --permissions r --ttl 7d

List the files that a device has uploaded, and download one:
  ironhub storage blob list ironhub-uploads --prefix dev1/
  ironhub storage blob download ironhub-uploads dev1/log.txt log.txt";

#[derive(Clone, Debug, Subcommand)]
pub enum ContainerCommand {
    /// Create a container
    #[command(after_help = CONTAINER_EXAMPLES)]
    Create(ContainerArgs),
    /// List containers
    List {
        /// Print a JSON array
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        account: AccountArgs,
    },
    /// Delete a container and all its blobs
    Delete {
        #[command(flatten)]
        args: ContainerArgs,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

#[derive(Clone, Debug, Subcommand)]
pub enum BlobCommand {
    /// Upload a file; it replaces a blob with the same name
    #[command(after_help = BLOB_EXAMPLES)]
    Upload {
        /// Container name
        #[arg(value_name = "CONTAINER", value_parser = ContainerName::new)]
        container: ContainerName,
        /// File to upload; - reads standard input
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Name of the blob [default: the name of the file]
        #[arg(long, value_name = "BLOB", required_if_eq("file", DASH), value_parser = NonEmptyStringValueParser::new())]
        name: Option<String>,
        #[command(flatten)]
        account: AccountArgs,
    },
    /// List the blobs of a container with their sizes in bytes
    List {
        /// Only blobs whose names start with this text
        #[arg(long, value_name = "PREFIX")]
        prefix: Option<String>,
        /// Print a JSON array
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        container: ContainerArgs,
    },
    /// Download a blob
    Download {
        #[command(flatten)]
        blob: BlobArgs,
        /// File to write; - writes to standard output
        #[arg(value_name = "FILE", default_value = DASH)]
        file: PathBuf,
        #[command(flatten)]
        account: AccountArgs,
    },
    /// Delete a blob
    Delete {
        #[command(flatten)]
        blob: BlobArgs,
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        account: AccountArgs,
    },
}

#[derive(Clone, Debug, Args)]
pub struct BlobArgs {
    /// Container name
    #[arg(value_name = "CONTAINER", value_parser = ContainerName::new)]
    pub container: ContainerName,
    /// Name of the blob
    #[arg(value_name = "BLOB", value_parser = NonEmptyStringValueParser::new())]
    pub name: String,
}

#[derive(Clone, Debug, Args)]
pub struct ContainerArgs {
    /// Container name: 3 to 63 lowercase letters, digits and hyphens
    #[arg(value_name = "CONTAINER", value_parser = ContainerName::new)]
    pub container: ContainerName,
    #[command(flatten)]
    pub account: AccountArgs,
}

#[derive(Clone, Debug, Args)]
pub struct AccountArgs {
    #[command(flatten)]
    pub connection: ConnectionArgs,
    /// Connection string of the hub's own storage [env: IRONHUB_STORAGE_CONNECTION_STRING] [default: the one in DIR/hub.env]
    #[arg(long, help_heading = HEADING, value_name = "STRING")]
    pub storage_connection_string: Option<String>,
}

const CONTAINERS: Listing<StorageEntry> = Listing {
    heading: &["NAME", "MODIFIED"],
    row: |container| vec![container.name.clone(), container.modified.clone()],
    empty_hint: Some("No containers. Create one: ironhub storage container create NAME"),
};

const BLOBS: Listing<StorageEntry> = Listing {
    heading: &["NAME", "BYTES", "MODIFIED"],
    row: |blob| {
        vec![escape(&blob.name), blob.bytes.unwrap_or_default().to_string(), blob.modified.clone()]
    },
    empty_hint: Some("No blobs."),
};

pub(super) async fn run_container(command: &ContainerCommand) -> Result<(), CommandError> {
    match command {
        ContainerCommand::Create(args) => {
            let existed = match args.open().await?.create().await {
                Err(ClientError::Refused { name, .. }) if name == "ContainerAlreadyExists" => true,
                outcome => outcome.map(|()| false)?,
            };
            report_creation(args.container.as_str(), existed);
        }
        ContainerCommand::List { json, account } => {
            list(account.open("").await?, "", &CONTAINERS, *json).await?;
        }
        ContainerCommand::Delete { args, confirmation } => {
            // The hub closes a connection that is idle while the person thinks.
            let name = args.container.as_str();
            confirmation
                .ask(async { effects::delete_container(&mut args.open().await?, name).await })
                .await?;
            let result = args.open().await?.delete().await;
            report_deletion(args.container.as_str(), allow_missing(result)?);
        }
    }
    Ok(())
}

pub(super) async fn run_blob(command: &BlobCommand) -> Result<(), CommandError> {
    match command {
        BlobCommand::Upload { container, file, name, account } => {
            upload(account, container, file, name.clone()).await
        }
        BlobCommand::List { container, prefix, json } => {
            list(container.open().await?, prefix.as_deref().unwrap_or_default(), &BLOBS, *json)
                .await
        }
        BlobCommand::Download { blob, file, account } => {
            blob_file::download(
                &mut account.open(blob.container.as_str()).await?,
                &[&blob.name],
                file,
            )
            .await
        }
        BlobCommand::Delete { blob, confirmation, account } => {
            let effect = async {
                effects::delete_blob(&mut account.open(blob.container.as_str()).await?, &blob.name)
                    .await
            };
            confirmation.ask(effect).await?;
            let result = account.open(blob.container.as_str()).await?.delete_blob(&blob.name).await;
            report_deletion(&blob.name, allow_missing(result)?);
            Ok(())
        }
    }
}

async fn upload(
    account: &AccountArgs,
    container: &ContainerName,
    file: &Path,
    name: Option<String>,
) -> Result<(), CommandError> {
    let name = name.or_else(|| Some(file.file_name()?.to_str()?.to_owned()));
    let name =
        name.ok_or_else(|| CommandError::Usage("set the name of the blob with --name".into()))?;
    let (mut source, length) = blob_file::open(file)?;
    blob_file::upload(
        &mut account.open(container.as_str()).await?,
        &name,
        &mut *source,
        length,
        file,
    )
    .await?;
    eprintln!("uploaded {container}/{name}");
    Ok(())
}

async fn list(
    mut container: BlobContainer,
    prefix: &str,
    listing: &Listing<StorageEntry>,
    json: bool,
) -> Result<(), CommandError> {
    let mut output = listing.pages(json);
    let mut marker = String::new();
    loop {
        let (entries, next) = container.list(prefix, &marker).await?;
        output.add(&entries)?;
        if next.is_empty() {
            return output.finish();
        }
        marker = next;
    }
}

impl ContainerArgs {
    async fn open(&self) -> Result<BlobContainer, CommandError> {
        self.account.open(self.container.as_str()).await
    }
}

impl AccountArgs {
    /// These commands need only the connection string of the storage, so it can also name a hub on its own.
    async fn open(&self, container: &str) -> Result<BlobContainer, CommandError> {
        let selection = self.connection.select()?;
        let flag = self.storage_connection_string.as_ref();
        let given = flag.or(selection.options.storage_connection_string.as_ref());
        let hub = match HubConnection::of(&selection) {
            Err(_) if given.is_some() => None,
            outcome => Some(outcome?),
        };
        let of_hub = hub.as_ref().and_then(|hub| hub.storage.as_ref());
        let text = given.or(of_hub).ok_or_else(|| {
            CommandError::Usage(format!(
                "connection string of the hub's storage not found: set --storage-connection-string, or select the hub \
                 with --data-dir or with {STORAGE_VARIABLE} (see hub.env of the hub)"
            ))
        })?;
        let account = StorageAccount::parse(text)?;
        let is_of_hub = Some(text) == of_hub || self.connection.options().names_hub();
        let mut address = None;
        if let Some(hub) = hub.as_ref().filter(|_| is_of_hub) {
            hub.rest().check_hub_id().await?;
            address = Some(&hub.https);
        }
        let trust = match &hub {
            Some(hub) => hub.trust.clone(),
            None => Trust { ca_file: selection.ca_file(None) },
        };
        let address = account.address(address);
        Ok(BlobContainer::new(account, container, &address, &trust))
    }
}
