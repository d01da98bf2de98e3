//! The frames of a link. Nodes of different versions exchange them: [`ironhub_api::wire`] explains which changes are
//! compatible.

use bytes::Bytes;
use ironhub_api::session::{
    Control, OpenSession, ResumeSession, SessionEvent, SessionReply, SessionRequest,
};
use ironhub_api::{choice, message};
use ironhub_domain::HubError;
use ironhub_domain::ids::{IdentityId, NodeId, PartitionId};

/// One of the links to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Lane {
    pub(crate) number: u16,
    /// The number of lanes of the node that opens them, at least 2.
    pub(crate) count: u16,
}

impl Lane {
    /// The lanes that a node with this number of worker threads opens to each of its `peers`. With up to two peers, each
    /// worker has a lane, so a request arrives on the thread of its actor. Further peers share the same number of links,
    /// but each one gets a lane for the device partitions.
    pub(super) fn list(workers: usize, peers: usize) -> impl Iterator<Item = Self> {
        let count = 1 + (2 * workers / peers.max(1)).clamp(1, workers) as u16;
        (0..count).map(move |number| Self { number, count })
    }

    /// The thread of this node for a link with `peer`, in either direction: 0 is the hub's thread, and the workers follow.
    /// If there are fewer lanes than workers, those of different peers use different workers.
    pub(crate) fn thread(self, peer: NodeId, workers: usize) -> usize {
        let first = peer.0 as usize % workers * usize::from(self.count - 1);
        usize::from(self.number).checked_sub(1).map_or(0, |index| 1 + (first + index) % workers)
    }

    pub(crate) fn to_label(self) -> u32 {
        u32::from(self.count) << 16 | u32::from(self.number)
    }

    pub(crate) fn from_label(label: u32) -> Self {
        Self { number: label as u16, count: ((label >> 16) as u16).max(2) }
    }

    /// Whether the requests of a partition use this lane.
    pub(crate) fn carries(self, partition: PartitionId) -> bool {
        let lane = partition.number().map_or(0, |number| 1 + number % u32::from(self.count - 1));
        lane == u32::from(self.number)
    }
}

/// The terms in which a request is valid.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Terms {
    /// The term of the leader for which it is meant. A node that was paused finds old frames in its sockets.
    pub(crate) leader: u64,
    /// If the leader of the system partition sends it in this role, its term, otherwise 0.
    pub(crate) system: u64,
}

message!(Terms { 1 leader, 2 system });

/// The ways in which a session reaches the actor of its device.
#[derive(Clone, Debug)]
pub(crate) enum Attach {
    Open(Box<OpenSession>),
    Resume(Box<ResumeSession>),
}

choice!(Attach { 1 Open(request), 2 Resume(request) });

impl Attach {
    pub(crate) fn identity(&self) -> &IdentityId {
        match self {
            Self::Open(request) => &request.identity,
            Self::Resume(request) => &request.identity,
        }
    }
}

/// A frame of the node that has opened the link. Numbers are unique on a link.
pub(crate) enum ToLeader {
    /// An encoded request.
    Call { number: u64, kind: u32, terms: Terms, request: Bytes },
    /// Nobody waits for the reply to this call any more.
    Cancel { number: u64 },
    /// Attaches a session, which this number names from now on. It is answered like a call.
    Attach { number: u64, term: u64, request: Attach },
    /// A request of an attached session.
    Request { session: u64, number: u64, request: SessionRequest },
    /// Controls of a session. With `end`, its number becomes invalid.
    Control { session: u64, control: Control },
    /// The node has attached all its sessions of a partition. It has no others.
    Resumed { partition: PartitionId, term: u64 },
}

choice!(ToLeader {
    1 Call { 1 number, 2 kind, 3 terms, 4 request },
    2 Cancel { 1 number },
    3 Attach { 1 number, 2 term, 3 request },
    4 Request { 1 session, 2 number, 3 request },
    5 Control { 1 session, 2 control },
    6 Resumed { 1 partition, 2 term }
});

/// A frame of the node that has accepted the link.
pub(crate) enum ToCaller {
    /// The node leads a partition in this term, or no longer leads it.
    Leads { partition: PartitionId, term: Option<u64> },
    /// An encoded `Result`, or `None` if the node has not begun to work on the call.
    Reply { number: u64, reply: Option<Bytes> },
    /// The reply to a request of a session.
    SessionReply { session: u64, number: u64, reply: Result<SessionReply, HubError> },
    /// A message of the actor to a session.
    Event { session: u64, event: SessionEvent },
}

choice!(ToCaller {
    1 Leads { 1 partition, 2 term },
    2 Reply { 1 number, 2 reply },
    3 SessionReply { 1 session, 2 number, 3 reply },
    4 Event { 1 session, 2 event }
});

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_per_peer_decrease_with_more_peers_and_use_all_workers() {
        for (workers, peers, links) in
            [(1, 1, 2), (2, 2, 3), (8, 1, 9), (8, 2, 9), (8, 4, 5), (8, 16, 2), (2, 100, 2)]
        {
            assert_eq!(Lane::list(workers, peers).count(), links, "{workers} {peers}");
            let mut loads = vec![0; 1 + workers];
            for peer in (1..=peers as u64).map(NodeId) {
                for lane in Lane::list(workers, peers) {
                    loads[lane.thread(peer, workers)] += 1;
                }
            }
            assert_eq!(loads[0], peers);
            assert!(loads[1..].iter().all(|load| *load == loads[1]), "{loads:?}");
        }
    }

    #[test]
    fn requests_of_two_peers_arrive_on_the_thread_of_their_actor() {
        for partition in PartitionId::devices(32) {
            let lane = Lane::list(3, 2).find(|lane| lane.carries(partition)).unwrap();
            for peer in [1, 2, 7].map(NodeId) {
                assert_eq!(lane.thread(peer, 3), 1 + partition.device_index() % 3);
            }
        }
    }

    #[test]
    fn each_partition_has_exactly_one_lane() {
        for (count, partition) in
            (2..6).flat_map(|count| PartitionId::all(39).map(move |partition| (count, partition)))
        {
            let lanes =
                (0..count).map(|number| Lane::from_label(Lane { number, count }.to_label()));
            let lanes: Vec<Lane> = lanes.filter(|lane| lane.carries(partition)).collect();
            assert_eq!(lanes.len(), 1);
            assert_eq!(lanes[0].number == 0, partition == PartitionId::System);
        }
    }
}
