//! The reasons for which a request of a device is refused.

use crate::HubError;
use crate::error::ErrorClass;

/// Seconds after which a device should repeat a request that failed during an election or an outage.
const RETRY_SECONDS: u32 = 3;

const DETAIL_BYTES_MAX: usize = 1024;

macro_rules! causes {
    ($($name:ident: $label:literal, $code:literal, $summary:literal, $fix:literal;)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum RefusalCause {
            $($name,)*
        }

        impl RefusalCause {
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// The name in metrics and in the log of registrations.
            pub const fn label(self) -> &'static str {
                match self { $(Self::$name => $label,)* }
            }

            /// Six digits, which begin with the HTTP status.
            pub const fn code(self) -> u32 {
                match self { $(Self::$name => $code,)* }
            }

            /// The text for the device.
            pub const fn summary(self) -> &'static str {
                match self { $(Self::$name => $summary,)* }
            }

            /// The advice for the operator.
            pub const fn fix(self) -> &'static str {
                match self { $(Self::$name => $fix,)* }
            }
        }
    };
}

// The first three look the same for the device, so that it cannot find out which ids exist.
causes! {
    WrongIdScope: "wrong_id_scope", 401_002, "Unauthorized",
        "Give the device the ID scope of the hub, or run: ironhub hub set provisioning.id_scope=SCOPE";
    InvalidCredentials: "invalid_credentials", 401_002, "Unauthorized",
        "Check the key or certificate of the device, and its clock.";
    NotEnrolled: "not_enrolled", 401_002, "Unauthorized",
        "Create an enrollment. A device of a group needs its derived key, or must send its intermediate certificates.";
    TurnedOff: "turned_off", 403_203, "Provisioning is turned off",
        "To let devices register, run: ironhub hub set provisioning.enabled=true";
    InvalidRequest: "invalid_request", 400_004, "The request is not valid",
        "Correct the request of the device.";
    EnrollmentDisabled: "enrollment_disabled", 403_201, "The enrollment is disabled",
        "Enable the enrollment or its group.";
    DeviceDisabled: "device_disabled", 403_202, "The device is disabled",
        "Enable the device in its hub.";
    DeviceConflict: "device_conflict", 409_202, "A device with this id exists, and has other credentials",
        "Let the enrollment replace the credentials with --take-over SOURCE, or delete the existing device.";
    NotRegistered: "not_registered", 404_202, "The device has no registration",
        "Let the device register first.";
    CertificateRefused: "certificate_refused", 400_210, "The certificate request is refused",
        "Check the request, and that the enrollment issues certificates.";
    WebhookRefused: "webhook_refused", 400_207, "Custom allocation failed",
        "Check the response and the log of the webhook.";
    NoHub: "no_hub", 400_208, "There is no hub for this device",
        "Link the hub that the enrollment or the webhook names, or remove it from the enrollment.";
    LinkedHubRefused: "linked_hub_refused", 400_209, "The linked hub refused the device",
        "Link the hub again with a policy that has RegistryRead, RegistryWrite and ServiceConnect.";
    RegistrationLimit: "registration_limit", 403_002, "The maximum number of registrations is reached",
        "Delete registrations, or raise provisioning.max_registrations or --max-devices of the group.";
    Throttled: "throttled", 429_001, "Too many registrations, retry later",
        "The device retries. If the limit is the number per second, raise provisioning.registrations_per_second.";
    ServerUnreachable: "server_unreachable", 503_002, "A webhook or linked hub is unavailable, retry later",
        "Check that the server answers in time, and that outbound.allow and outbound.ca_file permit it.";
    Unavailable: "unavailable", 503_001, "The service is unavailable, retry later",
        "The device retries. If this continues, run: ironhub cluster status";
}

impl RefusalCause {
    /// Whether only a device with valid credentials gets this refusal.
    pub const fn is_authenticated(self) -> bool {
        !matches!(
            self,
            Self::WrongIdScope
                | Self::InvalidCredentials
                | Self::NotEnrolled
                | Self::TurnedOff
                | Self::InvalidRequest
                | Self::Unavailable
        )
    }

    pub fn because(self, detail: impl Into<String>) -> Refusal {
        let is_temporary = matches!(self.code() / 1000, 429 | 503);
        let retry_seconds = is_temporary.then_some(RETRY_SECONDS);
        let mut detail = detail.into();
        // A refusal can repeat input of a stranger, and stays in memory while its request waits.
        detail.truncate(detail.floor_char_boundary(DETAIL_BYTES_MAX));
        detail.shrink_to_fit();
        Refusal { cause: self, detail, retry_seconds }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub cause: RefusalCause,
    /// The exact reason, for the operator.
    pub detail: String,
    /// Set if the same request can succeed after this time.
    pub retry_seconds: Option<u32>,
}

impl Refusal {
    /// The text for the device. It contains the detail only if that describes the request itself.
    pub fn device_message(&self) -> String {
        match self.cause {
            RefusalCause::InvalidRequest | RefusalCause::CertificateRefused => {
                format!("{}: {}", self.cause.summary(), self.detail)
            }
            cause => cause.summary().to_owned(),
        }
    }
}

/// Conflicts with other changes are temporary too, because a registration reads everything again when it is repeated.
impl From<HubError> for Refusal {
    fn from(error: HubError) -> Self {
        let is_final = matches!(
            error.class(),
            ErrorClass::Invalid | ErrorClass::TooLarge | ErrorClass::LimitReached
        );
        let cause = if is_final { RefusalCause::InvalidRequest } else { RefusalCause::Unavailable };
        cause.because(error.to_string())
    }
}
