//! Exports the registry to a blob with one identity per line. The blob becomes visible when it is complete.

use std::time::{Duration, Instant};

use ironhub_api::requests::registry::CountRegistry;
use ironhub_api::requests::tasks::ReadEntries;
use ironhub_api::views::{RegistryEntries, RegistryEntry};
use ironhub_domain::ids::PartitionId;
use ironhub_domain::job::transfer::{TransferEvent, TransferJob};
use ironhub_domain::registry::import::{device_line, module_line};

use super::{Stop, Work, blob_name, of_blob};
use crate::blob::SasContainer;
use crate::clock;

/// Interval between two updates of the job's progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn run(
    work: &Work,
    job: &TransferJob,
    (container, blob): (&SasContainer, &str),
    without_keys: bool,
) -> Result<(), Stop> {
    // Each split would make it start again.
    while work.router.layout().next_split().is_some() {
        work.wait().await?;
    }
    let partitions = work.router.partitions();
    let name = blob_name(blob)?;
    let configurations = match &job.request.configurations {
        Some(blob) => Some((super::configurations::export(work, container, blob).await?, blob)),
        None => None,
    };
    let mut writer = container.write(&name, clock::now()).await.map_err(of_blob(blob))?;
    let devices = work.router.call(CountRegistry {}).await?.devices;
    let mut done = 0;
    let mut devices_done = 0;
    let mut reported = Instant::now();
    for partition in PartitionId::devices(partitions) {
        let mut page = work.router.call(ReadEntries { partition, after: None }).await?;
        while !page.entries.is_empty() {
            let (text, count) = lines(&page.entries, without_keys);
            done += page.entries.len() as u64;
            devices_done += count;
            // The next page is read while this one is written.
            let next = async {
                match page.last {
                    Some(last) => {
                        work.router.call(ReadEntries { partition, after: Some(last) }).await
                    }
                    None => Ok(RegistryEntries::default()),
                }
            };
            let (written, next) = tokio::join!(writer.write(text.as_bytes()), next);
            written.map_err(of_blob(blob))?;
            page = next?;
            if reported.elapsed() >= PROGRESS_INTERVAL {
                reported = Instant::now();
                let percent = percent(devices_done, devices);
                let event = TransferEvent::Progress {
                    done,
                    configurations_done: 0,
                    failed: 0,
                    percent,
                    counts: None,
                };
                work.advance(job.id.as_str(), event).await?;
            }
        }
    }
    work.router.wait_for_facts().await?;
    if work.router.partitions() != partitions {
        return Err(Stop::Interrupted);
    }
    let mut configurations_done = 0;
    if let Some(((writer, count), blob)) = configurations {
        writer.finish(clock::now()).await.map_err(of_blob(blob))?;
        configurations_done = count;
    }
    writer.finish(clock::now()).await.map_err(of_blob(blob))?;
    let event = TransferEvent::Progress {
        done,
        configurations_done,
        failed: 0,
        percent: 100,
        counts: None,
    };
    work.advance(job.id.as_str(), event).await?;
    tracing::info!(job = %job.id, lines = done, configurations = configurations_done, "export completed");
    Ok(())
}

/// The percentage of completed devices, at most 99: the job reaches 100 when the blob is complete.
pub(super) fn percent(done: u64, all: u64) -> u8 {
    let percent = done.saturating_mul(100).checked_div(all).unwrap_or(100).min(99);
    u8::try_from(percent).unwrap_or(99)
}

/// Returns the lines of the identities, and the number of devices among them.
fn lines(entries: &[RegistryEntry], without_keys: bool) -> (String, u64) {
    let mut text = String::new();
    let mut devices = 0;
    for entry in entries {
        match entry {
            RegistryEntry::Device { identity, twin } => {
                text += &device_line(identity, twin.as_ref(), without_keys);
                devices += 1;
            }
            RegistryEntry::Module { identity, twin } => {
                text += &module_line(identity, twin.as_ref(), without_keys);
            }
        }
        text.push('\n');
    }
    (text, devices)
}

#[cfg(test)]
mod tests {
    use super::percent;

    #[test]
    fn the_progress_reaches_100_percent_only_at_the_end() {
        for (done, all, expected) in
            [(0, 10, 0), (5, 10, 50), (10, 10, 99), (11, 10, 99), (0, 0, 99), (u64::MAX, 3, 99)]
        {
            assert_eq!(percent(done, all), expected, "{done} of {all}");
        }
    }
}
