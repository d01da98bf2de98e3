//! Prints and counts the events of simulated devices, as text or JSON.

use std::cell::RefCell;
use std::io::{IsTerminal, Write};
use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use indicatif::ProgressBar;
use serde_json::{Map, Value, json};

use super::SimulateArgs;
use super::device::METHOD_STATUS;
use super::event::{C2dMessage, Event};
use crate::colored_stdout;
use crate::duration::unix_ms;
use crate::output::{escape, paint};
use crate::progress_bar::style;

/// Maximum number of characters of a body that are printed.
const TEXT_CHARS_SHOWN: usize = 200;

/// Prints and counts events.
#[derive(Debug)]
pub struct Report {
    /// Print JSON objects instead of text.
    json: bool,
    /// Print only the summary.
    quiet: bool,
    colored: bool,
    progress: ProgressBar,
    counts: RefCell<Counts>,
}

/// Counters of the summary.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Opened connections.
    pub connected: u64,
    /// Lost connections and failed attempts.
    pub lost: u64,
    /// Devices that stopped because of an error.
    pub gave_up: u64,
    /// The last of these errors.
    pub last_error: Option<String>,
    /// Acknowledged telemetry messages.
    pub stored: u64,
    /// Rejected telemetry messages.
    pub rejected: u64,
    /// Telemetry messages that were not acknowledged before the end.
    pub unanswered: u64,
    /// Received cloud-to-device messages.
    pub received: u64,
    /// Completed cloud-to-device messages.
    pub completed: u64,
    /// Answered direct methods.
    pub called: u64,
    /// Changes of desired properties.
    pub desired: u64,
    /// Accepted updates of reported properties.
    pub reported: u64,
    /// Sum of the times until telemetry was acknowledged.
    pub latency_sum: Duration,
    /// The longest of these times.
    pub latency_max: Duration,
}

impl Report {
    /// `messages` is the total number of telemetry messages that the devices will send, if it is known.
    pub fn new(args: &SimulateArgs, messages: Option<u64>) -> Self {
        // Hide the progress bar if events are printed to the same terminal.
        let is_visible = args.quiet || !std::io::stdout().is_terminal();
        Self {
            json: args.json,
            quiet: args.quiet,
            colored: colored_stdout(),
            progress: if is_visible { progress(messages) } else { ProgressBar::hidden() },
            counts: RefCell::default(),
        }
    }

    /// Prints and counts an event. Returns an error if standard output is closed.
    pub fn print(&self, device: &str, event: &Event) -> std::io::Result<()> {
        self.counts.borrow_mut().add(event);
        if let Event::Stored { .. } | Event::Rejected { .. } = event {
            self.progress.inc(1);
        }
        if self.quiet {
            return Ok(());
        }
        let now = SystemTime::now();
        let line = if self.json {
            object(device, event, now).to_string()
        } else {
            line(device, event, now, self.colored)
        };
        writeln!(std::io::stdout(), "{line}")
    }

    /// Counts the unacknowledged messages of a device that has ended.
    pub fn add_unanswered(&self, unanswered: usize) {
        self.counts.borrow_mut().unanswered += unanswered as u64;
    }

    /// Returns the current counters.
    pub fn counts(&self) -> Counts {
        self.counts.borrow().clone()
    }

    /// Prints the summary. Returns an error if standard output is closed.
    pub fn end(&self, devices: usize, protocol: &str, time: Duration) -> std::io::Result<()> {
        self.progress.finish_and_clear();
        let counts = self.counts();
        let text = if self.json {
            counts.object(devices, protocol, time).to_string()
        } else {
            counts.text(devices, protocol, time)
        };
        writeln!(std::io::stdout(), "{text}")
    }
}

impl Counts {
    fn add(&mut self, event: &Event) {
        let count = match event {
            Event::Connected => &mut self.connected,
            Event::Lost { .. } => &mut self.lost,
            Event::GaveUp { reason } => {
                self.last_error = Some(reason.clone());
                &mut self.gave_up
            }
            Event::Stored { latency, .. } => {
                self.latency_sum += *latency;
                self.latency_max = self.latency_max.max(*latency);
                &mut self.stored
            }
            Event::Rejected { .. } => &mut self.rejected,
            Event::Received(_) => &mut self.received,
            Event::Completed { .. } => &mut self.completed,
            Event::Called { .. } => &mut self.called,
            Event::Desired { .. } => &mut self.desired,
            Event::Reported { .. } => &mut self.reported,
            Event::Twin { .. } | Event::TwinRejected { .. } => return,
        };
        *count += 1;
    }

    fn mean(&self) -> Duration {
        self.latency_sum
            .checked_div(u32::try_from(self.stored).unwrap_or(u32::MAX))
            .unwrap_or_default()
    }

    fn per_second(&self, time: Duration) -> f64 {
        self.stored as f64 / time.as_secs_f64().max(0.001)
    }

    fn text(&self, devices: usize, protocol: &str, time: Duration) -> String {
        let Self { stored, rejected, unanswered, received, completed, .. } = self;
        let Self { connected, lost, gave_up, called, desired, reported, .. } = self;
        let rate = self.per_second(time);
        let mean = ms(self.mean());
        let longest = ms(self.latency_max);
        let seconds = time.as_secs_f64();
        let noun = if devices == 1 { "device" } else { "devices" };
        format!(
            "{devices} {noun} over {protocol} for {seconds:.1} s\n\
             telemetry    {stored} stored ({rate:.1}/s; mean {mean} ms, longest {longest} ms), \
             {rejected} rejected, {unanswered} unacknowledged\n\
             messages     {received} received, {completed} completed\n\
             methods      {called} answered\n\
             twin         {desired} desired changes, {reported} reports\n\
             connections  {connected} opened, {lost} lost; {gave_up} devices stopped"
        )
    }

    fn object(&self, devices: usize, protocol: &str, time: Duration) -> Value {
        json!({
            "event": "summary", "devices": devices, "protocol": protocol,
            "seconds": time.as_secs_f64(), "telemetryStored": self.stored,
            "telemetryNotTaken": self.rejected, "telemetryUnanswered": self.unanswered,
            "perSecond": self.per_second(time), "meanMilliseconds": exact_ms(self.mean()),
            "longestMilliseconds": exact_ms(self.latency_max),
            "messagesReceived": self.received, "messagesCompleted": self.completed,
            "methodsAnswered": self.called, "desiredChanges": self.desired,
            "reports": self.reported, "connections": self.connected,
            "connectionsLost": self.lost, "gaveUp": self.gave_up,
        })
    }
}

/// Formats an event as text: time, device and description.
pub fn line(device: &str, event: &Event, now: SystemTime, colored: bool) -> String {
    let is_error = matches!(
        event,
        Event::Rejected { .. }
            | Event::TwinRejected { .. }
            | Event::Lost { .. }
            | Event::GaveUp { .. }
    );
    // Escape control characters, because the text can contain data from services.
    let text = escape(&describe(event));
    let text = if is_error { paint(colored, "31", &text) } else { text };
    format!(
        "{}  {}  {text}",
        paint(colored, "2", &unix_ms(now).iso8601()),
        paint(colored, "1;36", &escape(device))
    )
}

fn describe(event: &Event) -> String {
    match event {
        Event::Connected => "connected".to_owned(),
        Event::Stored { number, latency } => {
            format!("telemetry {number} acknowledged after {} ms", ms(*latency))
        }
        Event::Rejected { number, reason } => format!("telemetry {number} rejected: {reason}"),
        Event::Received(C2dMessage { id, properties, body, .. }) => {
            let mut text =
                format!("{} received: {}", describe_message(id.as_deref()), format_body(body));
            for (name, value) in properties {
                text += "  ";
                text += name;
                text += &value.as_ref().map_or_else(String::new, |value| format!("={value}"));
            }
            text
        }
        Event::Completed { id } => format!("{} completed", describe_message(id.as_deref())),
        Event::Called { name, payload } => {
            format!(
                "method {name} called: {}, responded with {METHOD_STATUS}",
                format_body(payload)
            )
        }
        Event::Twin { desired, reported } => {
            format!("twin read: desired version {desired}, reported version {reported}")
        }
        Event::Desired { version, patch } => {
            format!("desired version {version}: {}", format_body(patch.to_string().as_bytes()))
        }
        Event::Reported { version } => format!("reported version {version}"),
        Event::TwinRejected { status, reason } => {
            format!("twin request rejected ({status}): {reason}")
        }
        Event::Lost { reason, retry_in } => {
            format!("not connected: {reason}; retrying in {:.1} s", retry_in.as_secs_f64())
        }
        Event::GaveUp { reason } => format!("stopped: {reason}"),
    }
}

/// Formats a body as text. Long bodies are truncated.
fn format_body(bytes: &[u8]) -> String {
    let Ok(text) = std::str::from_utf8(bytes) else { return format!("<{} bytes>", bytes.len()) };
    match text.char_indices().nth(TEXT_CHARS_SHOWN) {
        Some((end, _)) => format!("{} …", &text[..end]),
        None => text.to_owned(),
    }
}

/// Formats an event as JSON.
pub fn object(device: &str, event: &Event, now: SystemTime) -> Value {
    let (name, rest) = match event {
        Event::Connected => ("connected", json!({})),
        Event::Stored { number, latency } => {
            ("telemetryStored", json!({"number": number, "milliseconds": exact_ms(*latency)}))
        }
        Event::Rejected { number, reason } => {
            ("telemetryNotTaken", json!({"number": number, "reason": reason}))
        }
        Event::Received(C2dMessage { id, properties, body, .. }) => {
            let properties: Map<String, Value> =
                properties.iter().map(|(name, value)| (name.clone(), json!(value))).collect();
            let (key, content) = match std::str::from_utf8(body) {
                Ok(text) => ("body", text.to_owned()),
                Err(_) => ("bodyBase64", BASE64_STANDARD.encode(body)),
            };
            let rest = json!({"messageId": id, "properties": properties, key: content});
            ("messageReceived", rest)
        }
        Event::Completed { id } => ("messageCompleted", json!({"messageId": id})),
        Event::Called { name, payload } => {
            let payload: Value = serde_json::from_slice(payload).unwrap_or_default();
            let rest = json!({"method": name, "payload": payload, "status": METHOD_STATUS});
            ("methodCalled", rest)
        }
        Event::Twin { desired, reported } => {
            ("twinRead", json!({"desiredVersion": desired, "reportedVersion": reported}))
        }
        Event::Desired { version, patch } => {
            ("desiredChanged", json!({"version": version, "patch": patch}))
        }
        Event::Reported { version } => ("reported", json!({"version": version})),
        Event::TwinRejected { status, reason } => {
            ("twinRefused", json!({"status": status, "reason": reason}))
        }
        Event::Lost { reason, retry_in } => (
            "connectionLost",
            json!({"reason": reason, "againInMilliseconds": exact_ms(*retry_in)}),
        ),
        Event::GaveUp { reason } => ("gaveUp", json!({"reason": reason})),
    };
    let mut object = json!({"time": unix_ms(now).iso8601(), "deviceId": device, "event": name});
    if let (Some(object), Value::Object(rest)) = (object.as_object_mut(), rest) {
        object.extend(rest);
    }
    object
}

fn ms(time: Duration) -> String {
    format!("{:.1}", exact_ms(time))
}

fn exact_ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}

/// Creates a progress bar, which is visible only if standard error is a terminal.
fn progress(messages: Option<u64>) -> ProgressBar {
    let (bar, template) = match messages {
        Some(messages) => (ProgressBar::new(messages), "{bar:40} {pos}/{len} messages, {per_sec}"),
        None => (ProgressBar::new_spinner(), "{spinner} {pos} messages, {per_sec}, {elapsed}"),
    };
    bar.with_style(style(template))
}

#[cfg(test)]
#[path = "report_tests.rs"]
mod tests;

fn describe_message(id: Option<&str>) -> String {
    id.map_or("message".into(), |id| format!("message {id}"))
}
