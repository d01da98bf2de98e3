//! `/jobs/v2`: twin updates and direct methods on many devices (service-protocols.md 2.9).

use hyper::HeaderMap;
use hyper::header::HeaderValue;
use ironhub_api::requests::jobs::{CancelJob, CreateJob, GetJob, ListJobs};
use ironhub_domain::HubError;
use ironhub_domain::auth::Permissions;
use ironhub_domain::console::Role;
use ironhub_domain::job::{DeviceChange, Job, JobAction, JobId, JobRequest, JobStatus, JobType};
use ironhub_domain::limits::JOB_JSON_BYTES_MAX;
use ironhub_domain::version::ClusterVersion;
use ironhub_wire::query_string;

use super::queries::{CONTINUATION, ITEM_TYPE, page_rows};
use super::request::{json_reply, parameter, read_json};
use crate::frontends::http::audit;
use crate::frontends::http::console::roles;
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Access, Call, Json, List, OBJECT, Operation, Path, Policy, Resource, SERVICE, Subject, WRITE,
};

const ACCESS: Access = Policy(SERVICE, Resource::Job);

/// For jobs that change the registry. Their condition is a query, and they can reach any device.
const REGISTRY_ACCESS: Access =
    Policy(Permissions::from_bits(SERVICE.bits() | WRITE.bits()), Path("devices"));

/// The operations on jobs. The first matching path counts, so `query` comes before ids.
pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new(
        "GET",
        &["jobs/v2/query"],
        "query_jobs",
        Policy(SERVICE, Path("jobs/v2")),
        |call| Box::pin(query(call)),
    )
    .role(Role::Operator)
    .doc("List jobs", &[(200, List("Object"))])
    .query(&[("jobType", "Text"), ("jobStatus", "Text"), ("all", "Text")]),
    Operation::new("PUT", &["jobs/v2/{}"], "put_job", ACCESS, |call| Box::pin(put(call, true)))
        .role(Role::Operator)
        .doc("Create a job: update twins or call a method on many devices", OBJECT)
        .body(Json("Job"))
        .errors(&[409])
        .changes(Subject::Hub, "Created the job {}"),
    Operation::new("PUT", &["jobs/registry/{}"], "put_registry_job", REGISTRY_ACCESS, |call| {
        Box::pin(put(call, false))
    })
    .role(Role::Operator)
    .doc("Create a job of the type disableDevices, enableDevices or deleteDevices", OBJECT)
    .body(Json("RegistryJob"))
    .errors(&[409])
    .changes(Subject::Hub, "Created the job {}"),
    Operation::new("GET", &["jobs/v2/{}"], "get_job", ACCESS, |call| Box::pin(get(call)))
        .role(Role::Operator)
        .doc("Get a job", OBJECT),
    Operation::new("POST", &["jobs/v2/{}/cancel"], "cancel_job", ACCESS, |call| {
        Box::pin(cancel(call))
    })
    .role(Role::Operator)
    .doc("Cancel a job", OBJECT)
    .errors(&[409])
    .changes(Subject::Hub, "Canceled the job {}"),
];

/// `PUT /jobs/v2/{id}` for the standard types, and `/jobs/registry/{id}` for the others, which need more permissions.
async fn put(call: Call<'_>, is_standard: bool) -> Result<Reply, HttpError> {
    let id = JobId::new(call.id())?;
    let (text, _held) = read_json(call.body, JOB_JSON_BYTES_MAX, call.context).await?;
    let hub = &call.context.router;
    let request = JobRequest::parse(id, &text, hub.method_payload_bytes_max())?;
    let job_type = request.action.job_type();
    if job_type.is_standard() != is_standard {
        let path = if is_standard { "registry" } else { "v2" };
        let why = format!("create jobs of type {} with PUT /jobs/{path}/ID", job_type.as_str());
        return Err(HubError::InvalidArgument(why).into());
    }
    if !is_standard {
        hub.cluster_version().require(ClusterVersion::V0_2, job_type.as_str())?;
    }
    if job_type == JobType::DeleteDevices {
        roles::require(Role::Owner, call.head)?;
    }
    let mut job = hub.call(CreateJob { request }).await?;
    if job.status == JobStatus::Scheduled {
        // Azure IoT Hub returns this status only for the creation; later requests return `scheduled`.
        job.status = JobStatus::Queued;
    }
    let action = match &job.action {
        JobAction::UpdateTwin(_) => "updates twins",
        JobAction::DeviceMethod(call) => &format!("calls the method {}", call.name),
        JobAction::ChangeDevice(DeviceChange::Disable { .. }) => "disables devices",
        JobAction::ChangeDevice(DeviceChange::Enable) => "enables devices",
        JobAction::ChangeDevice(DeviceChange::Delete) => "deletes devices",
    };
    Ok(audit::describe(&format!("Created the job {{}}, which {action}"), json_reply(&job.json())))
}

/// `GET /jobs/v2/{id}`.
async fn get(call: Call<'_>) -> Result<Reply, HttpError> {
    let id = JobId::new(call.id())?;
    Ok(json_reply(&call.context.router.call(GetJob { id }).await?.json()))
}

/// `POST /jobs/v2/{id}/cancel`.
async fn cancel(call: Call<'_>) -> Result<Reply, HttpError> {
    let id = JobId::new(call.id())?;
    Ok(json_reply(&call.context.router.call(CancelJob { id }).await?.json()))
}

/// `GET /jobs/v2/query?jobType=&jobStatus=`: returns jobs in pages, the newest first. The continuation token contains
/// the position of the last job, so that pages neither repeat nor omit jobs.
async fn query(call: Call<'_>) -> Result<Reply, HttpError> {
    let Filter { job_type, status } = Filter::read(call.head.uri.query().unwrap_or_default())?;
    let max = page_rows(&call.head.headers)?;
    let after = continuation(&call.head.headers)?;
    let mut jobs = call.context.router.call(ListJobs { job_type, status }).await?;
    if job_type.is_none() && parameter(call.head, "all").is_none_or(|all| all != "true") {
        jobs.retain(|job| job.action.job_type().is_standard());
    }
    jobs.sort_by_key(place);
    let from = after.map_or(0, |after| jobs.partition_point(|job| place(job) <= after));
    let rest = &jobs[from..];
    let page = &rest[..rest.len().min(max)];
    let mut reply = json_reply(&page.iter().map(Job::json).collect());
    let headers = reply.headers_mut();
    headers.insert(ITEM_TYPE, HeaderValue::from_static("JobResponse"));
    if let Some(last) = page.last().filter(|_| page.len() < rest.len())
        && let Ok(value) = HeaderValue::from_str(&format!("{}/{}", last.created.0, last.id))
    {
        headers.insert(CONTINUATION, value);
    }
    Ok(reply)
}

/// Sort key of a job in the list: newest first, then by id.
fn place(job: &Job) -> (u64, JobId) {
    (u64::MAX - job.created.0, job.id.clone())
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Filter {
    job_type: Option<JobType>,
    status: Option<JobStatus>,
}

impl Filter {
    /// Names are case-insensitive, and empty values are ignored. Other query parameters are ignored as well.
    fn read(query: &str) -> Result<Self, HubError> {
        let mut filter = Self::default();
        for (name, value) in query_string::pairs(query) {
            if value.is_empty() {
                continue;
            }
            if name.eq_ignore_ascii_case("jobType") {
                filter.job_type =
                    Some(JobType::parse(value).ok_or_else(|| unknown_value(name, value))?);
            } else if name.eq_ignore_ascii_case("jobStatus") {
                filter.status =
                    Some(JobStatus::parse(value).ok_or_else(|| unknown_value(name, value))?);
            }
        }
        Ok(filter)
    }
}

fn continuation(headers: &HeaderMap) -> Result<Option<(u64, JobId)>, HubError> {
    let Some(value) = headers.get(CONTINUATION).filter(|value| !value.is_empty()) else {
        return Ok(None);
    };
    parse_continuation(value).map(Some).ok_or_else(|| {
        HubError::InvalidArgument(format!("{CONTINUATION} is not a valid continuation token"))
    })
}

fn parse_continuation(value: &HeaderValue) -> Option<(u64, JobId)> {
    let (created, id) = value.to_str().ok()?.split_once('/')?;
    let created: u64 = created.parse().ok()?;
    Some((u64::MAX - created, JobId::new(id).ok()?))
}

fn unknown_value(name: &str, value: &str) -> HubError {
    HubError::InvalidArgument(format!("{name} has an unknown value: {value:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_are_case_insensitive_and_refuse_unknown_values() {
        let check = |query: &str, expected: Option<(Option<JobType>, Option<JobStatus>)>| {
            let read = Filter::read(query).ok().map(|filter| (filter.job_type, filter.status));
            assert_eq!(read, expected, "{query}");
        };
        check("", Some((None, None)));
        check("api-version=1&jobType=&jobStatus=", Some((None, None)));
        check("jobType=ScheduleUpdateTwin", Some((Some(JobType::UpdateTwin), None)));
        check(
            "jobtype=scheduleTwinUpdate&JOBSTATUS=Running",
            Some((Some(JobType::UpdateTwin), Some(JobStatus::Running))),
        );
        check("jobStatus=canceled", None);
        check("jobType=unknown", None);
    }

    #[test]
    fn continuation_tokens_select_the_next_page() {
        let headers = |value: &str| {
            HeaderMap::from_iter([(CONTINUATION, HeaderValue::from_str(value).unwrap())])
        };
        let id = JobId::new("j").unwrap();
        for (value, place) in [
            ("7/j", Some(Some((u64::MAX - 7, id)))),
            ("", Some(None)),
            ("7", None),
            ("x/j", None),
            ("7/a b", None),
        ] {
            assert_eq!(continuation(&headers(value)).ok(), place, "{value}");
        }
    }
}
