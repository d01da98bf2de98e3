//! Reads the recording of a device. The client asks for each part, so a slow one gets fewer entries, never old ones.

use std::sync::Arc;
use std::time::Duration;

use ironhub_api::replies::inspection::{ActivityEntry, ActivityEvent, DeviceActivity};
use ironhub_domain::HubError;
use ironhub_domain::event::D2cMessage;
use ironhub_domain::ids::DeviceId;

use super::Inspector;
use super::preview::{self, SHORT};
use crate::leader::context::{Activity, Note, Telemetry};

/// Time for which a request waits for an entry.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// Maximum number of messages in a response, and of other entries.
const ENTRIES_MAX: usize = 50;

impl Inspector<'_> {
    pub(in crate::leader) async fn watch_device(
        self,
        device: &DeviceId,
        after: Option<(u32, u64)>,
        word: &str,
    ) -> Result<DeviceActivity, HubError> {
        self.leader.existing_actor(device)?;
        let tap = self.leader.facts().taps.open(device)?;
        let known = after.filter(|(id, _)| *id == tap.id).map(|(_, number)| number);
        let mut activity = tap.activity.subscribe();
        if let Some(known) = known {
            let context = self.leader.state.context(device);
            tokio::select! {
                _ = activity.wait_for(|activity| activity.next > known) => {}
                () = tokio::time::sleep(WAIT_MAX) => {}
                () = context.partition().wait_for_end() => return Err(context.partition().no_leader()),
            }
        }
        let from = known.unwrap_or_default();
        let (next, mut entries, telemetry) = copy_entries(&activity.borrow(), from);
        let word = word.to_lowercase();
        let newest =
            telemetry.iter().rev().filter(|(_, telemetry)| contains(&telemetry.message, &word));
        entries.extend(
            newest
                .take(ENTRIES_MAX)
                .map(|(number, telemetry)| (*number, write_telemetry(telemetry))),
        );
        entries.sort_by_key(|(number, _)| *number);
        Ok(DeviceActivity {
            next: format!("{}-{next}", tap.id),
            has_gap: after.is_some() && known.is_none(),
            omitted: known.map_or(0, |known| next.saturating_sub(known + entries.len() as u64)),
            entries: Vec::from_iter(entries.into_iter().map(|(number, event)| ActivityEntry {
                number: format!("{}-{number}", tap.id),
                event,
            })),
        })
    }
}

type Numbered<T> = Vec<(u64, T)>;

/// Copies as little as possible, because acknowledgements wait while the recording is borrowed.
fn copy_entries(
    activity: &Activity,
    from: u64,
) -> (u64, Numbered<ActivityEvent>, Numbered<Arc<Telemetry>>) {
    let notes = activity.notes.iter().rev().take_while(|(number, _)| *number >= from);
    let notes = notes.take(ENTRIES_MAX).map(|(number, note)| (*number, write_note(note)));
    let telemetry = activity.telemetry.iter().filter(|(number, _)| *number >= from);
    (activity.next, notes.collect(), telemetry.cloned().collect())
}

/// `word` is in lower case.
fn contains(message: &D2cMessage, word: &str) -> bool {
    let has = |text: &str| text.to_lowercase().contains(word);
    let mut properties = message.properties.iter();
    word.is_empty()
        || message.system.message_id.as_deref().is_some_and(has)
        || properties.any(|property| {
            has(&format!("{}={}", property.name, property.value.as_deref().unwrap_or("")))
        })
        || has(&String::from_utf8_lossy(&message.body))
}

fn write_telemetry(telemetry: &Telemetry) -> ActivityEvent {
    let Telemetry { time, origin, message, routes, stored } = telemetry;
    let message = preview::write_message(origin, message, *time, routes.table().routing(), SHORT);
    ActivityEvent::Telemetry { message, error: stored.clone().err() }
}

fn write_note(Note { time, kind, module, body, bytes, text }: &Note) -> ActivityEvent {
    ActivityEvent::Note {
        kind: (*kind).into(),
        time: *time,
        module_id: module.as_ref().map(ToString::to_string),
        text: text.clone(),
        body: preview::write_body(body, *bytes, SHORT),
    }
}
