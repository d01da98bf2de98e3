//! The key of a message in a PostgreSQL table.

use super::{AppProperty, D2cMessage, Event};
use crate::time::UnixMs;

/// Identifies a message among those of its device, also if the hub stores it as several events.
///
/// By default, it is the time and the sequence number of the event. The hub appends a message again if a session repeats it for a new
/// leader, and if it sends a dead letter again. Such messages carry their key as their last property. So do those of an account, which
/// has messages in many partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableKey {
    pub time: UnixMs,
    /// Below 2^63. Increases within a session.
    pub id: u64,
}

impl TableKey {
    /// Its value is `ID@MILLISECONDS`. The name is [reserved](AppProperty::is_reserved), so a device cannot forge it.
    pub const PROPERTY: &str = "iothub-connection-row-key";

    pub fn of(event: &Event) -> Self {
        let property =
            event.message.properties.last().filter(|property| property.name == Self::PROPERTY);
        let carried = property.and_then(|property| {
            let (id, time) = property.value.as_ref()?.split_once('@')?;
            Some(Self { time: UnixMs(time.parse().ok()?), id: id.parse().ok()? })
        });
        carried.unwrap_or(Self { time: event.enqueued, id: event.sequence })
    }

    /// The key of a later message in the same batch.
    pub fn plus(self, index: usize) -> Self {
        Self { id: self.id + index as u64, ..self }
    }

    pub fn attach_to(self, message: &mut D2cMessage) {
        message.properties.retain(|property| property.name != Self::PROPERTY);
        message.properties.push(AppProperty {
            name: Self::PROPERTY.into(),
            value: Some(format!("{}@{}", self.id, self.time.0)),
        });
    }
}
