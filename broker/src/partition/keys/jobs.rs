//! Keys of job results: job id, zero byte, device id, zero byte, and module id for modules. Also keys of the counters
//! of each job. Ids contain no zero bytes.

use ironhub_api::records::JobRow;
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId, PartitionId};
use ironhub_domain::job::{JobId, JobStatistics};

use super::kind::*;
use super::{Key, KeyRange, all_of, key, split_identity};

fn start(partition: PartitionId, job: &JobId, end: u8) -> Vec<u8> {
    key(partition, JOB_ROW, &[job.as_str().as_bytes(), &[end]].concat())
}

/// The result of a job for one identity.
pub(in crate::partition) fn row(
    partition: PartitionId,
    job: &JobId,
    identity: &IdentityId,
) -> Key<JobRow> {
    let mut key = start(partition, job, 0);
    key.extend_from_slice(identity.device.as_str().as_bytes());
    key.push(0);
    key.extend_from_slice(identity.module.as_ref().map_or("", ModuleId::as_str).as_bytes());
    Key::new(key)
}

/// The key range of the results of a job after `after`.
pub(in crate::partition) fn rows(
    partition: PartitionId,
    job: &JobId,
    after: Option<&IdentityId>,
) -> KeyRange {
    let from = after
        .map_or_else(|| start(partition, job, 0), |after| row(partition, job, after).successor());
    (from, start(partition, job, 1))
}

/// The key range of the results of all jobs after `after`.
pub(in crate::partition) fn all_rows(
    partition: PartitionId,
    after: Option<(&JobId, &IdentityId)>,
) -> KeyRange {
    let (first, end) = all_of(partition, JOB_ROW);
    (after.map_or(first, |(job, identity)| row(partition, job, identity).successor()), end)
}

/// The key range of the results of a job for a device and its modules. If `after` is given, which is one of them, the
/// range starts after it.
pub(in crate::partition) fn rows_of_device(
    partition: PartitionId,
    job: &JobId,
    device: &DeviceId,
    after: Option<&IdentityId>,
) -> KeyRange {
    let mut to = row(partition, job, &device.clone().into()).bytes;
    let from = match after {
        Some(after) => rows(partition, job, Some(after)).0,
        None => to.clone(),
    };
    // Ids are ASCII.
    to.push(0xff);
    (from, to)
}

/// Returns the job and the identity from a key of [`row`].
pub(in crate::partition) fn of_row(key: &[u8]) -> Option<(JobId, IdentityId)> {
    let rest = key.get(5..)?;
    let at = rest.iter().position(|byte| *byte == 0)?;
    let job = JobId::new(std::str::from_utf8(&rest[..at]).ok()?).ok()?;
    Some((job, split_identity(&rest[at + 1..])?))
}

/// The counters of a job.
pub(in crate::partition) fn counts(partition: PartitionId, job: &JobId) -> Key<JobStatistics> {
    Key::new(key(partition, JOB_COUNTS, job.as_str().as_bytes()))
}

/// The key range of the counters of all jobs after `after`.
pub(in crate::partition) fn all_counts(partition: PartitionId, after: Option<&JobId>) -> KeyRange {
    let (first, end) = all_of(partition, JOB_COUNTS);
    (after.map_or(first, |after| counts(partition, after).successor()), end)
}

/// Returns the job from a key of [`counts`].
pub(in crate::partition) fn of_counts(key: &[u8]) -> Option<JobId> {
    JobId::new(std::str::from_utf8(key.get(5..)?).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn result_keys_are_sorted_by_job_and_identity_and_contain_both() {
        let partition = PartitionId::Device(2);
        let job = |id: &str| JobId::new(id).unwrap();
        let device = |id: &str| IdentityId::device(DeviceId::new(id).unwrap());
        let module = |id: &str, module: &str| {
            IdentityId::module(DeviceId::new(id).unwrap(), ModuleId::new(module).unwrap())
        };
        let rows_of = [
            (job("a"), device("x")),
            (job("a"), module("x", "m")),
            (job("a"), device("x!")),
            (job("a"), device("y")),
            (job("a+"), device("x")),
            (job("b"), device("a")),
        ];
        let keys: Vec<_> =
            rows_of.iter().map(|(job, identity)| row(partition, job, identity).bytes).collect();
        assert!(keys.is_sorted());
        for (n, (job, identity)) in rows_of.iter().enumerate() {
            assert_eq!(of_row(&keys[n]), Some((job.clone(), identity.clone())));
            for (m, other) in keys.iter().enumerate() {
                let inside = |(from, to): KeyRange| (from..to).contains(other);
                let same = rows_of[m].0 == *job;
                assert_eq!(inside(rows(partition, job, None)), same, "{n} {m}");
                assert_eq!(inside(rows(partition, job, Some(identity))), same && m > n, "{n} {m}");
                let device = &identity.device;
                let of_device = same && rows_of[m].1.device == *device;
                assert_eq!(
                    inside(rows_of_device(partition, job, device, None)),
                    of_device,
                    "{n} {m}"
                );
                let behind = rows_of_device(partition, job, device, Some(identity));
                assert_eq!(inside(behind), of_device && m > n, "{n} {m}");
                assert_eq!(inside(all_rows(partition, Some((job, identity)))), m > n, "{n} {m}");
            }
        }
        assert_eq!(of_row(b"short"), None);
    }
}
