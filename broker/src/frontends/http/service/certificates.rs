//! `/certificates` and `/certificates/{name}`: certificate authorities for devices (device-protocols.md 1.5). [choice:
//! Azure IoT Hub offers this only in its management API. Ironhub uses the same paths and JSON, and requires a policy
//! with all permissions, such as `iothubowner`]
//!
//! ```json
//! {"properties":{"certificate":"{base64 of the PEM}","isVerified":true}}
//! ```

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use ironhub_api::replies::management::{AuthorityProperties, AuthorityResource, ResourceList};
use ironhub_api::requests::hub::{DeleteAuthority, PutAuthority};
use ironhub_domain::HubError;
use ironhub_domain::auth::Authority;
use ironhub_domain::console::Role;
use ironhub_domain::json::TextFields;
use ironhub_domain::registry::IfMatch;

use super::request::{created_if, if_match, no_content, typed_reply, with_etag};
use crate::clock;
use crate::frontends::http::HttpContext;
use crate::frontends::http::body::{self, JSON_BODY_BYTES_MAX};
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Access, Call, DONE, Json, NEW_OR_UPDATED, OBJECT, OWNER, Operation, Path, Policy, Resource,
    Subject,
};
use crate::net::x509::UploadedAuthority;

const ACCESS: Access = Policy(OWNER, Resource::Certificate);

/// The operations on certificate authorities.
pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new(
        "GET",
        &["certificates"],
        "list_certificates",
        Policy(OWNER, Path("certificates")),
        |call| Box::pin(list(call)),
    )
    .role(Role::Owner)
    .doc("List certificate authorities", OBJECT),
    Operation::new("GET", &["certificates/{}"], "get_certificate", ACCESS, |call| {
        Box::pin(get(call))
    })
    .doc("Get a certificate authority", OBJECT),
    Operation::new("PUT", &["certificates/{}"], "put_certificate", ACCESS, |call| {
        Box::pin(put(call))
    })
    .role(Role::Owner)
    .doc("Register a certificate authority", NEW_OR_UPDATED)
    .body(Json("Certificate"))
    .conditional()
    .changes(Subject::Hub, "Registered the certificate authority {}"),
    Operation::new("DELETE", &["certificates/{}"], "delete_certificate", ACCESS, |call| {
        Box::pin(delete(call))
    })
    .role(Role::Owner)
    .doc("Delete a certificate authority", DONE)
    .conditional()
    .changes(Subject::Hub, "Deleted the certificate authority {}"),
];

/// `GET /certificates`.
async fn list(call: Call<'_>) -> Result<Reply, HttpError> {
    let authorities = call.context.router.authorities();
    let value = authorities.iter().map(write).collect();
    typed_reply(&ResourceList { value })
}

/// `GET /certificates/{name}`.
async fn get(call: Call<'_>) -> Result<Reply, HttpError> {
    let name = call.id();
    let authorities = call.context.router.authorities();
    let found = authorities.iter().find(|authority| authority.is_named(name));
    reply(found.ok_or_else(|| HubError::CertificateNotFound(name.to_owned()))?)
}

/// `PUT /certificates/{name}`: returns 201 for a new certificate authority, and 200 for an updated one.
async fn put(call: Call<'_>) -> Result<Reply, HttpError> {
    let name = call.id();
    let condition = if_match(&call.head.headers)?;
    let text = body::read(call.body, JSON_BODY_BYTES_MAX).await?;
    let authority = read(name, &text)?;
    let authority = match condition {
        None => create(authority, call.context).await?,
        if_match => call.context.router.call(PutAuthority { authority, if_match }).await?,
    };
    Ok(created_if(authority.created == authority.updated, reply(&authority)?))
}

/// As in Azure, only a request with `If-Match` changes an authority. The same request can be repeated.
async fn create(authority: Authority, context: &HttpContext) -> Result<Authority, HubError> {
    // No existing authority has one of these ETags.
    let if_match = Some(IfMatch::Tags(Vec::new()));
    match context.router.call(PutAuthority { authority: authority.clone(), if_match }).await {
        Err(HubError::PreconditionFailed { .. }) => {}
        result => return result,
    }
    let existing = context.router.authorities();
    let same = existing.iter().find(|known| {
        known.is_named(&authority.name)
            && known.certificate == authority.certificate
            && known.verified == authority.verified
    });
    same.cloned().ok_or(HubError::CertificateAlreadyExists(authority.name))
}

/// `DELETE /certificates/{name}`.
async fn delete(call: Call<'_>) -> Result<Reply, HttpError> {
    let name = call.id();
    let delete = DeleteAuthority { name: name.to_owned(), if_match: if_match(&call.head.headers)? };
    call.context.router.call(delete).await?;
    Ok(no_content())
}

/// Parses the body. The hub sets the ETag and times.
fn read(name: &str, body: &[u8]) -> Result<Authority, HttpError> {
    // Clients may send a response back, with the members that the hub sets.
    let body = TextFields::parse(body)?;
    body.allow_only(&["properties", "name", "etag", "id", "type"])?;
    let properties = body.child("properties")?.named("properties");
    let known =
        ["certificate", "isVerified", "subject", "thumbprint", "expiry", "created", "updated"];
    properties.allow_only(&known)?;
    let now = clock::now();
    let uploaded = UploadedAuthority::parse(&properties.required_text("certificate")?, now)
        .map_err(|error| HubError::InvalidArgument(error.to_string()))?;
    Ok(Authority {
        name: name.to_owned(),
        certificate: uploaded.certificate,
        subject: uploaded.subject,
        thumbprint: uploaded.thumbprint,
        expires: uploaded.expires,
        verified: properties.flag("isVerified")?.unwrap_or(false),
        etag: String::new(),
        created: now,
        updated: now,
    })
}

fn write(authority: &Authority) -> AuthorityResource {
    AuthorityResource {
        name: authority.name.clone(),
        etag: authority.etag.clone(),
        properties: AuthorityProperties {
            subject: authority.subject.clone(),
            thumbprint: authority.thumbprint.clone(),
            expiry: authority.expires,
            is_verified: authority.verified,
            created: authority.created,
            updated: authority.updated,
            certificate: BASE64_STANDARD.encode(&authority.certificate),
        },
    }
}

fn reply(authority: &Authority) -> Result<Reply, HttpError> {
    Ok(with_etag(typed_reply(&write(authority))?, &authority.etag))
}

#[cfg(test)]
mod tests {
    use ironhub_domain::auth::Authority;
    use serde_json::{Value, json};

    use super::*;
    use crate::net::x509::UploadError;

    fn check(body: &str, expected: &str) {
        let found = match read("ca", body.as_bytes()) {
            Ok(Authority { name, verified, .. }) => format!("{name} {verified}"),
            Err(error) => error.to_string(),
        };
        assert!(found.contains(expected), "{body}: {found}");
    }

    #[test]
    fn refuses_other_certificates_and_is_unverified_by_default() {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::new(Vec::<String>::new()).unwrap();
        let device = params.self_signed(&key).unwrap().pem();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let pem = params.self_signed(&key).unwrap().pem();
        let body = |certificate: &str, more: Value| {
            let mut properties = json!({ "certificate": certificate });
            properties.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            json!({ "properties": properties, "name": "ignored" }).to_string()
        };
        check(&body(&pem, json!({})), "ca false");
        check(&body(&BASE64_STANDARD.encode(&pem), json!({"isVerified": true})), "ca true");
        check(&body(&device, json!({})), &UploadError::NotAuthority.to_string());
        check(&body("?", json!({})), &UploadError::Encoding.to_string());
        check(&body(&pem, json!({"isVerified": "yes"})), "isVerified must be true or false");
        check("", "the body must be valid JSON");
        check("[]", "the body must be a JSON object");
        check("{}", "certificate is required");
        check(r#"{"properties":{}}"#, "certificate is required");
        check(r#"{"properties":{"certificate":7}}"#, "certificate must be a string");
    }
}
