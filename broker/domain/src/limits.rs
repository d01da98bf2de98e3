//! Limits of the hub's rules, with the reason for each one (design.md 7).

use std::ops::RangeInclusive;
use std::time::Duration;

/// Largest D2C message. Counts the body, the values of system properties, and the names and values of application
/// properties (device-protocols.md 7.1). Inclusive.
pub const D2C_MESSAGE_BYTES_MAX: usize = 256 * 1024;

/// Maximum number of D2C messages in one request over HTTPS or from an adapter. Each message needs some hundred bytes of
/// memory in addition to its data.
pub const BATCH_MESSAGES_MAX: usize = 8192;

/// Longest device or module id, in characters.
pub const DEVICE_ID_CHARS_MAX: usize = 128;

/// Longest message id and correlation id, in characters.
pub const MESSAGE_ID_CHARS_MAX: usize = 128;

/// Longest `statusReason` of a device, in characters.
pub const STATUS_REASON_CHARS_MAX: usize = 128;

/// Shortest symmetric key, decoded.
pub const SYMMETRIC_KEY_BYTES_MIN: usize = 16;
/// Longest symmetric key, decoded.
pub const SYMMETRIC_KEY_BYTES_MAX: usize = 64;

/// Maximum number of devices that one request lists (service-protocols.md 2.3).
pub const DEVICE_LIST_MAX: usize = 1000;

/// Receivers without epoch for each partition and consumer group (service-protocols.md 4.6).
pub const RECEIVERS_PER_GROUP_AND_PARTITION_MAX: usize = 5;

/// Tokens are accepted for this time after their expiry, because clocks can differ.
pub const SAS_CLOCK_SKEW_MS: u64 = 5 * 60 * 1000;

/// Longest SAS token. Longer texts are refused without parsing them.
pub const SAS_TOKEN_BYTES_MAX: usize = 4096;

/// Longest ETag, generation id or device scope in a record, in bytes. ETags and generation ids that the hub creates
/// have about 20 bytes. A scope is `ms-azure-iot-edge://`, a device id, `-` and a generation id.
pub const RECORD_TEXT_BYTES_MAX: usize = 256;

/// Maximum number of parent scopes of a device. Azure IoT Hub supports a single parent.
pub const PARENT_SCOPES_MAX: usize = 1;

/// Maximum number of gateways above a device. A login through a gateway reads the record of each one. Azure IoT Hub
/// allows five levels.
pub const GATEWAYS_ABOVE_MAX: usize = 8;

/// Devices and modules on one page of the scope of an edge device. IoT Edge requests ten.
pub const SCOPE_PAGE_MAX: usize = 100;

const _: () = assert!(RECORD_TEXT_BYTES_MAX >= DEVICE_ID_CHARS_MAX + 64);

/// Longest name of a consumer group, in characters, as in Azure IoT Hub.
pub const CONSUMER_GROUP_CHARS_MAX: usize = 50;

/// Maximum number of consumer groups of a hub, including `$Default`.
pub const CONSUMER_GROUPS_MAX: usize = 200;

/// Maximum number of shared access policies of a hub.
pub const POLICIES_MAX: usize = 64;

/// Longest name of a shared access policy, in characters, as in Azure IoT Hub.
pub const POLICY_NAME_CHARS_MAX: usize = 64;

/// Longest id of a hub document, in characters.
pub const DOCUMENT_ID_CHARS_MAX: usize = 256;

/// Largest hub document, in bytes.
pub const DOCUMENT_BYTES_MAX: usize = 1024 * 1024;

const _: () = assert!(DOCUMENT_BYTES_MAX >= 2 * JOB_JSON_BYTES_MAX);

/// Maximum number of indexed tags.
pub const INDEXED_TAGS_MAX: usize = 16;

/// Longest part of a value in an index, in bytes. For values with the same beginning, queries read the records.
pub const INDEX_VALUE_BYTES_MAX: usize = 128;

/// Maximum number of modules of a device, besides `$edgeAgent` and `$edgeHub`.
pub const MODULES_MAX: usize = 50;

/// Cloud-to-device messages in the queue of a device or module, including locked ones (device-protocols.md 7.4).
pub const C2D_QUEUE_MAX: usize = 50;

/// Sequence numbers of the messages in a queue differ modulo this number. MQTT packet identifiers are derived from
/// them, and those of the hub end at 0x7fff (device-protocols.md 2.10).
pub const C2D_SHORT_NUMBERS: u64 = 0x7fff;

/// Largest cloud-to-device message, counted like a D2C message (device-protocols.md 6.2).
pub const C2D_MESSAGE_BYTES_MAX: usize = 64 * 1024;

/// Duration of the lock of a delivered message (device-protocols.md 6.2).
pub const C2D_LOCK_MS: u64 = 60 * 1000;

/// Longest TTL of a cloud-to-device message (device-protocols.md 6.2).
pub const C2D_TTL_MS_MAX: u64 = 48 * 3600 * 1000;

/// A cloud-to-device message may have expired this long before it arrives: on its way, or by the sender's clock. Azure IoT
/// Hub accepts it and reports it as expired.
pub const C2D_EXPIRED_MS_MAX: u64 = 5 * 60 * 1000;

/// Maximum number of feedback records in one message (device-protocols.md 6.2).
pub const FEEDBACK_BATCH_MAX: usize = 64;

/// File upload notifications in one partition. From half of them on, devices with many uploads wait. A hub that works as
/// version 0.2 also deletes the oldest notifications and feedback records above this number.
pub const NOTICES_MAX: u64 = 100_000;

/// Maximum number of unfinished uploads of a device. A further one replaces the oldest (device-protocols.md 5.3).
pub const UPLOADS_MAX: usize = 10;

/// Longest name of an uploaded blob, in characters.
pub const BLOB_NAME_CHARS_MAX: usize = 1024;

/// Longest key in a twin, in bytes of UTF-8 (device-protocols.md 7.3).
pub const TWIN_KEY_BYTES_MAX: usize = 1024;

/// Longest string in a twin, in bytes of UTF-8 (service-protocols.md 2.6).
pub const TWIN_STRING_BYTES_MAX: usize = 4096;

/// Maximum nesting depth of a section of a twin (device-protocols.md 6.2).
pub const TWIN_DEPTH_MAX: usize = 10;

/// Smallest integer in a twin. Azure IoT Hub uses one bit less than a double can hold exactly (device-protocols.md
/// 6.2).
pub const TWIN_INTEGER_MIN: i64 = -(1 << 52);
/// Largest integer in a twin; see [`TWIN_INTEGER_MIN`].
pub const TWIN_INTEGER_MAX: i64 = (1 << 52) - 1;

/// Largest request body for a twin, and largest JSON text of a section, in bytes. The size limits of sections do not
/// count escapes and white space, so this limit is higher.
pub const TWIN_JSON_BYTES_MAX: usize = 256 * 1024;

/// From this size of the deletions that a device has missed, its twin notes only those of the keys that it has at that time. In bytes
/// of JSON. Back ends that use ids as keys would otherwise make the record and the notification grow without end.
pub const DELETED_KEYS_BYTES_MAX: usize = 8 * 1024;

/// Longest `managedBy` of a module, in characters.
pub const MANAGED_BY_CHARS_MAX: usize = 128;

/// Longest name of a direct method, in characters.
pub const METHOD_NAME_CHARS_MAX: usize = 128;

/// Maximum size of a method call without its payload, in bytes of JSON.
pub const METHOD_ENVELOPE_BYTES_MAX: usize = 4096;

/// Allowed response timeouts of a method call, in seconds (device-protocols.md 6.2).
pub const METHOD_RESPONSE_SECONDS: RangeInclusive<u64> = 5..=300;

/// Allowed connect timeouts of a method call, in seconds (device-protocols.md 6.2).
pub const METHOD_CONNECT_SECONDS: RangeInclusive<u64> = 0..=300;

/// Maximum number of concurrent method calls to a device or module.
pub const METHODS_IN_FLIGHT_MAX: usize = 100;

/// Maximum number of certificate authorities of a hub.
pub const AUTHORITIES_MAX: usize = 100;

/// Largest certificate of an authority in DER format, and longest text of its subject, in bytes.
pub const AUTHORITY_BYTES_MAX: usize = 16 * 1024;

/// Maximum number of topic filters of a persistent MQTT session (device-protocols.md 2.8).
pub const SUBSCRIPTIONS_MAX: usize = 10;

/// Longest topic filter of a persistent MQTT session, in bytes: two escaped ids, and the words around them.
pub const FILTER_BYTES_MAX: usize = 1024;

const _: () = assert!(FILTER_BYTES_MAX >= 2 * 3 * DEVICE_ID_CHARS_MAX + 64);

/// Longest id of a job, in characters (Microsoft's page on jobs).
pub const JOB_ID_CHARS_MAX: usize = 64;

/// Maximum number of jobs of a hub, including finished ones. A new job replaces the oldest finished one.
pub const JOBS_MAX: usize = 1000;

/// Maximum number of running jobs, as in the largest tier of Azure IoT Hub (service-protocols.md 2.9). Further jobs are
/// queued.
pub const JOBS_RUNNING_MAX: usize = 10;

/// Maximum number of job rows that one command creates or updates.
pub const JOB_ROWS_AT_ONCE: usize = 256;

/// Finished jobs are deleted after this time (service-protocols.md 2.9).
pub const JOB_HISTORY_MS: u64 = 30 * 24 * 3600 * 1000;

/// Allowed maximum execution times of a job, in seconds. Azure IoT Hub does not document the upper limit.
pub const JOB_EXECUTION_SECONDS: RangeInclusive<u64> = 1..=30 * 24 * 3600;

/// Default maximum execution time of a job, in seconds. The Node SDK uses the same default.
pub const JOB_EXECUTION_SECONDS_DEFAULT: u64 = 3600;

/// Largest request for a job, in bytes of JSON: a method payload or twin sections, and a query condition.
pub const JOB_JSON_BYTES_MAX: usize = 512 * 1024;

/// Longest query or condition, in characters (service-protocols.md 2.7).
pub const QUERY_CHARS_MAX: usize = 8192;

/// Longest failure reason of a job, in characters. Longer texts are truncated.
pub const JOB_REASON_CHARS_MAX: usize = 1024;

const _: () = assert!(
    JOB_JSON_BYTES_MAX
        >= METHOD_PAYLOAD_BYTES_MAX + METHOD_ENVELOPE_BYTES_MAX + 4 * QUERY_CHARS_MAX
);
const _: () = assert!(JOB_JSON_BYTES_MAX >= TWIN_JSON_BYTES_MAX + 4 * QUERY_CHARS_MAX);

/// Longest URI of a blob container in a job, including its SAS, in bytes.
pub const CONTAINER_URI_BYTES_MAX: usize = 4096;

/// Maximum number of items in a bulk request (service-protocols.md 2.5).
pub const BULK_ITEMS_MAX: usize = 100;

/// Largest bulk request, in bytes of JSON.
pub const BULK_JSON_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Largest request to regenerate keys, in bytes of JSON.
pub const REGENERATE_JSON_BYTES_MAX: usize = 64 * 1024;

const _: () = assert!(REGENERATE_JSON_BYTES_MAX >= BULK_ITEMS_MAX * (2 * DEVICE_ID_CHARS_MAX + 64));

/// Maximum number of import and export jobs of a hub. One runs at a time (service-protocols.md 2.10).
pub const TRANSFERS_MAX: usize = 100;

/// Longest line of an import or export: an identity, the three sections of its twin, and their metadata.
pub const IMPORT_LINE_BYTES_MAX: usize = 1024 * 1024;

const _: () = assert!(IMPORT_LINE_BYTES_MAX >= 4 * TWIN_JSON_BYTES_MAX);

/// Maximum number of configurations of a hub (Microsoft's page on automatic device management: 100).
pub const CONFIGURATIONS_MAX: usize = 100;

/// Longest id of a configuration, in characters (service-protocols.md 2.11).
pub const CONFIGURATION_ID_CHARS_MAX: usize = 128;

/// Maximum number of custom metrics of a configuration (service-protocols.md 2.11).
pub const CONFIGURATION_METRICS_MAX: usize = 5;

/// Maximum number of labels of a configuration.
pub const CONFIGURATION_LABELS_MAX: usize = 20;

/// Longest name or value of a label, and longest name of a metric, in characters.
pub const CONFIGURATION_LABEL_CHARS_MAX: usize = 256;

/// Maximum number of values that a configuration sets on one twin. The twin stores the paths of these values.
pub const CONFIGURATION_PATHS_MAX: usize = 1000;

/// Largest configuration, in bytes of JSON.
pub const CONFIGURATION_JSON_BYTES_MAX: usize = TWIN_JSON_BYTES_MAX;

/// Maximum nesting depth of parentheses, NOT, signs, arrays and function calls in a query. Each level needs stack
/// space. Chains of AND, OR and arithmetic operators do not count.
pub const QUERY_DEPTH_MAX: usize = 64;

/// Maximum number of elements of an array constant in a query. Each element is compared with each row.
pub const QUERY_ARRAY_MAX: usize = 2048;

/// Maximum number of columns in SELECT. Each column can contain a section of a twin, so this limits the size of a
/// result row.
pub const QUERY_COLUMNS_MAX: usize = 64;

/// Maximum number of paths in GROUP BY.
pub const QUERY_GROUP_PATHS_MAX: usize = 16;

/// Maximum number of groups of a query, over all partitions. The groups are in memory until the last row has been read.
pub const QUERY_GROUPS_MAX: usize = 10_000;

/// Maximum size of the groups of a query in memory: their keys, their values, and the smallest and largest strings.
pub const QUERY_GROUP_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Maximum memory of the columns of one row, in bytes. Each column can be a copy of all properties with their metadata.
pub const QUERY_ROW_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Longest result of CONCAT, in bytes. Longer results are undefined. No value in a message or twin is longer.
pub const QUERY_TEXT_BYTES_MAX: usize = 256 * 1024;

const _: () = assert!(QUERY_TEXT_BYTES_MAX >= D2C_MESSAGE_BYTES_MAX);

/// Maximum number of routes of a hub (service-protocols.md 4.11).
pub const ROUTES_MAX: usize = 100;

/// Maximum number of custom endpoints of a hub (service-protocols.md 4.11).
pub const ROUTING_ENDPOINTS_MAX: usize = 10;

/// Maximum number of enrichments of a hub (service-protocols.md 4.11).
pub const ENRICHMENTS_MAX: usize = 10;

/// Longest name of a route or endpoint, in characters, as in Azure IoT Hub.
pub const ROUTING_NAME_CHARS_MAX: usize = 64;

/// Longest key of an enrichment, in characters.
pub const ENRICHMENT_KEY_CHARS_MAX: usize = 128;

/// Longest value of an enrichment, in characters.
pub const ENRICHMENT_VALUE_CHARS_MAX: usize = 1024;

/// Largest routing document, in bytes of JSON. There is space for all routes with conditions of normal length.
pub const ROUTING_JSON_BYTES_MAX: usize = 512 * 1024;

/// Longest URL of a webhook, in bytes.
pub const WEBHOOK_URL_BYTES_MAX: usize = 2048;

/// Length of the secret that signs the messages for a webhook, in bytes.
pub const WEBHOOK_SECRET_BYTES: RangeInclusive<usize> = 16..=256;

/// Maximum size of the names and values of a webhook's own headers, in bytes. Many servers accept no more.
pub const WEBHOOK_HEADERS_BYTES_MAX: usize = 8 * 1024;

/// Maximum number of a webhook's own headers.
pub const WEBHOOK_HEADERS_MAX: usize = 16;

/// Allowed response timeouts of a webhook, in seconds.
pub const WEBHOOK_TIMEOUT_SECONDS: RangeInclusive<u64> = 1..=120;

/// Allowed numbers of delivery attempts to a webhook.
pub const WEBHOOK_ATTEMPTS: RangeInclusive<u64> = 1..=100;

/// Allowed delays before the first retry, in seconds. Each further delay is twice as long.
pub const WEBHOOK_PAUSE_SECONDS: RangeInclusive<u64> = 1..=3600;

/// Allowed batch times of a storage endpoint, in seconds. Azure IoT Hub allows 60 to 720.
pub const ROUTING_BATCH_SECONDS: RangeInclusive<u64> = 1..=720;

/// Allowed batch sizes of a storage endpoint, in bytes. Azure IoT Hub allows 10 to 500 MiB.
pub const ROUTING_BATCH_BYTES: RangeInclusive<u64> = 64 * 1024..=500 * 1024 * 1024;

const _: () = assert!(ROUTING_ENDPOINTS_MAX < 16, "a set of endpoints fits 16 bits");

/// Maximum number of device partitions of a hub (design.md 2).
pub const PARTITIONS_MAX: u32 = 1024;

/// Number of device partitions of a new hub on one machine, as in Azure IoT Hub. The synchronous Event Hubs client for
/// Python waits up to 0.2 s for each partition without new events, so with 32 partitions it shows events seconds late.
pub const PARTITIONS_DEFAULT: u32 = 4;

/// Number of device partitions of a new hub whose nodes connect to each other.
pub const PARTITIONS_DEFAULT_CLUSTER: u32 = 32;

/// The limits that the setting `limits.profile` selects (design.md 7). They are part of each command, so that all
/// replicas apply the same limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TwinLimits {
    /// Maximum size of `properties.desired` (device-protocols.md 7.3).
    pub desired_bytes_max: usize,
    /// Maximum size of `properties.reported`.
    pub reported_bytes_max: usize,
    /// Maximum size of `tags`.
    pub tags_bytes_max: usize,
}

impl TwinLimits {
    /// The current limits of Azure IoT Hub.
    pub const DEFAULT: Self = Self {
        desired_bytes_max: 32 * 1024,
        reported_bytes_max: 32 * 1024,
        tags_bytes_max: 8 * 1024,
    };
    /// The limits with `limits.profile = "classic"`.
    pub const CLASSIC: Self = Self {
        desired_bytes_max: 8 * 1024,
        reported_bytes_max: 8 * 1024,
        tags_bytes_max: 8 * 1024,
    };
}

/// Largest payload of a direct method, in each direction.
pub const METHOD_PAYLOAD_BYTES_MAX: usize = 128 * 1024;

/// The same limit with `limits.profile = "classic"`.
pub const METHOD_PAYLOAD_BYTES_MAX_CLASSIC: usize = 8 * 1024;

/// Maximum delay and duration of an injected fault. The client chooses both.
pub const FAULT_TIME_MAX: Duration = Duration::from_secs(600);

/// Default duration of an injected fault.
pub const FAULT_DURATION_DEFAULT: Duration = Duration::from_secs(10);

/// Maximum number of pending injected faults for each device on an AMQP connection. Over MQTT only the earliest fault
/// is kept, because it ends the connection.
pub const FAULTS_PENDING_MAX: usize = 8;
