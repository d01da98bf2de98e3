use super::*;

/// The job after these events, each with its time.
fn after_events(mut job: Job, events: &[(u64, JobEvent)]) -> Job {
    for (now, event) in events {
        job = job.after(event.clone(), UnixMs(*now)).unwrap();
    }
    job
}

fn devices(started: u64, succeeded: u64, failed: u64) -> JobEvent {
    JobEvent::Devices { started, succeeded, failed }
}

/// `devices failed succeeded running pending`
fn counts(job: &Job) -> [u64; 5] {
    let counts = job.statistics;
    [counts.devices, counts.failed, counts.succeeded, counts.running, counts.pending]
}

const BEGIN: JobEvent = JobEvent::Begin;

fn targets(devices: u64) -> JobEvent {
    JobEvent::Targets { devices }
}

#[test]
fn job_waits_for_its_start_time_and_the_queue() {
    let scheduled = job(TWIN, 1000);
    assert_eq!(
        (scheduled.status, scheduled.next_due()),
        (JobStatus::Scheduled, Some(UnixMs(START)))
    );
    let early = after_events(scheduled.clone(), &[(START - 1, JobEvent::Due), (START - 1, BEGIN)]);
    assert_eq!(early, scheduled);
    let queued = after_events(scheduled.clone(), &[(START, JobEvent::Due)]);
    assert_eq!((queued.status, queued.next_due(), queued.started), (JobStatus::Queued, None, None));
    let running = after_events(queued, &[(START + 5, BEGIN)]);
    assert_eq!((running.status, running.started), (JobStatus::Running, Some(UnixMs(START + 5))));
    assert_eq!(
        running.next_due(),
        Some(UnixMs(START + 60_005)),
        "the deadline depends on the actual start"
    );
    assert_eq!(
        after_events(scheduled, &[(START + 5, BEGIN)]),
        running,
        "the event Due is optional"
    );
    assert_eq!(job(TWIN, START).status, JobStatus::Queued);
    assert_eq!(job(METHOD, 7).start, UnixMs(7), "a job without start time starts now");
}

#[test]
fn job_completes_when_all_targets_have_ended() {
    let job = after_events(job(METHOD, 1), &[(1, BEGIN), (2, targets(5))]);
    assert_eq!(counts(&job), [5, 0, 0, 0, 5]);
    assert_eq!(after_events(job.clone(), &[(3, targets(9))]), job, "the targets are set only once");
    let job = after_events(job, &[(3, devices(3, 0, 0)), (4, devices(0, 1, 1))]);
    assert_eq!(counts(&job), [5, 1, 1, 1, 2]);
    let job = after_events(job, &[(5, devices(0, 2, 0))]);
    assert_eq!(counts(&job), [5, 1, 3, 0, 1], "pending targets can end, too");
    assert_eq!(job.status, JobStatus::Running);
    let job = after_events(job, &[(6, devices(1, 1, 0))]);
    assert_eq!((job.status, job.end), (JobStatus::Completed, Some(UnixMs(6))));
    assert_eq!(counts(&job), [5, 1, 4, 0, 0]);
    assert_eq!(after_events(job.clone(), &[(7, devices(1, 1, 1))]), job, "the job has ended");
}

#[test]
fn job_without_targets_completes_immediately() {
    let job = after_events(job(METHOD, 1), &[(1, BEGIN), (2, targets(0))]);
    assert_eq!((job.status, job.end), (JobStatus::Completed, Some(UnixMs(2))));
    assert_eq!(job.failure_reason, None);
}

#[test]
fn counts_never_exceed_the_number_of_targets() {
    let job =
        after_events(job(METHOD, 1), &[(1, BEGIN), (2, targets(3)), (3, devices(u64::MAX, 2, 0))]);
    assert_eq!(counts(&job), [3, 0, 2, 1, 0]);
    let job = after_events(job, &[(4, devices(0, 0, u64::MAX))]);
    assert_eq!(counts(&job), [3, 1, 2, 0, 0]);
}

#[test]
fn recount_replaces_the_statistics() {
    use DeviceJobStatus::{Canceled, Completed, Failed, Pending, Running, Scheduled};
    let job = after_events(job(METHOD, 1), &[(1, BEGIN), (2, targets(7)), (3, devices(7, 7, 0))]);
    assert_eq!(job.status, JobStatus::Completed);
    let rows = [Completed, Failed, Pending, Scheduled, Running, Canceled, Completed];
    let counted = JobStatistics::of_rows(rows);
    assert_eq!(after_events(job.clone(), &[(9, JobEvent::Recount(counted))]), job, "it has ended");
    let job = Job { status: JobStatus::Running, end: None, ..job };
    let job = after_events(job, &[(9, JobEvent::Recount(counted))]);
    assert_eq!(counts(&job), [7, 1, 2, 1, 2]);
    let both = counted.plus(JobStatistics::of_targets(4));
    assert_eq!((both.devices, both.pending, both.succeeded), (11, 6, 2));
    let done =
        after_events(job, &[(10, JobEvent::Recount(JobStatistics::of_rows([Completed, Failed])))]);
    assert_eq!((done.status, done.end), (JobStatus::Completed, Some(UnixMs(10))));
}

#[test]
fn deadline_fails_the_unfinished_targets() {
    let started = after_events(job(TWIN, START), &[(START, BEGIN)]);
    let unknown = after_events(started.clone(), &[(START + 60_000, JobEvent::Deadline)]);
    assert_eq!(unknown.status, JobStatus::Failed);
    assert!(unknown.failure_reason.unwrap().contains("before the targets were determined"));
    let running = after_events(started, &[(START, targets(4)), (START, devices(2, 1, 0))]);
    let early = after_events(running.clone(), &[(START + 59_999, JobEvent::Deadline)]);
    assert_eq!(early, running);
    let ended = after_events(running, &[(START + 60_000, JobEvent::Deadline)]);
    assert_eq!((ended.status, counts(&ended)), (JobStatus::Completed, [4, 3, 1, 0, 0]));
    assert!(ended.status_message.as_deref().unwrap().contains("with 3 unfinished targets"));
    let late = after_events(ended.clone(), &[(START + 70_000, JobEvent::Deadline), (START, BEGIN)]);
    assert_eq!(late, ended);
}

#[test]
fn canceled_job_does_not_start_and_ended_job_cannot_be_canceled() {
    let cancel = [(9, JobEvent::Cancel)];
    for waiting in [job(TWIN, 1), job(METHOD, 1), after_events(job(METHOD, 1), &[(1, BEGIN)])] {
        let job = after_events(waiting, &cancel);
        assert_eq!((job.status, job.end), (JobStatus::Cancelled, Some(UnixMs(9))));
        assert_eq!(after_events(job.clone(), &[(START, JobEvent::Due), (START, BEGIN)]), job);
        let refused = job.after(JobEvent::Cancel, UnixMs(10));
        assert_eq!(refused, Err(HubError::JobFinished("j1".into())));
    }
    let running = [(1, BEGIN), (2, targets(5)), (3, devices(2, 0, 0))];
    let job = after_events(after_events(job(METHOD, 1), &running), &cancel);
    assert_eq!(counts(&job), [5, 0, 0, 2, 0]);
    let job = after_events(job, &[(10, devices(0, 1, 1))]);
    assert_eq!(counts(&job), [5, 1, 1, 0, 0], "running calls continue");
    assert_eq!((job.status, job.end), (JobStatus::Cancelled, Some(UnixMs(9))));
}

#[test]
fn failed_job_has_a_reason_and_does_not_change() {
    let reason = "x".repeat(5000);
    let failed = after_events(job(TWIN, 1), &[(2, JobEvent::Fail { reason })]);
    assert_eq!((failed.status, failed.end), (JobStatus::Failed, Some(UnixMs(2))));
    assert_eq!(failed.failure_reason.as_ref().map(String::len), Some(1024));
    let again = after_events(failed.clone(), &[(3, JobEvent::Fail { reason: "other".into() })]);
    assert_eq!(again, failed);
}
