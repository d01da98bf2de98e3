//! The event logs of the hub.

use std::sync::Arc;

use anyhow::Context;
use ironhub_cluster::GroupId;
use ironhub_cluster::storage::StateStore;
use ironhub_domain::HubError;
use ironhub_domain::event::{Event, StartPosition};
use ironhub_domain::partition::hub::DEFAULT_CONSUMER_GROUP;
use ironhub_domain::partition::{EventLog, HubInfo, Stream};
use ironhub_domain::routing::EndpointKind;
use ironhub_domain::time::UnixMs;
use tokio::sync::watch;

use super::EventSource;
use crate::leader::context::NodeFacts;
use crate::partition::reader::hub_error;
use crate::partition::{EventReader, Watermarks, records};

/// Maximum number of events of one read. Together with the size limit, it bounds the memory for each consumer.
const READ_EVENTS_MAX: usize = 1024;

/// The readers of one event log, one for each device partition.
pub(crate) struct HubEvents {
    info: HubInfo,
    readers: Vec<EventReader>,
    store: Arc<dyn StateStore>,
    /// The event log.
    stream: Stream,
    /// Finds the event logs of endpoints. `None` if this is one of them.
    endpoint_logs: Option<EndpointLogs>,
}

/// Finds the event logs of endpoints.
pub(crate) struct EndpointLogs {
    pub(crate) facts: Arc<NodeFacts>,
    pub(crate) watermarks: Watermarks,
}

impl HubEvents {
    /// Creates the event source for the built-in event log.
    pub(crate) fn new(
        info: HubInfo,
        store: Arc<dyn StateStore>,
        endpoint_logs: EndpointLogs,
    ) -> anyhow::Result<Self> {
        let readers = readers(&info, &store, &endpoint_logs.watermarks, Stream::BUILT_IN)
            .context("a partition without watermark")?;
        Ok(Self {
            info,
            readers,
            store,
            stream: Stream::BUILT_IN,
            endpoint_logs: Some(endpoint_logs),
        })
    }

    fn reader(&self, partition: u32) -> Result<&EventReader, HubError> {
        self.readers
            .get(partition as usize)
            .ok_or_else(|| HubError::InvalidArgument(format!("partition {partition} not found")))
    }
}

/// Creates a reader for each device partition.
fn readers(
    info: &HubInfo,
    store: &Arc<dyn StateStore>,
    watermarks: &Watermarks,
    stream: Stream,
) -> Option<Vec<EventReader>> {
    // Group 0 is the system partition.
    (1..=info.partitions)
        .map(GroupId)
        .map(|group| {
            let watermark = watermarks.subscribe(group, stream)?;
            Some(EventReader::new(store.clone(), group, stream, watermark))
        })
        .collect()
}

impl EventSource for HubEvents {
    fn partition_count(&self) -> u32 {
        self.info.partitions
    }

    fn entity_name(&self) -> &str {
        &self.info.entity
    }

    fn other(&self, name: &str) -> Option<Arc<dyn EventSource>> {
        let EndpointLogs { facts, watermarks } = self.endpoint_logs.as_ref()?;
        let routes = facts.routes.load();
        let place = routes.table().endpoints().iter().position(|endpoint| {
            endpoint.kind == EndpointKind::EventLog && endpoint.name.eq_ignore_ascii_case(name)
        })?;
        let entity = routes.table().endpoints().get(place)?.name.clone();
        let stream = routes.stream(place)?;
        let readers = readers(&self.info, &self.store, watermarks, stream)?;
        let info = HubInfo { entity, ..self.info.clone() };
        Some(Arc::new(Self {
            info,
            readers,
            store: self.store.clone(),
            stream,
            endpoint_logs: None,
        }))
    }

    fn log(&self) -> u32 {
        self.stream.0
    }

    fn has_log(&self, log: u32) -> bool {
        let Some(EndpointLogs { facts, .. }) = &self.endpoint_logs else {
            return log == self.log();
        };
        let routes = facts.routes.load();
        let mut endpoints = routes.table().endpoints().iter().enumerate();
        // If the kind of an endpoint was changed, its event log still exists but can no longer be read.
        log == self.log()
            || endpoints.any(|(place, endpoint)| {
                endpoint.kind == EndpointKind::EventLog && routes.stream(place) == Some(Stream(log))
            })
    }

    fn others(&self) -> Vec<String> {
        let Some(EndpointLogs { facts, .. }) = &self.endpoint_logs else { return Vec::new() };
        let routes = facts.routes.load();
        let endpoints = routes.table().endpoints().iter();
        let logs = endpoints.filter(|endpoint| endpoint.kind == EndpointKind::EventLog);
        logs.map(|endpoint| endpoint.name.clone()).collect()
    }

    fn is_built_in(&self) -> bool {
        self.endpoint_logs.is_some()
    }

    fn created_at(&self) -> UnixMs {
        self.info.created
    }

    fn has_consumer_group(&self, name: &str) -> bool {
        if name.eq_ignore_ascii_case(DEFAULT_CONSUMER_GROUP) {
            return true;
        }
        match records::consumer_groups(&*self.store) {
            Ok(groups) => groups.iter().any(|group| group.is_named(name)),
            Err(error) => {
                tracing::error!(%error, "failed to read the consumer groups");
                false
            }
        }
    }

    fn check_readable(&self, partition: u32) -> Result<(), HubError> {
        // Group 0 is the system partition.
        let cursor = records::cursor(&*self.store, GroupId(partition + 1), self.stream);
        cursor.map(drop).map_err(hub_error)
    }

    fn watch(&self, partition: u32) -> Option<watch::Receiver<EventLog>> {
        self.readers.get(partition as usize).map(EventReader::watermark)
    }

    fn resolve(&self, partition: u32, position: StartPosition) -> Result<u64, HubError> {
        self.reader(partition)?.resolve(position)
    }

    fn read(
        &self,
        partition: u32,
        sequence: u64,
        bytes_max: usize,
    ) -> Result<Vec<Event>, HubError> {
        self.reader(partition)?.read(sequence, bytes_max, READ_EVENTS_MAX)
    }
}
