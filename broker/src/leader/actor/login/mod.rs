//! Verifies the credentials of identities, and checks whether the credential of an existing session is still valid
//! (device-protocols.md 1.2, 1.5).

mod proof;
mod verify;

pub(crate) use proof::{GatewayKey, is_valid};
pub(super) use proof::{Proof, RegisteredCredentials};
pub(crate) use verify::GatewayLogin;
pub(super) use verify::{VerifiedLogin, verify_credentials};
