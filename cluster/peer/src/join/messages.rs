//! Join requests of new nodes, and the answers.

use bytes::Bytes;
use ironhub_cluster::NodeId;
use ironhub_cluster::partition::HubId;
use ironhub_proto as proto;
use prost::Message as _;

use crate::members::Members;

/// Method by which a member forwards a join request to the leader.
pub(super) const ADMIT_METHOD: &str = "ironhub.admit";

/// A node that wants to join. It knows the join token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinRequest {
    /// Its node id.
    pub node: NodeId,
    /// `HOST:PORT` of its cluster port.
    pub address: String,
    /// Its failure domain.
    pub zone: String,
    /// Random number of its process. It is the same in a repeated request.
    pub instance: [u8; 16],
    /// Version of its program.
    pub program: String,
    /// Why it asks.
    pub purpose: Purpose,
}

/// The purpose of a [`JoinRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// An operator has started the node with an empty disk.
    Join,
    /// The node was removed, and waits until the operator wants it again. It never creates a hub.
    Return,
    /// This incarnation of a member of this hub hears no leader. It gets a [`Grant`] without secrets, whose `incarnation` is the next
    /// unused one. [`Refusal::Denied`] means that it was removed.
    Inquiry(HubId, u64),
}

/// The admission of a node to a hub.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The hub.
    pub hub: HubId,
    /// Incarnation of the new node.
    pub incarnation: u64,
    /// Number of partitions of the hub.
    pub partitions: u32,
    /// Host name of the hub.
    pub hostname: String,
    /// All members, the new one included.
    pub members: Members,
    /// Secrets of the hub, in an encoding of the caller. At most 512 KiB.
    pub secrets: Bytes,
}

/// Why a node is not admitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// This node does not lead. The cluster port forwards the request to the leader, if there is one.
    NotLeader(Option<NodeId>),
    /// Not possible now. The node repeats its request.
    Retry(String),
    /// Not possible with this configuration, for example because a running member has the node id. The node exits with
    /// this reason.
    Denied(String),
}

impl JoinRequest {
    pub(super) fn to_proto(&self) -> proto::JoinApplication {
        let (member_of, incarnation) = match self.purpose {
            Purpose::Inquiry(hub, incarnation) => (Bytes::copy_from_slice(&hub.0), incarnation),
            Purpose::Join | Purpose::Return => Default::default(),
        };
        proto::JoinApplication {
            is_returning: self.purpose == Purpose::Return,
            member_of,
            incarnation,
            node: self.node.0,
            address: self.address.clone(),
            zone: self.zone.clone(),
            instance: Bytes::copy_from_slice(&self.instance),
            program: self.program.clone(),
        }
    }

    pub(super) fn from_proto(application: proto::JoinApplication) -> Option<Self> {
        let purpose = match application.member_of.as_ref() {
            [] if application.is_returning => Purpose::Return,
            [] => Purpose::Join,
            hub => Purpose::Inquiry(HubId(hub.try_into().ok()?), application.incarnation),
        };
        let proto::JoinApplication { node, address, zone, instance, program, .. } = application;
        let instance = instance.as_ref().try_into().ok()?;
        Some(Self { node: NodeId(node), address, zone, instance, program, purpose })
    }
}

impl Grant {
    fn to_proto(&self) -> proto::JoinGrant {
        proto::JoinGrant {
            hub: Bytes::copy_from_slice(&self.hub.0),
            incarnation: self.incarnation,
            partitions: self.partitions,
            hostname: self.hostname.clone(),
            members: self.members.to_proto(),
            secrets: self.secrets.clone(),
        }
    }

    fn from_proto(grant: proto::JoinGrant) -> Option<Self> {
        Some(Self {
            hub: HubId(grant.hub.as_ref().try_into().ok()?),
            incarnation: grant.incarnation,
            partitions: grant.partitions,
            hostname: grant.hostname,
            members: Members::from_proto(grant.members),
            secrets: grant.secrets,
        })
    }
}

/// The answer to a join request. The sender's name, version and proof are added later.
pub(super) fn to_answer(outcome: Result<Grant, Refusal>) -> proto::JoinAnswer {
    use proto::JoinRefusal;
    let (refusal, reason, grant) = match outcome {
        Ok(grant) => (JoinRefusal::None, String::new(), Some(grant.to_proto())),
        Err(Refusal::Retry(reason)) => (JoinRefusal::Retry, reason, None),
        Err(Refusal::Denied(reason)) => (JoinRefusal::Denied, reason, None),
        Err(Refusal::NotLeader(_)) => {
            (JoinRefusal::NotLeader, "the hub has no leader at the moment".into(), None)
        }
    };
    proto::JoinAnswer { refusal: refusal.into(), reason, grant, ..Default::default() }
}

/// The outcome of a join request. After an invalid answer, the request must be repeated.
pub(super) fn from_answer(answer: proto::JoinAnswer) -> Result<Grant, Refusal> {
    match answer.refusal() {
        proto::JoinRefusal::None => answer
            .grant
            .and_then(Grant::from_proto)
            .ok_or_else(|| Refusal::Retry("the answer is invalid".into())),
        proto::JoinRefusal::Denied => Err(Refusal::Denied(answer.reason)),
        _ => Err(Refusal::Retry(answer.reason)),
    }
}

/// Encodes a join request for [`ADMIT_METHOD`].
pub(super) fn write_admission(request: &JoinRequest) -> Bytes {
    request.to_proto().encode_to_vec().into()
}

/// Decodes the body of [`ADMIT_METHOD`].
pub(super) fn read_admission(body: Bytes) -> Option<JoinRequest> {
    JoinRequest::from_proto(proto::JoinApplication::decode(body).ok()?)
}

/// Encodes the result of [`ADMIT_METHOD`].
pub(super) fn write_admission_answer(outcome: Result<Grant, Refusal>) -> Bytes {
    to_answer(outcome).encode_to_vec().into()
}

/// Decodes the result of [`ADMIT_METHOD`].
pub(super) fn read_admission_answer(body: Bytes) -> Result<Grant, Refusal> {
    proto::JoinAnswer::decode(body)
        .map_err(|error| Refusal::Retry(error.to_string()))
        .and_then(from_answer)
}
