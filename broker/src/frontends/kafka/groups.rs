//! Translates the requests about groups and their members.

use std::collections::BTreeSet;

use bytes::Buf;
use ironhub_api::Request;
use ironhub_api::requests::kafka::{
    DeleteGroup, GetGroup, JoinGroup, LeaveGroup, ListGroups, SendHeartbeat, SyncGroup,
};
use ironhub_domain::HubError;
use ironhub_domain::kafka::limits::{GROUPS_MAX, MEMBERS_MAX};
use ironhub_domain::kafka::{
    Caller, GroupError, GroupPhase, GroupRecord, Join, LogPartition, Member, MemberAssignment,
    MemberId, check_name,
};
use ironhub_domain::version::ClusterVersion;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::leave_group_response::MemberResponse;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::{
    BrokerId, ConsumerProtocolAssignment, DeleteGroupsRequest, DeleteGroupsResponse,
    DescribeGroupsRequest, DescribeGroupsResponse, FindCoordinatorRequest, FindCoordinatorResponse,
    GroupId, HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse,
    LeaveGroupRequest, LeaveGroupResponse, ListGroupsRequest, ListGroupsResponse, RequestHeader,
    SyncGroupRequest, SyncGroupResponse,
};
use kafka_protocol::protocol::{Decodable, StrBytes};

use super::Session;
use super::codec::{BoundedInput, code, text};
use super::refusals::READ_ONLY;
use super::topics::{BROKER, find_partition};
use crate::leader::{Answer, Leader};

/// The part of a client id that the hub keeps.
const CLIENT_ID_BYTES_MAX: usize = 128;
/// The only type of groups. The other one is that of KIP-848.
const GROUP_TYPE: &str = "classic";

pub(super) fn caller(id: &str, instance_id: Option<&str>, generation: i32) -> Caller {
    Caller {
        id: MemberId(id.into()),
        instance_id: instance_id.map(Into::into),
        generation: (generation >= 0).then_some(generation),
    }
}

impl Session<'_> {
    fn check_version(&self) -> Result<(), HubError> {
        self.context.router.cluster_version().require(ClusterVersion::V0_2, "a Kafka group")
    }

    async fn call_coordinator<R: Request>(&self, request: R) -> Result<R::Reply, ResponseError>
    where
        Leader: Answer<R>,
    {
        self.check_version().map_err(|_| ResponseError::CoordinatorNotAvailable)?;
        // A request can name many groups, and a coordinator on this node answers without waiting.
        tokio::task::yield_now().await;
        // All clients retry after this error, in all requests.
        self.context.router.call(request).await.map_err(|_| ResponseError::NotCoordinator)
    }

    /// Sends a request about a group. A token for one event log gives no access to the groups of other logs.
    pub(super) async fn call_group<T, R>(
        &self,
        name: &str,
        request: impl FnOnce(String) -> R,
    ) -> Result<T, ResponseError>
    where
        R: Request<Reply = Result<T, GroupError>>,
        Leader: Answer<R>,
    {
        check_name(name).map_err(translate)?;
        let name = self.find_group(name).await?;
        self.call_coordinator(request(name)).await?.map_err(translate)
    }

    /// The name under which the hub stores a group of this client. A token for one event log creates its groups as `NAME@LOG`, so that it
    /// cannot take the names that the consumers of other logs need.
    async fn find_group(&self, name: &str) -> Result<String, ResponseError> {
        let Some(suffix) = self.find_group_suffix() else { return Ok(name.into()) };
        let own = format!("{name}{suffix}");
        if let Ok(group) = self.call_coordinator(GetGroup { group: own.clone() }).await? {
            return self
                .may_use(&group)
                .then_some(own)
                .ok_or(ResponseError::GroupAuthorizationFailed);
        }
        match self.call_coordinator(GetGroup { group: name.into() }).await? {
            Ok(group) if !self.may_use(&group) => Err(ResponseError::GroupAuthorizationFailed),
            Ok(group) if !group.logs().is_empty() => Ok(name.into()),
            _ if self.context.router.cluster_version() < ClusterVersion::V0_3 => Ok(name.into()),
            _ => Ok(own),
        }
    }

    /// `None` for a client that may use all groups.
    fn find_group_suffix(&self) -> Option<String> {
        (!self.access.is_unrestricted()).then(|| {
            let topic = self.list_topics().next();
            format!("@{}", topic.as_ref().map_or("", |topic| topic.entity_name()))
        })
    }

    async fn may_list(&self, name: &str) -> bool {
        self.access.is_unrestricted()
            || matches!(self.call_coordinator(GetGroup { group: name.into() }).await, Ok(Ok(group)) if self.may_use(&group))
    }

    fn may_use(&self, group: &GroupRecord) -> bool {
        group.logs().iter().all(|log| {
            !self.context.events.has_log(log.0)
                || self.list_topics().any(|topic| topic.log() == log.0)
        })
    }

    pub(super) fn find_coordinator(
        &self,
        request: &FindCoordinatorRequest,
    ) -> FindCoordinatorResponse {
        let response = FindCoordinatorResponse::default();
        let (error, message) = match (request.key_type, self.check_version()) {
            (0, Ok(())) => {
                let (host, port) = self.address();
                return response
                    .with_error_message(None)
                    .with_node_id(BROKER)
                    .with_host(text(host))
                    .with_port(port);
            }
            (0, Err(error)) => (ResponseError::CoordinatorNotAvailable, error.to_string().into()),
            _ => (ResponseError::TransactionalIdAuthorizationFailed, READ_ONLY.into()),
        };
        response
            .with_error_code(error.code())
            .with_error_message(Some(message))
            .with_node_id(BrokerId(-1))
            .with_port(-1)
    }

    pub(super) async fn join(
        &self,
        request: JoinGroupRequest,
        header: &RequestHeader,
    ) -> JoinGroupResponse {
        let join = self.read_join(&request, header);
        let id = text(&join.id.0);
        let result = self.call_group(&request.group_id, |group| JoinGroup { group, join }).await;
        let response = JoinGroupResponse::default().with_error_code(code(&result));
        let generation = match result {
            Ok(generation) => generation,
            Err(ResponseError::MemberIdRequired) => return response.with_member_id(id),
            Err(_) => return response.with_member_id(request.member_id),
        };
        let members = generation.members.into_iter().map(|(member, subscription)| {
            JoinGroupResponseMember::default()
                .with_member_id(member.id.0.into())
                .with_group_instance_id(member.instance_id.map(Into::into))
                .with_metadata(subscription)
        });
        response
            .with_member_id(id)
            .with_generation_id(generation.number)
            .with_protocol_name(Some(generation.protocol.into()))
            .with_leader(generation.leader.0.into())
            .with_members(members.collect())
    }

    fn read_join(&self, request: &JoinGroupRequest, header: &RequestHeader) -> Join {
        let client_id = shorten(header.client_id.as_deref().unwrap_or_default());
        let is_new = request.member_id.is_empty();
        // Some clients recognize their former id by the instance id at its start.
        let prefix = request.group_instance_id.as_deref().map_or(client_id, shorten);
        let new_id =
            format!("{prefix}-{}", uuid::Builder::from_random_bytes(rand::random()).into_uuid());
        let session_timeout_ms = request.session_timeout_ms.try_into().unwrap_or(0);
        Join {
            id: MemberId(if is_new { new_id } else { request.member_id.to_string() }),
            is_new,
            confirms_id: header.request_api_version >= 4,
            protocol_type: request.protocol_type.to_string(),
            member: Member {
                instance_id: request.group_instance_id.as_deref().map(Into::into),
                client_id: client_id.into(),
                address: self.peer.addr.ip().to_string(),
                session_timeout_ms,
                // Version 0 has none.
                rebalance_timeout_ms: request
                    .rebalance_timeout_ms
                    .try_into()
                    .unwrap_or(session_timeout_ms),
                protocols: request
                    .protocols
                    .iter()
                    .map(|protocol| (protocol.name.to_string(), protocol.metadata.clone()))
                    .collect(),
                assignment: MemberAssignment::default(),
            },
        }
    }

    pub(super) async fn sync(&self, request: SyncGroupRequest) -> SyncGroupResponse {
        let caller =
            caller(&request.member_id, request.group_instance_id.as_deref(), request.generation_id);
        let mut input = BoundedInput::new(Default::default());
        let assignments = request.assignments.into_iter().map(|sent| {
            input.replace(sent.assignment.clone());
            let partitions = self.read_assignment(&mut input).unwrap_or_default();
            (
                MemberId(sent.member_id.to_string()),
                MemberAssignment { encoded: sent.assignment, partitions },
            )
        });
        let result = self
            .call_group(&request.group_id, |group| SyncGroup {
                group,
                caller,
                assignments: assignments.collect(),
            })
            .await;
        SyncGroupResponse::default()
            .with_error_code(code(&result))
            .with_assignment(result.unwrap_or_default())
    }

    /// Returns `None` unless this is the assignment of a consumer. All its versions begin in the same way.
    fn read_assignment(&self, input: &mut BoundedInput) -> Option<Vec<LogPartition>> {
        let _version = input.try_get_i16().ok()?;
        let topics = ConsumerProtocolAssignment::decode(input, 0).ok()?.assigned_partitions;
        let partitions = topics.into_iter().flat_map(|assigned| {
            let topic = self.find_topic(&assigned.topic);
            assigned
                .partitions
                .into_iter()
                .filter_map(move |index| find_partition(&topic, index).ok())
        });
        Some(Vec::from_iter(BTreeSet::from_iter(partitions)))
    }

    pub(super) async fn heartbeat(&self, request: HeartbeatRequest) -> HeartbeatResponse {
        let caller =
            caller(&request.member_id, request.group_instance_id.as_deref(), request.generation_id);
        let result =
            self.call_group(&request.group_id, |group| SendHeartbeat { group, caller }).await;
        HeartbeatResponse::default().with_error_code(code(&result))
    }

    pub(super) async fn leave(
        &self,
        request: LeaveGroupRequest,
        version: i16,
    ) -> LeaveGroupResponse {
        let mut response = LeaveGroupResponse::default();
        if request.members.len() > MEMBERS_MAX {
            return response.with_error_code(ResponseError::InvalidRequest.code());
        }
        if version < 3 {
            return response.with_error_code(code(
                &self.remove_member(&request.group_id, &request.member_id, None).await,
            ));
        }
        for member in request.members {
            let result = self
                .remove_member(
                    &request.group_id,
                    &member.member_id,
                    member.group_instance_id.as_deref(),
                )
                .await;
            if !matches!(
                result,
                Ok(()) | Err(ResponseError::UnknownMemberId | ResponseError::FencedInstanceId)
            ) {
                return LeaveGroupResponse::default().with_error_code(code(&result));
            }
            let answer = MemberResponse::default()
                .with_member_id(member.member_id)
                .with_group_instance_id(member.group_instance_id);
            response.members.push(answer.with_error_code(code(&result)));
        }
        response
    }

    async fn remove_member(
        &self,
        group: &str,
        id: &str,
        instance_id: Option<&str>,
    ) -> Result<(), ResponseError> {
        self.call_group(group, |group| LeaveGroup { group, caller: caller(id, instance_id, -1) })
            .await
    }

    pub(super) async fn describe_groups(
        &self,
        request: DescribeGroupsRequest,
    ) -> DescribeGroupsResponse {
        let mut response = DescribeGroupsResponse::default();
        let mut memory = self.peer.login.hold(0);
        for (name, result) in limit_names(request.groups) {
            let group = async {
                self.call_group(result.map(|()| &name)?, |group| GetGroup { group }).await
            };
            let described = match group.await.inspect(|group| memory.add(group.bytes())) {
                Ok(group) => describe_group(&group),
                Err(ResponseError::GroupIdNotFound) => {
                    DescribedGroup::default().with_group_state("Dead".into())
                }
                Err(error) => DescribedGroup::default().with_error_code(error.code()),
            };
            response.groups.push(described.with_group_id(name));
        }
        response
    }

    pub(super) async fn list_groups(&self, request: ListGroupsRequest) -> ListGroupsResponse {
        let [states, types] =
            [request.states_filter, request.types_filter].map(|filter: Vec<StrBytes>| {
                BTreeSet::from_iter(filter.iter().map(|word| word.to_lowercase()))
            });
        let all = self.call_coordinator(ListGroups {}).await;
        let mut response = ListGroupsResponse::default().with_error_code(code(&all));
        let suffix = self.find_group_suffix().unwrap_or_default();
        for group in all.unwrap_or_default() {
            if (states.is_empty() || states.contains(&group.phase.name().to_lowercase()))
                && (types.is_empty() || types.contains(GROUP_TYPE))
                && self.may_list(&group.name).await
            {
                let name = group.name.strip_suffix(&suffix).unwrap_or(&group.name).to_owned();
                let listed = ListedGroup::default()
                    .with_group_id(GroupId(name.into()))
                    .with_protocol_type(group.protocol_type.into());
                response.groups.push(
                    listed
                        .with_group_state(group.phase.name().into())
                        .with_group_type(GROUP_TYPE.into()),
                );
            }
        }
        response
    }

    pub(super) async fn delete_groups(&self, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
        let mut response = DeleteGroupsResponse::default();
        for (name, mut result) in limit_names(request.groups_names) {
            if result.is_ok() {
                result = self.call_group(&name, |group| DeleteGroup { group }).await.inspect(|()| {
                    tracing::info!(group = name.as_str(), policy = self.access.policy(), peer = %self.peer, "a Kafka client deleted a group");
                });
            }
            response.results.push(
                DeletableGroupResult::default().with_group_id(name).with_error_code(code(&result)),
            );
        }
        response
    }
}

fn shorten(name: &str) -> &str {
    &name[..name.floor_char_boundary(CLIENT_ID_BYTES_MAX)]
}

/// Removes duplicates, and refuses the names beyond the number of groups that a hub can have.
fn limit_names(
    mut names: Vec<GroupId>,
) -> impl Iterator<Item = (GroupId, Result<(), ResponseError>)> {
    let mut seen = BTreeSet::new();
    names.retain(|name| seen.insert(name.clone()));
    names.into_iter().zip(0..).map(|(name, index)| {
        (name, if index < GROUPS_MAX { Ok(()) } else { Err(ResponseError::InvalidRequest) })
    })
}

/// As in Kafka, only a stable group shows its subscriptions and assignments.
fn describe_group(group: &GroupRecord) -> DescribedGroup {
    let is_stable = group.phase == GroupPhase::Stable;
    let members = group.members.iter().map(|(id, member)| {
        let described = DescribedGroupMember::default()
            .with_member_id(text(&id.0))
            .with_group_instance_id(member.instance_id.as_deref().map(text))
            .with_client_id(text(&member.client_id))
            .with_client_host(format!("/{}", member.address).into());
        match member.subscription(&group.protocol).filter(|_| is_stable) {
            Some(subscription) => described
                .with_member_metadata(subscription.clone())
                .with_member_assignment(member.assignment.encoded.clone()),
            None => described,
        }
    });
    DescribedGroup::default()
        .with_group_state(group.phase.name().into())
        .with_protocol_type(text(&group.protocol_type))
        .with_protocol_data(text(if is_stable { &group.protocol } else { "" }))
        .with_members(members.collect())
}

fn translate(error: GroupError) -> ResponseError {
    match error {
        GroupError::InvalidName => ResponseError::InvalidGroupId,
        GroupError::NotFound => ResponseError::GroupIdNotFound,
        GroupError::NotEmpty => ResponseError::NonEmptyGroup,
        GroupError::Full => ResponseError::GroupMaxSizeReached,
        GroupError::MemberIdRequired => ResponseError::MemberIdRequired,
        GroupError::UnknownMember => ResponseError::UnknownMemberId,
        GroupError::Fenced => ResponseError::FencedInstanceId,
        GroupError::IllegalGeneration => ResponseError::IllegalGeneration,
        GroupError::Rebalancing => ResponseError::RebalanceInProgress,
        GroupError::InconsistentProtocol => ResponseError::InconsistentGroupProtocol,
        GroupError::InvalidSessionTimeout => ResponseError::InvalidSessionTimeout,
        GroupError::InvalidRequest => ResponseError::InvalidRequest,
    }
}
