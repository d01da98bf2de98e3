//! The JSON of jobs for services (service-protocols.md 2.7, 2.9). Unknown values are omitted.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::job::device::DeviceJob;
use crate::job::record::{DeviceChange, Job, JobAction, JobStatistics, TwinJob};
use crate::job::status::{JobStatus, JobType};
use crate::registry::import::MergeCounts;
use crate::time::UnixMs;
use crate::twin::{Object, SectionChange};

/// JobResponse of Azure IoT Hub.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JobView {
    pub job_id: String,
    #[serde(rename = "type")]
    pub kind: JobType,
    pub query_condition: String,
    #[serde(flatten)]
    pub action: ActionView,
    pub created_time: UnixMs,
    pub start_time: UnixMs,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end_time: Option<UnixMs>,
    pub max_execution_time_in_seconds: u64,
    pub status: JobStatus,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure_reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status_message: Option<String>,
    #[serde(rename = "deviceJobStatistics")]
    pub statistics: JobStatistics,
}

/// The action of a job, in the form of its request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum ActionView {
    UpdateTwin(Value),
    /// For a job that changes the registry.
    StatusReason(Option<String>),
    CloudToDeviceMethod {
        method_name: String,
        response_timeout_in_seconds: u64,
        connect_timeout_in_seconds: u64,
        /// Devices distinguish a null payload from a missing one, also after the job was stored.
        #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "keep_null")]
        payload: Option<Value>,
    },
}

fn keep_null<'de, D: serde::Deserializer<'de>>(member: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(member).map(Some)
}

/// An import or export: JobProperties of Azure IoT Hub, with `processedCount` and `failedCount`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TransferView {
    pub job_id: String,
    #[serde(rename = "type")]
    pub kind: JobType,
    pub status: JobStatus,
    /// In percent.
    pub progress: u8,
    pub processed_count: u64,
    pub failed_count: u64,
    /// Only a merge has them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub counts: Option<MergeCounts>,
    pub start_time_utc: UnixMs,
    pub end_time_utc: Option<UnixMs>,
    pub failure_reason: Option<String>,
    pub input_blob_container_uri: Option<String>,
    pub output_blob_container_uri: String,
    pub input_blob_name: Option<String>,
    pub output_blob_name: Option<String>,
    pub exclude_keys_in_export: bool,
    pub storage_authentication_type: String,
    pub include_configurations: bool,
    pub configurations_blob_name: Option<String>,
}

impl Job {
    /// The job as a [`JobView`].
    pub fn json(&self) -> Value {
        json!(JobView {
            job_id: self.id.to_string(),
            kind: self.action.job_type(),
            query_condition: self.query_condition.clone(),
            action: match &self.action {
                JobAction::UpdateTwin(job) => ActionView::UpdateTwin(twin_json(job)),
                JobAction::ChangeDevice(DeviceChange::Disable { reason }) => {
                    ActionView::StatusReason(reason.clone())
                }
                JobAction::ChangeDevice(_) => ActionView::StatusReason(None),
                JobAction::DeviceMethod(call) => ActionView::CloudToDeviceMethod {
                    method_name: call.name.clone(),
                    response_timeout_in_seconds: call.response_timeout.as_secs(),
                    connect_timeout_in_seconds: call.connect_timeout.as_secs(),
                    payload: (!call.payload.is_empty()).then(|| parse_payload(&call.payload)),
                },
            },
            created_time: self.created,
            start_time: self.start,
            end_time: self.end,
            max_execution_time_in_seconds: self.max_execution.as_secs(),
            status: self.status,
            failure_reason: self.failure_reason.clone(),
            status_message: self.status_message.clone(),
            statistics: self.statistics,
        })
    }
}

impl DeviceJob {
    /// The JSON of a row of `devices.jobs`.
    pub fn json(&self) -> Value {
        let mut view = Object::new();
        view.insert("deviceId".into(), self.identity.device.as_str().into());
        put(&mut view, "moduleId", self.identity.module.as_ref().map(|module| module.as_str()));
        view.insert("jobId".into(), self.job.as_str().into());
        view.insert("jobType".into(), self.job_type.in_row().into());
        view.insert("status".into(), self.status.as_str().into());
        put(&mut view, "startTimeUtc", self.start.map(UnixMs::iso8601));
        put(&mut view, "endTimeUtc", self.end.map(UnixMs::iso8601));
        view.insert("createdDateTimeUtc".into(), self.created.iso8601().into());
        view.insert("lastUpdatedDateTimeUtc".into(), self.updated.iso8601().into());
        if let Some(answer) = &self.outcome {
            let response =
                json!({"status": answer.status, "payload": parse_payload(&answer.payload)});
            view.insert("outcome".into(), json!({"deviceMethodResponse": response}));
        }
        if let Some(error) = &self.error {
            view.insert("error".into(), json!(error));
        }
        view.into()
    }
}

fn put<V: Into<Value>>(view: &mut Object, name: &str, value: Option<V>) {
    if let Some(value) = value {
        view.insert(name.into(), value.into());
    }
}

fn twin_json(job: &TwinJob) -> Value {
    let mut twin = Object::new();
    twin.insert("etag".into(), job.etag.as_str().into());
    put(&mut twin, "tags", job.update.tags.as_ref().map(section_json));
    if let Some(desired) = &job.update.desired {
        twin.insert("properties".into(), json!({"desired": section_json(desired)}));
    }
    twin.into()
}

fn section_json(change: &SectionChange) -> Value {
    match change {
        SectionChange::Patch(members) => Value::from(members.clone()),
        // In a patch, only a section that is null is a replacement.
        SectionChange::Replace(_) => Value::Null,
    }
}

/// Parses JSON. An empty payload becomes null.
fn parse_payload(payload: &[u8]) -> Value {
    serde_json::from_slice(payload).unwrap_or_default()
}
