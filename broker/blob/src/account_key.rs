//! Access with the account key, as the storage SDKs use it: requests signed with it ("Authorize with Shared Key" on
//! learn.microsoft.com), and URLs that clients sign themselves ("Create a service SAS", "Create an account SAS").
//!
//! The account key is derived from the hub's signing key, so renewing the signing key also replaces the account key.

use std::cmp::Ordering;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, Mac};
use http::request::Parts;
use hyper::header::AUTHORIZATION;
use ironhub_domain::time::UnixMs;
use sha2::Sha256;

use super::conditions::parse_http_date;
use super::permission::{Permission, check_permission};
use super::query::Query;
use super::sas::{Grant, Resource, SasError, SasKey};
use super::service::ACCOUNT;

/// Maximum difference between the time of a signed request and the hub's clock, in either direction.
const REQUEST_AGE_MAX: Duration = Duration::from_secs(15 * 60);
/// Standard HTTP headers in the string to sign, in their order. The `x-ms-*` headers are signed, too.
const SIGNED_HEADERS: [&str; 11] = [
    "content-encoding",
    "content-language",
    "content-length",
    "content-md5",
    "content-type",
    "date",
    "if-modified-since",
    "if-match",
    "if-none-match",
    "if-unmodified-since",
    "range",
];

impl SasKey {
    /// The account key, in base64 as connection strings have it.
    pub fn account_key(&self) -> String {
        STANDARD.encode(self.account_key_bytes())
    }

    fn account_key_bytes(&self) -> [u8; 32] {
        hmac(self.bytes(), "account key").finalize().into_bytes().into()
    }

    /// Checks the signature of a request, in the header or the query. Accepts both the signing key and the account key.
    pub fn check_request(
        &self,
        head: &Parts,
        query: &Query,
        resource: Resource<'_>,
        needed: Permission,
        now: UnixMs,
    ) -> Result<Grant, SasError> {
        if head.headers.contains_key(AUTHORIZATION) && !query.has("sig") {
            return self.check_shared_key(head, query, now);
        }
        self.check_query(query, resource, needed, now)
    }

    /// Checks the signature in a query. Accepts both the signing key and the account key.
    pub fn check_query(
        &self,
        query: &Query,
        resource: Resource<'_>,
        needed: Permission,
        now: UnixMs,
    ) -> Result<Grant, SasError> {
        match self.check(resource, query, needed, now) {
            Err(SasError::Signature) => self.check_client_sas(query, resource, needed, now),
            outcome => outcome,
        }
    }

    /// Checks a request that is signed with the account key. Such a request has full access.
    fn check_shared_key(
        &self,
        head: &Parts,
        query: &Query,
        now: UnixMs,
    ) -> Result<Grant, SasError> {
        let signature = header_text(head, "authorization")
            .and_then(|value| value.strip_prefix("SharedKey "))
            .and_then(|value| value.trim().strip_prefix(ACCOUNT)?.strip_prefix(':'))
            .and_then(|signature| STANDARD.decode(signature).ok())
            .ok_or(SasError::Signature)?;
        let key = self.account_key_bytes();
        // Clients sort header names in one of two ways.
        let is_valid = [str::cmp, compare_like_azure].into_iter().any(|order| {
            hmac(&key, &signed_request(head, query, order)).verify_slice(&signature).is_ok()
        });
        if !is_valid {
            return Err(SasError::Signature);
        }
        let date =
            header_text(head, "x-ms-date").or(header_text(head, "date")).and_then(parse_http_date);
        let age = date.ok_or(SasError::Signature)?.0.abs_diff(now.0);
        if u128::from(age) > REQUEST_AGE_MAX.as_millis() {
            return Err(SasError::Expired);
        }
        let expires = UnixMs(u64::MAX);
        Ok(Grant { expires, create_only: false, one_blob: false, sets_headers: false })
    }

    /// Checks a URL that a client signed with the account key.
    fn check_client_sas(
        &self,
        query: &Query,
        resource: Resource<'_>,
        needed: Permission,
        now: UnixMs,
    ) -> Result<Grant, SasError> {
        let signature = STANDARD.decode(query.field("sig")).map_err(|_| SasError::Signature)?;
        let (signed, text) = signed_url(query, resource).ok_or(SasError::Signature)?;
        hmac(&self.account_key_bytes(), &text)
            .verify_slice(&signature)
            .map_err(|_| SasError::Signature)?;
        // Stored access policies and address ranges are not supported. Ignoring them would grant more than intended.
        if query.has("si") || query.has("sip") {
            return Err(SasError::Permission);
        }
        let expires = parse_sas_time(query.field("se")).ok_or(SasError::Signature)?;
        let begins = match query.field("st") {
            "" => UnixMs(0),
            text => parse_sas_time(text).ok_or(SasError::Signature)?,
        };
        if expires <= now || now < begins {
            return Err(SasError::Expired);
        }
        let grant = check_permission(query.field("sp"), signed, needed, expires)?;
        // The signature for the whole account does not cover response headers.
        Ok(Grant { sets_headers: signed != Resource::Account, ..grant })
    }
}

pub(super) fn hmac(key: &[u8], text: &str) -> Hmac<Sha256> {
    #[expect(clippy::expect_used, reason = "HMAC takes keys of any length")]
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("a key of any length");
    mac.update(text.as_bytes());
    mac
}

fn header_text<'h>(head: &'h Parts, name: &str) -> Option<&'h str> {
    head.headers.get(name)?.to_str().ok()
}

/// The value of a header as it is signed. Empty if the header is missing.
fn signed_value(head: &Parts, name: &str) -> String {
    let value = head.headers.get(name).map(|value| value.as_bytes()).unwrap_or_default();
    String::from_utf8_lossy(value).trim().to_owned()
}

/// The text that a client signs for a request.
fn signed_request(head: &Parts, query: &Query, order: fn(&str, &str) -> Ordering) -> String {
    let mut signed = format!("{}\n", head.method);
    for name in SIGNED_HEADERS {
        let value = match (name, signed_value(head, name)) {
            ("content-length", value) if value == "0" => String::new(),
            ("date", _) if head.headers.contains_key("x-ms-date") => String::new(),
            (_, value) => value,
        };
        signed.push_str(&value);
        signed.push('\n');
    }
    let mut names: Vec<&str> = head
        .headers
        .keys()
        .map(|name| name.as_str())
        .filter(|name| name.starts_with("x-ms-"))
        .collect();
    names.sort_by(|a, b| order(a, b));
    for name in names {
        signed.push_str(&format!("{name}:{}\n", signed_value(head, name)));
    }
    signed.push_str(&format!("/{ACCOUNT}{}", head.uri.path()));
    for (name, values) in query.to_sorted_map() {
        signed.push_str(&format!("\n{name}:{}", values.join(",")));
    }
    signed
}

/// Compares header names like Azure: hyphens count only if the names are equal without them, and underscores sort
/// before digits.
fn compare_like_azure(a: &str, b: &str) -> Ordering {
    sort_key(a).cmp(&sort_key(b))
}

/// The letters of a name without hyphens, and then the positions of its hyphens.
fn sort_key(name: &str) -> (Vec<u8>, Vec<bool>) {
    let letters = name.bytes().filter(|byte| *byte != b'-');
    let letters = letters.map(|byte| if byte == b'_' { 0 } else { byte });
    (letters.collect(), name.bytes().map(|byte| byte == b'-').collect())
}

/// Returns the resource that a URL was signed for, and the string to sign. `None` if the URL cannot open `resource`.
fn signed_url<'a>(query: &Query, resource: Resource<'a>) -> Option<(Resource<'a>, String)> {
    let version = query.field("sv");
    // Newer versions sign more fields.
    let has_resource = version >= "2018-11-09";
    let has_scope = version >= "2020-12-06";
    if version < "2015-04-05" || query.has("skoid") {
        return None;
    }
    if !query.has("sr") {
        let kind = match resource {
            Resource::Account => 's',
            Resource::Container(_) => 'c',
            Resource::Blob(..) => 'o',
        };
        if !query.field("ss").contains('b') || !query.field("srt").contains(kind) {
            return None;
        }
        let mut text = format!("{ACCOUNT}\n");
        for key in ["sp", "ss", "srt", "st", "se", "sip", "spr", "sv"] {
            text.push_str(&format!("{}\n", query.field(key)));
        }
        if has_scope {
            text.push_str(&format!("{}\n", query.field("ses")));
        }
        return Some((Resource::Account, text));
    }
    let (signed, path) = match (query.field("sr"), resource) {
        ("b", Resource::Blob(container, blob)) => (resource, format!("{container}/{blob}")),
        ("c", Resource::Blob(container, _) | Resource::Container(container)) => {
            (Resource::Container(container), container.to_string())
        }
        _ => return None,
    };
    let mut parts = vec![query.field("sp"), query.field("st"), query.field("se")];
    let path = format!("/blob/{ACCOUNT}/{path}");
    parts.push(&path);
    parts.extend(["si", "sip", "spr", "sv"].map(|key| query.field(key)));
    if has_resource {
        // The snapshot time is empty, because this storage has no snapshots.
        parts.extend([query.field("sr"), ""]);
    }
    if has_scope {
        parts.push(query.field("ses"));
    }
    parts.extend(["rscc", "rscd", "rsce", "rscl", "rsct"].map(|key| query.field(key)));
    Some((signed, parts.join("\n")))
}

/// Parses a time in a signature: with or without seconds, or only a date.
fn parse_sas_time(text: &str) -> Option<UnixMs> {
    let short = match text.len() {
        10 => format!("{text}T00:00:00Z"),
        17 => format!("{}:00Z", text.strip_suffix('Z')?),
        _ => text.to_owned(),
    };
    UnixMs::parse_iso8601(&short)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ContainerName;

    /// 2026-01-02T03:04:05Z.
    const NOW: UnixMs = UnixMs(1_767_323_045_000);

    fn key() -> SasKey {
        SasKey([7; 64].into())
    }

    fn sign(text: &str) -> String {
        STANDARD.encode(hmac(&key().account_key_bytes(), text).finalize().into_bytes())
    }

    fn request(headers: &[(&str, &str)]) -> Parts {
        let mut request = http::Request::get("/abc/d%20e?comp=list&Prefix=a%2Fb&restype=container");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(()).unwrap().into_parts().0
    }

    #[test]
    fn signed_request_has_full_access_for_15_minutes() {
        let text = "GET\n\n\n\n\n\n\n\n\n\n\n\nx-ms-date:Fri, 02 Jan 2026 03:04:05 GMT\nx-ms-version:2021-12-02\n\
                    /ironhub-storage/abc/d%20e\ncomp:list\nprefix:a/b\nrestype:container";
        let headers = [
            ("x-ms-version", "2021-12-02"),
            ("x-ms-date", "Fri, 02 Jan 2026 03:04:05 GMT"),
            ("content-length", "0"),
        ];
        let check = |authorization: &str, now| {
            let head = request(&[&headers[..], &[("authorization", authorization)]].concat());
            let query = Query::parse(head.uri.query().unwrap());
            key().check_request(&head, &query, Resource::Account, Permission::DeleteContainer, now)
        };
        let good = format!("SharedKey {ACCOUNT}:{}", sign(text));
        assert!(check(&good, NOW).is_ok());
        assert!(check(&good, UnixMs(NOW.0 + 899_000)).is_ok());
        assert_eq!(check(&good, UnixMs(NOW.0 + 901_000)), Err(SasError::Expired));
        assert_eq!(check(&good.replace(ACCOUNT, "other"), NOW), Err(SasError::Signature));
        let forged = format!("SharedKey {ACCOUNT}:{}", sign(&text.replace("GET", "PUT")));
        assert_eq!(check(&forged, NOW), Err(SasError::Signature));
        assert_eq!(check("Bearer x", NOW), Err(SasError::Signature));
    }

    #[test]
    fn a_request_without_a_query_has_no_parameters_to_sign() {
        let (head, ()) = http::Request::get("/abc/d").body(()).unwrap().into_parts();
        let text = signed_request(&head, &Query::parse(""), str::cmp);
        assert!(text.ends_with("\n/ironhub-storage/abc/d"), "{text:?}");
    }

    #[test]
    fn header_names_are_sorted_like_in_azure() {
        let mut names = ["a1", "ab", "a-b", "a_1", "a-a", "b"];
        names.sort_by(|a, b| compare_like_azure(a, b));
        assert_eq!(names, ["a_1", "a1", "a-a", "ab", "a-b", "b"]);
    }

    #[test]
    fn client_sas_grants_access_to_the_signed_resource() {
        let container = ContainerName::new("abc").unwrap();
        let one = Resource::Blob(&container, "d/e f");
        let check = |query: &str, text: &str, resource, needed| {
            let signature = ironhub_client::percent::encode(&sign(text));
            let query = Query::parse(&format!("{query}&sig={signature}"));
            let head = request(&[]);
            let grant = key().check_request(&head, &query, resource, needed, NOW)?;
            // Only the text for a container or blob contains response headers.
            assert_eq!(grant.sets_headers, text.contains("/blob/"));
            Ok(grant.one_blob)
        };
        let se = "2026-01-02T04:00:00Z";
        let query = format!("sv=2021-12-02&sr=b&sp=r&se={se}&spr=https");
        let text = format!(
            "r\n\n{se}\n/blob/ironhub-storage/abc/d/e f\n\n\nhttps\n2021-12-02\nb\n\n\n\n\n\n\n"
        );
        assert_eq!(check(&query, &text, one, Permission::Read), Ok(true));
        assert_eq!(check(&query, &text, one, Permission::Write), Err(SasError::Permission));
        let all = Resource::Container(&container);
        assert_eq!(check(&query, &text, all, Permission::Read), Err(SasError::Signature));

        let query = format!("sv=2019-02-02&sr=c&sp=rl&se={se}");
        let text =
            format!("rl\n\n{se}\n/blob/ironhub-storage/abc\n\n\n\n2019-02-02\nc\n\n\n\n\n\n");
        assert_eq!(check(&query, &text, all, Permission::List), Ok(false));
        assert_eq!(check(&query, &text, one, Permission::Read), Ok(false));
        let restricted = format!("{query}&sip=1.2.3.4");
        let text = text.replacen("abc\n\n\n", "abc\n\n1.2.3.4\n", 1);
        assert_eq!(check(&restricted, &text, one, Permission::Read), Err(SasError::Permission));

        let query = format!("sv=2021-12-02&ss=bq&srt=co&sp=rwl&se={se}");
        let text = format!("ironhub-storage\nrwl\nbq\nco\n\n{se}\n\n\n2021-12-02\n\n");
        assert_eq!(check(&query, &text, one, Permission::Write), Ok(false));
        assert_eq!(check(&query, &text, all, Permission::CreateContainer), Ok(false));
        let account = Resource::Account;
        assert_eq!(check(&query, &text, account, Permission::List), Err(SasError::Signature));
        let past = text.replace("04:00", "03:00");
        let query = query.replace("04:00", "03:00");
        assert_eq!(check(&query, &past, one, Permission::Write), Err(SasError::Expired));
    }
}
