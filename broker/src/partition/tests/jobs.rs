use std::ops::ControlFlow;

use ironhub_api::commands::decode;
use ironhub_domain::HubError;
use ironhub_domain::job::{
    DeviceJob, DeviceJobError, DeviceJobStatus, JobId, JobStatistics, JobType,
};
use ironhub_domain::limits::JOB_ROWS_AT_ONCE;
use ironhub_domain::method::MethodAnswer;
use ironhub_domain::partition::{Command, DeviceJobUpdate, JobCommand, JobRowsAction};
use ironhub_domain::twin::{Twin, TwinUpdate};

use super::*;

fn job(id: &str) -> JobId {
    JobId::new(id).unwrap()
}

fn target(id: &str, job_type: JobType, devices: &[&str]) -> Command {
    let identities = devices.iter().map(|id| identity(id)).collect();
    Command::Job(JobCommand::Target {
        notes_generations: true,
        job: job(id),
        job_type,
        identities,
        now: UnixMs(5),
    })
}

fn update(id: &str, of: &str) -> Command {
    let patch = TwinUpdate::parse_patch(br#"{"tags":{"a":1}}"#).unwrap();
    Command::Job(JobCommand::UpdateTwin { job: job(id), update: twin_update(of, patch, "*") })
}

fn update_row(id: &str, of: &str, update: DeviceJobUpdate) -> Command {
    let identity = identity(of);
    Command::Job(JobCommand::UpdateDeviceJob { job: job(id), identity, update, now: UnixMs(7) })
}

fn update_rows(id: &str, action: JobRowsAction) -> Command {
    Command::Job(JobCommand::UpdateRows { job: job(id), action, after: None, now: UnixMs(8) })
}

fn rows(store: &MemoryStore, id: &str, after: Option<&str>) -> Vec<DeviceJob> {
    let mut rows = Vec::new();
    let after = after.map(identity);
    records::visit_device_jobs(store, PARTITION, &job(id), after.as_ref(), &mut |row| {
        rows.push(row);
        ControlFlow::Continue(())
    })
    .unwrap();
    rows
}

/// Returns the counters, after comparing them with the results.
#[track_caller]
fn counts(store: &MemoryStore, id: &str) -> JobStatistics {
    let counts = records::job_counts(store, PARTITION, &job(id)).unwrap();
    let of_rows = rows(store, id, None);
    assert_eq!(counts, JobStatistics::of_rows(of_rows.iter().map(|row| row.status)));
    counts
}

#[test]
fn job_commands_can_be_decoded() {
    let module = identity("d/m");
    let answer = MethodAnswer { status: -7, payload: Bytes::from_static(b"{}") };
    let failure = DeviceJobError::new(&HubError::DeviceDisconnected);
    let update_row = |update| {
        let identity = module.clone();
        Command::Job(JobCommand::UpdateDeviceJob {
            job: job("j"),
            identity,
            update,
            now: UnixMs(1),
        })
    };
    let update_rows = |action, after| {
        Command::Job(JobCommand::UpdateRows { job: job("j"), action, after, now: UnixMs(2) })
    };
    for command in [
        update_row(DeviceJobUpdate::Start),
        update_row(DeviceJobUpdate::Finish(Ok(answer))),
        update_row(DeviceJobUpdate::Finish(Err(failure))),
        update_rows(JobRowsAction::Cancel, None),
        update_rows(JobRowsAction::Expire, Some(module.clone())),
        update_rows(JobRowsAction::Resume, Some(identity("d"))),
        update_rows(JobRowsAction::Delete, None),
    ] {
        let bytes = commands::encode(&command);
        assert_eq!(decode(&bytes), Ok(command));
    }
}

#[test]
fn counters_follow_the_results_and_repeated_commands_change_nothing() {
    let mut rig = Rig::new();
    rig.run(&[create_device("a", 1), create_device("b", 1), create_device("c", 1)]);
    let first = target("j", JobType::UpdateTwin, &["a", "b", "c", "gone"]);
    assert_eq!(rig.run_one(first.clone()), Outcome::Affected(4));
    assert_eq!(counts(&rig.store, "j"), JobStatistics::of_targets(4));
    rig.run(&[update("j", "a"), update("j", "a"), update("j", "gone")]);
    let expected =
        JobStatistics { devices: 4, succeeded: 1, failed: 1, pending: 2, ..Default::default() };
    assert_eq!(counts(&rig.store, "j"), expected);

    // After a restart, the job runner repeats its commands.
    let mut rig = Rig::over(rig.store.clone());
    rig.run(&[first, update_rows("j", JobRowsAction::Resume)]);
    rig.run(&["a", "b", "c", "gone", "a"].map(|of| update("j", of)));
    let expected = JobStatistics { devices: 4, succeeded: 3, failed: 1, ..Default::default() };
    assert_eq!(counts(&rig.store, "j"), expected);
    for of in ["a", "b", "c"] {
        let twin = records::twin(&*rig.store, PARTITION, &identity(of)).unwrap().unwrap();
        assert_eq!(twin.version, Twin::new(UnixMs(1)).version + 1, "{of}");
    }
}

#[test]
fn each_job_has_separate_results() {
    let mut rig = Rig::new();
    rig.run_one(create_device("a", 1));
    rig.run(&[
        target("j", JobType::DeviceMethod, &["a", "b"]),
        target("j2", JobType::UpdateTwin, &["a"]),
    ]);
    let answer = MethodAnswer { status: 200, payload: Bytes::from_static(b"[1]") };
    rig.run(&[
        update_row("j", "a", DeviceJobUpdate::Start),
        update_row("j", "a", DeviceJobUpdate::Finish(Ok(answer.clone()))),
        update_row("j", "b", DeviceJobUpdate::Start),
    ]);
    let expected = JobStatistics { devices: 2, succeeded: 1, running: 1, ..Default::default() };
    assert_eq!(counts(&rig.store, "j"), expected);
    let row =
        records::device_job(&*rig.store, PARTITION, &job("j"), &identity("a")).unwrap().unwrap();
    assert_eq!((row.outcome, row.start, row.end), (Some(answer), Some(UnixMs(7)), Some(UnixMs(7))));
    assert_eq!(rows(&rig.store, "j", Some("a")).len(), 1);
    rig.run_one(update_rows("j", JobRowsAction::Resume));
    let lost =
        records::device_job(&*rig.store, PARTITION, &job("j"), &identity("b")).unwrap().unwrap();
    assert_eq!(lost.status, DeviceJobStatus::Failed);
    assert_eq!(lost.error.unwrap().code, "OutcomeUnknown");

    let mut all = Vec::new();
    let after = identity("a");
    records::visit_all_device_jobs(&*rig.store, PARTITION, Some((&job("j"), &after)), &mut |row| {
        all.push((row.job, row.identity));
        ControlFlow::Continue(())
    })
    .unwrap();
    assert_eq!(all, [(job("j"), identity("b")), (job("j2"), identity("a"))]);
}

#[test]
fn deleting_a_job_deletes_its_results() {
    let mut rig = Rig::new();
    rig.run_one(create_device("a", 1));
    let before = rig.digest();
    let names: Vec<String> = (0..JOB_ROWS_AT_ONCE).map(|n| format!("d{n}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    rig.run(&[target("j", JobType::UpdateTwin, &names), target("j", JobType::UpdateTwin, &["a"])]);
    let Outcome::JobRows { changed, last: Some(last) } =
        rig.run_one(update_rows("j", JobRowsAction::Delete))
    else {
        panic!("one row is left");
    };
    assert_eq!(changed as usize, JOB_ROWS_AT_ONCE);
    let rest = JobCommand::UpdateRows {
        job: job("j"),
        action: JobRowsAction::Delete,
        after: Some(last),
        now: UnixMs(9),
    };
    let outcome = rig.run_one(Command::Job(rest));
    assert_eq!(outcome, Outcome::JobRows { changed: 1, last: None });
    assert_eq!(rig.digest(), before);
}
