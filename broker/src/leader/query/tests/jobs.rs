//! Rows of `devices.jobs` by device are looked up in each job instead of reading all rows.

use ironhub_domain::ids::IdentityId;
use ironhub_domain::job::{JobId, JobType};
use ironhub_domain::partition::JobCommand;
use ironhub_domain::time::UnixMs;

use super::*;
use crate::hub::test_hub::module_of;
use crate::leader::query::access_path::Candidate;
use crate::leader::query::job_rows::of_devices;

async fn target(hub: &TestHub, job: &str, identities: Vec<IdentityId>) {
    for identity in identities {
        let command = Command::Job(JobCommand::Target {
            notes_generations: true,
            job: JobId::new(job).unwrap(),
            job_type: JobType::UpdateTwin,
            identities: vec![identity.clone()],
            now: UnixMs(5),
        });
        let context = hub.state.context(&identity.device);
        context.partition().change(&command).await.unwrap();
    }
}

#[test]
fn the_rows_of_a_device_are_found_in_all_jobs_with_any_page_size() {
    run_with_hub(async |hub| {
        for n in 0..8 {
            hub.create(&format!("n{n}")).await;
        }
        for job in ["a", "b", "b+", "c"] {
            target(&hub, job, (0..8).map(|n| device_named(&format!("n{n}"))).collect()).await;
        }
        target(&hub, "b", vec![device_named("d"), module_of("m"), module_of("m2")]).await;
        let rows = |jobs: &[&str], names: &[&str]| -> BTreeSet<String> {
            let row = |job: &&str| names.iter().map(|name| format!("{name} of {job}")).collect();
            jobs.iter().flat_map(|job| -> Vec<String> { row(job) }).collect()
        };
        let all = ["a", "b", "b+", "c"];
        for (condition, expected) in [
            ("deviceId = 'n3'", rows(&all, &["n3"])),
            ("deviceId = 'd'", rows(&["b"], &["d", "d/m", "d/m2"])),
            ("deviceId IN ['n1', 'd', 'n7', 'none', 'no id']", {
                let mut both = rows(&all, &["n1", "n7"]);
                both.extend(rows(&["b"], &["d", "d/m", "d/m2"]));
                both
            }),
            ("deviceId = 'd' AND jobId = 'b'", rows(&["b"], &["d", "d/m", "d/m2"])),
            ("deviceId = 'd' AND jobId = 'a'", BTreeSet::new()),
            ("deviceId = 'n2' AND jobId IN ['a', 'c']", rows(&["a", "c"], &["n2"])),
        ] {
            let text = format!("SELECT * FROM devices.jobs WHERE {condition}");
            for max in [1, 2, 100] {
                let found = names(&hub, &text, max).await;
                let set: BTreeSet<String> = found.iter().cloned().collect();
                assert_eq!((found.len(), &set), (set.len(), &expected), "{text}: {max}");
            }
        }
    });
}

#[test]
fn the_search_for_a_device_can_continue_after_any_number_of_lookups() {
    run_with_hub(async |hub| {
        for job in ["a", "b", "c"] {
            target(&hub, job, vec![device_named("d"), module_of("m")]).await;
        }
        target(&hub, "b", vec![module_of("m2")]).await;
        let context = hub.state.context(&device().device);
        let store = context.store();
        let partition = context.id();
        let devices = ["a", "d", "e"].map(|id| device_named(id).device);
        for max in [1, 2, 3, 4, 100] {
            let mut found = Vec::new();
            let mut after = None;
            loop {
                let chunk = of_devices(store, partition, &devices, after.as_ref(), max).unwrap();
                found.extend(chunk.candidates.iter().map(Candidate::key));
                after = chunk.read_to;
                if after.is_none() {
                    break;
                }
            }
            assert_eq!(found.len(), 7, "{max}");
            assert!(found.is_sorted(), "{max}");
        }
    });
}
