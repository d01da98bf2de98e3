//! Dead letters: messages that an endpoint did not accept, with four more properties at their end. Their names are
//! [reserved](AppProperty::is_reserved), so a device cannot imitate a dead letter.

use crate::event::{AppProperty, D2cMessage};
use crate::time::UnixMs;

const PROPERTIES: [&str; 4] = [
    "iothub-deadletter-endpoint",
    "iothub-deadletter-reason",
    "iothub-deadletter-attempts",
    "iothub-deadletter-enqueuedtime",
];

/// Converts a message to a dead letter. `enqueued` is its time in the log of the endpoint.
pub fn mark(
    message: &mut D2cMessage,
    endpoint: &str,
    reason: &str,
    attempts: u64,
    enqueued: UnixMs,
) {
    let values = [endpoint.to_owned(), reason.to_owned(), attempts.to_string(), enqueued.iso8601()];
    let properties = PROPERTIES.into_iter().zip(values);
    message.properties.extend(
        properties.map(|(name, value)| AppProperty { name: name.into(), value: Some(value) }),
    );
}

/// The endpoint and the reason, if the message is a dead letter.
pub fn read(message: &D2cMessage) -> Option<(&str, &str)> {
    let marks: &[_; PROPERTIES.len()] = message.properties.last_chunk()?;
    let is_marked = marks.iter().map(|property| &property.name).eq(PROPERTIES);
    marks[0].value.as_deref().zip(marks[1].value.as_deref()).filter(|_| is_marked)
}

/// Converts a dead letter back to its message, and returns its endpoint.
pub fn unmark(message: &mut D2cMessage) -> Option<String> {
    let endpoint = read(message)?.0.to_owned();
    message.properties.truncate(message.properties.len() - PROPERTIES.len());
    Some(endpoint)
}
