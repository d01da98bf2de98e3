//! Commands of `ironhub` that use the public endpoints of a hub. The binary adds the command `serve`, and the work of `cluster
//! recover`.
//!
//! Results go to standard output, errors and messages to standard error. Hints are printed only on a terminal. Exit
//! codes: 0 is success, 1 means that the hub refused the request or could not be reached, and 2 that the arguments are
//! invalid.

#![allow(missing_docs, reason = "a comment that only repeats the name does not help")]

// Unlike those of `std`, these macros do not panic if the reader has closed the pipe.
#[macro_use(eprint, eprintln, println)]
extern crate anstream;

pub mod account;
mod blob_file;
pub mod c2d;
pub mod ca;
pub mod changes;
pub mod cluster;
mod condition_argument;
pub mod configuration;
mod confirmation;
pub mod connection;
pub mod console;
pub mod consumer_group;
pub mod debug;
pub mod device;
pub mod device_log;
pub mod duration;
pub mod endpoint;
pub mod enrollment;
pub mod env;
pub mod events;
pub mod gateway;
pub mod health;
pub mod hub;
mod hub_files;
pub mod identity;
pub mod job;
mod json_argument;
pub mod kafka_group;
pub mod key;
pub mod log_level;
pub mod loss;
pub mod manual;
pub mod message;
pub mod method;
pub mod module;
mod output;
pub mod policy;
pub mod profile;
mod progress_bar;
pub mod query;
pub mod resource;
pub mod rollout;
pub mod route;
pub mod sessions;
pub mod simulate;
pub mod status;
pub mod storage;
mod table;
#[cfg(test)]
mod test_arguments;
pub mod topic;
pub mod transfer;
pub mod twin;

use std::io::IsTerminal;
use std::process::ExitCode;

use clap::Subcommand;
use clap::builder::styling::{AnsiColor, Styles};
use ironhub_client::ClientError;

use connection::ConnectionError;

/// Exit code if the hub refuses a request or cannot be reached.
pub const EXIT_REFUSED: u8 = 1;
/// Exit code for invalid arguments.
pub const EXIT_USAGE: u8 = 2;

/// Colors of help texts.
pub const STYLES: Styles = Styles::styled()
    .header(AnsiColor::Green.on_default().bold())
    .usage(AnsiColor::Green.on_default().bold())
    .literal(AnsiColor::Cyan.on_default().bold())
    .placeholder(AnsiColor::Cyan.on_default());

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Open the web console in a browser
    Console(console::ConsoleArgs),
    /// Show whether everything works
    #[command(after_help = status::EXAMPLES)]
    Status(cluster::ReportArgs),
    /// Manage and simulate devices
    #[command(subcommand)]
    Device(Box<device::DeviceCommand>),
    /// Manage the modules of devices
    #[command(subcommand)]
    Module(Box<module::ModuleCommand>),
    /// Show the messages of devices as they arrive
    Events(events::EventsArgs),
    /// Find messages of devices, and show where they went
    #[command(subcommand)]
    Message(message::MessageCommand),
    /// List and close the connections of devices
    #[command(subcommand)]
    Connection(sessions::SessionCommand),
    /// Show and update the twins of devices and modules
    #[command(subcommand)]
    Twin(twin::TwinCommand),
    /// Query devices, modules and job results
    Query(query::QueryArgs),
    /// Call direct methods on devices
    #[command(subcommand)]
    Method(method::MethodCommand),
    /// Send cloud-to-device messages and show their feedback
    #[command(subcommand)]
    C2d(c2d::C2dCommand),
    /// Manage jobs: update, call, disable or delete many devices
    #[command(subcommand)]
    Job(job::JobCommand),
    /// Roll out desired properties in stages, such as firmware (automatic device configurations)
    #[command(subcommand)]
    Rollout(Box<rollout::RolloutCommand>),
    /// Manage rollouts as version 0.1 did
    #[command(subcommand, hide = true)]
    Configuration(Box<configuration::ConfigurationCommand>),
    /// Let devices register themselves, and issue their certificates
    #[command(subcommand)]
    Enrollment(Box<enrollment::EnrollmentCommand>),
    /// Manage certificate authorities for devices
    #[command(subcommand)]
    Ca(ca::CaCommand),
    /// Manage user names and passwords of MQTT clients that are not devices
    #[command(subcommand)]
    Account(Box<account::AccountCommand>),
    /// Allow and watch free MQTT topics, and manage their sessions and retained messages
    #[command(subcommand)]
    Topic(Box<topic::TopicCommand>),
    /// Show and change the settings of the hub
    #[command(subcommand)]
    Hub(hub::HubCommand),
    /// Manage shared access policies
    #[command(subcommand)]
    Policy(policy::PolicyCommand),
    /// Show and renew the keys of the hub
    #[command(subcommand)]
    Key(key::KeyCommand),
    /// Show and dismiss losses of data
    #[command(subcommand)]
    Loss(loss::LossCommand),
    /// Show who changed what
    Changes(changes::ChangesArgs),
    /// Manage consumer groups, and show their lag
    #[command(subcommand)]
    ConsumerGroup(consumer_group::ConsumerGroupCommand),
    /// Manage the consumer groups of Kafka clients
    #[command(subcommand)]
    KafkaGroup(kafka_group::KafkaGroupCommand),
    /// Manage message routes
    #[command(subcommand)]
    Route(route::RouteCommand),
    /// Manage endpoints for message routes
    #[command(subcommand)]
    Endpoint(Box<endpoint::EndpointCommand>),
    /// Export all devices and modules to a file or blob container
    Export(Box<transfer::ExportArgs>),
    /// Import devices and modules from a file or blob container
    Import(Box<transfer::ImportArgs>),
    /// Check whether a node is ready for clients
    #[command(after_help = health::EXAMPLES)]
    Health(health::HealthArgs),
    /// Show the nodes of the hub and compare their data
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Prepare nodes of the hub for a restart
    #[command(subcommand)]
    Node(cluster::NodeCommand),
    /// Double the partitions, or move their leaders
    #[command(subcommand)]
    Partition(cluster::PartitionCommand),
    /// Show and change the log level while the hub runs
    LogLevel(log_level::LogLevelArgs),
    /// Collect information for problem reports
    #[command(subcommand)]
    Debug(debug::DebugCommand),
    /// Manage containers, blobs and SAS URLs of the hub's own storage
    #[command(subcommand)]
    Storage(storage::StorageCommand),
    /// Check adapters that connect devices of other protocols
    #[command(subcommand)]
    Gateway(gateway::GatewayCommand),
    /// Print the hub's connection strings as variables for a shell
    #[command(after_help = env::EXAMPLES)]
    Env(connection::LocalArgs),
    /// Save several hubs under names, and switch between them
    #[command(subcommand)]
    Profile(profile::ProfileCommand),
}

/// Errors of client commands.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// Connection options are missing or invalid.
    #[error("{0}")]
    Connection(#[from] ConnectionError),
    /// An argument is invalid, and clap did not detect it.
    #[error("{0}")]
    Usage(String),
    /// The hub refused the request or cannot be reached.
    #[error("{0}")]
    Client(#[from] ClientError),
    /// The operation failed for a reason other than an error of the client.
    #[error("{0}")]
    Refused(String),
    /// Writing to standard output failed.
    #[error("failed to write the result: {0}")]
    Output(#[from] std::io::Error),
}

impl CommandError {
    /// Exit code of the process.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Connection(_) | Self::Usage(_) => EXIT_USAGE,
            Self::Client(ClientError::ConnectionString(_) | ClientError::Header { .. }) => {
                EXIT_USAGE
            }
            Self::Client(_) | Self::Refused(_) | Self::Output(_) => EXIT_REFUSED,
        }
    }
}

/// Runs a command and returns the exit code of the process. `recover` does the work of `cluster recover`.
pub fn run(command: Command, recover: cluster::recover::RecoverNode) -> ExitCode {
    match command {
        Command::Console(args) => finish(run_client(console::run(&args))),
        Command::Status(args) => finish(run_client(status::run(&args))),
        Command::Loss(command) => finish(run_client(loss::run(&command))),
        Command::Message(command) => finish(run_client(message::run(&command))),
        Command::Device(command) => finish(run_client(device::run(&command))),
        Command::Module(command) => finish(run_client(module::run(&command))),
        Command::Events(args) => finish(run_client(events::run(&args))),
        Command::Connection(command) => finish(run_client(sessions::run(&command))),
        Command::LogLevel(args) => finish(run_client(log_level::run(&args))),
        Command::Twin(command) => finish(run_client(twin::run(&command))),
        Command::Query(args) => finish(run_client(query::run(&args))),
        Command::Method(command) => finish(run_client(method::run(&command))),
        Command::C2d(command) => finish(run_client(c2d::run(&command))),
        Command::Configuration(command) => finish(run_client(configuration::run(&command))),
        Command::Rollout(command) => finish(run_client(rollout::run(&command))),
        Command::Changes(args) => finish(run_client(changes::run(&args))),
        Command::Job(command) => finish(run_client(job::run(&command))),
        Command::Enrollment(command) => finish(run_client(enrollment::run(&command))),
        Command::Ca(command) => finish(run_client(ca::run(&command))),
        Command::Account(command) => finish(run_client(account::run(&command))),
        Command::Topic(command) => finish(run_client(topic::run(&command))),
        Command::Hub(command) => finish(run_client(hub::run(&command))),
        Command::Policy(command) => finish(run_client(policy::run(&command))),
        Command::Key(command) => finish(run_client(key::run(&command))),
        Command::ConsumerGroup(command) => finish(run_client(consumer_group::run(&command))),
        Command::KafkaGroup(command) => finish(run_client(kafka_group::run(&command))),
        Command::Route(command) => finish(run_client(route::run(&command))),
        Command::Endpoint(command) => finish(run_client(endpoint::run(&command))),
        Command::Export(args) => finish(run_client(transfer::export(&args))),
        Command::Import(args) => finish(run_client(transfer::import(&args))),
        Command::Health(args) => finish(run_client(health::run(&args))),
        Command::Cluster(command) => finish(run_client(cluster::run_cluster(&command, recover))),
        Command::Node(command) => finish(run_client(cluster::run_node(&command))),
        Command::Partition(command) => finish(run_client(cluster::run_partition(&command))),
        Command::Debug(command) => finish(run_client(debug::run(&command))),
        Command::Gateway(command) => finish(run_client(gateway::run(&command))),
        Command::Storage(command) => finish(run_client(storage::run(&command))),
        Command::Env(args) => finish(env::run(&args)),
        Command::Profile(command) => finish(profile::run(&command)),
    }
}

/// Client commands use one connection at a time, so one thread is enough.
fn run_client(command: impl Future<Output = Result<(), CommandError>>) -> Result<(), CommandError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    // Without the box, the scheduler is compiled once for each command.
    runtime.block_on(futures_util::FutureExt::boxed_local(command))
}

/// Prints the error of a command to standard error, and returns the exit code.
fn finish(outcome: Result<(), CommandError>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        // If a reader closes the pipe early (`| head`), this is not an error.
        Err(CommandError::Output(error)) if error.kind() == std::io::ErrorKind::BrokenPipe => {
            ExitCode::SUCCESS
        }
        Err(error) => {
            complain(&error.to_string());
            ExitCode::from(error.exit_code())
        }
    }
}

/// Prints an error message to standard error.
pub fn complain(text: &str) {
    let colored = std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    eprintln!("{} {text}", output::paint(colored, "1;31", "error:"));
}

/// Prints a hint to standard error, but only on a terminal.
pub(crate) fn hint(text: &str) {
    if std::io::stderr().is_terminal() {
        eprintln!("{text}");
    }
}

/// Whether colors are used on standard output.
pub(crate) fn colored_stdout() -> bool {
    std::io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_definitions_are_valid() {
        Command::augment_subcommands(clap::Command::new("ironhub")).debug_assert();
    }
}
