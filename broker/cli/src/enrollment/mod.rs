//! `ironhub enrollment`: manages device provisioning (docs/features/provisioning.md).

mod batch;
mod certificate;
mod hub;
mod import;
mod options;
mod record;
mod registration;
mod status;

use clap::Subcommand;
use ironhub_client::RestClient;
use ironhub_client::provisioning::Collection;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::CommandError;
use crate::resource::{ListArgs, Listing};

const EXAMPLES: &str = "\
Let one device register itself. The command prints its key:
  ironhub enrollment create dev1

Let a series register, and print the key of each device:
  ironhub enrollment group create sensors --tags '{\"series\":\"a\"}'
  ironhub enrollment derive-keys sensors sn-001 sn-002

Show the host name and the ID scope that devices need, and why devices were refused:
  ironhub enrollment status
  ironhub enrollment log";

#[derive(Clone, Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum EnrollmentCommand {
    #[command(flatten)]
    Individual(record::RecordCommand),
    /// Manage enrollment groups, which accept many devices
    #[command(subcommand, after_help = record::GROUP_EXAMPLES)]
    Group(record::RecordCommand),
    /// Print the keys of devices in a group
    #[command(after_help = batch::KEYS_EXAMPLES)]
    DeriveKeys(batch::KeysArgs),
    /// Import the enrollments and groups that `az iot dps` prints
    #[command(after_help = import::EXAMPLES)]
    Import(import::ImportArgs),
    /// Show the host name and the ID scope for devices
    Status(ListArgs),
    /// Show the last registrations, and why devices were refused
    Log(status::LogArgs),
    /// Manage the registrations of devices
    #[command(subcommand)]
    Registration(registration::RegistrationCommand),
    /// Manage the certificates that the hub issues to devices
    #[command(subcommand, after_help = certificate::EXAMPLES)]
    Certificate(certificate::CertificateCommand),
    /// Manage the other hubs to which devices can be assigned
    #[command(subcommand, after_help = hub::EXAMPLES)]
    Hub(hub::HubCommand),
}

pub async fn run(command: &EnrollmentCommand) -> Result<(), CommandError> {
    match command {
        EnrollmentCommand::Individual(command) => {
            record::run(Collection::Enrollments, command).await
        }
        EnrollmentCommand::Group(command) => record::run(Collection::Groups, command).await,
        EnrollmentCommand::DeriveKeys(args) => batch::derive_keys(args).await,
        EnrollmentCommand::Import(args) => import::run(args).await,
        EnrollmentCommand::Status(args) => status::show(args).await,
        EnrollmentCommand::Log(args) => status::log(args).await,
        EnrollmentCommand::Registration(command) => registration::run(command).await,
        EnrollmentCommand::Certificate(command) => certificate::run(command).await,
        EnrollmentCommand::Hub(command) => hub::run(command).await,
    }
}

/// Prints all records of a collection, or the registrations of one group.
async fn print_all<T: Serialize + DeserializeOwned>(
    rest: &RestClient,
    collection: Collection,
    group: Option<&str>,
    listing: &Listing<T>,
    json: bool,
) -> Result<(), CommandError> {
    let mut output = listing.pages(json);
    let mut continuation = None;
    loop {
        let (records, next) =
            rest.provisioning_page(collection, group, continuation.as_deref()).await?;
        output.add(&records)?;
        continuation = next;
        if continuation.is_none() {
            return output.finish();
        }
    }
}
