//! The hub's own certificate authorities and server certificates, which are created on the first start.
//!
//! There are two authorities, each with a server certificate: one pair has ECDSA keys, and the other has RSA keys for
//! devices that support nothing else. Such devices cannot verify the signatures of an ECDSA authority either. `ca.pem`
//! contains both authorities, for clients to trust. Their private keys are in `ca.key` and `ca-rsa.key`; the server
//! certificates are in `server.pem` and `server-rsa.pem`. A server certificate that expires soon or does not contain
//! the host name is replaced by one from the same authority, so clients need no new `ca.pem`.
//!
//! Many small machines start with a wrong clock, in 1970 or at the date of their image. The running hub therefore
//! replaces certificates that are not valid at the present time.

mod authority;
pub mod devices;
pub mod renewal;

use std::path::{Path, PathBuf};
use std::{fs, io, thread};

use anyhow::Context;
use ironhub_client::atomic_file::{write_secret, write_with_mode};
use ironhub_domain::auth::further_names;
use ironhub_domain::time::UnixMs;
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair, KeyUsagePurpose};
use time::macros::datetime;
use time::{Duration, OffsetDateTime};

use super::{rsa_key, tls, x509};
use renewal::Renewal;

/// No correct clock shows an earlier time, because this program is newer.
const CLOCK_MIN: OffsetDateTime = datetime!(2026-12-01 00:00 UTC);
/// Validity of server certificates. Many TLS clients refuse a longer one.
const SERVER_VALIDITY: Duration = Duration::days(397);
/// Server certificates are also valid for clients whose clock is slow by this time.
const SERVER_BEFORE: Duration = Duration::days(1);
/// A server certificate is renewed when it expires in less time than this.
const SERVER_RENEWAL: Duration = Duration::days(60);

const CERTIFICATE_END: &str = "-----END CERTIFICATE-----\n";

/// The files of a server certificate.
#[derive(Clone, Debug)]
pub struct ServerCertificate {
    /// PEM chain.
    pub cert: PathBuf,
    /// PEM key.
    pub key: PathBuf,
}

/// The authority and the server certificate with one type of key.
struct Family {
    /// Type of the keys in metrics and logs.
    key: &'static str,
    /// Suffix of the file names.
    suffix: &'static str,
    /// Suffix of the authority's name. Some TLS libraries identify an authority only by its name.
    label: &'static str,
    generate: fn() -> anyhow::Result<KeyPair>,
}

/// The preferred family is the first. Programs that read only one certificate from `ca.pem` get the authority of the
/// first.
const FAMILIES: [Family; 2] = [
    Family { key: "ecdsa", suffix: "", label: "", generate: || Ok(KeyPair::generate()?) },
    Family { key: "rsa", suffix: "-rsa", label: " (RSA)", generate: rsa_key::generate },
];

/// Creates certificates in `dir` that are missing, not valid at the time `now`, or expire soon. Returns the server
/// certificates, the preferred one first.
pub fn ensure(dir: &Path, hostname: &str, now: UnixMs) -> anyhow::Result<Vec<ServerCertificate>> {
    let now = time(now)?;
    let renewal = Renewal::read(dir)?;
    if let Some(renewal) = &renewal {
        renewal.apply(dir)?;
    }
    let ca_pem = dir.join("ca.pem");
    let known = match fs::read_to_string(&ca_pem) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        Err(error) => return Err(error).context("reading ca.pem"),
    };
    let mut authorities = authorities(&known);
    let families = FAMILIES.map(|family| (family, authorities.next()));
    // Generating RSA keys takes a while, so each family has its own thread.
    let made: Vec<(String, ServerCertificate)> = thread::scope(|scope| {
        let threads = families.map(|(family, authority)| {
            scope.spawn(move || family.ensure(dir, hostname, authority, now))
        });
        let results = threads.into_iter().map(|thread| {
            thread.join().unwrap_or_else(|_| anyhow::bail!("making certificates panicked"))
        });
        results.collect::<anyhow::Result<_>>()
    })?;
    let mut trusted: String = made.iter().map(|(authority, _)| authority.as_str()).collect();
    trusted.extend(renewal.map(|renewal| renewal.others()));
    if trusted != known {
        write_public(&ca_pem, trusted.as_bytes())?;
    }
    Ok(made.into_iter().map(|(_, served)| served).collect())
}

/// The server certificates that another node has created with [`ensure`], the preferred one first.
pub fn list(dir: &Path) -> Vec<ServerCertificate> {
    FAMILIES.iter().map(|family| family.server_files(dir)).collect()
}

/// Whether the file contains the key of an authority, but is damaged.
pub fn is_damaged_key(name: &str, content: &[u8]) -> bool {
    FAMILIES.iter().any(|family| family.file("ca.key") == name)
        && !std::str::from_utf8(content).is_ok_and(|pem| KeyPair::from_pem(pem).is_ok())
}

/// The certificates in a PEM file.
fn authorities(pem: &str) -> impl Iterator<Item = &str> {
    pem.split_inclusive(CERTIFICATE_END).filter(|part| part.contains(CERTIFICATE_END))
}

fn time(now: UnixMs) -> anyhow::Result<OffsetDateTime> {
    let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(now.0) * 1_000_000);
    time.context("the clock is wrong")
}

impl Family {
    /// The name of this family's file, from the name that the preferred family has.
    fn file(&self, name: &str) -> String {
        name.replace('.', &format!("{}.", self.suffix))
    }

    fn server_files(&self, dir: &Path) -> ServerCertificate {
        let [cert, key] = ["server.pem", "server.key"].map(|name| dir.join(self.file(name)));
        ServerCertificate { cert, key }
    }

    /// Returns the authority's certificate in PEM, and the server certificate. `known` is the authority's existing
    /// certificate, if there is one.
    fn ensure(
        &self,
        dir: &Path,
        hostname: &str,
        known: Option<&str>,
        now: OffsetDateTime,
    ) -> anyhow::Result<(String, ServerCertificate)> {
        let ca_key = dir.join(self.file("ca.key"));
        let made_for = dir.join(self.file("server.names"));
        let served = self.server_files(dir);
        let known = known.filter(|known| ca_key.exists() && authority::is_valid(known, now));
        let names = names(hostname, further_names());
        let wanted = names.join(" ");
        let current = fs::read_to_string(&made_for).unwrap_or_default();
        let is_current = current.split_once('\n').is_some_and(|(made_names, until)| {
            made_names == wanted && is_fresh(until.trim().parse().unwrap_or(0), now)
        });
        // After a crash during a renewal, the files may not belong together.
        let loaded = tls::load(&served.cert, &served.key).ok();
        let certificate = loaded.and_then(|pair| pair.cert.first().cloned());
        // After a switch to other authorities, the certificate is still that of the former one.
        let issuer = known.and_then(authority::name);
        let certificate = certificate.filter(|der| x509::issuer(der) == issuer);
        let until = certificate.as_ref().and_then(x509::validity);
        if let Some(authority) = known
            && is_current
            && until.is_some_and(|until| is_fresh(*until.end(), now))
        {
            authority::report(self.key, authority);
            return Ok((authority.to_owned(), served));
        }
        let now = now.max(CLOCK_MIN);
        let authority = match known {
            Some(authority) => authority.to_owned(),
            None => self.issue_authority(&ca_key, &served.cert, hostname, now)?,
        };
        authority::report(self.key, &authority);
        let issuer = Issuer::from_ca_cert_pem(&authority, authority::read_key(&ca_key)?)
            .context("ca.pem is not a certificate; restore it")?;
        let until = now + SERVER_VALIDITY;
        let mut params =
            CertificateParams::new(names).context("hostname is not valid in a certificate")?;
        params.distinguished_name.push(DnType::CommonName, hostname);
        params.use_authority_key_identifier_extension = true;
        params.key_usages.push(KeyUsagePurpose::DigitalSignature);
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        params.not_before = now - SERVER_BEFORE;
        params.not_after = until;
        let key = (self.generate)().context("making the server key")?;
        let cert = params.signed_by(&key, &issuer).context("signing the server certificate")?;
        write_secret(&served.key, key.serialize_pem().as_bytes())?;
        write_public(&served.cert, format!("{}{authority}", cert.pem()).as_bytes())?;
        write_public(&made_for, format!("{wanted}\n{}\n", until.unix_timestamp()).as_bytes())?;
        tracing::info!(key = self.key, %until, "created a server certificate");
        Ok((authority, served))
    }
}

/// Whether the server certificate that ends at `until` is valid at the time `now` and does not expire soon. Always true
/// while the clock is obviously wrong.
fn is_fresh(until: i64, now: OffsetDateTime) -> bool {
    let left = Duration::seconds(until.saturating_sub(now.unix_timestamp()));
    now < CLOCK_MIN || SERVER_RENEWAL < left && left <= SERVER_VALIDITY + SERVER_BEFORE
}

/// The names in a server certificate: the hub's host name, the names and addresses of the loopback interface, and
/// `further` names.
fn names(hostname: &str, further: &[String]) -> Vec<String> {
    let mut names = vec![hostname.to_owned()];
    let local = ["localhost", "127.0.0.1", "::1"];
    for name in local.into_iter().chain(further.iter().map(String::as_str)) {
        if !names.iter().any(|known| known == name) {
            names.push(name.into());
        }
    }
    names
}

fn write_public(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    write_with_mode(path, bytes, 0o644)
}

#[cfg(test)]
mod tests;
