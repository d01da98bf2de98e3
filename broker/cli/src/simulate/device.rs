//! State of a simulated device, without I/O. It receives events of the hub, and returns actions for the transport and
//! events to print.

use std::collections::BTreeMap;
use std::time::Instant;

use bytes::Bytes;
use serde_json::{Map, Value, json};

use super::event::{Action, Event, HubEvent};

/// Maximum number of unacknowledged telemetry messages of a device.
pub const IN_FLIGHT_MAX: usize = 32;
/// Status of all method responses.
pub const METHOD_STATUS: i32 = 200;
/// Reported property that describes the simulated device.
const REPORTED_NAME: &str = "simulated";

/// A simulated device.
#[derive(Debug)]
pub struct Device {
    protocol: &'static str,
    messages_max: Option<u64>,
    sent: u64,
    /// Unacknowledged messages by number: their body, and the time when they were first sent.
    waiting: BTreeMap<u64, (Bytes, Instant)>,
    /// Number of pending requests for the twin.
    twin_requests: usize,
    /// Version of the desired properties that the device last reported.
    applied: Option<u64>,
}

impl Device {
    /// Creates a device that sends `messages_max` telemetry messages, or sends without limit if it is `None`.
    pub fn new(protocol: &'static str, messages_max: Option<u64>) -> Self {
        Self {
            protocol,
            messages_max,
            sent: 0,
            waiting: BTreeMap::new(),
            twin_requests: 0,
            applied: None,
        }
    }

    /// Returns the number of the next message if the device can send one.
    pub fn due(&self) -> Option<u64> {
        let more = self.messages_max.is_none_or(|messages| self.sent < messages);
        (more && self.waiting.len() < IN_FLIGHT_MAX).then_some(self.sent + 1)
    }

    /// Sends the next message, whose number is [`Device::due`].
    pub fn send(&mut self, body: Bytes, now: Instant) -> Action {
        self.sent += 1;
        self.waiting.insert(self.sent, (body.clone(), now));
        Action::Send { number: self.sent, is_retry: false, body }
    }

    /// Number of unacknowledged telemetry messages.
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Number of pending requests and unacknowledged messages.
    pub fn pending_count(&self) -> usize {
        self.waiting.len() + self.twin_requests
    }

    /// Whether the device has sent all its messages and the hub has acknowledged them.
    pub fn is_finished(&self) -> bool {
        self.messages_max == Some(self.sent) && self.waiting.is_empty()
    }

    /// Returns the actions after a connect or reconnect: read the twin, and send all unacknowledged messages again.
    pub fn on_connect(&mut self, has_twin: bool) -> Vec<Action> {
        let retries = self.waiting.iter().map(|(number, (body, _))| Action::Send {
            number: *number,
            is_retry: true,
            body: body.clone(),
        });
        self.twin_requests = usize::from(has_twin);
        let twin = has_twin.then_some(Action::ReadTwin);
        twin.into_iter().chain(retries).collect()
    }

    /// Processes an event of the hub. Returns the event to print, if any, and the action of the device. Repeated
    /// acknowledgements are ignored.
    pub fn handle(&mut self, hub_event: HubEvent, now: Instant) -> (Option<Event>, Option<Action>) {
        match hub_event {
            HubEvent::Stored { number } => {
                let event = self.waiting.remove(&number).map(|(_, since)| Event::Stored {
                    number,
                    latency: now.saturating_duration_since(since),
                });
                (event, None)
            }
            HubEvent::Rejected { number, reason } => {
                let waited = self.waiting.remove(&number);
                (waited.map(|_| Event::Rejected { number, reason }), None)
            }
            HubEvent::Received(received) => {
                let ticket = received.ticket.clone();
                let id = received.id.clone();
                (Some(Event::Received(received)), Some(Action::Complete { ticket, id }))
            }
            HubEvent::Completed { id } => (Some(Event::Completed { id }), None),
            HubEvent::Called { ticket, name, payload } => {
                let answer =
                    Action::Respond { ticket, status: METHOD_STATUS, payload: payload.clone() };
                (Some(Event::Called { name, payload }), Some(answer))
            }
            HubEvent::Twin(twin) => {
                self.twin_requests = self.twin_requests.saturating_sub(1);
                let desired = twin["desired"]["$version"].as_u64().unwrap_or_default();
                let reported = twin["reported"]["$version"].as_u64().unwrap_or_default();
                (Some(Event::Twin { desired, reported }), self.apply(desired, &twin["desired"]))
            }
            HubEvent::Desired { version, patch } => {
                let report = self.apply(version, &patch);
                (Some(Event::Desired { version, patch }), report)
            }
            HubEvent::Reported { version } => {
                self.twin_requests = self.twin_requests.saturating_sub(1);
                (Some(Event::Reported { version }), None)
            }
            HubEvent::TwinRejected { status, reason } => {
                self.twin_requests = self.twin_requests.saturating_sub(1);
                (Some(Event::TwinRejected { status, reason }), None)
            }
        }
    }

    /// Reports the desired properties, once for each version.
    fn apply(&mut self, version: u64, desired: &Value) -> Option<Action> {
        if self.applied.is_some_and(|applied| version <= applied) {
            return None;
        }
        self.applied = Some(version);
        self.twin_requests += 1;
        let mut report = Map::new();
        let about = json!({"protocol": self.protocol, "desiredVersion": version});
        report.insert(REPORTED_NAME.to_owned(), about);
        let properties = desired.as_object().into_iter().flatten();
        // Names that start with a dollar sign are reserved for the hub.
        let properties = properties.filter(|(name, _)| !name.starts_with('$'));
        report.extend(properties.map(|(name, value)| (name.clone(), value.clone())));
        Some(Action::Report(Value::Object(report)))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::event::{C2dMessage, Ticket};
    use super::*;

    fn send(device: &mut Device, now: Instant) -> u64 {
        let number = device.due().unwrap();
        device.send(Bytes::from(format!("m{number}")), now);
        number
    }

    #[test]
    fn a_device_is_finished_when_all_messages_are_acknowledged() {
        let mut device = Device::new("mqtt", Some(2));
        let now = Instant::now();
        assert_eq!((send(&mut device, now), send(&mut device, now)), (1, 2));
        assert_eq!((device.due(), device.is_finished()), (None, false));
        let later = now + Duration::from_millis(5);
        let (event, action) = device.handle(HubEvent::Stored { number: 2 }, later);
        assert_eq!(event, Some(Event::Stored { number: 2, latency: Duration::from_millis(5) }));
        assert_eq!(action, None);
        // A second acknowledgement is ignored.
        assert_eq!(device.handle(HubEvent::Stored { number: 2 }, later), (None, None));
        let no = HubEvent::Rejected { number: 1, reason: "too large".into() };
        assert!(matches!(
            device.handle(no, later),
            (Some(Event::Rejected { number: 1, .. }), None)
        ));
        assert!(device.is_finished());
    }

    #[test]
    fn unacknowledged_messages_are_limited() {
        let mut device = Device::new("mqtt", None);
        let now = Instant::now();
        for _ in 0..IN_FLIGHT_MAX {
            send(&mut device, now);
        }
        assert_eq!(device.due(), None);
        device.handle(HubEvent::Stored { number: 7 }, now);
        assert_eq!(device.due(), Some(IN_FLIGHT_MAX as u64 + 1));
        assert!(!device.is_finished());
    }

    #[test]
    fn unacknowledged_messages_are_sent_again_after_a_reconnect() {
        let mut device = Device::new("mqtt", None);
        let now = Instant::now();
        assert_eq!(device.on_connect(true), [Action::ReadTwin]);
        for _ in 0..3 {
            send(&mut device, now);
        }
        device.handle(HubEvent::Stored { number: 2 }, now);
        let retry = |number: u64| Action::Send {
            number,
            is_retry: true,
            body: Bytes::from(format!("m{number}")),
        };
        assert_eq!(device.on_connect(false), [retry(1), retry(3)]);
    }

    #[test]
    fn a_method_response_contains_the_payload_of_the_call() {
        let mut device = Device::new("mqtt", None);
        let ticket = Ticket(Bytes::from_static(b"1f"));
        let payload = Bytes::from_static(b"{\"delay\":5}");
        let call = HubEvent::Called {
            ticket: ticket.clone(),
            name: "reboot".into(),
            payload: payload.clone(),
        };
        let (event, action) = device.handle(call, Instant::now());
        assert_eq!(event, Some(Event::Called { name: "reboot".into(), payload: payload.clone() }));
        assert_eq!(action, Some(Action::Respond { ticket, status: 200, payload }));
    }

    #[test]
    fn received_messages_are_completed() {
        let mut device = Device::new("mqtt", None);
        let received = C2dMessage {
            ticket: Ticket(Bytes::from_static(b"7")),
            id: Some("m1".into()),
            properties: Vec::new(),
            body: Bytes::from_static(b"hello"),
        };
        let (event, action) = device.handle(HubEvent::Received(received.clone()), Instant::now());
        assert_eq!(event, Some(Event::Received(received.clone())));
        let C2dMessage { ticket, id, .. } = received;
        assert_eq!(action, Some(Action::Complete { ticket, id }));
    }

    #[test]
    fn desired_properties_are_reported_once_per_version() {
        let mut device = Device::new("amqp", None);
        let now = Instant::now();
        let twin = json!({"desired": {"a": 1, "$version": 3}, "reported": {"$version": 7}});
        let (event, action) = device.handle(HubEvent::Twin(twin.clone()), now);
        assert_eq!(event, Some(Event::Twin { desired: 3, reported: 7 }));
        let about = |version: u64| json!({"protocol": "amqp", "desiredVersion": version});
        assert_eq!(action, Some(Action::Report(json!({"simulated": about(3), "a": 1}))));
        assert_eq!(device.pending_count(), 1);
        device.handle(HubEvent::Reported { version: 8 }, now);
        assert_eq!(device.pending_count(), 0);
        // After a reconnect, the twin has not changed.
        assert_eq!(device.handle(HubEvent::Twin(twin), now).1, None);
        let desired = |version, patch| HubEvent::Desired { version, patch };
        let (_, action) = device.handle(desired(4, json!({"a": null, "$version": 4})), now);
        assert_eq!(action, Some(Action::Report(json!({"simulated": about(4), "a": null}))));
        let (event, action) = device.handle(desired(4, json!({"$version": 4})), now);
        assert!(event.is_some() && action.is_none());
    }
}
