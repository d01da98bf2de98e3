//! Renews the hub's own certificate authorities, while clients use them.
//!
//! 1. [`start`] creates the new authorities. `ca.pem` contains the old and the new ones, for clients to fetch. The old
//!    ones still sign the server certificates, so nothing changes for clients that do not have it yet.
//! 2. [`switch`] lets the new authorities sign the server certificates. It can be reversed.
//! 3. [`end`] removes the old ones.
//!
//! One file contains the state and all keys, so that a crash or a failover never leaves keys and certificates that do
//! not belong together. `ensure` derives the other files from it.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::Context;
use ironhub_client::atomic_file::write_secret;
use ironhub_domain::time::UnixMs;
use serde::{Deserialize, Serialize};

use super::{FAMILIES, authorities, authority, write_public};

/// Name of the file. It is empty after a renewal.
pub const FILE: &str = "ca-renewal.json";

/// A renewal that has not ended.
#[derive(Serialize, Deserialize)]
pub struct Renewal {
    /// One authority for each family.
    old: [Authority; FAMILIES.len()],
    new: [Authority; FAMILIES.len()],
    /// Whether the new ones sign the server certificates.
    pub switched: bool,
}

#[derive(Serialize, Deserialize)]
struct Authority {
    certificate: String,
    key: String,
}

impl Renewal {
    /// The renewal in this data directory, if there is one.
    pub fn read(dir: &Path) -> anyhow::Result<Option<Self>> {
        match fs::read(dir.join(FILE)) {
            Ok(bytes) if bytes.is_empty() => Ok(None),
            Ok(bytes) => serde_json::from_slice(&bytes).context(FILE).map(Some),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).context(FILE),
        }
    }

    /// The private keys of the preferred authorities, which identify them: the old one and the new one.
    pub fn keys(&self) -> (&str, &str) {
        (&self.old[0].key, &self.new[0].key)
    }

    fn write(&self, dir: &Path) -> anyhow::Result<()> {
        write_secret(&dir.join(FILE), &serde_json::to_vec(self)?)
    }

    fn signing(&self) -> &[Authority] {
        if self.switched { &self.new } else { &self.old }
    }

    /// The certificates that clients must also trust.
    pub(super) fn others(&self) -> String {
        let others = if self.switched { &self.old } else { &self.new };
        others.iter().map(|authority| authority.certificate.as_str()).collect()
    }

    /// Writes the keys and certificates of the authorities that sign, unless the directory has them.
    pub(super) fn apply(&self, dir: &Path) -> anyhow::Result<()> {
        let paths = FAMILIES.map(|family| dir.join(family.file("ca.key")));
        let mut keys = paths.iter().zip(self.signing());
        if keys
            .all(|(path, authority)| fs::read_to_string(path).is_ok_and(|key| key == authority.key))
        {
            return Ok(());
        }
        let trusted: String =
            self.signing().iter().map(|authority| authority.certificate.as_str()).collect();
        write_public(&dir.join("ca.pem"), (trusted + &self.others()).as_bytes())?;
        for (path, authority) in paths.iter().zip(self.signing()) {
            write_secret(path, authority.key.as_bytes())?;
        }
        Ok(())
    }
}

/// Creates new authorities. Takes some seconds, because of the RSA key.
pub fn start(dir: &Path, hostname: &str, now: UnixMs) -> anyhow::Result<()> {
    let known = fs::read_to_string(dir.join("ca.pem")).context("reading ca.pem")?;
    let mut certificates = authorities(&known);
    let old = FAMILIES.each_ref().map(|family| {
        let path = dir.join(family.file("ca.key"));
        let key = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
        let certificate = certificates.next().context("ca.pem has too few certificates")?;
        anyhow::Ok(Authority { certificate: certificate.to_owned(), key })
    });
    // Some TLS libraries identify an authority only by its name.
    let generation = now.0 / 1000;
    let new = FAMILIES.each_ref().map(|family| {
        let key = (family.generate)().context("making the CA key")?;
        let name = format!("Ironhub CA of {hostname} {generation:x}{}", family.label);
        let certificate = authority::certificate(name, &key, super::time(now)?)?;
        anyhow::Ok(Authority { certificate, key: key.serialize_pem() })
    });
    let ([old, old_rsa], [new, new_rsa]) = (old, new);
    Renewal { old: [old?, old_rsa?], new: [new?, new_rsa?], switched: false }.write(dir)
}

/// Lets the new authorities sign the server certificates, or the old ones again.
pub fn switch(dir: &Path, to_new: bool) -> anyhow::Result<()> {
    let renewal = Renewal::read(dir)?.context("there is no renewal")?;
    Renewal { switched: to_new, ..renewal }.write(dir)
}

/// Removes the old authorities.
pub fn end(dir: &Path) -> anyhow::Result<()> {
    // The other files must contain the new keys before this one is emptied.
    Renewal::read(dir)?.context("there is no renewal")?.apply(dir)?;
    write_secret(&dir.join(FILE), b"")
}
