//! Checks SAS tokens that are signed with the hub's own key ([`storage_key`](ironhub_client::storage_key)). A token
//! grants access to exactly one resource, for the operations in `sp`, until `se`.

use std::ops::Deref;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::Mac;
use ironhub_client::storage_key::{
    EVERYTHING, Fields, ONE_BLOB, ONE_CONTAINER, StorageKey, VERSION, expiry,
};
use ironhub_domain::auth::CredentialMark;
use ironhub_domain::time::UnixMs;

use super::containers::ContainerName;
use super::name::BlobName;
use super::permission::check_permission;
use super::query::Query;

pub use super::permission::Permission;
pub use ironhub_client::storage_key::{ALL, Resource};

/// The permissions of an upload URL: write the blob and read it back, as in Azure IoT Hub.
pub const UPLOAD: &str = "rw";

/// Why a token is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SasError {
    /// A field is missing, repeated or invalid, or the hub did not sign the token for this resource.
    #[error("the signature is missing, or not valid for this resource")]
    Signature,
    /// The time in `se` has passed.
    #[error("the signature has expired")]
    Expired,
    /// `sp` does not permit the operation.
    #[error("the signature does not permit this operation")]
    Permission,
}

/// The rights of a valid token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    /// Expiry of the token.
    pub expires: UnixMs,
    /// The token may create a blob, but not replace one.
    pub create_only: bool,
    /// The token is for a single blob, like the token of an upload URL.
    pub one_blob: bool,
    /// The signature covers response headers (`rscc` to `rsct`), so they apply.
    pub sets_headers: bool,
}

/// The storage key, with the functions that only the hub needs.
#[derive(PartialEq, Eq)]
pub struct SasKey(pub(super) StorageKey);

impl Deref for SasKey {
    type Target = StorageKey;

    fn deref(&self) -> &StorageKey {
        &self.0
    }
}

impl SasKey {
    /// Creates the query of an upload URL. It is valid until `expires`, as long as the device's `credential` is valid.
    pub fn upload_token(
        &self,
        container: &ContainerName,
        name: &BlobName,
        expires: UnixMs,
        credential: CredentialMark,
    ) -> String {
        let expiry = expiry(expires);
        let identifier = self.seal(credential, &format!("{expiry}{name}"));
        let fields = Fields {
            version: VERSION,
            permissions: UPLOAD,
            expiry: &expiry,
            identifier: &identifier,
        };
        self.sign(Resource::Blob(container, name.as_str()), fields)
    }

    /// The credential that the token of an upload URL depends on, if it has one. Only for tokens that were already
    /// checked.
    pub(super) fn credential(&self, name: &BlobName, query: &Query) -> Option<CredentialMark> {
        let until = query.only("se")?;
        self.unseal(query.only("si")?, &format!("{until}{name}"))
    }

    /// Checks whether the token in a query grants access to the resource. Ignores other parameters of the query.
    pub fn check(
        &self,
        resource: Resource<'_>,
        query: &Query,
        needed: Permission,
        now: UnixMs,
    ) -> Result<Grant, SasError> {
        let signed = signed_resource(resource, query).ok_or(SasError::Signature)?;
        let permissions = required_field(query, "sp")?;
        let expiry = required_field(query, "se")?;
        let identifier = if query.has("si") { required_field(query, "si")? } else { "" };
        let signature = URL_SAFE_NO_PAD
            .decode(required_field(query, "sig")?)
            .map_err(|_| SasError::Signature)?;
        let fields =
            Fields { version: required_field(query, "sv")?, permissions, expiry, identifier };
        // Compared in constant time, and before all other checks, so that errors reveal nothing about forged tokens.
        self.mac(signed, fields).verify_slice(&signature).map_err(|_| SasError::Signature)?;
        let expires = UnixMs::parse_iso8601(expiry).ok_or(SasError::Signature)?;
        if expires <= now {
            return Err(SasError::Expired);
        }
        check_permission(permissions, signed, needed, expires)
    }
}

fn required_field<'q>(query: &'q Query, key: &str) -> Result<&'q str, SasError> {
    query.only(key).ok_or(SasError::Signature)
}

/// The resource that a token must have been signed for. `None` if a token of this kind cannot open `resource`.
fn signed_resource<'a>(resource: Resource<'a>, query: &Query) -> Option<Resource<'a>> {
    match (query.only("sr"), resource) {
        (Some(ONE_BLOB), Resource::Blob(..)) => Some(resource),
        (Some(ONE_CONTAINER), Resource::Blob(container, _) | Resource::Container(container)) => {
            Some(Resource::Container(container))
        }
        (None, _) if !query.has("sr") => {
            let kinds = (query.only("ss")?, query.only("srt")?);
            (kinds == EVERYTHING).then_some(Resource::Account)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: UnixMs = UnixMs(1_767_323_045_678);
    const UNTIL: UnixMs = UnixMs(1_767_323_106_000);

    fn container() -> ContainerName {
        ContainerName::new("uploads").unwrap()
    }

    fn key_of(byte: u8) -> SasKey {
        SasKey([byte; 64].into())
    }

    fn token_of(key: u8, blob: &str, permissions: &str) -> String {
        key_of(key).token(Resource::Blob(&container(), blob), permissions, UNTIL)
    }

    fn check(token: &str, blob: &str, needed: Permission, now: UnixMs) -> Result<Grant, SasError> {
        let query = Query::parse(token.strip_prefix('?').unwrap());
        let container = container();
        key_of(7).check(Resource::Blob(&container, blob), &query, needed, now)
    }

    fn grant(create_only: bool) -> Grant {
        Grant { expires: UNTIL, create_only, one_blob: true, sets_headers: false }
    }

    fn upload_token() -> String {
        token_of(7, "d1/a b", UPLOAD)
    }

    #[test]
    fn token_permits_its_operations_on_its_blob_until_it_expires() {
        let good = Ok(grant(false));
        let token = upload_token();
        assert_eq!(check(&token, "d1/a b", Permission::Write, NOW), good);
        assert_eq!(check(&token, "d1/a b", Permission::Read, NOW), good);
        assert_eq!(check(&token, "d1/a b", Permission::Delete, NOW), Err(SasError::Permission));
        assert_eq!(check(&token, "d1/a", Permission::Read, NOW), Err(SasError::Signature));
        assert_eq!(check(&token, "d2/a b", Permission::Read, NOW), Err(SasError::Signature));
        let just_before = UnixMs(UNTIL.0 - 1);
        assert_eq!(check(&token, "d1/a b", Permission::Write, just_before), good);
        assert_eq!(check(&token, "d1/a b", Permission::Write, UNTIL), Err(SasError::Expired));
    }

    #[test]
    fn create_permits_a_new_blob_only() {
        let token = token_of(7, "d1/a", "c");
        let outcome = check(&token, "d1/a", Permission::Write, NOW);
        assert_eq!(outcome, Ok(grant(true)));
        assert_eq!(check(&token, "d1/a", Permission::Read, NOW), Err(SasError::Permission));
    }

    #[test]
    fn token_covers_only_its_resource() {
        let key = key_of(7);
        let here = container();
        let there = ContainerName::new("other").unwrap();
        let blob = "d1/a";
        let opened = |token: &str, resource: Resource<'_>, needed| {
            let query = Query::parse(token.strip_prefix('?').unwrap());
            key.check(resource, &query, needed, NOW).map(|_| ())
        };
        let one = key.token(Resource::Blob(&here, blob), ALL, UNTIL);
        let all_here = key.token(Resource::Container(&here), ALL, UNTIL);
        let everything = key.token(Resource::Account, ALL, UNTIL);
        use Permission::{CreateContainer, DeleteContainer, List, Read, WriteContainer};
        let no = Err(SasError::Signature);
        for (resource, needed, by_one, by_container) in [
            (Resource::Blob(&here, blob), Read, Ok(()), Ok(())),
            (Resource::Blob(&here, "d1/b"), Read, no, Ok(())),
            (Resource::Blob(&there, blob), Read, no, no),
            (Resource::Container(&here), List, no, Ok(())),
            (Resource::Container(&here), CreateContainer, no, Ok(())),
            (Resource::Container(&here), WriteContainer, no, Err(SasError::Permission)),
            (Resource::Container(&here), DeleteContainer, no, Err(SasError::Permission)),
            (Resource::Container(&there), List, no, no),
            (Resource::Account, List, no, no),
        ] {
            assert_eq!(opened(&one, resource, needed), by_one, "blob {resource:?} {needed:?}");
            assert_eq!(
                opened(&all_here, resource, needed),
                by_container,
                "{resource:?} {needed:?}"
            );
            assert_eq!(
                opened(&everything, resource, needed),
                Ok(()),
                "account {resource:?} {needed:?}"
            );
        }
        // A token for one kind of resource is not valid for another kind.
        for forged in [one.replace("sr=b", "sr=c"), one.replace("sr=b", "ss=b&srt=sco")] {
            assert_eq!(opened(&forged, Resource::Container(&here), List), no, "{forged}");
            assert_eq!(opened(&forged, Resource::Blob(&here, blob), Read), no, "{forged}");
        }
    }

    #[test]
    fn order_extra_parameters_and_encoding_do_not_matter() {
        let token = upload_token();
        let reversed: Vec<&str> = token[1..].split('&').rev().collect();
        let odd = format!("?comp=block&blockid=AAA%3D&{}&timeout=30", reversed.join("&"));
        assert!(check(&odd, "d1/a b", Permission::Write, NOW).is_ok());
        let raw_colons = token.replace("%3A", ":");
        assert!(check(&raw_colons, "d1/a b", Permission::Write, NOW).is_ok());
    }

    #[test]
    fn modified_token_is_refused() {
        let token = upload_token();
        let signature = token.split_once("&sig=").unwrap().1;
        for (from, to) in [
            ("sv=2024", "sv=2025"),
            ("sr=b", "sr=c"),
            ("sp=rw", "sp=rwd"),
            ("se=2026", "se=2027"),
            ("&sig=", "&gis="),
            ("sp=rw&", ""),
            ("sp=rw", "sp=rw&sp=rw"),
            (signature, ""),
            (signature, "not-base64!"),
            (&signature[..10], "AAAAAAAAAA"),
            (signature, &signature[..20]),
        ] {
            let changed = token.replacen(from, to, 1);
            assert_ne!(changed, token);
            let outcome = check(&changed, "d1/a b", Permission::Read, NOW);
            assert_eq!(outcome, Err(SasError::Signature), "{from} -> {to}");
        }
        let foreign = token_of(8, "d1/a b", UPLOAD);
        let outcome = check(&foreign, "d1/a b", Permission::Read, NOW);
        assert_eq!(outcome, Err(SasError::Signature));
    }
}
