//! Message routing: one document with the routes, the endpoints, and the number of each endpoint's event log.
//!
//! The number of an event log is never reused. When an endpoint is deleted, its log remains in the document until all
//! partitions have deleted it. If a node stops in between, the leader of the system partition continues.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ironhub_api::requests::retention::StartEventLog;
use ironhub_api::requests::steps::DeleteEventLog;
use ironhub_domain::HubError;
use ironhub_domain::document::{Document, DocumentKind};
use ironhub_domain::partition::Stream;
use ironhub_domain::registry::{IfMatch, PutMode};
use ironhub_domain::routing::{EndpointKind, Routing, RoutingTable};
use ironhub_domain::version::ClusterVersion;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::SystemRecords;
use crate::leader::context::Routes;
use crate::leader::dispatch::hub_state::HubState;
use crate::partition::reader::hub_error;
use crate::partition::records;

/// The id of the only document of this kind.
const ID: &str = "routing";

/// Deleted event logs whose names the document keeps.
const DELETED_LOGS_MAX: usize = 100;

/// The stored document.
#[derive(Debug, Serialize, Deserialize)]
struct StoredRouting {
    routing: Value,
    /// The event log of each endpoint, by the name of the endpoint.
    streams: BTreeMap<String, u32>,
    /// The number of the next event log.
    next: u32,
    /// Event logs of deleted endpoints that still have to be deleted.
    retired: Vec<u32>,
    /// The log of an endpoint, and an event log that was its dead-letter endpoint and may still have its dead letters. Since version 0.3.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    former_dead_letters: BTreeSet<(u32, u32)>,
    /// The names of the event logs that were deleted last, in lower case. Since version 0.3.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    deleted_logs: Vec<String>,
}

impl Default for StoredRouting {
    fn default() -> Self {
        // Event log 0 belongs to the built-in endpoint.
        Self {
            routing: Routing::default().to_json(),
            streams: BTreeMap::new(),
            next: 1,
            retired: Vec::new(),
            former_dead_letters: BTreeSet::new(),
            deleted_logs: Vec::new(),
        }
    }
}

impl StoredRouting {
    fn read(document: &Document) -> Result<Self, HubError> {
        serde_json::from_slice(&document.body)
            .map_err(|error| HubError::Internal(format!("the stored routing: {error}")))
    }

    /// Applies a change of the routing: new endpoints get an event log, and the logs of deleted endpoints are retired.
    /// Endpoints are identified by their names, regardless of letter case.
    fn with_routing(mut self, routing: &Routing) -> Self {
        let mut streams = BTreeMap::new();
        for endpoint in &routing.endpoints {
            let name = endpoint.name.to_ascii_lowercase();
            let stream = self.streams.remove(&name).unwrap_or_else(|| {
                self.next += 1;
                self.next - 1
            });
            streams.insert(name, stream);
        }
        self.retired.extend(self.streams.into_values());
        let exists = |stream: &u32| streams.values().any(|known| known == stream);
        self.former_dead_letters.retain(|(own, log)| exists(own) && exists(log));
        Self { routing: routing.to_json(), streams, ..self }
    }

    /// Remembers the dead-letter endpoints that a change from `current` to `next` replaces.
    fn remember_dead_letters(&mut self, current: &Routing, next: &Routing) {
        let stream = |name: &str| self.streams.get(&name.to_ascii_lowercase()).copied();
        let replaced = current.endpoints.iter().filter_map(|old| {
            let log = old.kind.dead_letters()?;
            let new = next.endpoints.iter().find(|new| new.is_named(&old.name))?;
            stream(&old.name).zip(stream(log)).filter(|_| new.kind.dead_letters() != Some(log))
        });
        self.former_dead_letters.extend(replaced);
    }

    /// Remembers the event logs that a change from `current` to `next` deletes, and returns the names of those that it creates again.
    fn remember_deleted_logs(&mut self, current: &Routing, next: &Routing) -> Vec<String> {
        let exists = |name: &String| next.endpoints.iter().any(|new| new.is_named(name));
        let recreated = self.deleted_logs.extract_if(.., |name| exists(name)).collect();
        let deleted = current
            .endpoints
            .iter()
            .filter(|old| old.kind == EndpointKind::EventLog && !exists(&old.name));
        self.deleted_logs.extend(deleted.map(|old| old.name.to_ascii_lowercase()));
        self.deleted_logs.drain(..self.deleted_logs.len().saturating_sub(DELETED_LOGS_MAX));
        recreated
    }

    fn routes(&self, routing: &Routing, hub: &str) -> Result<Routes, HubError> {
        let table = RoutingTable::compile(routing, hub)?;
        let streams: Option<Vec<_>> = routing
            .endpoints
            .iter()
            .map(|endpoint| {
                self.streams.get(&endpoint.name.to_ascii_lowercase()).copied().map(Stream)
            })
            .collect();
        let streams = streams.ok_or_else(|| {
            HubError::Internal("an endpoint of the stored routing has no log".into())
        })?;
        let former = self.former_dead_letters.iter().map(|(own, log)| (Stream(*own), Stream(*log)));
        Ok(Routes::new(table, streams).with_former_dead_letters(former.collect()))
    }
}

impl HubState {
    /// Loads the routing from the applied records.
    pub(in crate::leader) fn refresh_routes(&self) -> Result<(), HubError> {
        let document = self.routing_document()?;
        let routes = match &document {
            None => Routes::default(),
            Some(document) => {
                let stored = StoredRouting::read(document)?;
                let routing = Routing::from_json(&stored.routing)?;
                stored.routes(&routing, self.facts().hub_name())?
            }
        };
        self.facts().routes.store(Arc::new(routes));
        self.event_logs_changed();
        Ok(())
    }

    fn routing_document(&self) -> Result<Option<Document>, HubError> {
        records::document(self.store(), DocumentKind::Routing, ID).map_err(hub_error)
    }
}

impl SystemRecords<'_> {
    /// The routing with its secrets, and its ETag. The ETag is empty if the routing was never changed.
    pub(crate) fn routing(self) -> Result<(Routing, String), HubError> {
        match self.leader.state.routing_document()? {
            None => Ok((Routing::default(), String::new())),
            Some(document) => {
                let stored = StoredRouting::read(&document)?;
                Ok((Routing::from_json(&stored.routing)?, document.etag))
            }
        }
    }

    /// Replaces the routing and returns its ETag. Messages that arrive after this function has returned follow the new
    /// routes. The events of deleted endpoints are deleted. Errors: `InvalidArgument` with the reason,
    /// `PreconditionFailed`.
    pub(crate) async fn put_routing(
        self,
        mut routing: Routing,
        if_match: Option<IfMatch>,
    ) -> Result<String, HubError> {
        let document = self.leader.state.routing_document()?;
        let (mut stored, mode) = match &document {
            None => {
                if_match.unwrap_or(IfMatch::Any).check_tag("")?;
                (StoredRouting::default(), PutMode::Create)
            }
            Some(document) => {
                // The event logs are assigned from the stored document, so this update must fail if the document
                // changes in the meantime.
                if_match.unwrap_or(IfMatch::Any).check_tag(&document.etag)?;
                let unchanged = IfMatch::Tags(vec![document.etag.clone()]);
                (StoredRouting::read(document)?, PutMode::Update(unchanged))
            }
        };
        let current = Routing::from_json(&stored.routing)?;
        routing.keep_secrets(&current);
        routing.check_new_secrets(&current)?;
        let mut recreated = Vec::new();
        if self.leader.cluster_version() >= ClusterVersion::V0_3 {
            stored.remember_dead_letters(&current, &routing);
            recreated = stored.remember_deleted_logs(&current, &routing);
        }
        let stored = stored.with_routing(&routing);
        stored.routes(&routing, self.leader.state.facts().hub_name())?;
        self.leader.endpoints().check_addresses(&current, &routing).await?;
        // Clients know a log only by its name, and would skip its first events if they continued at their old positions.
        for name in recreated {
            let Some(&stream) = stored.streams.get(&name) else { continue };
            self.leader
                .call_partitions(|partition| StartEventLog { partition, stream: Stream(stream) })
                .await?;
        }
        let document = self.put_stored(&stored, mode).await?;
        // The change is stored. A later change of a leader repeats this.
        let _ = self.forget_retired().await;
        Ok(self.leader.state.routing_document()?.map_or(document.etag, |document| document.etag))
    }

    async fn put_stored(self, stored: &StoredRouting, mode: PutMode) -> Result<Document, HubError> {
        let body = serde_json::to_vec(stored)
            .map_err(|error| HubError::Internal(format!("the routing: {error}")))?;
        self.put_document(DocumentKind::Routing, ID, body.into(), mode).await
    }

    /// Deletes the event logs of deleted endpoints in all partitions. If one has no leader, a later call repeats it.
    pub(in crate::leader) async fn forget_retired(self) -> Result<(), HubError> {
        let Some(document) = self.leader.state.routing_document()? else { return Ok(()) };
        let mut stored = StoredRouting::read(&document)?;
        if stored.retired.is_empty() {
            return Ok(());
        }
        let retired = std::mem::take(&mut stored.retired).into_iter().map(Stream);
        for stream in Vec::from_iter(retired.flat_map(|own| [own, own.dead_letters()])) {
            for partition in self.leader.device_partitions() {
                match self.leader.call(DeleteEventLog { partition, stream }).await {
                    Err(HubError::NoLeader { .. }) => return Ok(()),
                    other => other?,
                }
            }
        }
        let mode = PutMode::Update(IfMatch::Tags(vec![document.etag]));
        self.put_stored(&stored, mode).await.map(|_| ())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn routing(endpoints: &[&str]) -> Routing {
        let endpoints: Vec<_> = endpoints
            .iter()
            .map(|name| serde_json::json!({ "name": name, "type": "eventHub" }))
            .collect();
        Routing::from_json(&serde_json::json!({ "endpoints": endpoints })).unwrap()
    }

    #[test]
    fn an_endpoint_keeps_its_event_log_and_log_numbers_are_not_reused() {
        let mut stored = StoredRouting::default();
        for (endpoints, streams, retired) in [
            (&["a", "b"][..], &[("a", 1), ("b", 2)][..], &[][..]),
            (&["B", "c"], &[("b", 2), ("c", 3)], &[1]),
            (&["a"], &[("a", 4)], &[1, 2, 3]),
            (&[], &[], &[1, 2, 3, 4]),
        ] {
            stored = stored.with_routing(&routing(endpoints));
            let got: Vec<_> = stored.streams.iter().map(|(n, s)| (n.as_str(), *s)).collect();
            assert_eq!(got, streams);
            assert_eq!(stored.retired, retired);
        }
    }
}
