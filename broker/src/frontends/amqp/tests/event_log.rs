//! An event log in memory, with offsets and times that tests can predict.

use futures_util::future::{BoxFuture, ready};
use ironhub_domain::HubError;
use ironhub_domain::event::{
    AuthMethod, AuthScope, AuthType, D2cMessage, Event, Origin, StartPosition,
};
use ironhub_domain::ids::{DeviceId, PartitionId};
use ironhub_domain::partition::EventLog;
use ironhub_domain::time::UnixMs;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::leader::event_source::EventSource;

/// Each partition is a list of events.
pub struct Events {
    logs: [watch::Sender<EventLog>; 2],
    events: [Mutex<Vec<Event>>; 2],
    /// Number of reads, to check that receivers do not read too much.
    pub reads: Mutex<usize>,
}

impl Events {
    pub fn new() -> Self {
        let log = || watch::Sender::new(EventLog::default());
        Self { logs: [log(), log()], events: Default::default(), reads: Mutex::new(0) }
    }

    /// Appends an event to a partition. Its offset is ten times its sequence number.
    pub fn push(&self, partition: usize, body: &[u8]) {
        let mut events = self.events[partition].lock();
        let sequence = events.len() as u64;
        let enqueued = UnixMs(1000 + sequence);
        events.push(Event {
            sequence,
            offset: sequence * 10,
            enqueued,
            origin: Origin {
                device: DeviceId::new("dev1").expect("an id"),
                module: None,
                generation: "1".into(),
                auth: AuthMethod { scope: AuthScope::Device, kind: AuthType::SymmetricKey },
                model_id: None,
                source: Default::default(),
            },
            message: D2cMessage { body: body.to_vec().into(), ..D2cMessage::default() },
        });
        drop(events);
        self.logs[partition].send_modify(|log| {
            log.next_sequence = sequence + 1;
            log.next_offset = sequence * 10 + 10;
            log.last_offset = sequence * 10;
            log.last_enqueued = enqueued;
        });
    }
}

impl EventSource for Events {
    fn bounds(&self, partition: PartitionId) -> BoxFuture<'static, Result<EventLog, HubError>> {
        Box::pin(ready(Ok(*self.logs[partition.device_index()].borrow())))
    }

    fn partition_count(&self) -> u32 {
        2
    }

    fn entity_name(&self) -> &str {
        "hub1"
    }

    fn created_at(&self) -> UnixMs {
        UnixMs(5)
    }

    fn has_consumer_group(&self, name: &str) -> bool {
        name.eq_ignore_ascii_case("$Default")
    }

    fn watch(&self, partition: PartitionId) -> Option<watch::Receiver<EventLog>> {
        self.logs.get(partition.device_index()).map(watch::Sender::subscribe)
    }

    fn resolve(
        &self,
        partition: PartitionId,
        position: StartPosition,
    ) -> BoxFuture<'static, Result<u64, HubError>> {
        let events = self.events[partition.device_index()].lock();
        let end = events.len() as u64;
        let first = |wanted: &dyn Fn(&Event) -> bool| {
            events.iter().find(|event| wanted(event)).map_or(end, |event| event.sequence)
        };
        if let Err(error) = self.logs[partition.device_index()].borrow().check_position(position) {
            return Box::pin(ready(Err(error)));
        }
        Box::pin(ready(Ok(match position {
            StartPosition::Earliest => 0,
            StartPosition::Latest => end,
            StartPosition::Sequence { value, inclusive } => value + u64::from(!inclusive),
            StartPosition::Offset { value, .. } => {
                if events.iter().all(|event| event.offset != value) {
                    return Box::pin(ready(Err(HubError::InvalidArgument(
                        "no event has this offset".into(),
                    ))));
                }
                first(&|event| event.offset > value)
            }
            StartPosition::EnqueuedTime { time, .. } => first(&|event| event.enqueued > time),
        })))
    }

    fn read(
        &self,
        partition: PartitionId,
        from: u64,
        bytes_max: usize,
    ) -> Result<Vec<Event>, HubError> {
        *self.reads.lock() += 1;
        let events = self.events[partition.device_index()].lock();
        let mut bytes = 0;
        let fits = |event: &&Event| {
            let first = bytes == 0;
            bytes += event.message.body.len() + 100;
            first || bytes < bytes_max
        };
        Ok(events.iter().skip(from as usize).take_while(fits).cloned().collect())
    }
}
