//! The list of all settings, in the order of docs/reference/settings.md.

use std::ops::RangeInclusive;

use serde_json::{from_value, json};

use super::HubSettings;
use super::rule::Rule;
use super::setting::Setting;
use crate::limits::{C2D_TTL_MS_MAX, D2C_MESSAGE_BYTES_MAX, PARTITIONS_MAX};
use crate::version::ClusterVersion;

/// The longest retention time of version 0.2.
pub(super) const WEEK_HOURS: u64 = 7 * 24;
/// Valid retention times of events in hours: up to a year.
const RETENTION_HOURS: RangeInclusive<u64> = 1..=366 * 24;
/// Valid TTLs of cloud-to-device messages, feedback and file notifications in seconds (device-protocols.md 6.2).
const TTL_SECONDS: RangeInclusive<u64> = 60..=C2D_TTL_MS_MAX / 1000;
/// Valid lock times of feedback and file notifications in seconds.
const LOCK_SECONDS: RangeInclusive<u64> = 5..=300;
/// Valid limits of the delivery count (device-protocols.md 6.2).
const DELIVERIES: RangeInclusive<u64> = 1..=100;
/// Valid lifetimes of an upload URL in seconds (device-protocols.md 5.3).
const UPLOAD_SECONDS: RangeInclusive<u64> = 60..=24 * 3600;

/// Defines a setting with the field that contains its value.
macro_rules! setting {
    ($key:literal, $($field:ident).+, $rule:expr, $purpose:literal) => {
        Setting {
            key: $key,
            purpose: $purpose,
            rule: $rule,
            is_fixed: false,
            since: ClusterVersion::new(0, 1),
            get: |settings: &HubSettings| json!(settings.$($field).+),
            set: |settings: &mut HubSettings, value| {
                settings.$($field).+ = from_value(value)?;
                Ok(())
            },
        }
    };
}

/// All settings of the hub.
pub const SETTINGS: &[Setting] = &[
    Setting {
        is_fixed: true,
        ..setting!("hostname", hostname, Rule::HostName, "host name of the hub")
    },
    Setting {
        is_fixed: true,
        ..setting!(
            "hub.partitions",
            partitions,
            Rule::Number(1..=PARTITIONS_MAX as u64),
            "number of partitions"
        )
    },
    setting!(
        "events.retention_hours",
        events_retention_hours,
        Rule::Number(RETENTION_HOURS),
        "retention time of events, in hours"
    ),
    setting!(
        "events.retention_bytes",
        events_retention_bytes,
        Rule::Limit(D2C_MESSAGE_BYTES_MAX as u64),
        "maximum size of the events in each partition, in bytes"
    ),
    Setting {
        since: ClusterVersion::V0_3,
        ..setting!(
            "events.keep_unread",
            events_keep_unread,
            Rule::Flag,
            "keep unread events beyond the retention time while the disks have room"
        )
    },
    since_v0_2(setting!(
        "events.max_lag_seconds",
        events_lag_seconds_max,
        Rule::Number(1..=WEEK_HOURS * 3600),
        "lag of a consumer group above which the hub reports a problem, in seconds"
    )),
    setting!(
        "mqtt.sas_grace_seconds",
        mqtt_sas_grace_seconds,
        Rule::Number(0..=u64::MAX),
        "time until an MQTT connection with an expired token is closed, in seconds"
    ),
    since_v0_2(setting!(
        "mqtt.receive_maximum",
        mqtt_receive_maximum,
        Rule::Number(1..=65_535),
        "maximum number of unacknowledged messages from an MQTT 5 client"
    )),
    since_v0_2(setting!(
        "mqtt.max_packet_bytes",
        mqtt_packet_bytes_max,
        Rule::Number(1024..=2_000_000),
        "maximum size of a packet on free topics, in bytes"
    )),
    since_v0_2(setting!(
        "mqtt.max_keep_alive_seconds",
        mqtt_keep_alive_seconds_max,
        Rule::Number(1..=1177),
        "longest keep alive of MQTT 5 clients, in seconds"
    )),
    since_v0_2(setting!(
        "mqtt.max_session_expiry_seconds",
        mqtt_session_seconds_max,
        Rule::Number(1..=u32::MAX as u64),
        "longest time for which the session of an offline client stays, in seconds"
    )),
    since_v0_2(setting!(
        "mqtt.anonymous_account",
        mqtt_anonymous_account,
        Rule::Text,
        "account of clients without a login on a plain listener on the loopback interface, for test suites"
    )),
    since_v0_2(setting!(
        "topics.max_sessions",
        topics.sessions_max,
        Rule::Number(1..=65_536),
        "maximum number of sessions of one account in each partition"
    )),
    since_v0_2(setting!(
        "topics.max_subscriptions",
        topics.subscriptions_max,
        Rule::Number(1..=50_000),
        "maximum number of subscriptions in one session of an account"
    )),
    since_v0_2(setting!(
        "topics.max_messages_per_minute",
        topics.messages_per_minute_max,
        Rule::Number(0..=1_000_000_000),
        "maximum number of messages of one account per minute in each partition; 0 is unlimited"
    )),
    since_v0_2(setting!(
        "topics.max_offline_messages",
        topics.offline_messages_max,
        Rule::Number(1..=1_000_000),
        "maximum number of messages that wait for an offline session"
    )),
    since_v0_2(setting!(
        "topics.max_online_messages",
        topics.online_messages_max,
        Rule::Number(10..=1_000_000),
        "maximum number of messages that wait for a connected client"
    )),
    since_v0_2(setting!(
        "topics.max_queued_bytes",
        topics.queued_bytes_max,
        Rule::Number(4 << 20..=u64::MAX),
        "maximum size of the messages that wait for sessions in each partition, in bytes"
    )),
    since_v0_2(setting!(
        "topics.max_retained_messages",
        topics.retained_max,
        Rule::Number(0..=u64::MAX),
        "maximum number of retained messages"
    )),
    since_v0_2(setting!(
        "topics.max_retained_per_account",
        topics.account_retained_max,
        Rule::Number(0..=u64::MAX),
        "maximum number of retained messages of one account"
    )),
    since_v0_2(setting!(
        "topics.max_retained_bytes",
        topics.retained_bytes_max,
        Rule::Number(0..=u64::MAX),
        "maximum size of all retained messages, in bytes; one account may use half of it"
    )),
    setting!(
        "amqp.sas_grace_seconds",
        amqp_sas_grace_seconds,
        Rule::Number(0..=u64::MAX),
        "time until the AMQP links of a device with an expired token are detached, in seconds"
    ),
    since_v0_2(setting!(
        "kafka.headers",
        kafka_headers,
        Rule::OneOf(&["amqp", "text"]),
        "encoding of the header values that Kafka clients get"
    )),
    since_v0_2(setting!(
        "kafka.advertise_port",
        kafka_advertise_port,
        Rule::Number(1..=u16::MAX as u64),
        "port to which Kafka clients connect, if it differs from that of the listener"
    )),
    setting!(
        "cluster.replace_after_seconds",
        replace_after_seconds,
        Rule::Number(10..=365 * 24 * 3600),
        "time for which a node may be down before its replicas and files are rebuilt on other nodes, in seconds"
    ),
    setting!(
        "cluster.move_bytes_per_second",
        move_bytes_per_second,
        Rule::Number(1_000_000..=100_000_000_000),
        "rate at which a node receives replicas that move; it must exceed the write rate of a partition"
    ),
    setting!(
        "c2d.default_ttl_seconds",
        c2d_ttl_seconds,
        Rule::Number(TTL_SECONDS),
        "default TTL of cloud-to-device messages, in seconds"
    ),
    setting!(
        "c2d.max_delivery_count",
        c2d_deliveries_max,
        Rule::Number(DELIVERIES),
        "maximum delivery count of cloud-to-device messages"
    ),
    setting!(
        "feedback.ttl_seconds",
        feedback.ttl_seconds,
        Rule::Number(TTL_SECONDS),
        "TTL of feedback, in seconds"
    ),
    setting!(
        "feedback.lock_seconds",
        feedback.lock_seconds,
        Rule::Number(LOCK_SECONDS),
        "lock time of feedback, in seconds"
    ),
    setting!(
        "feedback.max_delivery_count",
        feedback.deliveries_max,
        Rule::Number(DELIVERIES),
        "maximum delivery count of feedback"
    ),
    setting!(
        "file_notifications.ttl_seconds",
        file_notifications.ttl_seconds,
        Rule::Number(TTL_SECONDS),
        "TTL of file notifications, in seconds"
    ),
    setting!(
        "file_notifications.lock_seconds",
        file_notifications.lock_seconds,
        Rule::Number(LOCK_SECONDS),
        "lock time of file notifications, in seconds"
    ),
    setting!(
        "file_notifications.max_delivery_count",
        file_notifications.deliveries_max,
        Rule::Number(DELIVERIES),
        "maximum delivery count of file notifications"
    ),
    setting!(
        "twin.notify_at_reconnect",
        notify_at_reconnect,
        Rule::Flag,
        "send desired properties to a device that missed changes when it subscribes again"
    ),
    setting!("query.indexed_tags", indexed_tags, Rule::TagPaths, "tags with an index for queries"),
    setting!(
        "upload.sas_seconds",
        upload_sas_seconds,
        Rule::Number(UPLOAD_SECONDS),
        "validity of an upload URL, in seconds"
    ),
    setting!(
        "upload.device_quota_bytes",
        upload_device_quota_bytes,
        Rule::Number(0..=u64::MAX),
        "storage quota of each device in the hub's own storage, in bytes; 0 is unlimited"
    ),
    setting!(
        "upload.retention_hours",
        upload_retention_hours,
        Rule::Number(1..=u64::MAX),
        "time after which uploaded files in the hub's own storage are deleted, in hours"
    ),
    setting!(
        "upload.notifications",
        upload_notifications,
        Rule::Flag,
        "send file notifications to services"
    ),
    setting!("provisioning.enabled", provisioning.is_enabled, Rule::Flag, "let devices register"),
    setting!(
        "provisioning.id_scope",
        provisioning.id_scope,
        Rule::IdScope,
        "ID scope with which devices register"
    ),
    setting!(
        "provisioning.registrations_per_second",
        provisioning.registrations_per_second,
        Rule::Number(1..=100_000),
        "maximum registrations per second on each node"
    ),
    setting!(
        "provisioning.max_registrations",
        provisioning.registrations_max,
        Rule::Number(0..=u64::MAX),
        "maximum number of devices with a registration"
    ),
    setting!(
        "provisioning.certificate_hours",
        provisioning.certificate_hours,
        Rule::Number(1..=20 * 365 * 24),
        "validity of the certificates that the hub issues, in hours"
    ),
    setting!(
        "limits.profile",
        limits_profile,
        Rule::OneOf(&["default", "classic"]),
        "size limits of twins and direct methods"
    ),
    since_v0_2(setting!(
        "limits.device_messages_per_minute",
        device_rate.messages,
        Rule::Number(0..=1_000_000_000),
        "maximum number of messages that each device may send per minute; 0 is unlimited"
    )),
    since_v0_2(setting!(
        "limits.device_bytes_per_minute",
        device_rate.bytes,
        Rule::Number(0..=1_000_000_000_000),
        "maximum size of the messages that each device may send per minute, in bytes; 0 is unlimited"
    )),
    setting!(
        "fault_injection",
        fault_injection,
        Rule::Flag,
        "allow devices to break their own connections, for tests of clients"
    ),
    setting!("console.enabled", console_enabled, Rule::Flag, "serve the web console at /console"),
    setting!(
        "console.oidc.issuer",
        oidc.issuer,
        Rule::Url,
        "issuer of the OpenID Connect provider for the console"
    ),
    setting!("console.oidc.client_id", oidc.client_id, Rule::Text, "client id at this provider"),
    setting!(
        "console.oidc.scopes",
        oidc.scopes,
        Rule::Text,
        "scopes to request, separated by spaces"
    ),
    setting!(
        "console.oidc.groups_claim",
        oidc.groups_claim,
        Rule::Text,
        "claim that lists the groups of a person"
    ),
    setting!("console.oidc.viewers", oidc.viewers, Rule::Names, "groups with the role viewer"),
    setting!(
        "console.oidc.operators",
        oidc.operators,
        Rule::Names,
        "groups with the role operator"
    ),
    setting!("console.oidc.owners", oidc.owners, Rule::Names, "groups with the role owner"),
];

const fn since_v0_2(setting: Setting) -> Setting {
    Setting { since: ClusterVersion::V0_2, ..setting }
}
