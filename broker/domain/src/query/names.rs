//! The names that the hub defines. They are case-insensitive, and results contain their canonical form. Names in tags
//! and properties are case-sensitive.

use super::expression::{Path, Step};
use super::{Source, twin_row};

/// The type of a condition, which determines the meaning of names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// In a query for this source.
    Rows(Source),
    /// In a route. A name is an application property. `$name` is a system property, or, if there is none, an
    /// application property. `$body` starts a path in the body, and `$twin` a path in the twin of the sender
    /// (service-protocols.md 4.11). Names can contain hyphens.
    Routing,
}

/// The members of a row of `devices.jobs` (service-protocols.md 2.7).
const JOB: [&str; 11] = [
    "deviceId",
    "moduleId",
    "jobId",
    "jobType",
    "status",
    "startTimeUtc",
    "endTimeUtc",
    "createdDateTimeUtc",
    "lastUpdatedDateTimeUtc",
    "outcome",
    "error",
];

/// The system properties in routes (service-protocols.md 4.11), and the two documents.
const SYSTEM: [&str; 16] = [
    "$messageId",
    "$correlationId",
    "$userId",
    "$to",
    "$contentType",
    "$contentEncoding",
    "$enqueuedTime",
    "$connectionDeviceId",
    "$connectionModuleId",
    "$connectionDeviceGenerationId",
    "$connectionAuthMethod",
    "$dt-dataschema",
    "$dt-subject",
    "$creation-time-utc",
    "$body",
    "$twin",
];

/// Converts a path to its canonical form: without the name of the source, and with the canonical form of names. Returns
/// an error message if the path is invalid.
pub(super) fn resolve(path: &mut Path, dialect: Dialect) -> Result<(), String> {
    match dialect {
        Dialect::Routing => {
            normalize_name(&mut path.steps, 0, &SYSTEM);
            if path.root() == Some("$twin") {
                resolve_twin(&mut path.steps[1..]);
            }
        }
        Dialect::Rows(source) => {
            remove_prefix(&mut path.steps, source);
            match source {
                Source::Devices | Source::Modules => resolve_twin(&mut path.steps),
                Source::Jobs => resolve_job(&mut path.steps)?,
            }
        }
    }
    Ok(())
}

fn resolve_twin(steps: &mut [Step]) {
    normalize_name(steps, 0, &twin_row::NAMES);
    let members = twin_row::INNER_NAMES.iter().find(|(owner, _)| is_named(steps.first(), owner));
    if let Some((_, members)) = members {
        normalize_name(steps, 1, members);
    }
}

fn resolve_job(steps: &mut [Step]) -> Result<(), String> {
    normalize_name(steps, 0, &JOB);
    if let Some(Step::Name(name)) = steps.first_mut() {
        // An example in Azure's documentation uses this name.
        if name.eq_ignore_ascii_case("createdTimeUtc") {
            *name = "createdDateTimeUtc".to_owned();
        }
        if ["tags", "properties", "configurations"].iter().any(|n| name.eq_ignore_ascii_case(n)) {
            return Err(format!("{name} is not available in devices.jobs"));
        }
    }
    Ok(())
}

/// Removes the name of the source at the start, such as `devices.jobs.` in `devices.jobs.deviceId`. Also removes
/// `devices.` for all sources, because examples of the `az iot` extension write it before the `deviceId` of a module.
/// No row has a member `devices`.
fn remove_prefix(steps: &mut Vec<Step>, source: Source) {
    for names in [source.as_str(), Source::Devices.as_str()] {
        let names: Vec<&str> = names.split('.').collect();
        let is_prefix = steps.len() > names.len()
            && names.iter().zip(steps.iter()).all(|(name, step)| is_named(Some(step), name));
        if is_prefix {
            steps.drain(..names.len());
            return;
        }
    }
}

fn is_named(step: Option<&Step>, name: &str) -> bool {
    matches!(step, Some(Step::Name(found)) if found.eq_ignore_ascii_case(name))
}

fn normalize_name(steps: &mut [Step], at: usize, names: &[&str]) {
    if let Some(Step::Name(name)) = steps.get_mut(at)
        && let Some(canonical) = names.iter().find(|known| known.eq_ignore_ascii_case(name))
    {
        *name = (*canonical).to_owned();
    }
}
