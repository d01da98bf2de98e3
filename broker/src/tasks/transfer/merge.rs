//! The steps that a job of the type `merge` adds to an import: it checks all lines first, and compares each one with the registry.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};

use ironhub_api::requests::registry::{GetDevice, GetModule};
use ironhub_api::requests::tasks::IsImported;
use ironhub_domain::HubError;
use ironhub_domain::configuration::ConfigurationItem;
use ironhub_domain::edge::is_runtime_module;
use ironhub_domain::ids::IdentityId;
use ironhub_domain::job::transfer::{TransferEvent, TransferJob};
use ironhub_domain::registry::ItemFault;
use ironhub_domain::registry::import::{LineEffect, MergeLine, MergeOptions, StoredIdentity};
use ironhub_domain::time::UnixMs;
use parking_lot::Mutex;

use super::error_log::ErrorLog;
use super::group_reader::GroupReader;
use super::import::execute;
use super::{Stop, Work, is_temporary};
use crate::blob::SasContainer;

/// Reads all lines, and fails if one is invalid. The log then has their errors.
pub(super) async fn check(
    work: &Work,
    job: &TransferJob,
    (input, blob): (&SasContainer, &str),
    log: &mut ErrorLog,
) -> Result<(), Stop> {
    // Errors from before a restart are those of a finished check.
    if log.lines() == 0 {
        let limits = work.router.live_settings().load().twin_limits();
        let check_identity = |number, line: &str| {
            let checked = MergeLine::parse(line.as_bytes()).and_then(|line| {
                line.check_twin(&limits).map_err(|error| ItemFault::of(&line.item, error))
            });
            checked.err().map(|fault| fault.log_line(number))
        };
        check_blob(input, blob, log, check_identity).await?;
        if let Some(blob) = &job.request.configurations {
            let check_configuration = |number, line: &str| {
                ConfigurationItem::parse(line.as_bytes()).err().map(|fault| fault.log_line(number))
            };
            check_blob(input, blob, log, check_configuration).await?;
        }
    }
    let failed = log.lines();
    if failed == 0 {
        return Ok(());
    }
    let event = TransferEvent::Progress {
        done: 0,
        configurations_done: 0,
        failed,
        percent: 0,
        counts: None,
    };
    work.advance(job.id.as_str(), event).await?;
    let lines = if failed == 1 { "line is" } else { "lines are" };
    Err(Stop::Failed(format!("{failed} {lines} invalid; nothing was imported")))
}

async fn check_blob(
    input: &SasContainer,
    blob: &str,
    log: &mut ErrorLog,
    find_fault: impl Fn(u64, &str) -> Option<String>,
) -> Result<(), Stop> {
    let mut lines = GroupReader::open(input, blob).await?;
    while let Some(group) = lines.group().await? {
        let faults = group.iter().filter_map(|(number, line)| find_fault(*number, line));
        log.append(&Vec::from_iter(faults)).await?;
        tokio::task::yield_now().await;
    }
    Ok(())
}

/// Merges lines into the registry.
pub(super) struct Merger<'a> {
    work: &'a Work,
    options: MergeOptions,
    /// Hashes of the identities that this job has created. A later line for one of them is not skipped.
    created: Mutex<HashSet<u64>>,
    hasher: RandomState,
    /// The start of a job that was interrupted, and has therefore lost `created`.
    interrupted_start: Option<UnixMs>,
}

impl<'a> Merger<'a> {
    pub(super) fn new(work: &'a Work, job: &TransferJob, options: MergeOptions) -> Self {
        let (created, hasher) = Default::default();
        Self { work, options, created, hasher, interrupted_start: job.started }
    }

    /// Returns the effect of a line, or its error. `may_be_done`: the job may have executed it before an interruption.
    pub(super) async fn merge(
        &self,
        line: &MergeLine,
        may_be_done: bool,
    ) -> Result<Result<LineEffect, HubError>, Stop> {
        let identity = line.item.operation.identity();
        let mut stored = self.read(&identity).await?;
        if may_be_done && !self.options.dry_run {
            let exists = stored.as_ref().is_some_and(|stored| !self.may_be_own(stored));
            let operation = line.item.operation.clone();
            if (line.has_mode || !exists) && self.work.router.call(IsImported { operation }).await?
            {
                return Ok(Ok(self.note(&identity, line.effect(exists))));
            }
        }
        loop {
            let is_placeholder = self.is_placeholder(&identity, stored.as_ref()).await?;
            let is_own = is_placeholder || self.has_created(&identity);
            let operation = match line.plan(stored.as_ref(), self.options.replace || is_own) {
                Ok(Some(operation)) => operation,
                Ok(None) => return Ok(Ok(LineEffect::Skipped)),
                Err(error) => return Ok(Err(error)),
            };
            let error = if self.options.dry_run {
                None
            } else {
                execute(self.work, &operation, false).await?
            };
            let Some(error) = error else {
                let exists = stored.is_some() && !is_placeholder || self.has_created(&identity);
                return Ok(Ok(self.note(&identity, line.effect(exists))));
            };
            // If somebody has changed the identity in between, the line is compared with it again.
            let current = self.read(&identity).await?;
            if current == stored {
                return Ok(Err(error));
            }
            stored = current;
        }
    }

    fn note(&self, identity: &IdentityId, effect: LineEffect) -> LineEffect {
        if effect == LineEffect::Created {
            self.created.lock().insert(self.hasher.hash_one(identity));
        }
        effect
    }

    fn has_created(&self, identity: &IdentityId) -> bool {
        self.created.lock().contains(&self.hasher.hash_one(identity))
    }

    fn may_be_own(&self, stored: &StoredIdentity) -> bool {
        self.interrupted_start.is_some_and(|start| stored.created() >= start)
    }

    /// Whether this is `$edgeAgent` or `$edgeHub` of a gateway that this job has created. The hub creates them with the gateway.
    async fn is_placeholder(
        &self,
        identity: &IdentityId,
        stored: Option<&StoredIdentity>,
    ) -> Result<bool, Stop> {
        let Some(StoredIdentity::Module(module)) = stored else { return Ok(false) };
        if !is_runtime_module(module.id.as_str()) {
            return Ok(false);
        }
        let device = IdentityId::device(identity.device.clone());
        Ok(self.has_created(&device)
            || self.read(&device).await?.is_some_and(|device| self.may_be_own(&device)))
    }

    async fn read(&self, identity: &IdentityId) -> Result<Option<StoredIdentity>, Stop> {
        let router = &self.work.router;
        loop {
            let IdentityId { device, module } = identity.clone();
            let found = match module {
                None => {
                    let view = router.call(GetDevice { device }).await;
                    view.map(|view| StoredIdentity::Device(view.identity))
                }
                Some(module) => {
                    let view = router.call(GetModule { device, module }).await;
                    view.map(|view| StoredIdentity::Module(view.identity))
                }
            };
            match found {
                Ok(stored) => return Ok(Some(stored)),
                Err(HubError::DeviceNotFound(_) | HubError::ModuleNotFound(_)) => return Ok(None),
                Err(error) if is_temporary(&error) => self.work.wait().await?,
                Err(error) => return Err(error.into()),
            }
        }
    }
}
