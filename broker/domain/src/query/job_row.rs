//! The rows of `devices.jobs` (service-protocols.md 2.7). The values are those of [`DeviceJob::json`].

use serde_json::{Value, json};

use super::datum::Datum;
use super::evaluate::Row;
use super::expression::Step;
use super::walk::walk_owned;
use crate::job::DeviceJob;
use crate::method::MethodAnswer;
use crate::time::UnixMs;

/// Unknown values are undefined. Times are strings, so they are compared as strings.
impl Row for DeviceJob {
    fn value(&self, path: &[Step]) -> Option<Datum<'_>> {
        let (Step::Name(name), rest) = path.split_first()? else { return None };
        match (name.as_str(), rest) {
            ("deviceId", []) => Some(Datum::text(self.identity.device.as_str())),
            ("moduleId", []) => self.identity.module.as_ref().map(|id| Datum::text(id.as_str())),
            ("jobId", []) => Some(Datum::text(self.job.as_str())),
            ("jobType", []) => Some(Datum::text(self.job_type.in_row())),
            ("status", []) => Some(Datum::text(self.status.as_str())),
            ("startTimeUtc", []) => self.start.map(time_datum),
            ("endTimeUtc", []) => self.end.map(time_datum),
            ("createdDateTimeUtc", []) => Some(time_datum(self.created)),
            ("lastUpdatedDateTimeUtc", []) => Some(time_datum(self.updated)),
            ("outcome", rest) => outcome(self.outcome.as_ref()?, rest),
            ("error", rest) => walk_owned(json!(self.error.as_ref()?), rest),
            _ => None,
        }
    }
}

/// Parses the payload only if the path leads into it.
fn outcome<'a>(answer: &MethodAnswer, path: &[Step]) -> Option<Datum<'a>> {
    let Some((first, rest)) = path.split_first() else {
        return Some(json!({ "deviceMethodResponse": response_json(answer) }).into());
    };
    match rest {
        _ if !first.is_name("deviceMethodResponse") => None,
        [] => Some(response_json(answer).into()),
        [name] if name.is_name("status") => Some(Datum::Number(answer.status.into())),
        [name, rest @ ..] if name.is_name("payload") => walk_owned(parse_payload(answer), rest),
        _ => None,
    }
}

fn response_json(answer: &MethodAnswer) -> Value {
    json!({ "status": answer.status, "payload": parse_payload(answer) })
}

fn parse_payload(answer: &MethodAnswer) -> Value {
    serde_json::from_slice(&answer.payload).unwrap_or_default()
}

fn time_datum(time: UnixMs) -> Datum<'static> {
    Datum::string(time.iso8601())
}
