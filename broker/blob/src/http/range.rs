//! `Range` and `x-ms-range`: one range of bytes.

use std::ops::Range;

use hyper::HeaderMap;
use hyper::header::{HeaderValue, IF_RANGE, RANGE};
use ironhub_domain::blob::Current;

use crate::conditions::http_date;
use crate::error::BlobError;

/// The requested range of a blob with `size` bytes; `None` for the whole blob. `x-ms-range` has precedence over
/// `Range`. Values other than a single range of bytes are ignored (RFC 9110 14.2).
pub(super) fn from_headers(
    headers: &HeaderMap,
    size: u64,
    blob: Current<'_>,
) -> Result<Option<Range<u64>>, BlobError> {
    // A browser that resumes the download of a replaced blob must start again (RFC 9110 13.1.5).
    let version = headers.get(IF_RANGE);
    if version.is_some_and(|version| version != blob.etag && *version != http_date(blob.modified)) {
        return Ok(None);
    }
    parse_header(headers.get("x-ms-range").or_else(|| headers.get(RANGE)), size)
}

/// The range of the source that a new block is to have. An invalid range is refused, because the block would otherwise
/// have the wrong content.
pub(super) fn from_source_headers(
    headers: &HeaderMap,
    size: u64,
) -> Result<Option<Range<u64>>, BlobError> {
    const HEADER: &str = "x-ms-source-range";
    match parse_header(headers.get(HEADER), size)? {
        None if headers.contains_key(HEADER) => Err(BlobError::HeaderValue(HEADER.into())),
        range => Ok(range),
    }
}

fn parse_header(header: Option<&HeaderValue>, size: u64) -> Result<Option<Range<u64>>, BlobError> {
    let Some(text) = header.and_then(|value| value.to_str().ok()) else { return Ok(None) };
    parse(text, size)
}

fn parse(text: &str, size: u64) -> Result<Option<Range<u64>>, BlobError> {
    let Some((first, last)) = text.trim().strip_prefix("bytes=").and_then(|r| r.split_once('-'))
    else {
        return Ok(None);
    };
    let first = first.trim();
    let last = last.trim();
    let range = match (parse_number(first), parse_number(last)) {
        (Some(start), Some(end)) if start <= end => start..end.saturating_add(1).min(size),
        (Some(start), None) if last.is_empty() => start..size,
        (None, Some(length)) if first.is_empty() => size.saturating_sub(length)..size,
        _ => return Ok(None),
    };
    if range.start >= size { Err(BlobError::Range { size }) } else { Ok(Some(range)) }
}

fn parse_number(digits: &str) -> Option<u64> {
    let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    // A number that is too large for a u64 is after the end of every blob.
    is_number.then(|| digits.parse().unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, size: u64, expected: Option<Option<Range<u64>>>) {
        assert_eq!(parse(text, size).ok(), expected, "{text} of {size}");
    }

    #[test]
    fn range_is_limited_to_the_size_of_the_blob() {
        check("bytes=0-0", 10, Some(Some(0..1)));
        check("bytes=2-5", 10, Some(Some(2..6)));
        check("bytes=2-500", 10, Some(Some(2..10)));
        check("bytes=9-", 10, Some(Some(9..10)));
        check("bytes=-3", 10, Some(Some(7..10)));
        check("bytes=-30", 10, Some(Some(0..10)));
        check("bytes=0-99999999999999999999999", 10, Some(Some(0..10)));
    }

    #[test]
    fn range_after_the_end_is_refused() {
        for text in ["bytes=10-", "bytes=10-20", "bytes=99999999999999999999999-", "bytes=-0"] {
            check(text, 10, None);
        }
        check("bytes=0-", 0, None);
        check("bytes=-5", 0, None);
    }

    #[test]
    fn values_other_than_one_byte_range_are_ignored() {
        for text in [
            "",
            "bytes",
            "bytes=",
            "bytes=-",
            "bytes=5-2",
            "bytes=a-b",
            "bytes=0-1,4-5",
            "lines=0-1",
            "bytes=+1-2",
        ] {
            check(text, 10, Some(None));
        }
    }
}
