//! The settings of an endpoint that writes to a PostgreSQL table (docs/features/postgres.md).

use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};

use super::{Endpoint, EndpointKind, MASKED, Routing};
use crate::limits::WEBHOOK_URL_BYTES_MAX;

const PORT: u16 = 5432;
/// PostgreSQL cuts longer names.
const IDENTIFIER_BYTES_MAX: usize = 63;
const URL_FORM: &str = "must have the form postgres://USER:PASSWORD@HOST:PORT/DATABASE";

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Postgres {
    /// A [`DatabaseUrl`]. It never contains the password.
    pub url: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// `NAME` or `SCHEMA.NAME`, case-sensitive.
    pub table: String,
    /// Whether the hub creates the table when it is missing.
    pub create_table: bool,
    pub body_format: BodyFormat,
    /// The endpoint for the messages that the database refuses.
    #[serde(rename = "deadLetterEndpointName")]
    pub dead_letters: String,
    /// See [`EndpointKind::is_paused`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_paused: bool,
}

/// Omits the password, so that it never appears in logs.
impl std::fmt::Debug for Postgres {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Postgres")
            .field("url", &self.url)
            .field("table", &self.table)
            .finish_non_exhaustive()
    }
}

/// The column that gets the body of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BodyFormat {
    /// `body` for JSON, and `body_bytes` for all others.
    Auto,
    /// Always `body_bytes`.
    Bytes,
}

impl Postgres {
    /// The name of the event log that the hub creates for an endpoint that names none.
    pub(super) fn default_dead_letters(endpoint: &str) -> String {
        format!("{endpoint}-dead-letters")
    }

    /// The name of the table in SQL.
    pub fn quoted_table(&self) -> String {
        format!("\"{}\"", self.table.replace('.', "\".\""))
    }

    /// Checks the table and the password. The parser has checked the URL.
    pub(super) fn check(&self) -> Result<(), &'static str> {
        let is_valid = self.table.splitn(2, '.').all(|name| {
            (1..=IDENTIFIER_BYTES_MAX).contains(&name.len())
                && name.chars().all(|c| c.is_alphanumeric() || "_-".contains(c))
        });
        if !is_valid {
            return Err(
                "table must be NAME or SCHEMA.NAME, each with up to 63 letters, digits, _ and -",
            );
        }
        match self.password.as_deref() {
            Some(MASKED) => {
                Err("the hub keeps a password only for the same URL; send the password again")
            }
            Some(password) if password.len() > WEBHOOK_URL_BYTES_MAX => Err("password is too long"),
            _ => Ok(()),
        }
    }
}

impl Routing {
    /// Adds the missing event logs that PostgreSQL endpoints use for dead letters by default.
    pub fn add_dead_letter_logs(&mut self) {
        for Endpoint { name, kind } in self.endpoints.clone() {
            if let EndpointKind::Postgres(Postgres { dead_letters, .. }) = kind
                && dead_letters == Postgres::default_dead_letters(&name)
                && !self.endpoints.iter().any(|endpoint| endpoint.is_named(&dead_letters))
            {
                self.endpoints.push(Endpoint { name: dead_letters, kind: EndpointKind::EventLog });
            }
        }
    }
}

/// The parts of a connection URI of libpq that the hub supports. The others name files, sockets or further addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatabaseUrl {
    pub user: String,
    /// An IPv6 address has no brackets.
    pub host: String,
    pub port: u16,
    pub database: String,
    pub ssl_mode: SslMode,
    pub requires_channel_binding: bool,
}

/// With TLS, the hub always verifies the certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SslMode {
    Disable,
    Prefer,
    Require,
    /// Like `Require`, but a certificate of a private authority may have any host name.
    VerifyCa,
}

impl DatabaseUrl {
    /// Checks a URL, and returns it without its password, and the password. Errors never quote the URL.
    pub(super) fn split_password(url: &str) -> Result<(String, Option<String>), &'static str> {
        let (scheme, rest) = url.split_once("://").ok_or(URL_FORM)?;
        // People forget to encode an `@` in a password.
        let (login, place) = rest.rsplit_once('@').ok_or(URL_FORM)?;
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let url = format!("{scheme}://{user}@{place}");
        // People also encode the colon, and the password would then be shown as a part of the user.
        if Self::parse(&url)?.user.contains(':') {
            return Err("must have a colon between the user and the password, not %3A");
        }
        Ok((url, Some(decode(password)?).filter(|password| !password.is_empty())))
    }

    /// Parses a URL without a password.
    pub fn parse(url: &str) -> Result<Self, &'static str> {
        let rest = url.strip_prefix("postgres://").or(url.strip_prefix("postgresql://"));
        let (user, place) = rest.and_then(|rest| rest.rsplit_once('@')).ok_or(URL_FORM)?;
        let (place, query) = place.split_once('?').unwrap_or((place, ""));
        let (authority, database) = place.split_once('/').ok_or(URL_FORM)?;
        let (host, port) = match authority.rsplit_once(':').filter(|_| !authority.ends_with(']')) {
            Some((host, port)) => (host, port.parse().map_err(|_| URL_FORM)?),
            None => (authority, PORT),
        };
        let host = host.trim_matches(['[', ']']);
        let is_valid = url.len() <= WEBHOOK_URL_BYTES_MAX
            && url.chars().all(|c| c.is_ascii_graphic())
            && host.chars().all(|c| c.is_ascii_alphanumeric() || "-._:".contains(c))
            && [user, host, database]
                .iter()
                .all(|part| !part.is_empty() && !part.contains(['/', '=']));
        if !is_valid {
            return Err(URL_FORM);
        }
        let (mut ssl_mode, mut requires_channel_binding) = (SslMode::Require, false);
        for parameter in query.split_terminator('&') {
            match parameter {
                "sslmode=disable" => ssl_mode = SslMode::Disable,
                "sslmode=prefer" => ssl_mode = SslMode::Prefer,
                "sslmode=require" | "sslmode=verify-full" => ssl_mode = SslMode::Require,
                "sslmode=verify-ca" => ssl_mode = SslMode::VerifyCa,
                "channel_binding=require" => requires_channel_binding = true,
                _ => return Err(PARAMETERS),
            }
        }
        Ok(Self {
            user: decode(user)?,
            host: host.into(),
            port,
            database: decode(database)?,
            ssl_mode,
            requires_channel_binding,
        })
    }
}

const PARAMETERS: &str = "may have only the parameters sslmode (disable, prefer, require, verify-ca or verify-full) and channel_binding=require; \
    the hub takes certificates from --outbound-ca-file";

fn decode(text: &str) -> Result<String, &'static str> {
    percent_decode_str(text).decode_utf8().map(String::from).map_err(|_| URL_FORM)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_removed_from_the_url_or_the_url_is_refused() {
        for (url, expected) in [
            ("postgres://u:secret@h/d", Some(("postgres://u@h/d", Some("secret")))),
            (
                "postgresql://u:a%20@/?:b@[::1]:1/d?sslmode=disable",
                Some(("postgresql://u@[::1]:1/d?sslmode=disable", Some("a @/?:b"))),
            ),
            ("postgres://u@server@h/d", Some(("postgres://u@server@h/d", None))),
            ("postgres://u%3Asecret@h/d", None),
            ("postgres://u@h/d?password=secret", None),
            ("postgres://u@h/d&password=secret", None),
            ("postgres://h/d?password=a@b/c", None),
            ("host=h password=secret", None),
            ("postgres://u@h/d?hostaddr=127.0.0.1", None),
            ("postgres://u@%2Frun%2Fpostgresql/d", None),
            ("postgres://u@a,b/d", None),
        ] {
            let parts = DatabaseUrl::split_password(url).ok();
            assert_eq!(
                parts.as_ref().map(|(url, password)| (url.as_str(), password.as_deref())),
                expected,
                "{url}"
            );
        }
    }

    #[test]
    fn fuzz_database_urls() {
        fuzzer::fuzz(
            &["postgres://u:p%40@[::1]:5432/d?sslmode=disable&channel_binding=require"],
            5000,
            |input| {
                // Each node parses the stored URL again.
                if let Ok((url, _)) = DatabaseUrl::split_password(&String::from_utf8_lossy(input)) {
                    assert_eq!(DatabaseUrl::split_password(&url), Ok((url, None)));
                }
            },
        );
    }

    #[test]
    fn tls_is_the_default() {
        let url = DatabaseUrl::parse("postgres://u@[::1]/d").unwrap();
        assert_eq!((url.host.as_str(), url.port, url.ssl_mode), ("::1", 5432, SslMode::Require));
    }
}
