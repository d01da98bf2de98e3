//! Free topics: MQTT topics that are not the hub's own (docs/features/topics.md, design.md 17).
//!
//! A message is stored in the partition of its publisher, and then forwarded to each partition that has a route for it. There it is
//! stored again and queued for the subscribers. [`TopicShard`] does this for one partition, and [`ConnectionState`] is its counterpart
//! on the node of a client. The system partition has the rules, the accounts, the routes and the retained messages.

mod account;
mod connection;
mod envelope;
pub mod limits;
mod message;
pub mod name;
mod protocol;
mod retained;
mod route;
mod row;
mod rules;
mod shard;
mod view;

pub use account::{Account, Owner, PasswordHash, SessionKey};
pub use connection::{Completion, ConnectionState};
pub use envelope::{Envelope, EnvelopeContent, GroupLock, GroupReview, Lane, MemberAddress};
pub use limits::TopicSettings;
pub use message::{DropReason, Qos, Serial, TopicMessage, Will};
pub use protocol::{
    ChannelId, ConnectionId, EndReason, FilterOutcome, Goodbye, Input, Login, Operation, Output,
    RetainHandling, Stage, TopicDelivery, TopicSubscription,
};
pub use retained::{Retained, RetainedPage, RetainedQuery, RetainedSummary, RetainedUsage};
pub use route::{RouteChange, RouteKey, RouteState, RouteTable};
pub use row::{
    AssignmentRecord, ConnectionRecord, InFlightRecord, MemberRecord, Receiver, ReceiverDetails,
    Receivers, SessionRecord, ShardCounters, SourcePosition, SubscriptionRecord, TopicRow,
};
pub use rules::{AccessList, Grants, Rule, RuleList, TopicAction};
pub use shard::{Commit, Conditions, Forward, Host, Outbox, RouteSet, TopicShard};
pub use view::{MessageView, SessionView, ShardFigures, SubscriptionView, WatchPage};
