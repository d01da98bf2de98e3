//! Free topics. Since version 0.2.

use ironhub_domain::partition::KeyHash;
use ironhub_domain::topics::*;

through!(Serial, u64, |serial| serial.0, |number| Ok(Serial(number)));
through!(KeyHash, u64, |hash| hash.0, |number| Ok(KeyHash(number)));
through!(Lane, u32, |lane| lane.0, |number| Ok(Lane(number)));
through!(RouteKey, u64, |key| key.0, |number| Ok(RouteKey(number)));
through!(ChannelId, u64, |id| id.0, |number| Ok(ChannelId(number)));
through!(ConnectionId, u64, |id| id.0, |number| Ok(ConnectionId(number)));

message!(Account { 1 name, 2 generation, 3 password_hash, 4 groups, 5 has_wide_filters });
names!(TopicAction { 1 Publish, 2 Subscribe });
message!(Rule { 1 who, 2 allow, 3 topics });
message!(RuleList { 1 rules });
choice!(Owner { 1 Account(name), 2 Device(identity), 3 Group, 4 Watch });
message!(SessionKey { 1 owner, 2 client_id });

names!(Qos { 0 AtMostOnce, 1 AtLeastOnce, 2 ExactlyOnce });
message!(TopicMessage { 1 topic, 2 payload, 3 properties, 4 qos, 5 retain, 6 expires, 7 publisher, 8 expiry_run });
message!(Will { 1 message, 2 delay_seconds, 3 expiry_seconds });
names!(RetainHandling { 0 Always, 1 IfNew, 2 Never });
message!(TopicSubscription { 1 filter, 2 qos, 3 no_local, 4 retain_as_published, 5 retain_handling, 6 identifier });

choice!(Input {
    1 Connect(..login), 2 Resume { 1 received_through, 2 open }, 3 Work { 1 after, 2 operations, 3 done }, 4 Abort(..goodbye)
});
message!(Login { 1 key, 2 auth, 3 credential, 4 is_clean, 5 expiry_seconds, 6 receive_maximum, 7 will, 8 address });
choice!(Operation {
    1 Publish { 1 message, 2 packet_id }, 2 Release(packet_id), 3 Receive(message), 4 Subscribe(subscriptions),
    5 Unsubscribe(filters), 6 Close(..goodbye)
});
message!(Goodbye { 1 discards_will, 2 expiry_seconds, 3 written_through });
choice!(Output {
    1 Attached { 1 session_present }, 2 Completed { 1 count, 2 filters }, 3 Deliveries(deliveries), 4 Finish, 5 Ended(reason)
});
names!(FilterOutcome { 0 Done, 1 NotAllowed, 2 OverQuota, 3 NotSubscribed });
// `Outputs` has each message once.
message!(TopicDelivery { 1 serial, 2 qos, 3 retain, 4 packet_id, 5 stage, 6 details } skip { message });
names!(Stage { 0 New, 1 Repeated, 2 Received });
names!(EndReason { 1 Closed, 2 TakenOver, 3 NotAllowed, 4 OverQuota, 5 Operator, 6 Lost, 7 ShuttingDown });

message!(Forward { 1 source, 2 destination, 3 splits, 4 envelopes, 5 held, 6 term, 7 round, 8 may_wait });
message!(Envelope { 1 serial, 2 to, 3 content, 4 lane });
choice!(EnvelopeContent {
    1 Published { 1 message, 2 owner }, 2 Join { 1 filter, 2 member, 3 connection, 4 window, 5 owner }, 3 Leave { 1 filter, 2 member },
    4 Assign { 1 session, 2 connection, 3 lock, 4 message }, 5 Settle(..lock),
    6 Return { 1 group, 2 message }, 7 Review(..review), 8 Probe { 1 filter, 2 member }
});
message!(GroupReview { 1 partition, 2 modulus, 3 session, 4 member });
message!(MemberAddress { 1 place, 2 session, 3 subscription });
message!(GroupLock { 1 place, 2 group, 3 message, 4 subscription });

choice!(TopicRow {
    1 Counters(..counters), 2 Session { 1 record, 2 in_flight }, 3 Will { 1 session, 2 will }, 4 Subscription(..record),
    5 Member(..record), 6 Journal(messages), 7 Message(..receivers), 8 Outbox { 1 source, 2 envelopes },
    9 Assignment(..record)
});
message!(ShardCounters { 1 partition, 2 last, 3 positions });
message!(SourcePosition { 1 last, 2 behind });
message!(SessionRecord {
    1 key, 2 origin, 3 connection, 4 expiry_seconds, 5 offline_since, 6 taken_through, 7 written_through, 8 last_packet_id,
    9 unreleased, 10 dropped, 11 credential, 12 founder, 13 replaced
});
message!(ConnectionRecord { 1 id, 2 since, 3 session_present, 4 receive_maximum, 5 operations, 6 address });
message!(InFlightRecord { 1 message, 2 packet_id, 3 is_received, 4 is_settled });
message!(AssignmentRecord { 1 group, 2 message, 3 member });
message!(SubscriptionRecord { 1 session, 2 subscription, 3 retained_after });
message!(MemberRecord { 1 group, 2 address, 3 connection, 4 window });
message!(Receivers { 1 message, 2 size, 3 list });
message!(Receiver { 1 session, 2 qos, 3 retain, 4 details });
message!(ReceiverDetails { 1 identifiers, 2 lock });

message!(Retained { 1 message, 2 owner });
message!(RetainedSummary { 1 owner, 2 size, 3 expires });
message!(RetainedUsage { 1 messages, 2 bytes, 3 expiring });
message!(RetainedQuery { 1 filter, 2 after, 3 messages_max });
message!(RetainedPage { 1 messages, 2 next });
message!(RouteState { 1 revision, 2 is_complete });
message!(RouteChange { 1 partition, 2 revision, 3 added, 4 removed, 5 is_complete });
