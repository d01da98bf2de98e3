//! Creates device identities.

use crate::HubError;
use crate::auth::SymmetricKeys;
use crate::device::{Authentication, DeviceIdentity};
use crate::registry::request::{AuthenticationRequest, DeviceRequest, Fresh};

/// Creates a device identity. Fails if the id exists.
pub fn create(
    existing: Option<&DeviceIdentity>,
    request: &DeviceRequest,
    fresh: &Fresh,
) -> Result<DeviceIdentity, HubError> {
    request.validate()?;
    if existing.is_some() {
        return Err(HubError::DeviceAlreadyExists(request.id.as_str().to_owned()));
    }
    Ok(request.apply(None, fresh))
}

/// The authentication of an identity after a request. Empty keys are replaced with the current ones, or with new ones
/// if there are none: the Node SDK sends empty keys when it changes only the status.
pub(super) fn authentication(
    current: Option<&Authentication>,
    request: &AuthenticationRequest,
    fresh: &SymmetricKeys,
) -> Authentication {
    match request {
        AuthenticationRequest::Sas(keys) => {
            let defaults = match current {
                Some(Authentication::Sas(keys)) => keys,
                Some(
                    Authentication::SelfSigned(_)
                    | Authentication::CertificateAuthority
                    | Authentication::None,
                )
                | None => fresh,
            };
            Authentication::Sas(SymmetricKeys {
                primary: key_or(&keys.primary, &defaults.primary),
                secondary: key_or(&keys.secondary, &defaults.secondary),
            })
        }
        AuthenticationRequest::SelfSigned(thumbprints) => {
            Authentication::SelfSigned(thumbprints.clone())
        }
        AuthenticationRequest::CertificateAuthority => Authentication::CertificateAuthority,
        AuthenticationRequest::None => Authentication::None,
    }
}

fn key_or(key: &str, default: &str) -> String {
    if key.is_empty() { default } else { key }.to_owned()
}
