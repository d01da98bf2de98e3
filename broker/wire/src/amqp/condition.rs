//! Error conditions that the hub sends (OASIS AMQP 1.0 2.8.15 to 2.8.18; service-protocols.md 3.4, 3.7).

pub const INTERNAL_ERROR: &str = "amqp:internal-error";
pub const NOT_FOUND: &str = "amqp:not-found";
pub const UNAUTHORIZED_ACCESS: &str = "amqp:unauthorized-access";
pub const DECODE_ERROR: &str = "amqp:decode-error";
pub const RESOURCE_LIMIT_EXCEEDED: &str = "amqp:resource-limit-exceeded";
pub const NOT_ALLOWED: &str = "amqp:not-allowed";
pub const INVALID_FIELD: &str = "amqp:invalid-field";
pub const NOT_IMPLEMENTED: &str = "amqp:not-implemented";
pub const CONNECTION_FORCED: &str = "amqp:connection:forced";
pub const FRAMING_ERROR: &str = "amqp:connection:framing-error";
pub const WINDOW_VIOLATION: &str = "amqp:session:window-violation";
pub const HANDLE_IN_USE: &str = "amqp:session:handle-in-use";
pub const UNATTACHED_HANDLE: &str = "amqp:session:unattached-handle";
pub const DETACH_FORCED: &str = "amqp:link:detach-forced";
pub const TRANSFER_LIMIT_EXCEEDED: &str = "amqp:link:transfer-limit-exceeded";
pub const MESSAGE_SIZE_EXCEEDED: &str = "amqp:link:message-size-exceeded";
pub const REDIRECT: &str = "amqp:link:redirect";
pub const STOLEN: &str = "amqp:link:stolen";
pub const ARGUMENT_ERROR: &str = "com.microsoft:argument-error";
pub const ARGUMENT_OUT_OF_RANGE: &str = "com.microsoft:argument-out-of-range";
pub const LOCK_LOST: &str = "com.microsoft:message-lock-lost";
pub const PRECONDITION_FAILED: &str = "com.microsoft:precondition-failed";
pub const ALREADY_EXISTS: &str = "com.microsoft:device-already-exists";
pub const DEVICE_THROTTLED: &str = "com.microsoft:device-container-throttled";
pub const SERVER_BUSY: &str = "com.microsoft:server-busy";
pub const TIMEOUT: &str = "com.microsoft:timeout";
