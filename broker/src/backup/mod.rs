//! The commands `ironhub backup`. They are not in the crate of the other commands, because a restore writes the storage
//! of a node. [`crate::node::backup`] makes and applies the content of a backup.
//!
//! The code here blocks, because compression and encryption do. It uses a runtime only for single requests.

#[cfg(feature = "cloud-storage")]
mod bucket;
mod create;
mod envelope;
mod location;
mod summary;

use std::io::Write;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use ironhub_cli::connection::ConnectionArgs;
use ironhub_cli::{CommandError, EXIT_REFUSED, complain};
use tokio::runtime::Runtime;

use crate::clock;
use crate::node::backup::restore::Restore;
use location::Location;
use summary::{Summary, Verifier};

const CREATE_EXAMPLES: &str = "\
Back up the hub of ./data to a file:
  ironhub backup create hub.backup

Add an encrypted backup to a directory, and keep the newest seven:
  age-keygen -o backup.key
  ironhub backup create /var/backups/ironhub/ --recipient \"$(age-keygen -y backup.key)\" --keep 7

Upload it to S3 (with the variables AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and
perhaps AWS_ENDPOINT), or to a container of Azure Blob Storage:
  ironhub backup create s3://backups/ironhub/
  ironhub backup create 'https://account.blob.core.windows.net/backups?sv=...&sig=...'

`ironhub status` shows the time of the last backup, and `ironhub changes --kind backup` all of them.
A backup contains all keys of the hub and its devices. Encrypt it, or guard it like the hub.";

const VERIFY_EXAMPLES: &str = "\
Check the newest backup in a directory:
  ironhub backup verify /var/backups/ironhub/ --identity backup.key";

const RESTORE_EXAMPLES: &str = "\
Create a hub from a backup, and start it:
  ironhub backup restore hub.backup --data-dir data
  ironhub serve --data-dir data

For three nodes, restore only on node 1. The others start with empty directories, and get their data from it:
  ironhub backup restore hub.backup
  ironhub serve --node-id 1 --advertise 10.0.0.1
  ironhub serve --node-id 2 --advertise 10.0.0.2 --join 10.0.0.1:7400 --join-token-file TOKEN
  ironhub serve --node-id 3 --advertise 10.0.0.3 --join 10.0.0.1:7400 --join-token-file TOKEN
TOKEN is a copy of data/join-token, which node 1 writes when it starts.

Stop the old hub first. Devices and services then connect to the new one without a change.";

#[derive(Debug, Args)]
pub struct BackupArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Back up a running hub with all its devices, keys, events and files
    #[command(after_help = CREATE_EXAMPLES)]
    Create(CreateArgs),
    /// Check a backup, and show what it contains
    #[command(after_help = VERIFY_EXAMPLES)]
    Verify(SourceArgs),
    /// Create the data directory of a hub from a backup
    #[command(after_help = RESTORE_EXAMPLES)]
    Restore(RestoreArgs),
}

#[derive(Debug, Args)]
struct CreateArgs {
    /// File, directory, s3:// URL, SAS URL of Azure Blob Storage, or - for standard output. A directory, bucket or container
    /// gets a new file whose name contains the time
    #[arg(value_name = "FILE|DIR|URL", env = "IRONHUB_BACKUP_TARGET", hide_env_values = true)]
    target: String,
    /// Encrypt for this public key of age (age1...); can be repeated
    #[arg(long, env = "IRONHUB_BACKUP_RECIPIENT", value_name = "KEY", value_delimiter = ',')]
    recipient: Vec<String>,
    /// Delete older backups of this hub in the directory, so that this number remains [default: delete none]
    #[arg(long, env = "IRONHUB_BACKUP_KEEP", value_name = "NUMBER")]
    keep: Option<NonZeroUsize>,
    #[command(flatten)]
    shared: SharedArgs,
    #[command(flatten)]
    connection: ConnectionArgs,
}

#[derive(Debug, Args)]
struct SourceArgs {
    /// File, directory, s3:// URL, SAS URL of Azure Blob Storage, or - for standard input. From a directory, bucket or
    /// container, the newest backup is read
    #[arg(value_name = "FILE|DIR|URL", env = "IRONHUB_BACKUP_TARGET", hide_env_values = true)]
    source: String,
    /// File with the private key of age that decrypts the backup; a backup without encryption is then refused
    #[arg(long, env = "IRONHUB_BACKUP_IDENTITY", value_name = "FILE")]
    identity: Option<PathBuf>,
    #[command(flatten)]
    shared: SharedArgs,
}

#[derive(Debug, Args)]
struct RestoreArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// Data directory of the new hub
    #[arg(long, env = "IRONHUB_DATA_DIR", value_name = "DIR", default_value = "data")]
    data_dir: PathBuf,
    /// Replace the stopped hub in the data directory after the backup is verified, and keep its data in a subdirectory
    #[arg(long)]
    replace: bool,
    /// Restore everything except the stored events, for a hub that does not fit on one disk
    #[arg(long)]
    without_events: bool,
}

#[derive(Debug, Args)]
struct SharedArgs {
    /// PEM file with additional CA certificates for a URL
    #[arg(long, env = "IRONHUB_OUTBOUND_CA_FILE", value_name = "FILE")]
    outbound_ca_file: Option<PathBuf>,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

/// Runs a command, and returns the exit code of the process.
pub fn run(args: &BackupArgs) -> ExitCode {
    let Err(error) = try_run(&args.command) else { return ExitCode::SUCCESS };
    complain(&escape(&format!("{error:#}")));
    ExitCode::from(error.downcast_ref().map_or(EXIT_REFUSED, CommandError::exit_code))
}

/// The names and the content of backups come from others, who must not control the terminal.
fn escape(text: &str) -> String {
    let escape_one = |character: char| {
        if character.is_control() {
            character.escape_default().to_string()
        } else {
            character.to_string()
        }
    };
    text.chars().map(escape_one).collect()
}

/// The error for an invalid argument.
fn usage(text: impl Into<String>) -> anyhow::Error {
    CommandError::Usage(text.into()).into()
}

fn try_run(command: &Command) -> anyhow::Result<()> {
    // Its thread continues an upload while this one compresses.
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    match command {
        Command::Create(args) => create::run(args, &runtime),
        Command::Verify(args) => {
            let mut backup = open(args, &runtime, "verifying")?;
            while backup.read()?.is_some() {}
            let summary = backup.finish();
            print_result(&summary, "verified", args.shared.json)?;
            anyhow::ensure!(
                summary.is_complete(),
                "the backup can be restored, but lacks the data named above"
            );
            Ok(())
        }
        Command::Restore(args) => restore(args, &runtime),
    }
}

fn open(
    args: &SourceArgs,
    runtime: &Runtime,
    activity: &'static str,
) -> anyhow::Result<Verifier<'static>> {
    let location = Location::parse(&args.source, &args.shared, runtime)?;
    let folder = location.folder.describe("");
    let names = location.find_sources()?;
    match &names[..] {
        [name] => open_file(&location, name, args, activity),
        [] => bail!(
            "{folder}: no file with a name like ironhub-HOST-ID-TIME.backup found; name the file"
        ),
        several => {
            // One of them may be that of an empty hub that has taken the place of the lost one.
            for name in several {
                let content = match open_file(&location, name, args, activity) {
                    Ok(backup) => summary::describe_hub(backup.header()),
                    Err(error) => format!("cannot be read: {}", error.root_cause()),
                };
                eprintln!("{}", escape(&format!("{name}: {content}")));
            }
            bail!("{folder}: there are backups of several hubs; name one of the files above")
        }
    }
}

fn open_file(
    location: &Location,
    name: &str,
    args: &SourceArgs,
    activity: &'static str,
) -> anyhow::Result<Verifier<'static>> {
    let path = location.folder.describe(name);
    let file = location.folder.open(name).with_context(|| format!("reading {path}"))?;
    let content = envelope::unwrap(file, args.identity.as_deref()).context(path.clone())?;
    Verifier::new(content, path.clone(), activity).context(path)
}

fn restore(args: &RestoreArgs, runtime: &Runtime) -> anyhow::Result<()> {
    let dir = args.data_dir.display();
    let mut backup = open(&args.source, runtime, "restoring")?;
    let mut restore = Restore::begin(&args.data_dir, backup.header(), args.replace)?;
    if args.without_events {
        restore.omit_events();
    }
    while let Some(entry) = backup.read().with_context(|| format!("{dir} was not changed"))? {
        restore.apply(entry).with_context(|| format!("writing to {dir}"))?;
    }
    let replaced = runtime.block_on(restore.finish(clock::now()))?;
    print_result(&backup.finish(), "restored", args.source.shared.json)?;
    if args.without_events {
        eprintln!(
            "The events of the backup were not restored. Consumers continue with the next new one."
        );
    }
    if let Some(old) = replaced {
        eprintln!("The earlier data is in {}. Delete it when the hub works.", old.display());
    }
    eprintln!("Stop the old hub, and start this one as node 1: ironhub serve --data-dir {dir}");
    Ok(())
}

fn print_result(summary: &Summary, verb: &str, json: bool) -> anyhow::Result<()> {
    Ok(writeln!(std::io::stdout(), "{}", summary.render(verb, json))?)
}
