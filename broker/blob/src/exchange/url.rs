//! Container URLs with a token: `https://{host}[/{account}]/{container}?{token}`.

use ironhub_domain::auth::is_same_host;

use crate::containers::ContainerName;
use crate::error::BlobError;
use crate::service::ACCOUNT;

/// Longest accepted URL, in bytes. Leaves room beyond the longest names and tokens.
const URL_BYTES_MAX: usize = 4096;

/// A parsed container URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ContainerUrl {
    /// `https://host[:port]`. Plain HTTP is for a local storage such as Azurite.
    pub origin: String,
    /// The account, if the URL has it in the path.
    pub account: Option<String>,
    /// The container.
    pub container: ContainerName,
    /// The token, without the leading `?`.
    pub query: String,
}

impl ContainerUrl {
    /// Parses a URL.
    pub(super) fn parse(text: &str) -> Result<Self, BlobError> {
        let invalid = BlobError::ContainerUrl;
        if text.len() > URL_BYTES_MAX {
            return Err(invalid("is too long"));
        }
        if !text.bytes().all(|b| b.is_ascii_graphic()) || text.contains('#') {
            return Err(invalid("contains an invalid character"));
        }
        let (address, query) = text.split_once('?').ok_or(invalid("has no signature"))?;
        if !query.split('&').any(|part| part.starts_with("sig=")) {
            return Err(invalid("has no signature"));
        }
        let (scheme, rest) =
            address.split_once("://").ok_or(invalid("does not begin with https://"))?;
        if !["https", "http"].iter().any(|known| scheme.eq_ignore_ascii_case(known)) {
            return Err(invalid("does not begin with https://"));
        }
        let (authority, path) =
            rest.split_once('/').ok_or(invalid("contains no container name"))?;
        if authority.is_empty() || authority.contains('@') {
            return Err(invalid("contains no host name"));
        }
        // The Java SDK writes a second slash if it considers the account name empty.
        let path = path.trim_start_matches('/');
        let path = path.strip_suffix('/').unwrap_or(path);
        let (account, container) = match path.split_once('/') {
            Some((account, container)) => (Some(account), container),
            None => (None, path),
        };
        if account.is_some_and(|account| !is_account_name(account)) {
            return Err(invalid("contains no container name"));
        }
        Ok(Self {
            origin: format!("{}://{authority}", scheme.to_ascii_lowercase()),
            account: account.map(str::to_owned),
            container: ContainerName::new(container)
                .map_err(|_| invalid("contains no container name"))?,
            query: query.to_owned(),
        })
    }

    /// Host without port.
    pub(super) fn host(&self) -> &str {
        let authority = self.origin.split_once("://").map_or("", |(_, authority)| authority);
        match authority.rsplit_once(':') {
            Some((host, port)) if port.bytes().all(|b| b.is_ascii_digit()) => host,
            _ => authority,
        }
    }

    /// Returns whether the container belongs to the hub with this DNS name, on any port.
    pub(super) fn belongs_to(&self, hostname: &str) -> bool {
        matches!(self.account.as_deref(), None | Some(ACCOUNT))
            && is_same_host(self.host(), hostname)
    }
}

fn is_account_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: Option<(&str, Option<&str>, &str)>) {
        let url = ContainerUrl::parse(text).ok();
        let shown =
            url.as_ref().map(|u| (u.origin.as_str(), u.account.as_deref(), u.container.as_str()));
        assert_eq!(shown, expected, "{text}");
    }

    #[test]
    fn url_contains_host_account_and_container() {
        check(
            "https://acct.blob.core.windows.net/files?sv=1&sig=x%3D",
            Some(("https://acct.blob.core.windows.net", None, "files")),
        );
        check(
            "http://127.0.0.1:10000/devstoreaccount1/files/?sig=x",
            Some(("http://127.0.0.1:10000", Some("devstoreaccount1"), "files")),
        );
        check("HTTPS://h/abc?sig=x", Some(("https://h", None, "abc")));
        check("https://h:8443//abc?sig=x", Some(("https://h:8443", None, "abc")));
    }

    #[test]
    fn invalid_urls_are_refused() {
        for text in [
            "",
            "https://h/abc",
            "https://h/abc?sv=1",
            "https://h?sig=x",
            "https:///abc?sig=x",
            "https://u:p@h/abc?sig=x",
            "https://h/a/b/abc?sig=x",
            "https://h/../abc?sig=x",
            "https://h/a%2fb/abc?sig=x",
            "https://h/ABC?sig=x",
            "https://h/abc?sig=x#y",
            "https://h/abc?sig=x\r\nHost: y",
            "https://h/a bc?sig=x",
            "ftp://h/abc?sig=x",
            "file:///etc/abc?sig=x",
            "h/abc?sig=x",
            &format!("https://h/abc?sig={}", "x".repeat(URL_BYTES_MAX)),
        ] {
            check(text, None);
        }
    }

    #[test]
    fn urls_of_this_hub_are_recognized() {
        let of = |text: &str| ContainerUrl::parse(text).unwrap().belongs_to("hub.test");
        assert!(of("https://hub.test/ironhub-storage/abc?sig=x"));
        assert!(of("https://Hub.Test:8443/ironhub-storage/abc?sig=x"));
        assert!(!of("https://hub.test.evil.test/ironhub-storage/abc?sig=x"));
        assert!(!of("https://hub.test:10000/devstoreaccount1/abc?sig=x"));
        assert!(of("https://hub.test/abc?sig=x"));
        assert!(
            ContainerUrl::parse("https://127.0.0.1/abc?sig=x").unwrap().belongs_to("localhost")
        );
    }
}
