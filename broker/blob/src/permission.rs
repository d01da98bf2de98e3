//! Permissions of SAS tokens.

use ironhub_domain::time::UnixMs;

use super::sas::{Grant, Resource, SasError};

/// `c` alone permits creating a blob, but not replacing one.
const CREATE: char = 'c';
/// The permission that an operation needs, with its letters in `sp`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// `r`: content, properties, block list.
    Read,
    /// `w`: create or replace.
    Write,
    /// `d`.
    Delete,
    /// `l`: list the blobs of a container, or the containers.
    List,
    /// `r` or `l`: read the properties of a container.
    ReadContainer,
    /// `c`: create a container.
    CreateContainer,
    /// `w` in a token for the account: change the properties of a container.
    WriteContainer,
    /// `d` in a token for the account: delete a container.
    DeleteContainer,
    /// `w` or `d`: send a batch. Each request in it needs its own permission.
    Batch,
}

impl Permission {
    /// The letters that grant this permission. One of them is enough.
    fn letters(self) -> &'static str {
        match self {
            Self::Read => "r",
            Self::Write | Self::WriteContainer => "w",
            Self::Delete | Self::DeleteContainer => "d",
            Self::List => "l",
            Self::ReadContainer => "rl",
            Self::CreateContainer => "c",
            Self::Batch => "wd",
        }
    }

    fn needs_account(self) -> bool {
        matches!(self, Self::WriteContainer | Self::DeleteContainer)
    }
}

/// The grant of a token for `signed` with these letters. Fails if the token does not have the `needed` permission.
pub(super) fn check_permission(
    permissions: &str,
    signed: Resource<'_>,
    needed: Permission,
    expires: UnixMs,
) -> Result<Grant, SasError> {
    let create_only = needed == Permission::Write && !permissions.contains('w');
    // Azure accepts `w` for a new container if the token is for the account.
    let by_account = needed == Permission::CreateContainer
        && signed == Resource::Account
        && permissions.contains('w');
    let has_letter = needed.letters().chars().any(|letter| permissions.contains(letter));
    let is_granted = has_letter || by_account || (create_only && permissions.contains(CREATE));
    if !is_granted || (needed.needs_account() && signed != Resource::Account) {
        return Err(SasError::Permission);
    }
    let one_blob = matches!(signed, Resource::Blob(..));
    Ok(Grant { expires, create_only, one_blob, sets_headers: false })
}
