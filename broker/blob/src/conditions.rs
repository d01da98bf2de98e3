//! Reads the conditions of requests: `If-Match`, `If-None-Match` and the two dates (RFC 9110 13).

use hyper::HeaderMap;
use hyper::header::{
    AsHeaderName, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_UNMODIFIED_SINCE,
};
use ironhub_domain::blob::Conditions;
use ironhub_domain::time::UnixMs;
use time::PrimitiveDateTime;
use time::format_description::BorrowedFormatItem;
use time::macros::format_description;

/// The date format of HTTP (RFC 1123).
const HTTP_DATE: &[BorrowedFormatItem<'_>] = format_description!(
    "[weekday repr:short], [day] [month repr:short] [year] [hour]:[minute]:[second] GMT"
);

/// Formats a time as an HTTP date, in whole seconds.
pub fn http_date(at: UnixMs) -> String {
    let seconds = i64::try_from(at.0 / 1000).unwrap_or(i64::MAX);
    time::OffsetDateTime::from_unix_timestamp(seconds)
        .ok()
        .and_then(|at| at.format(HTTP_DATE).ok())
        .unwrap_or_default()
}

/// Parses an HTTP date to seconds since 1970; `None` if it is invalid.
fn parse_date(text: &str) -> Option<i64> {
    Some(PrimitiveDateTime::parse(text, HTTP_DATE).ok()?.assume_utc().unix_timestamp())
}

/// Parses an HTTP date; `None` if it is invalid.
pub fn parse_http_date(text: &str) -> Option<UnixMs> {
    Some(UnixMs(u64::try_from(parse_date(text)?).ok()?.saturating_mul(1000)))
}

/// Reads the conditional headers. Ignores invalid dates (RFC 9110 13.1.3).
pub fn from_headers(headers: &HeaderMap) -> Conditions {
    read(headers, [IF_MATCH, IF_NONE_MATCH, IF_MODIFIED_SINCE, IF_UNMODIFIED_SINCE])
}

/// Reads the conditions that a copy request sets for its source.
pub fn from_source_headers(headers: &HeaderMap) -> Conditions {
    let names = ["match", "none-match", "modified-since", "unmodified-since"];
    read(headers, names.map(|name| format!("x-ms-source-if-{name}")))
}

fn read<N: AsHeaderName>(headers: &HeaderMap, names: [N; 4]) -> Conditions {
    let [matches, none_matches, modified_since, unmodified_since] =
        names.map(|name| Some(headers.get(name)?.to_str().ok()?.trim().to_owned()));
    Conditions {
        matches,
        none_matches,
        modified_since: modified_since.as_deref().and_then(parse_date),
        unmodified_since: unmodified_since.as_deref().and_then(parse_date),
        must_be_new: false,
        claim: None,
    }
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderName;
    use ironhub_domain::blob::{BlobRefusal, Current};

    use super::*;

    const MODIFIED: UnixMs = UnixMs(1_767_323_045_678);

    fn check(headers: &[(HeaderName, &str)], exists: bool, write: &str, read: &str) {
        let headers: HeaderMap =
            headers.iter().map(|(name, value)| (name.clone(), value.parse().unwrap())).collect();
        let conditions = from_headers(&headers);
        let current =
            exists.then_some(Current { etag: "\"0x1\"", modified: MODIFIED, lease: None });
        let show = |outcome: Result<(), BlobRefusal>| match outcome {
            Ok(()) => "ok",
            Err(BlobRefusal::AlreadyExists) => "exists",
            Err(BlobRefusal::ConditionNotMet) => "not met",
            Err(BlobRefusal::NotModified) => "not modified",
            Err(_) => "another error",
        };
        assert_eq!(show(conditions.check_write(current, MODIFIED)), write, "{headers:?} write");
        assert_eq!(show(conditions.check_read(current)), read, "{headers:?} read");
    }

    #[test]
    fn dates_have_the_http_format() {
        assert_eq!(http_date(MODIFIED), "Fri, 02 Jan 2026 03:04:05 GMT");
        assert_eq!(parse_date("Fri, 02 Jan 2026 03:04:05 GMT"), Some(1_767_323_045));
    }

    #[test]
    fn conditions_are_checked_against_the_current_blob() {
        check(&[], true, "ok", "ok");
        check(&[], false, "ok", "ok");
        check(&[(IF_NONE_MATCH, "*")], true, "exists", "not modified");
        check(&[(IF_NONE_MATCH, "*")], false, "ok", "ok");
        check(&[(IF_NONE_MATCH, "\"0x1\"")], true, "not met", "not modified");
        check(&[(IF_NONE_MATCH, "\"0x2\"")], true, "ok", "ok");
        check(&[(IF_MATCH, "0x1")], true, "ok", "ok");
        check(&[(IF_MATCH, "\"0x2\", \"0x1\"")], true, "ok", "ok");
        check(&[(IF_MATCH, "\"0x2\"")], true, "not met", "not met");
        check(&[(IF_MATCH, "*")], false, "not met", "not met");
        let at = "Fri, 02 Jan 2026 03:04:05 GMT";
        let before = "Fri, 02 Jan 2026 03:04:04 GMT";
        check(&[(IF_UNMODIFIED_SINCE, at)], true, "ok", "ok");
        check(&[(IF_UNMODIFIED_SINCE, before)], true, "not met", "not met");
        check(&[(IF_MODIFIED_SINCE, at)], true, "not met", "not modified");
        check(&[(IF_MODIFIED_SINCE, before)], true, "ok", "ok");
        check(&[(IF_MODIFIED_SINCE, "tomorrow")], true, "ok", "ok");
    }
}
