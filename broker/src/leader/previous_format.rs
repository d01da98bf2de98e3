//! Documents and continuation tokens as they were before they used the codec of [`ironhub_api`].
//!
//! The hub writes this format while it has old nodes, which know no other one (`node/previous_format.rs`). When the last
//! one is upgraded, it converts all documents. Do not add fields here: a new field has its default while there are old
//! nodes.
//!
//! Delete this file after the first release. A hub that has run this release has no data in this format.

use std::time::Duration;

use anyhow::Context;
use ironhub_api::views::{Cursor, RowKey};
use ironhub_domain::HubError;
use ironhub_domain::configuration::{
    self, Configuration, ConfigurationId, ConfigurationRequest, StoredConfiguration,
};
use ironhub_domain::document::Document;
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId};
use ironhub_domain::job::transfer::{TransferDirection, TransferJob, TransferRequest};
use ironhub_domain::job::{Job, JobId, JobRequest, JobStatistics, JobStatus};
use ironhub_domain::registry::{IfMatch, PutMode};
use ironhub_domain::time::UnixMs;
use serde_json::{Value, json};

use super::Leader;
use super::documents::{Body, read};
use super::query::Continuation;

/// Interval between checks whether documents must be converted.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// The first byte of a continuation token. No output of the codec starts with it.
pub(super) const TOKEN_VERSION: u8 = 1;

/// Converts the documents to the format that all nodes know, until dropped. This also works backwards, so that the nodes
/// can be rolled back one after the other.
pub(crate) async fn convert_documents(leader: Leader) {
    let mut is_all_json = None;
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        let to_json = leader.facts().condition.has_old_nodes();
        // A write that began before an old node returned can end after a pass, so the passes continue while there is one.
        if !to_json && is_all_json == Some(false) {
            continue;
        }
        // Configurations come first, because an old node cannot start its hub without them.
        let found = convert::<StoredConfiguration>(&leader, to_json).await
            | convert::<Job>(&leader, to_json).await
            | convert::<TransferJob>(&leader, to_json).await;
        if !found && to_json && is_all_json != Some(true) {
            tracing::info!("nodes of the previous version can read all jobs and configurations");
        }
        is_all_json = (!found).then_some(to_json);
    }
}

/// Returns whether there may be documents of the other format, so that another pass is necessary.
async fn convert<T: Body>(leader: &Leader, to_json: bool) -> bool {
    let Ok(documents) = leader.documents(T::KIND) else { return true };
    let mut found = false;
    for document in documents.into_iter().filter(|document| is_json(document) != to_json) {
        // The requests for an unreadable document report the error.
        let Ok(body) = read::<T>(&document) else { continue };
        found = true;
        let unchanged = PutMode::Update(IfMatch::Tags(vec![document.etag]));
        if let Err(error) = leader.put_body(&body, unchanged).await {
            tracing::debug!(%error, "failed to convert a document; it will be retried");
        }
    }
    found
}

/// No output of the codec starts with a brace.
pub(super) fn is_json(document: &Document) -> bool {
    document.body.starts_with(b"{")
}

/// A body as the JSON of the REST API, with additional members.
pub(super) trait JsonBody: Sized {
    fn to_json(&self) -> Value;
    fn from_json(id: &str, body: &[u8]) -> anyhow::Result<Self>;
}

impl JsonBody for Job {
    fn to_json(&self) -> Value {
        let mut json = self.json();
        json["begunTime"] = self.started.map(UnixMs::iso8601).into();
        json["targetsCounted"] = self.counted.into();
        json["untoldCorrelationId"] = self.unsent_event.clone().into();
        json
    }

    fn from_json(id: &str, body: &[u8]) -> anyhow::Result<Self> {
        let request = JobRequest::read(JobId::new(id)?, body, usize::MAX)?;
        let json: Value = serde_json::from_slice(body)?;
        let statistics = &json["deviceJobStatistics"];
        Ok(Self {
            started: time(&json["begunTime"]),
            end: time(&json["endTime"]),
            status: status(&json)?,
            counted: json["targetsCounted"] == true,
            unsent_event: text(&json["untoldCorrelationId"]),
            failure_reason: text(&json["failureReason"]),
            status_message: text(&json["statusMessage"]),
            statistics: JobStatistics {
                devices: number(&statistics["deviceCount"])?,
                failed: number(&statistics["failedCount"])?,
                succeeded: number(&statistics["succeededCount"])?,
                running: number(&statistics["runningCount"])?,
                pending: number(&statistics["pendingCount"])?,
            },
            ..Self::new(request, time(&json["createdTime"]).context("no createdTime")?)
        })
    }
}

impl JsonBody for TransferJob {
    fn to_json(&self) -> Value {
        let mut json = self.json();
        let (TransferDirection::Export { output, .. } | TransferDirection::Import { output, .. }) =
            &self.request.direction;
        json["outputBlobContainerUri"] = output.uri().into();
        if let TransferDirection::Import { input, .. } = &self.request.direction {
            json["inputBlobContainerUri"] = input.uri().into();
        }
        json["createdMs"] = self.created.0.into();
        json["begunMs"] = self.started.map(|time| time.0).into();
        json["endMs"] = self.end.map(|time| time.0).into();
        json["done"] = self.done.into();
        json["configurationsDone"] = self.configurations_done.into();
        json["begunAgain"] = self.restarted.into();
        json["failed"] = self.failed.into();
        json
    }

    fn from_json(id: &str, body: &[u8]) -> anyhow::Result<Self> {
        let request = TransferRequest::parse(body)?;
        let json: Value = serde_json::from_slice(body)?;
        Ok(Self {
            started: json["begunMs"].as_u64().map(UnixMs),
            end: json["endMs"].as_u64().map(UnixMs),
            status: status(&json)?,
            done: json["done"].as_u64().unwrap_or_default(),
            configurations_done: json["configurationsDone"].as_u64().unwrap_or_default(),
            restarted: json["begunAgain"] == true,
            failed: json["failed"].as_u64().unwrap_or_default(),
            progress: number(&json["progress"])?.try_into()?,
            failure_reason: text(&json["failureReason"]),
            ..Self::new(JobId::new(id)?, request, UnixMs(number(&json["createdMs"])?))
        })
    }
}

impl JsonBody for StoredConfiguration {
    fn to_json(&self) -> Value {
        let configuration = self.configuration.as_ref();
        json!({
            "configuration": configuration.map(request_json),
            "created_ms": configuration.map_or(0, |it| it.created.0),
            "updated_ms": configuration.map_or(0, |it| it.updated.0),
            "etag_counter": configuration.map_or(0, |it| it.etag_counter),
            "rolled_out": self.rolled_out,
        })
    }

    fn from_json(id: &str, body: &[u8]) -> anyhow::Result<Self> {
        let id = ConfigurationId::new(id)?;
        let json: Value = serde_json::from_slice(body)?;
        let configuration = match &json["configuration"] {
            Value::Null => None,
            request => {
                let request =
                    ConfigurationRequest::parse(id.clone(), request.to_string().as_bytes())?;
                Some(Configuration {
                    updated: UnixMs(number(&json["updated_ms"])?),
                    etag_counter: number(&json["etag_counter"])?,
                    ..configuration::put(
                        None,
                        0,
                        request,
                        None,
                        UnixMs(number(&json["created_ms"])?),
                    )?
                })
            }
        };
        Ok(Self { id, configuration, rolled_out: json["rolled_out"] == true })
    }
}

/// Refuses a configuration that could not be read back from this format, such as one that is too large with its defaults.
pub(super) fn check_configuration(configuration: &Configuration) -> Result<(), HubError> {
    let request = request_json(configuration).to_string();
    ConfigurationRequest::parse(configuration.id.clone(), request.as_bytes()).map(drop)
}

fn request_json(configuration: &Configuration) -> Value {
    json!({
        "schemaVersion": configuration.schema_version,
        "labels": configuration.labels,
        "content": { configuration.content.kind(): configuration.content.object() },
        "targetCondition": configuration.target_condition,
        "priority": configuration.priority,
        "metrics": { "queries": configuration.metrics },
    })
}

fn text(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned)
}

fn time(value: &Value) -> Option<UnixMs> {
    value.as_str().and_then(UnixMs::parse_iso8601)
}

fn number(value: &Value) -> anyhow::Result<u64> {
    value.as_u64().context("a number is missing")
}

fn status(job: &Value) -> anyhow::Result<JobStatus> {
    job["status"].as_str().and_then(JobStatus::parse).context("no status")
}

/// Layout: version (1 byte), hash of the query (8), partition (4), remaining rows of the TOP clause (8, or all ones), then
/// job, device and module of the last row, each after its length (2); big-endian.
pub(super) fn write_token(
    query_hash: u64,
    Continuation { at, rows_left }: &Continuation,
) -> Vec<u8> {
    let mut bytes = vec![TOKEN_VERSION];
    bytes.extend(query_hash.to_be_bytes());
    bytes.extend(at.partition.to_be_bytes());
    bytes.extend(rows_left.unwrap_or(u64::MAX).to_be_bytes());
    let ids = at.after.as_ref().map_or([""; 3], |RowKey { job, identity }| {
        let module = identity.module.as_ref().map_or("", ModuleId::as_str);
        [job.as_ref().map_or("", JobId::as_str), identity.device.as_str(), module]
    });
    for id in ids {
        bytes.extend((id.len() as u16).to_be_bytes());
        bytes.extend(id.as_bytes());
    }
    bytes
}

/// Reads a token after its version. Empty ids are invalid, and stand for absent ones.
pub(super) fn read_token(bytes: &[u8]) -> Option<(u64, Continuation)> {
    let (query_hash, rest) = bytes.split_first_chunk()?;
    let (partition, rest) = rest.split_first_chunk()?;
    let (rows_left, rest) = rest.split_first_chunk()?;
    let (job, rest) = split_id(rest)?;
    let (device, rest) = split_id(rest)?;
    let (module, _) = split_id(rest)?;
    let after = DeviceId::new(device).ok().map(|device| RowKey {
        job: JobId::new(job).ok(),
        identity: IdentityId { device, module: ModuleId::new(module).ok() },
    });
    let at = Cursor { partition: u32::from_be_bytes(*partition), after };
    let rows_left = Some(u64::from_be_bytes(*rows_left)).filter(|rows| *rows != u64::MAX);
    Some((u64::from_be_bytes(*query_hash), Continuation { at, rows_left }))
}

fn split_id(bytes: &[u8]) -> Option<(&str, &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (id, rest) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
    Some((std::str::from_utf8(id).ok()?, rest))
}
