//! `ironhub backup create`: reads a backup from the hub, verifies it on the way, and stores it.

use std::io::Write;

use anyhow::{Context, bail};
use bytes::Bytes;
use ironhub_cli::CommandError;
use tokio::runtime::Runtime;
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::envelope::{self, Recipient};
use super::location::{self, Location};
use super::summary::{Summary, Verifier};
use super::{CreateArgs, print_result, usage};
use crate::client::backups::BackupReader;
use crate::client::{ClientError, RestClient, retry};
use crate::clock;
use crate::node::backup::format::{ENTRY_BYTES_MAX, PartReader};

/// A backup starts again when another node takes the lead.
const ATTEMPTS_MAX: u32 = 3;
/// The ending of an incomplete backup whose file name is taken.
const INCOMPLETE: &str = ".incomplete";

pub(super) fn run(args: &CreateArgs, runtime: &Runtime) -> anyhow::Result<()> {
    let rest = args.connection.rest().map_err(CommandError::from)?;
    let mut target = Location::parse(&args.target, &args.shared, runtime)?;
    if args.keep.is_some() && target.name.is_some() {
        return Err(usage("--keep needs a directory, bucket or container; end its name with /"));
    }
    // The error does not repeat the value, which may be a private key.
    let recipients = args.recipient.iter().map(|text| envelope::parse_recipient(text));
    let recipients: Vec<Recipient> = recipients.collect::<Option<_>>().ok_or_else(|| {
        usage("--recipient must be a public key of age; `age-keygen -y KEY_FILE` prints it")
    })?;
    let mut download = Download::new(&rest, runtime)?;
    let mut attempt = 1;
    let (summary, name) = loop {
        let mut backup = download.begin()?;
        let hub = format!("{}-{}", rest.account.host, backup.hub);
        let new_name = location::new_name(&hub, clock::now(), !args.recipient.is_empty());
        let name = target.name.clone().unwrap_or(new_name);
        let stored = download.store(&mut backup, &recipients, &target, &name);
        report(&backup, &stored, runtime);
        match stored {
            Err(error) if error.is::<WouldReplace>() => {
                eprintln!("warning: {error}; starting again, with the ending {INCOMPLETE}");
                target.name = Some(name + INCOMPLETE);
            }
            Err(error) if download.has_ended && attempt < ATTEMPTS_MAX && !target.is_stream() => {
                eprintln!("warning: {error:#}; starting again");
                attempt += 1;
            }
            stored => break (stored?, name),
        }
    };
    if target.is_stream() {
        eprintln!("{}", summary.render("created", args.shared.json));
    } else {
        print_result(&summary, "created", args.shared.json)?;
    }
    anyhow::ensure!(
        summary.is_complete(),
        "the backup is stored and can be restored, but lacks the data named above; no older backup was deleted"
    );
    if let Some(keep) = args.keep {
        target.delete_old(&name, keep.get())?;
    }
    Ok(())
}

/// The earlier backup may be the only one that has the missing data.
#[derive(Debug, thiserror::Error)]
#[error("the backup is incomplete, so it does not replace the earlier one")]
struct WouldReplace;

/// Tells the hub how a backup has ended.
fn report(backup: &BackupReader, stored: &anyhow::Result<Summary>, runtime: &Runtime) {
    match stored {
        Ok(summary) if summary.is_complete() => {
            if let Err(error) = runtime.block_on(retry(async || backup.report_stored().await)) {
                eprintln!("warning: the metrics of the hub do not count this backup: {error}");
            }
        }
        Ok(_) => {}
        // If this fails, the hub ends the backup after some minutes.
        Err(_) => drop(runtime.block_on(backup.cancel())),
    }
}

struct Download<'a> {
    rest: &'a RestClient,
    runtime: &'a Runtime,
    /// SIGINT and SIGTERM. They end the command with an error, so that its partial file is removed.
    signals: [Signal; 2],
    /// The hub has ended the latest attempt.
    has_ended: bool,
}

impl<'a> Download<'a> {
    fn new(rest: &'a RestClient, runtime: &'a Runtime) -> anyhow::Result<Self> {
        let _context = runtime.enter();
        let signals = [signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?];
        Ok(Self { rest, runtime, signals, has_ended: false })
    }

    fn begin(&mut self) -> anyhow::Result<BackupReader> {
        let rest = self.rest;
        self.has_ended = false;
        self.request(async || rest.begin_backup().await)?.map_err(explain)
    }

    /// The file appears only when it is complete.
    fn store(
        &mut self,
        backup: &mut BackupReader,
        recipients: &[Recipient],
        target: &Location,
        name: &str,
    ) -> anyhow::Result<Summary> {
        let path = target.folder.describe(name);
        let writing = format!("writing {path}");
        let file = target.folder.create(name, backup.disk).context(writing.clone())?;
        let mut file = envelope::wrap(file, recipients).context(writing.clone())?;
        let parts = PartReader::new(|number| {
            let part = self.read(backup, number)?;
            // A slow upload can block for long. A pipe can block for ever, so the hub does not wait for it.
            let waiting = (!target.is_stream())
                .then(|| self.runtime.spawn(backup.keep_alive(number, ENTRY_BYTES_MAX)));
            let written = file.write_all(part.as_deref().unwrap_or_default());
            if let Some(task) = waiting {
                task.abort();
            }
            written.context(writing.clone())?;
            Ok(part)
        });
        let mut verifier = Verifier::new(Box::new(parts), path, "backing up")?;
        while verifier.read()?.is_some() {}
        let summary = verifier.finish();
        if !summary.is_complete() && !name.ends_with(INCOMPLETE) && target.may_exist() {
            return Err(WouldReplace.into());
        }
        file.finish().context(writing)?;
        Ok(summary)
    }

    fn read(&mut self, backup: &mut BackupReader, number: u64) -> anyhow::Result<Option<Bytes>> {
        let part = self.request(async || backup.read(number, ENTRY_BYTES_MAX).await)?;
        self.has_ended = matches!(part, Err(ClientError::Refused { status: 400, .. }));
        Ok(part?)
    }

    /// Repeats a request after temporary errors. The outer error is a signal.
    fn request<T>(
        &mut self,
        send: impl AsyncFnMut() -> Result<T, ClientError>,
    ) -> anyhow::Result<Result<T, ClientError>> {
        let [interrupt, terminate] = &mut self.signals;
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                _ = interrupt.recv() => bail!("interrupted"),
                _ = terminate.recv() => bail!("terminated"),
                result = retry(send) => Ok(result),
            }
        })
    }
}

fn explain(error: ClientError) -> anyhow::Error {
    match &error {
        ClientError::Refused { status: 404, .. } => {
            anyhow::anyhow!("this hub cannot make backups; upgrade all its nodes first")
        }
        ClientError::Refused { status: 401, .. } => {
            anyhow::Error::new(error).context("a backup needs a policy with all permissions")
        }
        _ => error.into(),
    }
}
