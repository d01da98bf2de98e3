use bytes::Bytes;

use super::*;
use crate::job::{DeviceJobError, DeviceJobStatus, JobId, JobStatistics, JobType};
use crate::limits::{JOB_ROWS_AT_ONCE, TwinLimits};
use crate::method::MethodAnswer;
use crate::partition::job_command::{DeviceJobUpdate, JobCommand, JobRowsAction};
use crate::partition::payloads::UpdateTwin;
use crate::twin::TwinUpdate;

fn job() -> JobId {
    JobId::new("j").unwrap()
}

fn target(job_type: JobType, identities: &[IdentityId]) -> Command {
    Command::Job(JobCommand::Target {
        notes_generations: true,
        job: job(),
        job_type,
        identities: identities.to_vec(),
        now: UnixMs(5),
    })
}

fn update(identity: &IdentityId, if_match: &str) -> Command {
    let body = br#"{"tags":{"a":1},"properties":{"desired":{"b":2}}}"#;
    let update = Box::new(UpdateTwin {
        identity: identity.clone(),
        update: TwinUpdate::parse_patch(body).unwrap(),
        assigned: None,
        precondition: IfMatch::parse(if_match),
        limits: TwinLimits::DEFAULT,
        now: UnixMs(6),
    });
    Command::Job(JobCommand::UpdateTwin { job: job(), update })
}

fn update_row(identity: &IdentityId, update: DeviceJobUpdate) -> Command {
    Command::Job(JobCommand::UpdateDeviceJob {
        job: job(),
        identity: identity.clone(),
        update,
        now: UnixMs(7),
    })
}

fn update_rows(action: JobRowsAction, after: Option<IdentityId>) -> Command {
    Command::Job(JobCommand::UpdateRows { job: job(), action, after, now: UnixMs(8) })
}

fn status(identity: &IdentityId, records: &Memory) -> DeviceJobStatus {
    records.jobs[&(job(), identity.clone())].status
}

/// The outcome of an update of a finished row.
fn finished() -> Outcome {
    Outcome::Refused(HubError::JobFinished("j".into()))
}

fn identities() -> [IdentityId; 2] {
    [identity("d"), identity("d/m")]
}

fn records(job_type: JobType) -> Memory {
    let mut records = with_module(4);
    assert_eq!(run(target(job_type, &identities()), &mut records), Outcome::Affected(2));
    records
}

#[test]
fn targets_are_added_only_once() {
    let mut records = records(JobType::UpdateTwin);
    let before = records.jobs.clone();
    assert_eq!(run(target(JobType::UpdateTwin, &identities()), &mut records), Outcome::Affected(0));
    assert_eq!(records.jobs, before);
    let too_many = vec![identities()[0].clone(); JOB_ROWS_AT_ONCE + 1];
    let refused = run(target(JobType::UpdateTwin, &too_many), &mut records);
    assert!(matches!(refused, Outcome::Refused(_)));
}

#[test]
fn repeated_commands_update_a_twin_only_once() {
    for identity in identities() {
        let mut records = records(JobType::UpdateTwin);
        let first = run(update(&identity, "*"), &mut records);
        assert!(matches!(first, Outcome::Twin(_)), "{first:?}");
        let after = (records.twins.clone(), records.jobs.clone());
        assert_eq!(status(&identity, &records), DeviceJobStatus::Completed);
        for again in [
            target(JobType::UpdateTwin, &identities()),
            update_rows(JobRowsAction::Resume, None),
            update(&identity, "*"),
        ] {
            run(again, &mut records);
            assert_eq!((&records.twins, &records.jobs), (&after.0, &after.1));
        }
        assert_eq!(records.twins[&identity].desired.version, 2);
    }
}

#[test]
fn twins_without_unfinished_row_are_not_updated() {
    let [the_device, its_module] = identities();
    let mut records = records(JobType::UpdateTwin);
    let other = identity("x");
    assert_eq!(run(update(&other, "*"), &mut records), finished());
    run(update_rows(JobRowsAction::Cancel, None), &mut records);
    for identity in [&the_device, &its_module] {
        assert_eq!(run(update(identity, "*"), &mut records), finished());
        assert_eq!(status(identity, &records), DeviceJobStatus::Canceled);
    }
    assert!(records.twins.is_empty());
}

#[test]
fn refused_twin_update_fails_the_row() {
    let [the_device, its_module] = identities();
    let mut records = records(JobType::UpdateTwin);
    run(super::modules::delete("d", "m", "*"), &mut records);
    for (identity, if_match, code) in [
        (&the_device, "\"AAAAAAAAAAI=\"", "PreconditionFailed"),
        (&its_module, "*", "ModuleNotFound"),
    ] {
        assert_eq!(run(update(identity, if_match), &mut records), Outcome::Done);
        let row = &records.jobs[&(job(), identity.clone())];
        assert_eq!(row.status, DeviceJobStatus::Failed);
        assert_eq!(row.error.as_ref().unwrap().code, code);
        assert_eq!(run(update(identity, "*"), &mut records), finished());
    }
    assert!(records.twins.is_empty());
}

#[test]
fn method_call_starts_and_ends_once() {
    let [the_device, its_module] = identities();
    let mut records = records(JobType::DeviceMethod);
    let answer = MethodAnswer { status: 200, payload: Bytes::from_static(b"1") };
    let failed =
        || DeviceJobUpdate::Finish(Err(DeviceJobError::new(&HubError::DeviceDisconnected)));
    let other = identity("x");
    for (identity, what, changed) in [
        (&the_device, DeviceJobUpdate::Start, 1),
        (&the_device, DeviceJobUpdate::Start, 0),
        (&the_device, DeviceJobUpdate::Finish(Ok(answer.clone())), 1),
        (&the_device, failed(), 0),
        (&the_device, DeviceJobUpdate::Start, 0),
        (&its_module, failed(), 1),
        (&other, DeviceJobUpdate::Start, 0),
    ] {
        let outcome = run(update_row(identity, what.clone()), &mut records);
        assert_eq!(outcome, Outcome::Affected(changed), "{identity} {what:?}");
    }
    assert_eq!(records.jobs[&(job(), the_device)].outcome, Some(answer));
    assert_eq!(status(&its_module, &records), DeviceJobStatus::Failed);
}

#[test]
fn all_rows_are_updated_in_several_commands() {
    let many: Vec<IdentityId> =
        (0..2 * JOB_ROWS_AT_ONCE + 3).map(|n| identity(&format!("d{n:05}"))).collect();
    for (action, left) in [
        (JobRowsAction::Cancel, JobStatistics { devices: many.len() as u64, ..Default::default() }),
        (
            JobRowsAction::Expire,
            JobStatistics {
                devices: many.len() as u64,
                failed: many.len() as u64,
                ..Default::default()
            },
        ),
        (JobRowsAction::Resume, JobStatistics::of_targets(many.len() as u64)),
        (JobRowsAction::Delete, JobStatistics::default()),
    ] {
        let mut records = Memory::default();
        for chunk in many.chunks(JOB_ROWS_AT_ONCE) {
            run(target(JobType::UpdateTwin, chunk), &mut records);
        }
        let mut after = None;
        let mut rounds = 0;
        loop {
            let Outcome::JobRows { last, .. } = run(update_rows(action, after), &mut records)
            else {
                panic!("{action:?}");
            };
            rounds += 1;
            after = last;
            if after.is_none() {
                break;
            }
        }
        assert_eq!(rounds, 3, "{action:?}");
        let rows = records.jobs.values().map(|row| row.status);
        assert_eq!(JobStatistics::of_rows(rows), left, "{action:?}");
    }
}

#[test]
fn a_job_does_not_reach_the_successor_of_its_device() {
    let [device, module] = identities();
    let mut records = records(JobType::UpdateTwin);
    records.devices.get_mut(&device.device).unwrap().generation = "next".into();
    let twins = records.twins.clone();
    assert_eq!(run(update(&device, "*"), &mut records), Outcome::Done);
    assert_eq!(
        run(update_row(&module, DeviceJobUpdate::Start), &mut records),
        Outcome::Affected(0)
    );
    let statuses = identities().map(|identity| status(&identity, &records));
    assert_eq!((statuses, records.twins), ([DeviceJobStatus::Failed; 2], twins));
}
