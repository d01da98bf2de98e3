//! Authentication and permissions: SAS tokens, shared access policies and certificates.
//!
//! [`sas_token`] parses tokens, [`signature`] checks their signature, and [`resource`] their scope. [`check`] combines
//! all three. A token is valid only as long as its key exists, so callers look up the key again for every connection
//! and every HTTP request.

pub mod certificate;
pub mod check;
mod key_mark;
mod percent;
pub mod permission;
pub mod policy;
pub mod principal;
pub mod resource;
pub mod sas_token;
mod signature;
pub mod symmetric_keys;
#[cfg(test)]
mod tests;
pub mod verification;

pub use certificate::{Authority, PeerCertificate};
pub use check::{Authenticated, authenticate_device, authenticate_policy, check_token};
pub use key_mark::{CREDENTIAL_MARK_BYTES, CredentialMark, KeyMark};
pub use permission::Permissions;
pub use policy::{Policy, PolicySet};
pub use principal::Principal;
pub use resource::{
    AnyId, IdSpace, RegisteredIds, Resource, SimilarIds, accept_names, connection_host,
    further_names, id_readings, is_same_host,
};
pub use sas_token::{SasError, SasToken};
pub use symmetric_keys::SymmetricKeys;
pub use verification::{Verdict, Verification};
