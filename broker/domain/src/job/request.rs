//! Requests to create jobs (service-protocols.md 2.9).

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::value::RawValue;

use crate::HubError;
use crate::job::id::JobId;
use crate::job::record::{JobAction, TwinJob};
use crate::job::status::JobType;
use crate::json;
use crate::limits::{
    JOB_EXECUTION_SECONDS, JOB_EXECUTION_SECONDS_DEFAULT, JOB_JSON_BYTES_MAX, QUERY_CHARS_MAX,
};
use crate::method::MethodCall;
use crate::time::{NEVER_ISO8601, UnixMs};
use crate::twin::TwinUpdate;

/// The request body of `PUT /jobs/v2/{id}`.
#[derive(Clone, Debug, PartialEq)]
pub struct JobRequest {
    /// The id from the path.
    pub id: JobId,
    /// The operation.
    pub action: JobAction,
    /// The condition for the targets, as the service sent it. The caller must check its syntax.
    pub query_condition: String,
    /// The start time; `None` for now.
    pub start: Option<UnixMs>,
    /// The maximum execution time.
    pub max_execution: Duration,
}

/// The members of the body. Null means absent.
struct Members(BTreeMap<String, Box<RawValue>>);

impl Members {
    fn raw(&self, name: &str) -> Option<&str> {
        json::member(self.0.iter(), name).map(|value| value.get()).filter(|value| *value != "null")
    }

    fn text(&self, name: &str) -> Result<Option<String>, HubError> {
        let read = |raw| {
            serde_json::from_str(raw).map_err(|_| invalid(format!("{name} must be a string")))
        };
        self.raw(name).map(read).transpose()
    }
}

impl JobRequest {
    /// Parses and checks a body. `payload_bytes_max` is the maximum size of a method payload. A start time in the past
    /// means now. So does the year 1, which C# sends if no time is set. A `maxExecutionTimeInSeconds` of 0 means the
    /// default.
    pub fn parse(id: JobId, body: &[u8], payload_bytes_max: usize) -> Result<Self, HubError> {
        if body.len() > JOB_JSON_BYTES_MAX {
            return Err(HubError::MessageTooLarge { size: body.len(), max: JOB_JSON_BYTES_MAX });
        }
        // The path of such a job would be that of the list of jobs.
        if id.as_str().eq_ignore_ascii_case("query") {
            return Err(invalid("job id must not be \"query\"".into()));
        }
        Self::read(id, body, payload_bytes_max)
    }

    /// Like [`parse`](Self::parse), but without a size limit.
    pub(super) fn read(id: JobId, body: &[u8], payload_bytes_max: usize) -> Result<Self, HubError> {
        let members = json::read(body, |body| serde_json::from_slice(body))
            .map_err(|error| invalid(format!("the body must be a job in JSON: {error}")))?;
        let members = Members(members);
        if let Some(named) = members.text("jobId")?
            && named != id.as_str()
        {
            return Err(invalid(format!("jobId in the body must match the id {id} in the path")));
        }
        let query_condition = members.text("queryCondition")?.unwrap_or_default();
        if query_condition.chars().count() > QUERY_CHARS_MAX {
            return Err(invalid(format!(
                "queryCondition too long, the maximum is {QUERY_CHARS_MAX} characters"
            )));
        }
        Ok(Self {
            id,
            action: action(&members, payload_bytes_max)?,
            query_condition,
            start: start(&members)?,
            max_execution: max_execution(&members)?,
        })
    }
}

fn action(members: &Members, payload_bytes_max: usize) -> Result<JobAction, HubError> {
    let kind = members.text("type")?.ok_or_else(|| invalid("type is required".into()))?;
    let needed =
        |name: &str| members.raw(name).ok_or_else(|| invalid(format!("{name} is required")));
    match JobType::parse(&kind) {
        Some(JobType::UpdateTwin) => twin_job(needed("updateTwin")?).map(JobAction::UpdateTwin),
        Some(JobType::DeviceMethod) => {
            let call = needed("cloudToDeviceMethod")?.as_bytes();
            MethodCall::parse(call, payload_bytes_max).map(JobAction::DeviceMethod).map_err(
                |error| match error {
                    HubError::InvalidArgument(why) => {
                        invalid(format!("cloudToDeviceMethod: {why}"))
                    }
                    other => other,
                },
            )
        }
        Some(JobType::Export | JobType::Import) => {
            Err(invalid(format!("create jobs of type {kind:?} with POST /jobs/create")))
        }
        None => Err(invalid(format!(
            "type {kind:?} must be scheduleUpdateTwin or scheduleDeviceMethod"
        ))),
    }
}

fn twin_job(body: &str) -> Result<TwinJob, HubError> {
    let update = TwinUpdate::parse_patch(body.as_bytes()).map_err(|error| match error {
        HubError::InvalidArgument(why) => invalid(format!("updateTwin: {why}")),
        other => other,
    })?;
    if update == TwinUpdate::default() {
        return Err(invalid("updateTwin must change tags or properties.desired".into()));
    }
    let members = serde_json::from_str(body)
        .map_err(|error| invalid(format!("updateTwin must be an object: {error}")))?;
    let etag = Members(members).text("etag")?.filter(|etag| !etag.is_empty());
    Ok(TwinJob { update, etag: etag.unwrap_or_else(|| "*".to_owned()) })
}

fn start(members: &Members) -> Result<Option<UnixMs>, HubError> {
    let Some(text) = members.text("startTime")?.filter(|text| !text.is_empty()) else {
        return Ok(None);
    };
    let never = NEVER_ISO8601.trim_end_matches('Z');
    match UnixMs::parse_iso8601(&text) {
        Some(time) => Ok(Some(time)),
        None if text.starts_with(never) => Ok(None),
        None => Err(invalid("startTime must be a valid ISO 8601 time".into())),
    }
}

fn max_execution(members: &Members) -> Result<Duration, HubError> {
    let name = "maxExecutionTimeInSeconds";
    let seconds = match members.raw(name) {
        None | Some("0") => JOB_EXECUTION_SECONDS_DEFAULT,
        Some(raw) => serde_json::from_str(raw)
            .map_err(|_| invalid(format!("{name} must be an integer number of seconds")))?,
    };
    if !JOB_EXECUTION_SECONDS.contains(&seconds) {
        let min = JOB_EXECUTION_SECONDS.start();
        let max = JOB_EXECUTION_SECONDS.end();
        return Err(invalid(format!("{name} must be from {min} to {max}")));
    }
    Ok(Duration::from_secs(seconds))
}

fn invalid(why: String) -> HubError {
    HubError::InvalidArgument(why)
}
