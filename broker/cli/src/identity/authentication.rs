//! The options that set how a device or module authenticates.

use std::path::Path;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use ironhub_api::replies::identities::{AuthenticationType, Credentials};
use ironhub_client::certificates::thumbprint;

use crate::CommandError;
use crate::ca::read_certificate;

/// Authentication types. The aliases are the names of the REST API and of `az iot`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Method {
    /// Two symmetric keys
    #[value(alias = "sas", alias = "shared_private_key")]
    Key,
    /// An X.509 certificate with one of two thumbprints
    #[value(alias = "selfSigned", alias = "x509_thumbprint")]
    Thumbprint,
    /// An X.509 certificate from an authority of `ironhub ca`, with the id as its common name
    #[value(alias = "certificateAuthority", alias = "x509_ca")]
    Ca,
}

#[derive(Clone, Debug, Args)]
pub struct AuthenticationArgs {
    /// Authentication type; keys and thumbprints imply it [default for a new identity: key]
    #[arg(long, value_name = "TYPE", value_enum)]
    pub auth: Option<Method>,
    /// Primary key: 16 to 64 bytes in base64 [default for a new identity: generated]
    #[arg(long, value_name = "BASE64", value_parser = NonEmptyStringValueParser::new())]
    pub primary_key: Option<String>,
    /// Secondary key: 16 to 64 bytes in base64 [default for a new identity: generated]
    #[arg(long, value_name = "BASE64", value_parser = NonEmptyStringValueParser::new())]
    pub secondary_key: Option<String>,
    /// Certificate of the identity: its SHA-256 or SHA-1 thumbprint, or a PEM file
    #[arg(long, alias = "thumbprint", value_name = "HEX|FILE", value_parser = parse_thumbprint)]
    pub primary_thumbprint: Option<String>,
    /// Second accepted certificate, for a replacement without downtime; `none` removes it
    #[arg(long, value_name = "HEX|FILE", value_parser = parse_thumbprint)]
    pub secondary_thumbprint: Option<String>,
}

impl AuthenticationArgs {
    pub(crate) fn is_given(&self) -> bool {
        self.auth.is_some() || self.has_keys() || self.has_thumbprints()
    }

    /// Changes the member `authentication` of an identity. The hub generates missing keys, and ignores the credentials of
    /// other types (service-protocols.md 2.4).
    pub(crate) fn apply(&self, authentication: &mut Credentials) -> Result<(), CommandError> {
        let Some(method) = self.method()? else { return Ok(()) };
        let Credentials { kind, symmetric_key: keys, x509_thumbprint: thumbprints } =
            authentication;
        for (member, value) in [
            (&mut keys.primary_key, &self.primary_key),
            (&mut keys.secondary_key, &self.secondary_key),
            (&mut thumbprints.primary, &self.primary_thumbprint),
            (&mut thumbprints.secondary, &self.secondary_thumbprint),
        ] {
            if value.is_some() {
                member.clone_from(value);
            }
        }
        if method == Method::Thumbprint && thumbprints.primary.as_deref().is_none_or(str::is_empty)
        {
            return Err(CommandError::Usage(
                "set the certificate with --primary-thumbprint HEX|FILE".into(),
            ));
        }
        *kind = match method {
            Method::Key => AuthenticationType::Sas,
            Method::Thumbprint => AuthenticationType::SelfSigned,
            Method::Ca => AuthenticationType::CertificateAuthority,
        };
        Ok(())
    }

    fn method(&self) -> Result<Option<Method>, CommandError> {
        match (self.auth, self.has_keys(), self.has_thumbprints()) {
            (method, false, false) => Ok(method),
            (None | Some(Method::Key), true, false) => Ok(Some(Method::Key)),
            (None | Some(Method::Thumbprint), false, true) => Ok(Some(Method::Thumbprint)),
            _ => Err(CommandError::Usage(
                "an identity has one authentication type: set keys, thumbprints or --auth ca, but only one of them".into(),
            )),
        }
    }

    fn has_keys(&self) -> bool {
        self.primary_key.is_some() || self.secondary_key.is_some()
    }

    fn has_thumbprints(&self) -> bool {
        self.primary_thumbprint.is_some() || self.secondary_thumbprint.is_some()
    }
}

/// Generates a key of the size that the hub generates.
pub(crate) fn new_key() -> String {
    BASE64_STANDARD.encode(rand::random::<[u8; 32]>())
}

/// Also accepts the colons that `openssl x509 -fingerprint` prints. Returns an empty text for `none`.
fn parse_thumbprint(text: &str) -> Result<String, String> {
    let digits = text.replace(':', "");
    if matches!(digits.len(), 40 | 64) && digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Ok(digits.to_ascii_uppercase());
    }
    if text == "none" {
        return Ok(String::new());
    }
    let pem = read_certificate(Path::new(text))
        .map_err(|error| format!("must be 40 or 64 hex digits, or a PEM file ({error})"))?;
    thumbprint(&pem).ok_or_else(|| "the file contains no certificate in PEM format".into())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::test_arguments::parse_options;

    fn apply(before: &Value, line: &str) -> Result<Value, String> {
        let options: AuthenticationArgs =
            parse_options(line.split_whitespace()).map_err(|error| error.to_string())?;
        let mut authentication = serde_json::from_value(before.clone()).unwrap();
        options.apply(&mut authentication).map_err(|error| error.to_string())?;
        Ok(json!(authentication))
    }

    #[test]
    fn options_change_only_the_credentials_that_they_name() {
        let keys = json!({
            "type": "sas", "symmetricKey": {"primaryKey": "p", "secondaryKey": "s"},
            "x509Thumbprint": {"primaryThumbprint": null, "secondaryThumbprint": null},
        });
        assert_eq!(apply(&keys, "x"), Ok(keys.clone()));
        let changed = apply(&keys, "x --secondary-key n").unwrap();
        assert_eq!(changed["symmetricKey"], json!({"primaryKey": "p", "secondaryKey": "n"}));
        let changed =
            apply(&keys, &format!("x --primary-thumbprint {}", ["ab"; 20].join(":"))).unwrap();
        assert_eq!(changed["type"], "selfSigned");
        assert_eq!(changed["x509Thumbprint"]["primaryThumbprint"], "AB".repeat(20));
    }

    #[test]
    fn incomplete_and_contradicting_options_are_refused() {
        for (line, part) in [
            ("x --auth thumbprint", "--primary-thumbprint"),
            ("x --auth ca --primary-key k", "only one"),
            ("x --primary-key k --secondary-thumbprint none", "only one"),
            ("x --primary-thumbprint abc", "40 or 64 hex digits"),
            ("x --primary-thumbprint Cargo.toml", "no certificate"),
        ] {
            let error = apply(&json!(Credentials::default()), line).unwrap_err();
            assert!(error.contains(part), "{line}: {error}");
        }
    }
}
