//! Errors.

use ironhub_domain::HubError;
use ironhub_domain::ids::IdError;

use crate::wire::Malformed;

through!(char, u32, |character| (*character).into(), |number| {
    char::from_u32(number).ok_or_else(|| Malformed::new("invalid character"))
});
choice!(IdError { 1 Empty, 2 TooLong(chars), 3 Character(character) });

choice!(HubError {
    1 InvalidId(error),
    2 DeviceNotFound(id),
    3 DeviceAlreadyExists(id),
    4 ModuleNotFound(id),
    5 ModuleAlreadyExists(id),
    6 TooManyModules { 1 max },
    7 CertificateNotFound(name),
    8 JobNotFound(id),
    9 JobAlreadyExists(id),
    10 JobFinished(id),
    11 TooManyJobs { 1 max },
    12 ConfigurationNotFound(id),
    13 ConfigurationAlreadyExists(id),
    14 TooManyConfigurations { 1 max },
    15 DefinedTwice(id),
    16 TooManyItems { 1 max },
    17 Malformed(why),
    18 PolicyNotFound(name),
    19 DeviceDisabled(id),
    20 PreconditionFailed { 1 current },
    21 Unauthorized(why),
    22 Forbidden(why),
    23 InvalidArgument(why),
    24 MessageTooLarge { 1 size, 2 max },
    25 QueueFull { 1 max },
    26 LockLost,
    27 InvalidExpiry(why),
    28 NotOnline { 1 waited_seconds },
    29 DeviceDisconnected,
    30 MethodTimeout { 1 waited_seconds },
    31 TooManyMethods { 1 max },
    32 UploadNotFound(id),
    33 UploadExpired,
    34 UploadBlobMissing(name),
    35 TooManyUploads { 1 max },
    36 SessionFenced,
    37 Busy,
    38 NoLeader { 1 partition },
    39 OutcomeUnknown,
    40 StorageFull,
    41 ShuttingDown,
    42 Internal(why),
    62 ProvisioningNotFound(name),
    63 ProvisioningAlreadyExists(name),
    70 EnrollmentGroupNotFound(id),
    71 CertificateAlreadyExists(name),
    72 SessionUnreachable,
});

impl From<Malformed> for HubError {
    fn from(error: Malformed) -> Self {
        Self::Internal(error.to_string())
    }
}
