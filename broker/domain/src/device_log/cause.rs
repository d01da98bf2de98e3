//! The causes of entries, each with its stable name, its meaning and its fix.

use crate::HubError;
use crate::error::ErrorClass;

macro_rules! causes {
    ($($name:ident $label:literal: $summary:literal $(, $fix:literal)?;)*) => {
        /// The reason for an entry of the device log.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Cause {
            $(#[doc = $summary] $name,)*
        }

        impl Cause {
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// The name in the REST API and in metrics. Programs rely on it, so it never changes.
            pub fn label(self) -> &'static str {
                match self { $(Self::$name => $label,)* }
            }

            /// The meaning in plain words.
            pub fn summary(self) -> &'static str {
                match self { $(Self::$name => $summary,)* }
            }

            /// The solution, or `None` if nothing is wrong.
            pub fn fix(self) -> Option<&'static str> {
                match self { $(Self::$name => None$(.or(Some($fix)))?,)* }
            }
        }
    };
}

causes! {
    Connected "connected": "the device connected";
    Disconnected "disconnected": "the device closed its connection";
    ConnectionLost "connection_lost": "the connection ended without a goodbye from the device";
    DisconnectedByOperator "disconnected_by_operator": "an operator closed the connection";
    HubStopping "hub_stopping": "the node stops, or another node takes over";
    NodeLost "node_lost": "the connection was lost with the node that served it";
    FaultInjected "fault_injected": "the device requested a fault";
    HubCertificateNotTrusted "hub_certificate_not_trusted": "the client does not trust the certificate of the hub",
        "Give the device the hub's ca.pem, and connect to a name that the certificate contains (ironhub serve \
         --hostname).";
    HandshakeAborted "handshake_aborted": "the client left before its login, probably because it does not trust the certificate of the hub",
        "Give the device the hub's ca.pem, connect to a name that the certificate contains (ironhub serve \
         --hostname), and check the clock of the device.";
    TlsFailed "tls_failed": "the TLS handshake failed",
        "Turn TLS 1.2 or 1.3 on in the client, and check the port: 8883 for MQTT, 5671 for AMQP, 443 for HTTPS \
         and WebSocket.";
    LoginTimeout "login_timeout": "the client did not log in within the time limit",
        "Check the network of the device, and that it uses the protocol of this port.";
    UnknownDevice "unknown_device": "unknown device: the id is not registered",
        "Check the id, which is case-sensitive, or register it with `ironhub device create`.";
    UnknownModule "unknown_module": "unknown module: the device has no module with this id",
        "Check the module id, which is case-sensitive, or create the module.";
    Disabled "disabled": "the device is disabled",
        "Enable it with `ironhub device enable`.";
    WrongKey "wrong_key": "wrong key: the token was not signed with a key of this device",
        "Give the device the connection string that `ironhub device show` prints.";
    TokenExpired "token_expired": "expired token",
        "Set the clock of the device, and renew tokens before they expire. `ironhub device sas` creates one.";
    TokenMissing "token_missing": "the client sent no valid token for this device",
        "Send a SAS token, as the MQTT password or in the Authorization header. A device that uses a certificate \
         must be registered for it.";
    TokenMalformed "token_malformed": "the password is not a SAS token",
        "Send a token that is signed with the key, not the key or the connection string. `ironhub device sas` \
         creates one.";
    WrongTokenResource "wrong_token_resource": "the token is for another device or resource",
        "Create the token for HOST/devices/ID, for example with `ironhub device sas`.";
    WrongHostName "wrong_host_name": "the token or user name is for another host name",
        "Use the HostName that `ironhub device show` prints, or start the hub with this name (--hostname).";
    PermissionMissing "permission_missing": "the credentials do not permit this",
        "Use the key of the device, or a policy with the permission DeviceConnect.";
    CredentialsRevoked "credentials_revoked": "the credentials of the connection were changed or removed",
        "Give the device its new key or certificate.";
    GatewayNotPermitted "gateway_not_permitted": "the gateway may not connect this device",
        "Make the gateway the parent of the device, and check the credentials of the gateway.";
    CertificateMissing "certificate_missing": "the device is registered for X.509, but sent no client certificate",
        "Configure the certificate and its private key in the client. A proxy must not end the TLS connection.";
    WrongThumbprint "wrong_thumbprint": "the client certificate is not trusted: its thumbprint is not registered",
        "Register this thumbprint for the device, or give the device the registered certificate.";
    WrongCommonName "wrong_common_name": "the client certificate is for another device",
        "Issue a certificate whose common name is the device id, or DEVICE/MODULE for a module.";
    CertificateNotTrusted "certificate_not_trusted": "the client certificate is not trusted",
        "Add its authority with `ironhub ca create`, send intermediate certificates too, and check that none has \
         expired.";
    ClientIdMismatch "client_id_mismatch": "the client id does not match the device id in the user name",
        "Set the MQTT client id to the device id, or to DEVICE/MODULE for a module.";
    InvalidUserName "invalid_user_name": "the user name or client id is invalid",
        "Use the user name HOST/ID/?api-version=2021-04-12 with MQTT, and ID@sas.HUB with AMQP.";
    MqttVersion "mqtt_version": "the MQTT version is not supported",
        "Set the client to MQTT 3.1.1 or 5 (mosquitto: -V mqttv311). Provisioning needs 3.1.1.";
    WrongPassword "wrong_password": "the account does not exist, or its password is wrong",
        "Check the user name with `ironhub account list`, and set the password with `ironhub account update`.";
    TopicNotAllowed "topic_not_allowed": "no rule allows the topic",
        "See the rules with `ironhub topic check`, and add one with `ironhub topic allow`.";
    QueueFull "queue_full": "the oldest messages for a subscriber were dropped",
        "Let the client read faster, delete its session, or raise the limit (docs/features/topics.md).";
    Qos2 "qos_2": "QoS 2 is not supported",
        "Publish with QoS 0 or 1.";
    UnknownTopic "unknown_topic": "unknown topic",
        "Publish to devices/ID/messages/events/, and subscribe to devices/ID/messages/devicebound/# or the topics \
         below $iothub/.";
    TopicOfOtherDevice "topic_of_other_device": "the topic belongs to another device or module",
        "Use the id with which the client logged in: devices/ID/messages/events/.";
    UnknownAddress "unknown_address": "unknown address or path",
        "Send telemetry to /devices/ID/messages/events, with POST over HTTPS. WebSocket clients connect to \
         /$iothub/websocket.";
    TooLarge "too_large": "the message is too large",
        "Send at most 256 KB including properties, or upload a file.";
    InvalidRequest "invalid_request": "the message or request is invalid",
        "Correct it in the program of the device.";
    ProtocolError "protocol_error": "the client violated the protocol",
        "Check that the client uses the protocol of this port.";
    NoRoute "no_route": "the message matches no route and was dropped",
        "Check the conditions with `ironhub route test`, or turn the fallback route on.";
    Replaced "replaced": "replaced by a second connection with the same id",
        "If this repeats, two clients use one identity: give each its own device or module.";
    KeepAliveTimeout "keep_alive_timeout": "keep-alive timeout: the device was silent for too long",
        "Check the network, and that the program of the device lets its client send pings.";
    SlowClient "slow_client": "the device does not read its data fast enough",
        "Check the network, and that the device reads while it sends.";
    TooManyConnections "too_many_connections": "over the limit of connections",
        "Reuse connections, or raise the limit (docs/reference/limits.md).";
    LimitExceeded "limit_exceeded": "over a limit",
        "Stay within the limit (docs/reference/limits.md).";
    RateLimited "rate_limited": "the device sends more than its limit",
        "Let the device send less, or raise `limits.device_messages_per_minute` or `limits.device_bytes_per_minute`. Accounts have `topics.max_messages_per_minute`.";
    Throttled "throttled": "throttled: the hub is busy, or short of memory or disk space, or the device is over its limit",
        "Retry later. If this lasts, check the load, memory and disk of the hub, and run `ironhub device senders`.";
    DiskFull "disk_full": "the disk of the hub is full",
        "Free disk space, or shorten the retention of events (docs/features/storage.md).";
    HubUnavailable "hub_unavailable": "the hub cannot serve the device at the moment",
        "Retry later. If this lasts, run `ironhub cluster status` and read the log of the hub.";
}

impl Cause {
    pub fn from_label(label: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|cause| cause.label() == label)
    }

    /// Whether somebody has to change something.
    pub fn is_problem(self) -> bool {
        self.fix().is_some()
    }
}

/// For refused credentials, [`diagnose_login`](super::diagnose_login) finds a more exact cause.
impl From<&HubError> for Cause {
    fn from(error: &HubError) -> Self {
        match error {
            HubError::DeviceNotFound(_) => return Self::UnknownDevice,
            HubError::ModuleNotFound(_) => return Self::UnknownModule,
            HubError::DeviceDisabled(_) => return Self::Disabled,
            _ => {}
        }
        match error.class() {
            ErrorClass::Invalid
            | ErrorClass::NotFound
            | ErrorClass::AlreadyExists
            | ErrorClass::PreconditionFailed
            | ErrorClass::LockLost => Self::InvalidRequest,
            ErrorClass::Unauthorized => Self::PermissionMissing,
            ErrorClass::TooLarge => Self::TooLarge,
            ErrorClass::LimitReached => Self::LimitExceeded,
            ErrorClass::Fenced => Self::Replaced,
            ErrorClass::Busy => Self::Throttled,
            ErrorClass::StorageFull => Self::DiskFull,
            ErrorClass::ShuttingDown => Self::HubStopping,
            ErrorClass::Timeout | ErrorClass::NoLeader | ErrorClass::Internal => {
                Self::HubUnavailable
            }
        }
    }
}
