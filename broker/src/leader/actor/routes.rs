//! Routing of messages and events to the logs of endpoints. The destinations are determined before a command is
//! proposed, so a slow endpoint never delays an acknowledgement.

use bytes::Bytes;
use ironhub_cluster::partition::limits::COMMAND_BYTES_MAX;
use ironhub_domain::HubError;
use ironhub_domain::device::{DeviceIdentity, ModuleIdentity, Presence};
use ironhub_domain::event::{AppProperty, D2cMessage, Origin};
use ironhub_domain::ids::IdentityId;
use ironhub_domain::limits::{D2C_MESSAGE_BYTES_MAX, ROUTING_ENDPOINTS_MAX};
use ironhub_domain::partition::Stream;
use ironhub_domain::query::{Row, TwinRow};
use ironhub_domain::routing::{Destination, MessageView, RoutingTable};
use ironhub_domain::time::UnixMs;
use ironhub_domain::twin::Twin;

use super::events::EventContext;
use super::partition_context::PartitionContext;
use crate::metrics::device as meters;
use crate::partition::{commands, records};

/// Maximum bytes of messages in one command, including all copies.
const BUNDLE_BYTES: usize = COMMAND_BYTES_MAX * 3 / 4;

// A single message with all its copies must fit.
const _: () =
    assert!((D2C_MESSAGE_BYTES_MAX + 16 * 1024) * (ROUTING_ENDPOINTS_MAX + 1) < COMMAND_BYTES_MAX);

/// The routes of the hub, and the event log of each endpoint.
#[derive(Default)]
pub(crate) struct Routes {
    table: RoutingTable,
    /// By the index of the endpoint in the table.
    streams: Vec<Stream>,
}

/// A copy of a message for one event log.
struct RoutedMessage {
    stream: Stream,
    message: D2cMessage,
}

impl Routes {
    /// `streams` are the logs of the endpoints, in the order of the table.
    pub(crate) fn new(table: RoutingTable, streams: Vec<Stream>) -> Self {
        Self { table, streams }
    }

    /// The routing table.
    pub(crate) fn table(&self) -> &RoutingTable {
        &self.table
    }

    /// The log of the endpoint with this index.
    pub(crate) fn stream(&self, index: usize) -> Option<Stream> {
        self.streams.get(index).copied()
    }

    fn stream_of(&self, destination: Destination) -> Option<Stream> {
        match destination {
            Destination::BuiltIn => Some(Stream::BUILT_IN),
            Destination::Endpoint(index) => self.stream(index),
        }
    }

    /// Creates the copies of one message, with the enrichments of each endpoint.
    fn copies(
        &self,
        origin: &Origin,
        message: &D2cMessage,
        now: UnixMs,
        twin: Option<&dyn Row>,
    ) -> Vec<RoutedMessage> {
        let view = MessageView::new(message, Some(origin), now, twin);
        let destinations = self.table.destinations(origin.source, &view);
        let mut copies = Vec::new();
        for destination in destinations.iter() {
            let Some(stream) = self.stream_of(destination) else { continue };
            let mut message = message.clone();
            let enrichments = self.table.enrich(destination, &view);
            let is_enriched = !enrichments.is_empty();
            message.properties.extend(
                enrichments
                    .into_iter()
                    .map(|(name, value)| AppProperty { name, value: Some(value) }),
            );
            if is_enriched && message.counted_size() > D2C_MESSAGE_BYTES_MAX {
                meters::enriched_too_large();
                continue;
            }
            copies.push(RoutedMessage { stream, message });
        }
        if copies.is_empty() {
            meters::unrouted();
        }
        copies
    }

    /// Encodes the copies as batches, one for each log, in the order of the messages.
    fn batches(origin: &Origin, copies: Vec<RoutedMessage>, now: UnixMs) -> Vec<(Stream, Bytes)> {
        let mut logs: Vec<(Stream, Vec<D2cMessage>)> = Vec::new();
        for RoutedMessage { stream, message } in copies {
            match logs.iter_mut().find(|(known, _)| *known == stream) {
                Some((_, messages)) => messages.push(message),
                None => logs.push((stream, vec![message])),
            }
        }
        let encode = |(stream, messages): (_, Vec<_>)| {
            (stream, commands::append_events(origin, now, &messages))
        };
        logs.into_iter().map(encode).collect()
    }
}

/// An identity with its twin and presence, as conditions and enrichments see it.
pub(super) struct IdentityWithTwin {
    device: DeviceIdentity,
    module: Option<ModuleIdentity>,
    presence: Presence,
    twin: Twin,
}

impl IdentityWithTwin {
    pub(super) fn is_module(&self) -> bool {
        self.module.is_some()
    }

    pub(super) fn twin(&self) -> &Twin {
        &self.twin
    }

    pub(super) fn row(&self) -> TwinRow<'_> {
        TwinRow {
            device: &self.device,
            module: self.module.as_ref(),
            presence: &self.presence,
            c2d_count: 0,
            twin: &self.twin,
        }
    }
}

impl PartitionContext {
    /// Encodes the commands that store messages of one sender, in order. Returns none if no route selects the messages.
    pub(super) fn route(
        &self,
        origin: &Origin,
        messages: &[D2cMessage],
        now: UnixMs,
    ) -> Vec<Bytes> {
        let routes = self.facts().routes.load();
        if routes.table.is_default() {
            return vec![commands::append_events(origin, now, messages)];
        }
        let sender = self.sender(origin, &routes);
        let row = sender.as_ref().map(IdentityWithTwin::row);
        let row = row.as_ref().map(|row| row as &dyn Row);
        let mut bundles = Vec::new();
        let mut copies = Vec::new();
        let mut bytes = 0;
        for message in messages {
            let more = routes.copies(origin, message, now, row);
            let more_bytes = more.iter().map(|copy| copy.message.counted_size()).sum::<usize>();
            if bytes + more_bytes > BUNDLE_BYTES && bytes > 0 {
                bundles.push(std::mem::take(&mut copies));
                bytes = 0;
            }
            bytes += more_bytes;
            copies.extend(more);
        }
        bundles.push(copies);
        let bundle = |copies: Vec<RoutedMessage>| {
            commands::bundle(None, &Routes::batches(origin, copies, now))
        };
        bundles.into_iter().filter(|copies| !copies.is_empty()).map(bundle).collect()
    }

    /// Encodes a change together with its event. The event is stored in all logs to which it is routed.
    pub(super) fn bundle(&self, change: Bytes, event: EventContext) -> Bytes {
        let EventContext { origin, message, now, after } = event;
        let routes = self.facts().routes.load();
        let mut sender = self.sender(&origin, &routes);
        if let (Some(sender), Some(after)) = (&mut sender, after) {
            sender.twin = after;
        }
        let row = sender.as_ref().map(IdentityWithTwin::row);
        let copies = routes.copies(&origin, &message, now, row.as_ref().map(|row| row as &dyn Row));
        if copies.is_empty() {
            return change;
        }
        commands::bundle(Some(&change), &Routes::batches(&origin, copies, now))
    }

    /// The twin of the sender, if a route or enrichment uses it.
    fn sender(&self, origin: &Origin, routes: &Routes) -> Option<IdentityWithTwin> {
        if !routes.table.needs_twin(origin.source) {
            return None;
        }
        let identity = IdentityId { device: origin.device.clone(), module: origin.module.clone() };
        match self.load_with_twin(&identity) {
            Ok(sender) => sender,
            Err(error) => {
                tracing::error!(%error, "failed to read the twin of a sender; routes continue without it");
                None
            }
        }
    }

    /// Loads an identity with its twin and presence.
    pub(super) fn load_with_twin(
        &self,
        identity: &IdentityId,
    ) -> Result<Option<IdentityWithTwin>, HubError> {
        let Some(device) = self.load_identity(&identity.device)? else { return Ok(None) };
        let module = match &identity.module {
            Some(id) => {
                self.read(|store, group| records::module(store, group, &identity.device, id))?
            }
            None => None,
        };
        let created = module.as_ref().map_or(device.created, |module| module.created);
        let twin = self.read(|store, group| records::twin(store, group, identity))?;
        Ok(Some(IdentityWithTwin {
            presence: self.presence(identity)?,
            twin: twin.unwrap_or_else(|| Twin::new(created)),
            device,
            module,
        }))
    }
}
