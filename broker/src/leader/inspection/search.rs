//! Finds messages in the event logs. The logs have no index by device or message id, so this reads them backward.

use std::time::{Duration, Instant};

use ironhub_api::replies::Json;
use ironhub_api::replies::inspection::MessagePreview;
use ironhub_api::requests::inspection::{Search, SearchResult};
use ironhub_domain::HubError;
use ironhub_domain::event::{D2cMessage, Event, MessageKey, MessageSource, Origin, StartPosition};
use ironhub_domain::ids::{DeviceId, PartitionId};
use ironhub_domain::routing::{Routing, dead_letter};
use ironhub_domain::time::UnixMs;

use super::preview::{self, SHORT};
use super::{Inspector, read_disk};
use crate::leader::delivery::Summary;
use crate::partition::{EventReader, records};

/// Time for all logs of a partition together.
const SEARCH_TIME: Duration = Duration::from_millis(800);
/// Maximum number of events between two checks of the time.
const STEP_EVENTS_MAX: u64 = 1024;
/// Maximum size of the events that are in memory at the same time.
const READ_BYTES: usize = 1024 * 1024;

type Matches = Vec<(MessageKey, MessagePreview)>;

impl Inspector<'_> {
    pub(in crate::leader) async fn find_messages(
        self,
        partition: PartitionId,
        mut search: Search,
    ) -> Result<SearchResult, HubError> {
        let routes = self.leader.facts().routes.load_full();
        search.text.iter_mut().for_each(|text| text.make_ascii_lowercase());
        let letters_of = search.dead_letters_of.as_ref().and_then(|name| routes.find(name));
        let streams = match (search.stream, letters_of) {
            (Some(stream), _) => vec![stream],
            (None, Some((endpoint, own))) => routes.dead_letter_logs(endpoint, own),
            (None, None) => routes.all_streams(),
        };
        let state = &self.leader.state;
        let mut readers = Vec::new();
        for stream in streams {
            // Logs keep delivered events and sent dead letters for some time.
            let first = if letters_of.is_some() {
                state.context_at(partition)?.read(|store, id| records::cursor(store, id, stream))?
            } else if search.stream.is_some() {
                state.cursors.open(stream, "", partition).next()
            } else {
                0
            };
            readers.push((state.open_reader(partition, stream), first));
        }
        let tap = search.device.as_ref().and_then(|device| self.leader.facts().taps.find(device));
        let tap = tap.filter(|_| search.stream.is_none() && letters_of.is_none());
        let recorded = tap.map(|tap| tap.activity.borrow().telemetry.clone()).unwrap_or_default();
        let is_wanted = |summary: &Summary| {
            summary.partition == partition
                && !search.needs_logs()
                && is_wanted(
                    &search,
                    &summary.device,
                    summary.message_id.as_deref(),
                    summary.key.time,
                )
        };
        let delivered = self.leader.state.health.find_delivered(is_wanted, search.max + 1);
        read_disk(move || {
            let routing = routes.table().routing();
            let mut all = Matches::new();
            let mut complete_from = None;
            for (reader, first) in &readers {
                let (matches, from) = search_log(
                    reader,
                    *first,
                    &search,
                    routing,
                    SEARCH_TIME / readers.len() as u32,
                )?;
                add_new(&mut all, matches);
                complete_from = complete_from.max(from);
            }
            // Messages without a route are only in the recording.
            let recorded = recorded.iter().rev().filter(|(_, telemetry)| telemetry.stored.is_ok());
            let recorded = recorded.filter_map(|(_, telemetry)| {
                select(&search, routing, &telemetry.origin, &telemetry.message, telemetry.time)
            });
            add_new(&mut all, recorded.take(search.max + 1).collect());
            for messages in delivered {
                add_new(
                    &mut all,
                    messages
                        .iter()
                        .map(|summary| (summary.key, preview::write_summary(summary)))
                        .collect(),
                );
            }
            let messages = all.into_iter().map(|(_, message)| Json(message)).collect();
            Ok(SearchResult { messages, complete_from })
        })
        .await
    }
}

/// Adds the messages of another log, except copies of known ones.
fn add_new(all: &mut Matches, mut more: Matches) {
    more.retain(|(key, _)| all.iter().all(|(known, _)| known.distance(*key).is_none()));
    all.append(&mut more);
}

fn is_wanted(search: &Search, device: &DeviceId, message_id: Option<&str>, time: UnixMs) -> bool {
    search.before.is_none_or(|before| time < before)
        && search.device.as_ref().is_none_or(|wanted| wanted == device)
        && search.message_id.as_deref().is_none_or(|wanted| Some(wanted) == message_id)
}

fn select(
    search: &Search,
    routing: &Routing,
    origin: &Origin,
    message: &D2cMessage,
    time: UnixMs,
) -> Option<(MessageKey, MessagePreview)> {
    let failed_endpoint = dead_letter::read(message).map(|(endpoint, _)| endpoint);
    let is_match = is_wanted(search, &origin.device, message.system.message_id.as_deref(), time)
        && search.dead_letters_of.as_ref().is_none_or(|wanted| {
            failed_endpoint.is_some_and(|name| name.eq_ignore_ascii_case(wanted))
        })
        && search.text.as_ref().is_none_or(|text| {
            message.contains(text) || origin.device.as_str().to_ascii_lowercase().contains(text)
        });
    if !is_match {
        return None;
    }
    let key = MessageKey::new(origin, message, time, routing);
    if !search.wants_numbers {
        return Some((key, preview::write_message(origin, message, time, routing, SHORT)));
    }
    // A dead letter would repeat its numbers at a later time.
    if origin.source != MessageSource::Telemetry || failed_endpoint.is_some() {
        return None;
    }
    let module = origin.module.as_ref().map(|module| format!("{module}/")).unwrap_or_default();
    let numbers =
        message.numbers().into_iter().map(|(path, value)| (format!("{module}{path}"), value));
    let preview = MessagePreview { time, numbers: numbers.collect(), ..MessagePreview::default() };
    (!preview.numbers.is_empty()).then_some((key, preview))
}

/// Returns the matches from the event `first` on, and the time from which they are complete.
fn search_log(
    reader: &EventReader,
    first: u64,
    search: &Search,
    routing: &Routing,
    time_max: Duration,
) -> Result<(Matches, Option<UnixMs>), HubError> {
    let start = Instant::now();
    let log = reader.bounds();
    let mut end = search.before.map_or(Ok(log.next_sequence), |time| find_time(reader, time))?;
    let mut step = search.max as u64;
    let mut matches = Matches::new();
    let first = first.max(log.first_sequence);
    while end > first {
        let from = log.skip_gap_before(end).saturating_sub(step).max(first);
        let mut oldest = None;
        visit(reader, from..end, |event| {
            oldest.get_or_insert(event.enqueued);
            matches.extend(select(search, routing, &event.origin, &event.message, event.enqueued));
        })?;
        end = from;
        step = (step * 2).min(STEP_EVENTS_MAX);
        let Some(oldest) = oldest else { break };
        // Events of the same millisecond may precede this step.
        let complete_from = UnixMs(oldest.0 + 1);
        let complete = matches.iter().filter(|(key, _)| key.time >= complete_from).count();
        let has_advanced = search.before.is_none_or(|before| complete_from < before);
        let is_late = start.elapsed() >= time_max && has_advanced;
        if end > first && (complete >= search.max || is_late) {
            return Ok((matches, Some(complete_from)));
        }
    }
    Ok((matches, None))
}

/// The sequence number of the first event at or after a time.
fn find_time(reader: &EventReader, time: UnixMs) -> Result<u64, HubError> {
    reader.resolve(StartPosition::EnqueuedTime { time, inclusive: true })
}

fn visit(
    reader: &EventReader,
    mut range: std::ops::Range<u64>,
    mut visit: impl FnMut(Event),
) -> Result<(), HubError> {
    while !range.is_empty() {
        let events = reader.read(range.start, READ_BYTES, (range.end - range.start) as usize)?;
        range.start = events.last().map_or(range.end, |last| last.sequence + 1);
        events.into_iter().filter(|event| event.sequence < range.end).for_each(&mut visit);
    }
    Ok(())
}

/// Finds the copy of a message in one log.
pub(super) fn find_copy(
    reader: &EventReader,
    device: &DeviceId,
    key: MessageKey,
    routing: &Routing,
) -> Result<Option<Event>, HubError> {
    let from = find_time(reader, UnixMs(key.time.0.saturating_sub(MessageKey::SLACK_MS)))?;
    let end = find_time(reader, UnixMs(key.time.0.saturating_add(MessageKey::SLACK_MS + 1)))?;
    let mut best: Option<(u64, Event)> = None;
    visit(reader, from..end, |event| {
        if event.origin.device == *device
            && let Some(distance) = key.distance(MessageKey::of(&event, routing))
            && best.as_ref().is_none_or(|(known, _)| distance < *known)
        {
            best = Some((distance, event));
        }
    })?;
    Ok(best.map(|(_, event)| event))
}
