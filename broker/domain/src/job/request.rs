//! Requests to create jobs (service-protocols.md 2.9).

use std::time::Duration;

use crate::error::{HubError, check_chars, check_size, invalid, refuse};
use crate::job::id::JobId;
use crate::job::record::{DeviceChange, JobAction, TwinJob};
use crate::job::status::JobType;
use crate::json::TextFields;
use crate::limits::{
    JOB_EXECUTION_SECONDS, JOB_EXECUTION_SECONDS_DEFAULT, JOB_JSON_BYTES_MAX, QUERY_CHARS_MAX,
    STATUS_REASON_CHARS_MAX,
};
use crate::method::MethodCall;
use crate::time::{NEVER_ISO8601, UnixMs};
use crate::twin::TwinUpdate;

/// The request body of `PUT /jobs/v2/{id}`.
#[derive(Clone, Debug, PartialEq)]
pub struct JobRequest {
    /// The id from the path.
    pub id: JobId,
    pub action: JobAction,
    /// The condition for the targets, as the service sent it. The caller must check its syntax.
    pub query_condition: String,
    /// The start time; `None` for now.
    pub start: Option<UnixMs>,
    pub max_execution: Duration,
}

impl JobRequest {
    /// Parses and checks a body. `payload_bytes_max` is the maximum size of a method payload. A start time in the past
    /// means now. So does the year 1, which C# sends if no time is set. A `maxExecutionTimeInSeconds` of 0 means the
    /// default.
    pub fn parse(id: JobId, body: &[u8], payload_bytes_max: usize) -> Result<Self, HubError> {
        check_size(body.len(), JOB_JSON_BYTES_MAX)?;
        // The path of such a job would be that of the list of jobs.
        if id.as_str().eq_ignore_ascii_case("query") {
            return refuse("job id must not be \"query\"");
        }
        Self::read(id, body, payload_bytes_max)
    }

    /// Like [`parse`](Self::parse), but without a size limit.
    pub fn read(id: JobId, body: &[u8], payload_bytes_max: usize) -> Result<Self, HubError> {
        let members = TextFields::parse(body)?;
        members.check_spelling(&["queryCondition", "startTime", "maxExecutionTimeInSeconds"])?;
        if let Some(body_id) = members.text("jobId")?
            && body_id != id.as_str()
        {
            return refuse(format!("jobId in the body must match the id {id} in the path"));
        }
        // Java's SDK omits the condition of a job for all devices. Other operations have these names for a condition.
        if !members.has("queryCondition")
            && let Some(name) =
                ["condition", "targetCondition", "query"].iter().find(|name| members.has(name))
        {
            return refuse(format!("unknown member {name:?}; use queryCondition"));
        }
        let query_condition = members.text("queryCondition")?.unwrap_or_default();
        check_chars("queryCondition", &query_condition, QUERY_CHARS_MAX)?;
        let action = read_action(&members, payload_bytes_max)?;
        if matches!(action, JobAction::ChangeDevice(_)) && query_condition.trim().is_empty() {
            return refuse("queryCondition is required; use * for all devices");
        }
        Ok(Self {
            id,
            action,
            query_condition,
            start: read_start(&members)?,
            max_execution: read_max_execution(&members)?,
        })
    }
}

fn read_action(members: &TextFields, payload_bytes_max: usize) -> Result<JobAction, HubError> {
    let kind = members.required_text("type")?;
    match JobType::parse(&kind) {
        Some(JobType::UpdateTwin) => {
            read_twin_job(members.required_json("updateTwin")?).map(JobAction::UpdateTwin)
        }
        Some(JobType::DeviceMethod) => {
            let call = members.required_json("cloudToDeviceMethod")?.as_bytes();
            MethodCall::parse(call, payload_bytes_max).map(JobAction::DeviceMethod).map_err(
                |error| match error {
                    HubError::InvalidArgument(why) => {
                        invalid(format!("cloudToDeviceMethod: {why}"))
                    }
                    other => other,
                },
            )
        }
        Some(JobType::DisableDevices) => {
            let reason = members.nonempty_text("statusReason")?;
            check_chars(
                "statusReason",
                reason.as_deref().unwrap_or_default(),
                STATUS_REASON_CHARS_MAX,
            )?;
            Ok(JobAction::ChangeDevice(DeviceChange::Disable { reason }))
        }
        Some(JobType::EnableDevices) => Ok(JobAction::ChangeDevice(DeviceChange::Enable)),
        Some(JobType::DeleteDevices) => Ok(JobAction::ChangeDevice(DeviceChange::Delete)),
        Some(JobType::Export | JobType::Import) => {
            refuse(format!("create jobs of type {kind:?} with POST /jobs/create"))
        }
        None => refuse(format!("type {kind:?} must be scheduleUpdateTwin or scheduleDeviceMethod")),
    }
}

fn read_twin_job(body: &str) -> Result<TwinJob, HubError> {
    let update = TwinUpdate::parse_patch(body.as_bytes()).map_err(|error| match error {
        HubError::InvalidArgument(why) => invalid(format!("updateTwin: {why}")),
        other => other,
    })?;
    if update == TwinUpdate::default() {
        return refuse("updateTwin must change tags or properties.desired");
    }
    let etag = TextFields::parse(body.as_bytes())?.nonempty_text("etag")?;
    Ok(TwinJob { update, etag: etag.unwrap_or_else(|| "*".to_owned()) })
}

fn read_start(members: &TextFields) -> Result<Option<UnixMs>, HubError> {
    let Some(text) = members.nonempty_text("startTime")? else {
        return Ok(None);
    };
    let never = NEVER_ISO8601.trim_end_matches('Z');
    match UnixMs::parse_iso8601(&text) {
        Some(time) => Ok(Some(time)),
        None if text.starts_with(never) => Ok(None),
        None => refuse("startTime must be a valid ISO 8601 time"),
    }
}

fn read_max_execution(members: &TextFields) -> Result<Duration, HubError> {
    let name = "maxExecutionTimeInSeconds";
    let seconds = members.seconds(name)?.filter(|seconds| *seconds != 0);
    let seconds = seconds.unwrap_or(JOB_EXECUTION_SECONDS_DEFAULT);
    if !JOB_EXECUTION_SECONDS.contains(&seconds) {
        let min = JOB_EXECUTION_SECONDS.start();
        let max = JOB_EXECUTION_SECONDS.end();
        return refuse(format!("{name} must be from {min} to {max}"));
    }
    Ok(Duration::from_secs(seconds))
}
