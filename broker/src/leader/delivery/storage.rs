//! Writes the events of a partition to blobs. A blob contains the events of a time interval, up to a maximum size.
//!
//! Events wait in the event log, so no batch is held in memory. The name of a blob contains the sequence number of its
//! first event. If a blob is written again after a failure, it replaces the earlier one.

use std::sync::Arc;
use std::time::{Duration, Instant};

use backon::{BackoffBuilder, ExponentialBuilder};
use ironhub_api::requests::inspection::DeliveryOutcome;
use ironhub_domain::event::Event;
use ironhub_domain::routing::{ContainerLocation, Encoding, Storage as Settings};
use ironhub_domain::time::UnixMs;
use ironhub_traces::{Destination, Spans};

use super::endpoint_log::{EndpointLog, HUB_PAUSE};
use super::receipts::RECEIPTS_MAX;
use super::{avro, render};
use crate::blob::{BlobError, BlobName, ContainerName, SasContainer, Storage};
use crate::clock;

/// Maximum encoded size of the events that are in memory at the same time.
const READ_BYTES: usize = 256 * 1024;
const READ_EVENTS_MAX: usize = 1024;

/// Spark and Hive skip files whose name begins with an underscore.
const TEST_BLOB: &str = "_ironhub-test";
/// Maximum delay between two attempts. Attempts continue while the hub has the events.
const PAUSE_MAX: Duration = Duration::from_secs(60);
const BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(HUB_PAUSE)
    .with_max_delay(PAUSE_MAX)
    .without_max_times();

/// The reason why a blob was not written. The health of the endpoint shows it.
#[derive(Debug, thiserror::Error)]
pub(super) enum WriteError {
    #[error("{0}")]
    Blob(#[from] BlobError),
    #[error("the blob's name: {0}")]
    Name(#[from] crate::blob::NameError),
    #[error("{0}")]
    Hub(#[from] ironhub_domain::HubError),
}

/// Writes blobs until dropped.
pub(super) async fn run(mut endpoint_log: EndpointLog, settings: Settings, blobs: Arc<Storage>) {
    endpoint_log.open().await;
    let mut pauses = BACKOFF.build();
    loop {
        endpoint_log.wait().await;
        let mut spans = Spans::default();
        let written = match gather(&mut endpoint_log, &settings).await {
            Ok(Some(first)) => write(&endpoint_log, &settings, &blobs, first, &mut spans).await,
            Ok(None) => continue,
            Err(error) => Err(error),
        };
        match written {
            Ok(end) => {
                drop(spans);
                let count = endpoint_log.bounds().count(endpoint_log.next()..end);
                endpoint_log.advance(end);
                endpoint_log.count_delivered(count);
                endpoint_log.save().await;
                pauses = BACKOFF.build();
            }
            Err(error) => {
                spans.fail(&error);
                drop(spans);
                let partition = endpoint_log.partition.id();
                tracing::warn!(endpoint = endpoint_log.endpoint, %partition, %error, "failed to write a blob");
                let pause = pauses.next().unwrap_or(PAUSE_MAX);
                let pause = pause.mul_f64(1.0 - rand::random::<f64>() / 2.0);
                endpoint_log.pause(&error.to_string(), pause, None).await;
            }
        }
    }
}

/// Waits until the batch is large or old enough. Returns its first event, unless it has expired.
async fn gather(
    endpoint_log: &mut EndpointLog,
    settings: &Settings,
) -> Result<Option<Event>, WriteError> {
    let first = endpoint_log.read(endpoint_log.next(), 1, 1).await?.into_iter().next();
    let Some(first) = first else { return Ok(None) };
    // The event may have a time in the future, from a clock that was wrong.
    let now = UnixMs(clock::now().0.max(first.enqueued.0));
    let started = Instant::now();
    loop {
        let bytes = endpoint_log.bounds().bytes_from(first.offset);
        let now = UnixMs(now.0 + started.elapsed().as_millis() as u64);
        let Some(rest) = rest_of(&first, settings, bytes, now) else {
            return Ok(Some(first));
        };
        tokio::select! {
            () = endpoint_log.wait_for_change() => {}
            () = tokio::time::sleep(rest) => {}
        }
    }
}

/// The remaining time until the batch is complete, or `None` if it is: it has the maximum size, or its first event is
/// old enough.
fn rest_of(first: &Event, settings: &Settings, bytes: u64, now: UnixMs) -> Option<Duration> {
    if bytes >= settings.batch_bytes {
        return None;
    }
    let due = first.enqueued.0.saturating_add(settings.batch_seconds.saturating_mul(1000));
    let rest = due.saturating_sub(now.0);
    (rest > 0).then(|| Duration::from_millis(rest))
}

/// Writes a blob that starts with `first`. Returns the sequence number after its last event. Adds the traces of its events
/// to `spans`.
async fn write(
    endpoint_log: &EndpointLog,
    settings: &Settings,
    blobs: &Storage,
    first: Event,
    spans: &mut Spans,
) -> Result<u64, WriteError> {
    let end = endpoint_log.bounds().next_sequence;
    let now = clock::now();
    let container = open(&settings.container, blobs, now)?;
    let hub = endpoint_log.state.facts().hub_name();
    let name = settings.name_format.name(hub, endpoint_log.partition.id(), first.enqueued);
    let name =
        BlobName::new(with_number(&name, first.sequence, endpoint_log.bounds().generation()))?;
    let mut writer = container.write(&name, now).await?;
    let sync: avro::Sync = rand::random();
    if settings.encoding == Encoding::Avro {
        writer.write(&avro::header(&sync)).await?;
    }
    let mut next = first.sequence;
    let mut summaries = Vec::new();
    loop {
        let mut events = endpoint_log.read(next, READ_BYTES, READ_EVENTS_MAX).await?;
        events.retain(|event| {
            event.sequence < end && event.offset < first.offset.saturating_add(settings.batch_bytes)
        });
        let Some(last) = events.last() else { break };
        next = last.sequence + 1;
        summaries.extend(
            endpoint_log.summarize(&events[..events.len().min(RECEIPTS_MAX - summaries.len())]),
        );
        let endpoint = Destination::Endpoint(&endpoint_log.endpoint);
        spans.append(ironhub_traces::deliver(endpoint_log.partition.id(), endpoint, &events));
        let bytes = match settings.encoding {
            Encoding::Avro => avro::block(&events, &sync),
            Encoding::JsonLines => lines(&events),
        };
        writer.write(&bytes).await?;
    }
    writer.finish(clock::now()).await?;
    let EndpointLog { state, endpoint, .. } = endpoint_log;
    state.health.add_receipts(endpoint, summaries, DeliveryOutcome::Delivered, name.as_str());
    Ok(next)
}

/// Writes the empty blob [`TEST_BLOB`].
pub(super) async fn test(settings: &Settings, blobs: &Storage) -> Result<(), WriteError> {
    let now = clock::now();
    let writer = open(&settings.container, blobs, now)?
        .write(&BlobName::new(TEST_BLOB.to_owned())?, now)
        .await?;
    writer.finish(now).await?;
    Ok(())
}

fn open(
    container: &ContainerLocation,
    blobs: &Storage,
    now: UnixMs,
) -> Result<SasContainer, WriteError> {
    Ok(match container {
        ContainerLocation::Own(name) => {
            let name = ContainerName::new(name).map_err(BlobError::from)?;
            blobs.own_container(&name, now)?
        }
        ContainerLocation::Uri(uri) => blobs.container(uri, now)?,
    })
}

fn lines(events: &[Event]) -> Vec<u8> {
    let mut out = Vec::new();
    for event in events {
        out.extend_from_slice(render::event(event).to_string().as_bytes());
        out.push(b'\n');
    }
    out
}

/// Inserts the sequence number of the first event before the extension. The name format has a resolution of one minute,
/// but a partition can fill several blobs in this time. A restored log adds its generation: the old hub may have written
/// a blob with this name and with events that the backup does not have.
fn with_number(name: &str, sequence: u64, generation: u64) -> String {
    let number =
        if generation == 0 { sequence.to_string() } else { format!("{sequence}-r{generation}") };
    let file = name.rfind('/').map_or(0, |slash| slash + 1);
    match name[file..].rfind('.') {
        Some(dot) if dot > 0 => {
            let (stem, extension) = name.split_at(file + dot);
            format!("{stem}_{number}{extension}")
        }
        Some(_) | None => format!("{name}_{number}"),
    }
}

#[cfg(test)]
mod tests {
    use ironhub_domain::routing::BlobNameFormat;

    use super::*;
    use crate::leader::delivery::render::tests::sample;

    #[test]
    fn the_sequence_number_precedes_the_extension() {
        for (name, expected) in [
            ("hub/00/05", "hub/00/05_7"),
            ("hub/00/05.json", "hub/00/05_7.json"),
            ("hub.x/00/05", "hub.x/00/05_7"),
            ("hub/.05", "hub/.05_7"),
            ("05.tar.gz", "05.tar_7.gz"),
        ] {
            assert_eq!(with_number(name, 7, 0), expected);
        }
        assert_eq!(with_number("05.json", 7, 3), "05_7-r3.json");
    }

    #[test]
    fn a_batch_is_complete_when_it_is_large_or_old_enough() {
        let settings = Settings {
            container: ContainerLocation::Own("c12".into()),
            name_format: BlobNameFormat::default(),
            batch_seconds: 60,
            batch_bytes: 1000,
            encoding: Encoding::JsonLines,
            is_paused: false,
        };
        let first = sample(0, "", false);
        let check = |bytes: u64, age: u64, rest: Option<u64>| {
            let now = UnixMs(first.enqueued.0 + age);
            let expected = rest.map(Duration::from_millis);
            assert_eq!(rest_of(&first, &settings, bytes, now), expected, "{bytes} {age}");
        };
        check(999, 0, Some(60_000));
        check(999, 59_999, Some(1));
        check(999, 60_000, None);
        check(1000, 0, None);
    }

    #[test]
    fn each_event_is_one_line() {
        let events = [sample(0, r#"{"a":"x\ny"}"#, true), sample(1, "two", false)];
        let text = String::from_utf8(lines(&events)).unwrap();
        assert_eq!(text.lines().count(), 2);
        assert!(text.ends_with("}\n"));
    }
}
