//! The nodes of a hub: a document in the system partition, and the rules for its changes.

use std::collections::BTreeMap;

use anyhow::Context;
use ironhub_cluster::partition::HubId;
use ironhub_cluster::placement::{NodeRole, REPLICAS};
use ironhub_cluster::storage::StateStore;
use ironhub_domain::HubError;
use ironhub_domain::blob::file::{FileLayout, FileNode};
use ironhub_domain::clock_history::ClockHistory;
use ironhub_domain::document::{Document, DocumentKind};
use ironhub_domain::ids::{NodeId, PartitionId};
use ironhub_domain::partition::Command;
use ironhub_domain::registry::{IfMatch, PutMode};
use ironhub_domain::time::UnixMs;
use ironhub_domain::version::ClusterVersion;
use ironhub_peer::join::{JoinRequest, Purpose, Refusal};
use ironhub_peer::{Member, Members};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::partition::{Partition, records};

/// Maximum number of nodes. Their list is one document, and each node has connections to all others.
const NODES_MAX: usize = 256;

/// More serial numbers than the lost nodes of a hub can have assigned without the node that continues.
const SERIALS_LOST_MAX: u32 = 10_000;

/// Time for which a leader stays where an operator has moved it.
const PIN_MS: u64 = 30_000;
/// Id of the document.
pub(crate) const DOCUMENT: &str = "cluster";

/// The list of nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Membership {
    /// Serial number for the next node with an empty disk, and for the next replica that replaces a damaged one.
    pub(crate) next_serial: u32,
    /// The nodes by id.
    pub(crate) nodes: BTreeMap<NodeId, NodeEntry>,
    #[serde(with = "clock_json")]
    pub(crate) clock: ClockHistory,
    /// No node has an older program.
    pub(crate) version: ClusterVersion,
    /// By partition: the leader that an operator has chosen, and until when, in milliseconds since 1970.
    pub(crate) pins: BTreeMap<PartitionId, (NodeId, u64)>,
    /// Start of the newest complete backup in milliseconds since 1970, or 0.
    pub(crate) latest_backup: u64,
    /// The time at which a hub without a backup was first seen with a device, in milliseconds since 1970. Since version 0.3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) first_device: Option<u64>,
    /// The last node that was removed with each id.
    pub(crate) removed: BTreeMap<NodeId, RemovedNode>,
    /// The hub has had three nodes, so each write needs two of them.
    pub(crate) is_replicated: bool,
    /// The operator has cancelled all moves except repairs.
    pub(crate) are_moves_paused: bool,
}

/// A node that the hub no longer needs. It is still in the list of nodes while it closes its connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RemovedNode {
    incarnation: u32,
    /// The operator wants its id again, so its process may join as a new node. This ends when a new node runs with the id.
    may_return: bool,
}

mod clock_json {
    use serde::{Deserializer, Serializer, de};

    use super::{ClockHistory, Deserialize, Serialize};

    pub(crate) fn serialize<S: Serializer>(clock: &ClockHistory, to: S) -> Result<S::Ok, S::Error> {
        clock.to_json().serialize(to)
    }

    pub(crate) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<ClockHistory, D::Error> {
        ClockHistory::from_json(Deserialize::deserialize(from)?).map_err(de::Error::custom)
    }
}

/// A node of the hub.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeEntry {
    /// `HOST:PORT` of its cluster port.
    pub(crate) address: String,
    /// Its failure domain; may be empty.
    pub(crate) zone: String,
    /// The machine on which it runs; may be empty.
    pub(crate) host: String,
    /// The operator removes it.
    pub(crate) is_leaving: bool,
    /// The node was down for `cluster.replace_after_seconds`, so the hub rebuilds its data on other nodes.
    pub(crate) is_replaced: bool,
    /// Serial number that the node got when it joined with an empty disk.
    pub(crate) incarnation: u32,
    /// Random number of the process that joined, so that a repeated application gets the same answer.
    instance: String,
    /// The operator keeps leaderships away from the node until it restarts.
    pub(crate) draining: bool,
    /// Serial number of the node's request to stop, or 0. Nodes stop in this order.
    pub(crate) stop_turn: u32,
}

impl NodeEntry {
    pub(crate) fn role(&self) -> NodeRole {
        match (self.is_replaced, self.is_leaving) {
            (true, _) => NodeRole::Lost,
            (false, true) => NodeRole::Leaving,
            (false, false) => NodeRole::Active,
        }
    }
}

impl Membership {
    /// The document of a new hub.
    pub(crate) fn of_founder(node: NodeId, address: String, zone: String) -> Self {
        let entry = NodeEntry { address, zone, ..NodeEntry::default() };
        Self {
            next_serial: 1,
            nodes: BTreeMap::from([(node, entry)]),
            clock: ClockHistory::default(),
            version: ClusterVersion::OWN,
            pins: BTreeMap::new(),
            latest_backup: 0,
            first_device: None,
            removed: BTreeMap::new(),
            is_replicated: false,
            are_moves_paused: false,
        }
    }

    /// Adds a node, or replaces the entry of a node that lost its disk. `is_up` says whether a node with this id runs. Returns
    /// whether the document changed.
    pub(crate) fn admit(&mut self, request: &JoinRequest, is_up: bool) -> Result<bool, Refusal> {
        request
            .program
            .parse()
            .and_then(|program| self.version.admit(program))
            .map_err(Refusal::Denied)?;
        let node = request.node;
        let instance = hex::encode(request.instance);
        let is_returning = request.purpose == Purpose::Return;
        let may_return = self.removed.get(&node).is_some_and(|removed| removed.may_return);
        match self.nodes.get(&node) {
            Some(known) if known.instance == instance => return Ok(false),
            Some(_) if self.is_closing(node) => {
                return Err(Refusal::Retry(format!("the removal of node {node} is ending")));
            }
            None if is_returning && !may_return => {
                return Err(Refusal::Retry(format!(
                    "node {node} was removed; to add it again, run `ironhub cluster resize N` with an N that includes all nodes, or start it with an empty data directory"
                )));
            }
            Some(known) if is_returning && (!may_return || known.address != request.address) => {
                return Err(Refusal::Retry(format!(
                    "node {node} was removed, and a newer node has its id; start that one, or replace it by starting with an empty data directory"
                )));
            }
            Some(known) if is_up => {
                return Err(Refusal::Denied(format!(
                    "node {node} is running at {}; choose another --node-id",
                    known.address
                )));
            }
            None if self.nodes.len() >= NODES_MAX => {
                return Err(Refusal::Denied(format!(
                    "the hub has {NODES_MAX} nodes already, and this version supports no more"
                )));
            }
            Some(_) | None => {}
        }
        let entry = NodeEntry {
            address: request.address.clone(),
            zone: request.zone.clone(),
            incarnation: self.serial(),
            instance,
            draining: false,
            stop_turn: 0,
            ..self.nodes.remove(&node).unwrap_or_default()
        };
        self.nodes.insert(node, entry);
        self.is_replicated |= self.nodes.len() >= REPLICAS;
        Ok(true)
    }

    /// Tells a node to close its connections and to delete its data. This cannot be undone.
    pub(crate) fn dismiss(&mut self, node: NodeId) {
        if let Some(entry) = self.nodes.get(&node).filter(|_| !self.is_closing(node)) {
            self.removed
                .insert(node, RemovedNode { incarnation: entry.incarnation, may_return: false });
        }
    }

    /// Makes the other nodes refuse a node from now on.
    pub(crate) fn remove(&mut self, node: NodeId) {
        self.dismiss(node);
        self.nodes.remove(&node);
        // Makes this list newer than those with the node.
        self.serial();
    }

    /// Lets the removed nodes up to `last` join again as new nodes, and no others. Ids that are in use stay as they are.
    pub(crate) fn allow_returns(&mut self, last: NodeId) {
        for (node, removed) in &mut self.removed {
            if self.nodes.get(node).is_none_or(|entry| entry.incarnation <= removed.incarnation) {
                removed.may_return = *node <= last;
            }
        }
    }

    pub(crate) fn list_returning(&self) -> Vec<NodeId> {
        self.removed
            .iter()
            .filter(|(_, removed)| removed.may_return)
            .map(|(node, _)| *node)
            .collect()
    }

    pub(crate) fn is_removed(&self, node: NodeId, incarnation: u64) -> bool {
        self.removed.get(&node).is_some_and(|removed| incarnation <= removed.incarnation.into())
    }

    /// Whether a later incarnation has joined with the id of this one. A node that is only [fenced](Self::fence) has no address.
    pub(crate) fn is_superseded(&self, node: NodeId, incarnation: u64) -> bool {
        let entry = self.nodes.get(&node);
        entry.is_some_and(|entry| {
            incarnation < entry.incarnation.into() && !entry.address.is_empty()
        })
    }

    /// Whether a node is still in the list after [`Self::dismiss`].
    pub(crate) fn is_closing(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|entry| self.is_removed(node, entry.incarnation.into()))
    }

    pub(crate) fn file_layout(&self) -> FileLayout {
        let nodes = self.nodes.iter().map(|(id, entry)| FileNode {
            id: *id,
            zone: entry.zone.clone(),
            host: entry.host.clone(),
            is_retired: entry.role() != NodeRole::Active,
            is_lost: entry.is_replaced,
        });
        FileLayout { nodes: nodes.collect(), is_replicated: self.is_replicated }
    }

    /// Makes the other nodes refuse the certificate of this one, and forget its address. It must join again with an empty disk.
    pub(crate) fn fence(&mut self, node: NodeId) {
        let incarnation = self.serial();
        if let Some(entry) = self.nodes.get_mut(&node) {
            entry.incarnation = incarnation;
            entry.address.clear();
            entry.instance.clear();
        }
    }

    /// Takes over the address, the zone and the host with which a node started. Returns whether the document changed.
    pub(crate) fn announce(&mut self, node: NodeId, address: &str, zone: &str, host: &str) -> bool {
        let Some(entry) = self.nodes.get_mut(&node) else { return false };
        // The node must get its share of the leaders again.
        let had_pins = !std::mem::take(&mut self.pins).is_empty();
        // Otherwise an old copy of the removed node could displace this one during its next restart.
        let has_returned = self.removed.get_mut(&node).is_some_and(|removed| {
            removed.incarnation < entry.incarnation && std::mem::take(&mut removed.may_return)
        });
        let changed = has_returned
            || entry.address != address
            || entry.zone != zone
            || entry.host != host
            || entry.draining
            || had_pins;
        entry.address = address.to_owned();
        entry.zone = zone.to_owned();
        entry.host = host.to_owned();
        // A restart ends the draining.
        entry.draining = false;
        entry.stop_turn = 0;
        changed
    }

    /// Leaves out serial numbers that lost nodes may have assigned: this list may be older than the last one.
    pub(crate) fn skip_serials(&mut self) {
        self.next_serial = self.next_serial.saturating_add(SERIALS_LOST_MAX);
    }

    /// Keeps leaderships away from a node, or ends that. A node that `stops` also gets its turn, after all others that asked before.
    /// Returns whether the document changed, or `None` for an unknown node.
    pub(crate) fn drain(&mut self, node: NodeId, draining: bool, stops: bool) -> Option<bool> {
        let known = self.nodes.get(&node)?;
        let stop_turn = match (draining, stops, known.stop_turn) {
            (false, ..) => 0,
            (true, true, 0) => self.serial(),
            (true, _, turn) => turn,
        };
        let entry = self.nodes.get_mut(&node)?;
        let changed = (entry.draining, entry.stop_turn) != (draining, stop_turn);
        (entry.draining, entry.stop_turn) = (draining, stop_turn);
        Some(changed)
    }

    /// Keeps the leader of a partition on a node for a while, even if the node then leads more than its share.
    pub(crate) fn pin(&mut self, partition: PartitionId, node: NodeId, now: UnixMs) {
        self.pins.retain(|_, (_, until)| *until > now.0);
        self.pins.insert(partition, (node, now.0 + PIN_MS));
    }

    pub(crate) fn find_pin(&self, partition: PartitionId, now: UnixMs) -> Option<NodeId> {
        self.pins.get(&partition).filter(|(_, until)| *until > now.0).map(|(node, _)| *node)
    }

    /// Raises the version to that of the `programs` of the running nodes. Returns whether the document changed.
    ///
    /// Fails unless all members run, with the same version.
    pub(crate) fn finalize(
        &mut self,
        programs: &BTreeMap<NodeId, ClusterVersion>,
    ) -> Result<bool, String> {
        let Some(&newest) = programs.values().max().filter(|newest| **newest > self.version) else {
            return Ok(false);
        };
        for node in self.nodes.keys() {
            match programs.get(node) {
                Some(program) if *program == newest => {}
                Some(program) => {
                    return Err(format!(
                        "node {node} runs version {program}; upgrade it to {newest} first"
                    ));
                }
                None => {
                    return Err(format!(
                        "node {node} is down; start it with version {newest}, or remove it"
                    ));
                }
            }
        }
        self.version = newest;
        Ok(true)
    }

    /// Hands out a serial number, which is never used again.
    pub(crate) fn serial(&mut self) -> u32 {
        let serial = self.next_serial;
        self.next_serial += 1;
        serial
    }

    /// The nodes, in the form that the connections between nodes need.
    pub(crate) fn members(&self) -> Members {
        self.nodes
            .iter()
            .map(|(node, entry)| {
                let incarnation = u64::from(entry.incarnation);
                (*node, Member { address: entry.address.clone(), incarnation })
            })
            .collect()
    }
}

/// Reads a hub id.
pub(crate) fn hub_id(text: &str) -> Option<HubId> {
    u128::from_str_radix(text, 16).ok().map(|id| HubId(id.to_be_bytes()))
}

/// The list of members in a state store, with its ETag.
pub(crate) fn stored_membership(
    store: &dyn StateStore,
) -> anyhow::Result<Option<(Membership, String)>> {
    load_document(store, DOCUMENT)
}

/// A document about the cluster, with its ETag.
pub(crate) fn load_document<T: DeserializeOwned>(
    store: &dyn StateStore,
    id: &str,
) -> anyhow::Result<Option<(T, String)>> {
    let Some(document) = records::document(store, DocumentKind::Cluster, id)? else {
        return Ok(None);
    };
    let content = serde_json::from_slice(&document.body)
        .with_context(|| format!("the document {id:?} in the system partition is damaged"))?;
    Ok(Some((content, document.etag)))
}

/// Stores a list of members that was read with this ETag.
pub(crate) async fn store_membership(
    system: &Partition,
    membership: &Membership,
    etag: Option<String>,
) -> Result<(), HubError> {
    store_document(system, DOCUMENT, membership, etag).await
}

/// Stores a document about the cluster that was read with this ETag.
pub(crate) async fn store_document(
    system: &Partition,
    id: &str,
    content: &(impl Serialize + Sync),
    etag: Option<String>,
) -> Result<(), HubError> {
    let body =
        serde_json::to_vec(content).map_err(|error| HubError::Internal(error.to_string()))?;
    let document = Document {
        id: id.into(),
        etag: format!("{:016x}", rand::random::<u64>()),
        body: body.into(),
        label: String::new(),
    };
    let mode = match etag {
        Some(etag) => PutMode::Update(IfMatch::Tags(vec![etag])),
        None => PutMode::Create,
    };
    let command = Command::PutDocument { kind: DocumentKind::Cluster, document, mode };
    system.change(&command).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(node: u64, instance: u8) -> JoinRequest {
        JoinRequest {
            node: NodeId(node),
            address: format!("10.0.0.{node}:7400"),
            zone: "a".into(),
            instance: [instance; 16],
            program: ClusterVersion::OWN.into(),
            purpose: Purpose::Join,
        }
    }

    #[test]
    fn a_node_gets_a_new_incarnation_only_for_a_new_disk() {
        let mut hub = Membership::of_founder(NodeId(1), "10.0.0.1:7400".into(), String::new());
        let incarnation = |hub: &Membership, node| hub.nodes[&NodeId(node)].incarnation;
        assert_eq!(hub.admit(&request(2, 5), false), Ok(true));
        assert_eq!(hub.admit(&request(2, 5), true), Ok(false), "repeated");
        assert_eq!(incarnation(&hub, 2), 1);
        assert!(matches!(hub.admit(&request(2, 6), true), Err(Refusal::Denied(_))), "id in use");
        assert_eq!(hub.admit(&request(2, 6), false), Ok(true), "lost disk");
        assert_eq!((incarnation(&hub, 2), hub.serial()), (2, 3));
        assert_eq!(hub.admit(&request(1, 7), false), Ok(true), "the founder lost its disk");
        assert_eq!(incarnation(&hub, 1), 4);
        assert_eq!(hub.admit(&request(3, 8), false), Ok(true));
        assert_eq!(hub.admit(&request(4, 9), false), Ok(true));
    }

    #[test]
    fn a_removed_node_returns_only_as_a_new_one_and_only_if_it_is_wanted() {
        let mut hub = Membership::of_founder(NodeId(1), "a:1".into(), String::new());
        hub.admit(&request(2, 5), false).unwrap();
        hub.remove(NodeId(2));
        let returning = JoinRequest { purpose: Purpose::Return, ..request(2, 6) };
        assert!(matches!(hub.admit(&returning, false), Err(Refusal::Retry(_))));
        assert_eq!(
            hub.clone().admit(&request(2, 7), false),
            Ok(true),
            "the operator has emptied its disk"
        );
        hub.allow_returns(NodeId(2));
        assert_eq!(hub.admit(&returning, false), Ok(true));
        assert!(
            hub.is_removed(NodeId(2), 1)
                && !hub.members().contains(NodeId(2), 1)
                && !hub.is_closing(NodeId(2))
        );
        let again = JoinRequest { instance: [8; 16], ..returning };
        assert_eq!(hub.clone().admit(&again, false), Ok(true), "it was killed while it joined");
        hub.announce(NodeId(2), &again.address, "", "");
        hub.allow_returns(NodeId(2));
        assert!(hub.admit(&again, false).is_err(), "an old copy must not displace the new node");
    }

    #[test]
    fn the_version_rises_only_when_all_nodes_have_it_and_then_keeps_older_ones_out() {
        let mut hub = Membership::of_founder(NodeId(1), "a:1".into(), String::new());
        hub.admit(&request(2, 5), false).unwrap();
        let (old, new) = (hub.version, ClusterVersion(hub.version.0 + 1));
        for (programs, changed, version) in [
            (&[old, old][..], Some(false), old),
            (&[new, old], None, old),
            (&[old, new], None, old),
            (&[new], None, old),
            (&[new, new], Some(true), new),
            (&[old, old], Some(false), new),
        ] {
            let programs = (1..).map(NodeId).zip(programs.iter().copied()).collect();
            assert_eq!(
                (hub.finalize(&programs).ok(), hub.version),
                (changed, version),
                "{programs:?}"
            );
        }
        assert!(matches!(hub.admit(&request(3, 6), false), Err(Refusal::Denied(_))));
    }

    #[test]
    fn nodes_stop_in_the_order_of_their_requests() {
        let mut hub = Membership::of_founder(NodeId(1), "a:1".into(), String::new());
        hub.admit(&request(2, 5), false).unwrap();
        let turn = |hub: &Membership, node| hub.nodes[&NodeId(node)].stop_turn;
        assert_eq!(hub.drain(NodeId(2), true, false), Some(true));
        assert_eq!(turn(&hub, 2), 0, "the operator only moves the leaders");
        assert_eq!(hub.drain(NodeId(1), true, true), Some(true));
        assert_eq!(hub.drain(NodeId(2), true, true), Some(true));
        assert_eq!(hub.drain(NodeId(1), true, true), Some(false), "repeated");
        assert!(0 < turn(&hub, 1) && turn(&hub, 1) < turn(&hub, 2));
        assert_eq!(hub.drain(NodeId(1), false, false), Some(true));
        assert_eq!((turn(&hub, 1), hub.nodes[&NodeId(1)].draining), (0, false));
        assert_eq!(hub.drain(NodeId(3), true, true), None);
    }

    #[test]
    fn a_restart_announces_its_address_and_ends_draining() {
        let mut hub = Membership::of_founder(NodeId(1), "a:1".into(), String::new());
        assert!(!hub.announce(NodeId(1), "a:1", "", ""));
        assert!(hub.announce(NodeId(1), "b:1", "z", ""));
        hub.nodes.get_mut(&NodeId(1)).unwrap().draining = true;
        assert!(hub.announce(NodeId(1), "b:1", "z", ""));
        assert!(!hub.nodes[&NodeId(1)].draining);
        assert_eq!(hub.drain(NodeId(1), true, true), Some(true));
        assert!(hub.announce(NodeId(1), "b:1", "z", ""));
        assert_eq!((hub.nodes[&NodeId(1)].draining, hub.nodes[&NodeId(1)].stop_turn), (false, 0));
        assert!(!hub.announce(NodeId(2), "c:1", "", ""), "not a member");
        let text = serde_json::to_vec(&hub).unwrap();
        assert_eq!(serde_json::from_slice::<Membership>(&text).unwrap(), hub);
        assert_eq!(hub.members().nodes[&NodeId(1)].address, "b:1");
    }
}
