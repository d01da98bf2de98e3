//! Scheduled jobs (service-protocols.md 2.9).

use hyper::Method;
use ironhub_domain::job::{JobType, JobView};
use serde_json::Value;

use super::percent::encode;
use super::rest::Call;
use super::{ClientError, RestClient};

impl RestClient {
    /// Creates a job and returns it.
    pub async fn create_job(&self, id: &str, job: &Value) -> Result<JobView, ClientError> {
        let is_standard =
            job["type"].as_str().and_then(JobType::parse).is_none_or(JobType::is_standard);
        let path =
            if is_standard { job_path(id) } else { format!("/jobs/registry/{}", encode(id)) };
        self.fetch(Call::new(Method::PUT, path).json(job)).await
    }

    /// Returns a job with its progress.
    pub async fn job(&self, id: &str) -> Result<JobView, ClientError> {
        self.fetch(Call::new(Method::GET, job_path(id))).await
    }

    /// Lists all jobs, the newest first, optionally only those of a type or status.
    pub async fn jobs(
        &self,
        job_type: Option<&str>,
        status: Option<&str>,
    ) -> Result<Vec<JobView>, ClientError> {
        let mut jobs = Vec::new();
        let mut continuation = None;
        loop {
            let call = Call::new(Method::GET, "/jobs/v2/query?all=true")
                .parameter("jobType", job_type)
                .parameter("jobStatus", status);
            let (page, next) = self.fetch_page(call, continuation.as_deref()).await?;
            jobs.extend(page);
            continuation = next;
            if continuation.is_none() {
                return Ok(jobs);
            }
        }
    }

    /// Cancels a job and returns it.
    pub async fn cancel_job(&self, id: &str) -> Result<JobView, ClientError> {
        let call = Call::new(Method::POST, format!("{}/cancel", job_path(id)));
        self.fetch(call).await
    }
}

fn job_path(id: &str) -> String {
    format!("/jobs/v2/{}", encode(id))
}
