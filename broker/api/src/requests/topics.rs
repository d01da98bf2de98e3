//! Requests about [free topics](ironhub_domain::topics). Since version 0.2.

use std::collections::BTreeMap;
use std::sync::Arc;

use ironhub_domain::ids::{NodeId, PartitionId};
use ironhub_domain::registry::IfMatch;
use ironhub_domain::topics::{
    Account, ChannelId, ConnectionId, Forward, Input, Lane, Output, Retained, RetainedPage,
    RetainedQuery, RouteChange, RuleList, Serial, SessionKey, SessionView, ShardFigures,
    TopicMessage, WatchPage,
};

use crate::Place;
use crate::replies::Json;
use crate::wire::Malformed;

/// Its encoding has each message once, however many connections get it.
#[derive(Clone, Debug)]
pub struct Outputs(pub Vec<(ConnectionId, Output)>);

struct PackedOutputs {
    outputs: Vec<(ConnectionId, Output)>,
    messages: BTreeMap<Serial, Arc<TopicMessage>>,
}

message!(PackedOutputs { 1 outputs, 2 messages });
through!(message Outputs, PackedOutputs, pack, unpack);

fn pack(Outputs(outputs): &Outputs) -> PackedOutputs {
    let mut messages = BTreeMap::new();
    for (_, output) in outputs {
        let Output::Deliveries(deliveries) = output else { continue };
        for delivery in deliveries {
            messages.entry(delivery.serial).or_insert_with(|| delivery.message.clone());
        }
    }
    PackedOutputs { outputs: outputs.clone(), messages }
}

fn unpack(PackedOutputs { mut outputs, messages }: PackedOutputs) -> Result<Outputs, Malformed> {
    for (_, output) in &mut outputs {
        let Output::Deliveries(deliveries) = output else { continue };
        for delivery in deliveries {
            delivery.message = messages
                .get(&delivery.serial)
                .ok_or_else(|| Malformed::new("delivery without its message"))?
                .clone();
        }
    }
    Ok(Outputs(outputs))
}

/// The changes of an account. `None` keeps a value.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "these are the fields of `Account`")]
pub struct AccountChange {
    pub password_hash: Option<String>,
    pub groups: Option<Json<Vec<String>>>,
    pub has_wide_filters: Option<bool>,
}

message!(AccountChange { 1 password_hash, 2 groups, 3 has_wide_filters });

request! {
    /// Replaces the channel between a node and a shard.
    300 OpenChannel { 1 partition: PartitionId, 2 node: NodeId } -> ChannelId, Repeatable at |request| Place::Partition(request.partition);

    /// Returns when the shard has queued the inputs. Fails with `SessionFenced` if the channel has ended, or `number` is not that of the
    /// earlier requests of this kind.
    301 SendInputs { 1 partition: PartitionId, 2 channel: ChannelId, 3 number: u64, 4 inputs: Vec<(ConnectionId, Input)> } -> (),
        Repeatable at |request| Place::Partition(request.partition);

    /// Waits for outputs, without a time limit. Fails like [`SendInputs`].
    302 ReceiveOutputs { 1 partition: PartitionId, 2 channel: ChannelId, 3 number: u64 } -> Outputs,
        Repeatable at |request| Place::Partition(request.partition);

    /// Returns when the effects of the envelopes are durable. The reply lists those that must be sent again.
    303 ForwardEnvelopes { 1 forward: Forward } -> Vec<Serial>, Repeatable at |request| Place::Partition(request.forward.destination);

    /// Returns when the envelopes of a partition up to `last`, or else all current ones, are in the partitions of their receivers.
    /// After some seconds, it returns without those of the slow lanes. The reply has the `last` for another attempt, and these lanes.
    304 FlushOutbox { 1 partition: PartitionId, 2 last: Option<Serial> } -> (Serial, Vec<Lane>),
        Read at |request| Place::Partition(request.partition);

    /// Returns when no node matches a message without the change.
    305 ChangeRoutes { 1 change: RouteChange } -> (), Change at |_| Place::Hub;

    /// See `TopicCommand::Retain`.
    306 StoreRetained { 1 source: PartitionId, 2 messages: Vec<(Serial, Retained)> } -> (), Repeatable at |_| Place::Hub;

    /// Answers the first queries, at least one.
    307 ReadRetained { 1 queries: Vec<RetainedQuery> } -> Vec<RetainedPage>, Read at |_| Place::Hub;

    /// Deletes the retained messages that match a filter, and returns their number. Subscribers are not told.
    308 DeleteRetained { 1 filter: String } -> u64, Change at |_| Place::Hub;

    /// For the login of a device, which opens its session on free topics only when it needs it.
    309 HasTopicSession { 1 key: SessionKey } -> bool, Repeatable at |request| Place::Key(request.key.place());

    /// Returns a session with all its subscriptions.
    310 GetTopicSession { 1 key: SessionKey } -> Option<Json<SessionView>>, Read at |request| Place::Key(request.key.place());

    /// Returns whether the session existed. Its will is published.
    311 DeleteTopicSession { 1 key: SessionKey } -> bool, Change at |request| Place::Key(request.key.place());

    /// See `TopicShard::list_sessions`.
    312 ListTopicSessions { 1 partition: PartitionId, 2 first: Option<SessionKey>, 3 after: Option<SessionKey>, 4 max: usize }
        -> Vec<(SessionKey, Json<SessionView>)>, Read at |request| Place::Partition(request.partition);

    /// Counts the sessions and messages of a partition.
    313 MeasureShard { 1 partition: PartitionId } -> Json<ShardFigures>, Repeatable at |request| Place::Partition(request.partition);

    /// See `TopicShard::watch`.
    314 WatchTopics { 1 key: SessionKey, 2 after: Option<Serial> } -> Json<WatchPage>, Repeatable at |request| Place::Key(request.key.place());

    /// Returns the rules and their ETag.
    315 GetTopicRules {} -> (RuleList, String), Read at |_| Place::Hub;

    /// Replaces the rules, and returns their ETag.
    316 PutTopicRules { 1 rules: RuleList, 2 if_match: IfMatch } -> String, Change at |_| Place::Hub;

    /// Creates an account if it `is_new`, and otherwise changes it.
    317 PutAccount {
        1 name: String,
        2 change: AccountChange,
        3 is_new: bool,
        /// Version 0.2 ignores it.
        4 if_match: Option<IfMatch>,
    } -> Account, Change at |_| Place::Hub;

    /// Deletes an account with its rules and sessions. Its retained messages stay.
    /// Version 0.2 ignores `if_match`.
    318 DeleteAccount { 1 name: String, 2 if_match: Option<IfMatch> } -> (), Change at |_| Place::Hub;

    /// Keeps the envelopes of these lanes in the outbox for a limited time. Replaces the lanes with the same `id`, and returns whether
    /// those were paused until now.
    319 PauseLanes { 1 partition: PartitionId, 2 id: u64, 3 lanes: Vec<Lane> } -> bool, Read at |request| Place::Partition(request.partition);

    /// See `TopicShard::hurry`.
    320 HurryForward { 1 source: PartitionId, 2 destination: PartitionId } -> (), Repeatable at |request| Place::Partition(request.destination);
}
