//! Scheduled jobs (service-protocols.md 2.9).

use hyper::Method;
use serde_json::Value;

use super::percent::encode;
use super::rest::{Call, header_text};
use super::{ClientError, RestClient};

/// Number of jobs in a page.
const PAGE_JOBS: usize = 1000;

impl RestClient {
    /// Creates a job and returns it.
    pub async fn create_job(&self, id: &str, job: &Value) -> Result<Value, ClientError> {
        Ok(self.call(Call::new(Method::PUT, job_path(id)).json(job)).await?.json)
    }

    /// Returns a job with its progress.
    pub async fn job(&self, id: &str) -> Result<Value, ClientError> {
        Ok(self.call(Call::new(Method::GET, job_path(id))).await?.json)
    }

    /// Lists all jobs, the newest first, optionally only those of a type or status.
    pub async fn jobs(
        &self,
        job_type: Option<&str>,
        status: Option<&str>,
    ) -> Result<Vec<Value>, ClientError> {
        let mut path = "/jobs/v2/query?".to_owned();
        for (name, value) in [("jobType", job_type), ("jobStatus", status)] {
            if let Some(value) = value {
                path += &format!("{name}={}&", encode(value));
            }
        }
        let path = path.trim_end_matches(['?', '&']);
        let mut jobs = Vec::new();
        let mut continuation = String::new();
        loop {
            let call = Call::new(Method::GET, path)
                .header("x-ms-max-item-count", PAGE_JOBS.to_string())
                .header("x-ms-continuation", continuation);
            let response = self.call(call).await?;
            match response.json {
                Value::Array(page) => jobs.extend(page),
                other => return Err(self.bad_reply(format!("expected a list, found {other}"))),
            }
            match header_text(&response.headers, "x-ms-continuation") {
                Some(next) if !next.is_empty() => continuation = next,
                Some(_) | None => return Ok(jobs),
            }
        }
    }

    /// Cancels a job and returns it.
    pub async fn cancel_job(&self, id: &str) -> Result<Value, ClientError> {
        let call = Call::new(Method::POST, format!("{}/cancel", job_path(id)));
        Ok(self.call(call).await?.json)
    }
}

fn job_path(id: &str) -> String {
    format!("/jobs/v2/{}", encode(id))
}
