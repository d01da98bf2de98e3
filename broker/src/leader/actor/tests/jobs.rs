use std::sync::atomic::Ordering;
use std::time::Duration;

use ironhub_domain::HubError;
use ironhub_domain::ids::IdentityId;
use ironhub_domain::job::{
    DeviceChange, DeviceJob, DeviceJobStatus, Job, JobId, JobRequest, JobStatistics, JobStatus,
    JobType,
};
use ironhub_domain::method::MethodAnswer;
use ironhub_domain::version::ClusterVersion;

use crate::hub::test_hub::*;
use crate::leader::query::QueryRow;
use crate::leader::tests::{device_named, run_with_hub};
use crate::partition::records;
use crate::tasks::jobs;

fn id() -> JobId {
    JobId::new("j").unwrap()
}

fn request(body: &str) -> JobRequest {
    JobRequest::parse(id(), body.as_bytes(), 1000).unwrap()
}

fn twin_job(condition: &str) -> JobRequest {
    request(&format!(
        r#"{{"type":"scheduleUpdateTwin","queryCondition":"{condition}",
            "updateTwin":{{"tags":{{"t":1}},"properties":{{"desired":{{"a":1}}}}}}}}"#
    ))
}

fn method_job(seconds: u64) -> JobRequest {
    request(&format!(
        r#"{{"type":"scheduleDeviceMethod","queryCondition":"deviceId IN ['d','e']",
            "cloudToDeviceMethod":{{"methodName":"m"}},"maxExecutionTimeInSeconds":{seconds}}}"#
    ))
}

fn run_jobs(hub: &TestHub) {
    actix_rt::spawn(jobs::run(hub.frontend_router().as_system_leader().unwrap()));
}

async fn until(hub: &TestHub, wanted: impl Fn(&Job) -> bool) -> Job {
    loop {
        let job = hub.leader.jobs().job(&id()).await.unwrap();
        if wanted(&job) {
            return job;
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

async fn ended(hub: &TestHub) -> Job {
    until(hub, |job| job.status.is_final()).await
}

fn names(count: usize) -> Vec<String> {
    (0..count).map(|n| format!("d{n:03}")).collect()
}

fn version(hub: &TestHub, identity: &IdentityId) -> u64 {
    let context = hub.state.context(&identity.device);
    let twin = records::twin(context.store(), context.id(), identity).unwrap();
    twin.map_or(1, |twin| twin.desired.version)
}

fn row(hub: &TestHub, identity: &IdentityId) -> Option<DeviceJob> {
    let context = hub.state.context(&identity.device);
    records::device_job(context.store(), context.id(), &id(), identity).unwrap()
}

#[test]
fn a_twin_job_updates_the_selected_twins_and_notifies_their_devices() {
    run_with_hub(async |hub| {
        hub.create("e").await;
        let client = hub.connect_for(DESIRED).await;
        run_jobs(&hub);
        hub.leader.jobs().create_job(twin_job("deviceId = 'd'")).await.unwrap();
        let job = ended(&hub).await;
        assert_eq!(job.status, JobStatus::Completed);
        let expected = JobStatistics { devices: 1, succeeded: 1, ..Default::default() };
        assert_eq!(job.statistics, expected);
        assert_eq!(client.next_desired().await.version, 2);
        assert_eq!(version(&hub, &device_named("e")), 1);
        let again = hub.leader.jobs().create_job(twin_job("*")).await;
        assert_eq!(again, Err(HubError::JobAlreadyExists("j".into())));
    });
}

#[test]
fn job_results_can_be_queried_page_by_page() {
    run(|| async {
        let disks = Disks::new();
        let hub = TestHub::with_devices(&disks, names(30)).await;
        run_jobs(&hub);
        hub.leader.jobs().create_job(twin_job("*")).await.unwrap();
        ended(&hub).await;
        for (condition, expected) in [
            ("", 30),
            (" WHERE jobId = 'j'", 30),
            (" WHERE jobId IN ['i', 'j', 'k'] AND status = 'completed'", 30),
            (" WHERE deviceId = 'd007'", 1),
            (" WHERE status = 'failed'", 0),
            (" WHERE jobId = 'i'", 0),
        ] {
            let text = format!("SELECT * FROM devices.jobs{condition}");
            let mut found = Vec::new();
            let mut at = None;
            loop {
                let page =
                    hub.leader.queries().page("service", &text, 7, at.as_deref()).await.unwrap();
                assert_eq!(page.item_type, "DeviceJob");
                for row in page.rows {
                    let QueryRow::Job(row) = row else { panic!("{text}: {row:?}") };
                    found.push(row.identity);
                }
                at = page.continuation;
                if at.is_none() {
                    break;
                }
            }
            let count = found.len();
            found.sort();
            found.dedup();
            assert_eq!((count, found.len()), (expected, expected), "{text}");
        }
    });
}

#[test]
fn a_job_can_target_modules_or_nothing() {
    run(|| async {
        for (condition, targets) in
            [("FROM devices.modules WHERE moduleId = 'm'", 1), ("tags.none = 1", 0)]
        {
            let hub = TestHub::new().await;
            run_jobs(&hub);
            hub.leader.jobs().create_job(twin_job(condition)).await.unwrap();
            let job = ended(&hub).await;
            assert_eq!((job.status, job.statistics.devices), (JobStatus::Completed, targets));
            assert_eq!(version(&hub, module()), 1 + targets);
            assert_eq!(version(&hub, device()), 1);
        }
    });
}

#[test]
fn a_job_with_an_invalid_condition_is_refused() {
    run_with_hub(async |hub| {
        for bad in ["tags.a =", "FROM devices.jobs", "FROM devices.jobs WHERE jobId = 'x'"] {
            let made = hub.leader.jobs().create_job(twin_job(bad)).await;
            assert!(matches!(made, Err(HubError::InvalidArgument(_))), "{bad}: {made:?}");
        }
        assert_eq!(hub.leader.jobs().job(&id()).await, Err(HubError::JobNotFound("j".into())));
    });
}

#[test]
fn a_job_continues_after_a_restart_and_updates_each_twin_once() {
    run(|| async {
        let disks = Disks::new();
        let names = names(300);
        let mut hub = TestHub::with_devices(&disks, &names).await;
        hub.leader.jobs().create_job(twin_job("*")).await.unwrap();
        for done in [0, 20, 150] {
            run_jobs(&hub);
            until(&hub, |job| job.statistics.succeeded >= done && job.started.is_some()).await;
            hub = hub.restart_from(&disks).await;
        }
        run_jobs(&hub);
        let job = ended(&hub).await;
        let expected = JobStatistics { devices: 300, succeeded: 300, ..Default::default() };
        assert_eq!((job.status, job.statistics), (JobStatus::Completed, expected));
        for name in &names {
            assert_eq!(version(&hub, &device_named(name)), 2, "{name}");
        }
    });
}

#[test]
fn a_pending_method_is_not_called_again_after_a_restart() {
    run(|| async {
        let disks = Disks::new();
        let hub = TestHub::with_devices(&disks, ["d", "e"]).await;
        let client = hub.connect_for(METHODS).await;
        run_jobs(&hub);
        hub.leader.jobs().create_job(method_job(60)).await.unwrap();
        client.method().await;
        until(&hub, |job| job.statistics.failed == 1).await;
        // The method runs on `d`; `e` was offline.
        let hub = hub.restart_from(&disks).await;
        let client = hub.connect_for(METHODS).await;
        run_jobs(&hub);
        let job = ended(&hub).await;
        let expected = JobStatistics { devices: 2, failed: 2, ..Default::default() };
        assert_eq!((job.status, job.statistics), (JobStatus::Completed, expected));
        for (name, code) in [("d", "OutcomeUnknown"), ("e", "DeviceNotOnline")] {
            assert_eq!(row(&hub, &device_named(name)).unwrap().error.unwrap().code, code, "{name}");
        }
        assert!(client.sink.is_empty());
    });
}

#[test]
fn a_shutdown_does_not_mark_pending_methods_as_failed() {
    run(|| async {
        let disks = Disks::new();
        let hub = TestHub::with_devices(&disks, ["d"]).await;
        let client = hub.connect_for(METHODS).await;
        run_jobs(&hub);
        hub.leader.jobs().create_job(method_job(60)).await.unwrap();
        client.method().await;
        hub.state.facts().stopping.store(true, Ordering::Relaxed);
        hub.frontend_router().close_sessions(None).await;
        client.sink.wait_for_close().await;
        // In the meantime, the job runner notices that its call was cancelled.
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        assert_eq!(row(&hub, device()).unwrap().status, DeviceJobStatus::Running);
        let hub = hub.restart_from(&disks).await;
        run_jobs(&hub);
        ended(&hub).await;
        assert_eq!(row(&hub, device()).unwrap().error.unwrap().code, "OutcomeUnknown");
    });
}

#[test]
fn a_cancelled_job_waits_for_pending_methods() {
    run_with_hub(async |hub| {
        let client = hub.connect_for(METHODS).await;
        run_jobs(&hub);
        hub.leader.jobs().create_job(method_job(60)).await.unwrap();
        let called = client.method().await;
        let job = hub.leader.jobs().cancel_job(&id()).await.unwrap();
        assert_eq!(job.status, JobStatus::Cancelled);
        let again = hub.leader.jobs().cancel_job(&id()).await;
        assert_eq!(again, Err(HubError::JobFinished("j".into())));
        let answer = MethodAnswer { status: 7, payload: bytes::Bytes::from_static(b"{}") };
        client.session.answer_method(called.id, answer.clone());
        until(&hub, |job| job.statistics.succeeded == 1).await;
        let row = row(&hub, device()).unwrap();
        assert_eq!((row.status, row.outcome), (DeviceJobStatus::Completed, Some(answer)));
    });
}

#[test]
fn a_job_that_is_cancelled_before_its_start_changes_no_twin() {
    run_with_hub(async |hub| {
        run_jobs(&hub);
        let mut late = twin_job("*");
        late.start = Some(ironhub_domain::time::UnixMs(4_000_000_000_000));
        let job = hub.leader.jobs().create_job(late).await.unwrap();
        assert_eq!(job.status, JobStatus::Scheduled);
        hub.leader.jobs().cancel_job(&id()).await.unwrap();
        assert_eq!(ended(&hub).await.status, JobStatus::Cancelled);
        assert_eq!(version(&hub, device()), 1);
    });
}

#[test]
fn unfinished_targets_fail_when_the_job_times_out() {
    run_with_hub(async |hub| {
        let client = hub.connect_for(METHODS).await;
        run_jobs(&hub);
        hub.leader.jobs().create_job(method_job(1)).await.unwrap();
        client.method().await;
        let job = ended(&hub).await;
        assert_eq!((job.status, job.statistics.failed), (JobStatus::Completed, 1));
        assert!(job.status_message.is_some());
        while !row(&hub, device()).unwrap().status.is_final() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        assert_eq!(row(&hub, device()).unwrap().error.unwrap().code, "JobTimeout");
    });
}

#[test]
fn a_deleted_job_leaves_no_results_and_its_id_can_be_used_again() {
    run_with_hub(async |hub| {
        run_jobs(&hub);
        hub.leader.jobs().create_job(twin_job("*")).await.unwrap();
        ended(&hub).await;
        hub.leader.jobs().delete_job(&id()).await.unwrap();
        assert_eq!(row(&hub, device()), None);
        assert_eq!(hub.leader.jobs().job(&id()).await, Err(HubError::JobNotFound("j".into())));
        hub.leader.jobs().create_job(twin_job("*")).await.unwrap();
        ended(&hub).await;
        assert_eq!(version(&hub, device()), 3);
    });
}

#[test]
fn a_job_deletes_only_the_device_that_it_has_selected() {
    run_with_hub(async |hub| {
        hub.system().adopt_version(ClusterVersion::V0_3);
        hub.create("e").await;
        let (jobs, registry) = (hub.leader.jobs(), hub.leader.registry());
        let targets = [device_named("d"), device_named("e")];
        jobs.target_job(&id(), JobType::DeleteDevices, targets.to_vec()).await.unwrap();
        registry.delete_identity(&targets[1].device, None).await.unwrap();
        hub.create("e").await;
        for (target, remains) in targets.into_iter().zip([false, true]) {
            jobs.change_device_of_job(&id(), target.clone(), DeviceChange::Delete).await.unwrap();
            assert_eq!(registry.identity(&target.device).await.is_ok(), remains, "{target}");
        }
    });
}
