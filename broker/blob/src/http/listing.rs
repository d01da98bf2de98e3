//! Parses the parameters of lists, and writes lists as XML (Azure: List Blobs, List Containers).

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::request::Parts;
use ironhub_domain::blob::lease::Lease;
use ironhub_domain::blob::record::METADATA;
use ironhub_domain::blob::{Blob, Container};
use ironhub_domain::time::UnixMs;

use super::{headers, lease, tier};
use crate::conditions::http_date;
use crate::containers::ContainerName;
use crate::containers::listing::{Entry, PAGE_ENTRIES_MAX, Page, PageRequest};
use crate::error::BlobError;
use crate::name::NAME_CHARS_MAX;
use crate::query::Query;
use crate::service::ACCOUNT;
use crate::xml::{self, escape};

/// Accepted values of `include`. This storage supports only `metadata`, `copy` and `uncommittedblobs`; it has no data for the other values.
const INCLUDED: &[&str] = &[
    "metadata",
    "snapshots",
    "uncommittedblobs",
    "copy",
    "deleted",
    "tags",
    "versions",
    "deletedwithversions",
    "immutabilitypolicy",
    "legalhold",
    "permissions",
    "system",
];

/// The parameters of a list.
pub(super) struct ListOptions {
    pub page: PageRequest,
    marker: Option<String>,
    metadata: bool,
    copies: bool,
}

impl ListOptions {
    /// Parses the parameters. Requests for more than [`PAGE_ENTRIES_MAX`] entries get pages of that size.
    pub(super) fn parse(query: &Query) -> Result<Self, BlobError> {
        let prefix = parameter(query, "prefix")?.unwrap_or_default();
        if prefix.chars().nth(NAME_CHARS_MAX).is_some() {
            return Err(BlobError::QueryValue("prefix"));
        }
        let max = match parameter(query, "maxresults")? {
            None => PAGE_ENTRIES_MAX,
            Some(number) => match number.parse() {
                Ok(0) | Err(_) => return Err(BlobError::QueryValue("maxresults")),
                Ok(number) => PAGE_ENTRIES_MAX.min(number),
            },
        };
        let include = parameter(query, "include")?.unwrap_or_default().to_ascii_lowercase();
        let included: Vec<&str> = include.split(',').filter(|one| !one.is_empty()).collect();
        if included.iter().any(|one| !INCLUDED.contains(one)) {
            return Err(BlobError::QueryValue("include"));
        }
        let delimiter = parameter(query, "delimiter")?;
        let marker = parameter(query, "marker")?;
        let mut from = parameter(query, "startfrom")?.unwrap_or_default();
        if let Some(marker) = &marker {
            let name =
                URL_SAFE_NO_PAD.decode(marker).ok().and_then(|name| String::from_utf8(name).ok());
            from = name.ok_or(BlobError::QueryValue("marker"))?;
        }
        let with_uncommitted = included.contains(&"uncommittedblobs");
        Ok(Self {
            page: PageRequest { prefix, delimiter, from, max, with_uncommitted },
            marker,
            metadata: included.contains(&"metadata"),
            copies: included.contains(&"copy"),
        })
    }
}

/// An empty parameter counts as absent.
fn parameter(query: &Query, key: &'static str) -> Result<Option<String>, BlobError> {
    Ok(query.single(key)?.filter(|value| !value.is_empty()).map(str::to_owned))
}

/// The URL of the account, with the host that the client used.
pub(super) fn account_url(head: &Parts) -> String {
    format!("https://{}/{ACCOUNT}/", headers::host(head).unwrap_or_default())
}

/// A page of blobs. `now` is a time of the lease clock.
pub(super) fn blobs(
    account: &str,
    container: &ContainerName,
    options: &ListOptions,
    page: &Page,
    now: UnixMs,
) -> String {
    let mut xml = Xml::begin(account, Some(container), options);
    xml.text("<Blobs>");
    for entry in &page.entries {
        match entry {
            Entry::Prefix(prefix) => {
                xml.text("<BlobPrefix>");
                xml.name(prefix);
                xml.end("BlobPrefix");
            }
            Entry::Blob(name, blob) => xml.blob(name, blob, options, now),
        }
    }
    xml.end("Blobs");
    xml.finish(page.next.as_deref())
}

/// A page of containers with their leases. `now` is a time of the lease clock.
pub(super) fn containers(
    account: &str,
    options: &ListOptions,
    page: &[(Option<Lease>, Container)],
    next: Option<&str>,
    now: UnixMs,
) -> String {
    let mut xml = Xml::begin(account, None, options);
    xml.text("<Containers>");
    for (lease, properties) in page {
        xml.text("<Container>");
        xml.element("Name", &properties.id.name);
        xml.text("<Properties>");
        xml.element("Last-Modified", &http_date(properties.modified));
        xml.element("Etag", &properties.etag);
        xml.lease(lease.as_ref(), now);
        xml.element("HasImmutabilityPolicy", "false");
        xml.element("HasLegalHold", "false");
        xml.element("ImmutableStorageWithVersioningEnabled", "false");
        xml.end("Properties");
        if options.metadata {
            xml.metadata(&properties.metadata);
        }
        xml.end("Container");
    }
    xml.end("Containers");
    xml.finish(next)
}

struct Xml(String);

impl Xml {
    fn begin(account: &str, container: Option<&ContainerName>, options: &ListOptions) -> Self {
        let mut xml = Self("<?xml version=\"1.0\" encoding=\"utf-8\"?><EnumerationResults".into());
        xml.text(&format!(" ServiceEndpoint=\"{}\"", escape(account)));
        if let Some(container) = container {
            xml.text(&format!(" ContainerName=\"{container}\""));
        }
        xml.text(">");
        if !options.page.prefix.is_empty() {
            xml.element("Prefix", &options.page.prefix);
        }
        if let Some(marker) = &options.marker {
            xml.element("Marker", marker);
        }
        xml.element("MaxResults", &options.page.max.to_string());
        if let Some(delimiter) = &options.page.delimiter {
            xml.element("Delimiter", delimiter);
        }
        xml
    }

    fn finish(mut self, next: Option<&str>) -> String {
        // Opaque to clients. Encoded in base64, because names may contain characters that are invalid in XML or URLs.
        let marker = next.map(|name| URL_SAFE_NO_PAD.encode(name)).unwrap_or_default();
        self.element("NextMarker", &marker);
        self.end("EnumerationResults");
        self.0
    }

    fn text(&mut self, text: &str) {
        self.0.push_str(text);
    }

    fn element(&mut self, name: &str, value: &str) {
        self.text(&format!("<{name}>{}", escape(value)));
        self.end(name);
    }

    fn end(&mut self, name: &str) {
        xml::end(&mut self.0, name);
    }

    /// Names may contain two characters that are invalid in XML. Such a name is percent-encoded and marked as encoded.
    fn name(&mut self, name: &str) {
        if name.contains(['\u{fffe}', '\u{ffff}']) {
            let encoded = ironhub_client::percent::encode(name);
            self.text(&format!("<Name Encoded=\"true\">{encoded}</Name>"));
        } else {
            self.element("Name", name);
        }
    }

    fn blob(&mut self, name: &str, blob: &Blob, options: &ListOptions, now: UnixMs) {
        self.text("<Blob>");
        self.name(name);
        self.text("<Properties>");
        self.element("Creation-Time", &http_date(blob.created));
        self.element("Last-Modified", &http_date(blob.modified));
        // Without quotes, as in Azure's lists.
        self.element("Etag", blob.etag.trim_matches('"'));
        self.element("Content-Length", &blob.bytes.to_string());
        for (header, name) in [
            ("content-type", "Content-Type"),
            ("content-encoding", "Content-Encoding"),
            ("content-language", "Content-Language"),
            ("content-disposition", "Content-Disposition"),
            ("cache-control", "Cache-Control"),
        ] {
            if let Some(value) = blob.headers.get(header) {
                self.element(name, value);
            }
        }
        if let Some(md5) = &blob.md5 {
            self.element("Content-MD5", md5);
        }
        self.element("BlobType", "BlockBlob");
        let tier = blob.headers.get(tier::TIER);
        self.element("AccessTier", tier.map_or(tier::DEFAULT, String::as_str));
        if tier.is_none() {
            self.element("AccessTierInferred", "true");
        }
        for (header, name) in [
            ("x-ms-copy-id", "CopyId"),
            ("x-ms-copy-status", "CopyStatus"),
            ("x-ms-copy-source", "CopySource"),
            ("x-ms-copy-completion-time", "CopyCompletionTime"),
        ] {
            if let Some(value) = blob.headers.get(header).filter(|_| options.copies) {
                self.element(name, value);
            }
        }
        if options.copies && blob.headers.contains_key("x-ms-copy-status") {
            self.element("CopyProgress", &format!("{0}/{0}", blob.bytes));
        }
        self.lease(blob.lease.as_ref(), now);
        self.element("ServerEncrypted", "true");
        self.end("Properties");
        if options.metadata {
            self.metadata(&blob.headers);
        }
        self.end("Blob");
    }

    fn lease(&mut self, lease: Option<&Lease>, now: UnixMs) {
        let names = ["LeaseStatus", "LeaseState", "LeaseDuration"];
        for (name, (_, value)) in names.iter().zip(lease::properties(lease, now)) {
            if let Some(value) = value {
                self.element(name, value);
            }
        }
    }

    fn metadata(&mut self, headers: &BTreeMap<String, String>) {
        self.text("<Metadata>");
        for (name, value) in headers {
            // Not every header name is a valid name of an XML element.
            let Some(name) = name.strip_prefix(METADATA).filter(|name| is_element_name(name))
            else {
                continue;
            };
            self.element(name, value);
        }
        self.end("Metadata");
    }
}

fn is_element_name(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c))
}
