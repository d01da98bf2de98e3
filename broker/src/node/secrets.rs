//! The secrets that all nodes share and that admit a node, in the data directory: the authorities of the nodes, and join tokens.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::Context;
use ironhub_peer::join::JoinToken;
use ironhub_peer::{Authority, Secrets};

use super::shared_files::{JOIN_TOKEN, NODE_AUTHORITIES, OLD_JOIN_TOKEN};
use crate::client::atomic_file::write_secret;
use crate::config::Config;
use crate::leader::new_key;

const CERTIFICATE_END: &str = "-----END CERTIFICATE-----";
const KEY_END: &str = "-----END PRIVATE KEY-----";

/// Reads the valid secrets, the newest of each kind first.
pub(super) fn read(dir: &Path) -> anyhow::Result<Secrets> {
    let tokens = [JOIN_TOKEN, OLD_JOIN_TOKEN].map(|name| {
        let text = text(dir, name)?;
        let is_missing = text.trim().is_empty();
        (!is_missing).then(|| JoinToken::new(&text).context(name)).transpose()
    });
    let tokens = tokens.into_iter().filter_map(Result::transpose).collect::<anyhow::Result<_>>()?;
    Ok(Secrets { authorities: authorities(dir)?, tokens })
}

/// The authorities that sign the certificates of nodes, the newest one first. In a hub of an earlier version, this is the
/// authority for clients.
pub(super) fn authorities(dir: &Path) -> anyhow::Result<Vec<Authority>> {
    let text = text(dir, NODE_AUTHORITIES)?;
    if text.is_empty() {
        return Ok(vec![client_authority(dir)?]);
    }
    let parts = text.split_inclusive(KEY_END).filter(|part| part.contains(KEY_END));
    let authorities: Option<Vec<_>> = parts.map(parse_authority).collect();
    authorities
        .filter(|it| !it.is_empty())
        .with_context(|| format!("{NODE_AUTHORITIES} is damaged"))
}

pub(super) fn write_authorities(dir: &Path, authorities: &[Authority]) -> anyhow::Result<()> {
    let text =
        authorities.iter().map(|it| format!("{}\n{}\n", it.certificate.trim(), it.key.trim()));
    write_secret(&dir.join(NODE_AUTHORITIES), text.collect::<String>().as_bytes())
}

/// Creates the authority of the nodes of a new hub.
pub(super) fn create(dir: &Path) -> anyhow::Result<()> {
    if dir.join(NODE_AUTHORITIES).exists() || dir.join("ca.key").exists() {
        return Ok(());
    }
    write_authorities(dir, &[Authority::generate()?])
}

/// Writes the join token of a new hub to the data directory: that of the configured file, or a random one.
pub(super) fn create_join_token(config: &Config, is_founder: bool) -> anyhow::Result<()> {
    let path = config.data_dir.join(JOIN_TOKEN);
    if !path.exists() {
        let text = match &config.cluster.join_token_file {
            Some(file) if is_founder => fs::read_to_string(file)
                .with_context(|| format!("cluster.join_token_file: {}", file.display()))?,
            _ => new_key(),
        };
        JoinToken::new(text.trim()).context("cluster.join_token_file")?;
        write_secret(&path, text.trim().as_bytes())?;
    }
    Ok(())
}

/// Gives the nodes of a hub of an earlier version an authority of their own. The one for clients stays valid until the operator
/// ends it, because the other nodes may still have the earlier version. Only on the node that leads.
pub(super) fn separate(dir: &Path) -> anyhow::Result<()> {
    if dir.join(NODE_AUTHORITIES).exists() {
        return Ok(());
    }
    write_authorities(dir, &[Authority::generate()?, client_authority(dir)?])
}

/// The first certificate in ca.pem has an ECDSA key, as nodes need it.
fn client_authority(dir: &Path) -> anyhow::Result<Authority> {
    let certificates = text(dir, "ca.pem")?;
    let key = text(dir, "ca.key")?;
    let (first, _) = certificates.split_once(CERTIFICATE_END).context("ca.pem is missing")?;
    let certificate = format!("{}{CERTIFICATE_END}\n", first.trim_start());
    Ok(Authority { certificate, key: key.trim().to_owned() })
}

/// Returns an empty text if the file does not exist.
pub(super) fn text(dir: &Path, name: &str) -> anyhow::Result<String> {
    match fs::read_to_string(dir.join(name)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        other => other.with_context(|| format!("reading {name}")),
    }
}

/// Parses a certificate that is followed by its key.
fn parse_authority(pem: &str) -> Option<Authority> {
    let (certificate, key) = pem.split_once(CERTIFICATE_END)?;
    let certificate = format!("{}{CERTIFICATE_END}\n", certificate.trim_start());
    Some(Authority { certificate, key: key.trim().to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_of_an_earlier_version_are_trusted_until_the_operator_ends_their_authority() {
        let dir = std::env::temp_dir().join(format!("ironhub-secrets-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let earlier = Authority::generate().unwrap();
        fs::write(dir.join("ca.pem"), earlier.certificate.repeat(2)).unwrap();
        fs::write(dir.join("ca.key"), &earlier.key).unwrap();
        create(&dir).unwrap();
        assert_eq!(authorities(&dir).unwrap().len(), 1, "not a new hub");
        separate(&dir).unwrap();
        let both = authorities(&dir).unwrap();
        assert_eq!(both.len(), 2);
        // The nodes derive a key from this text.
        assert_eq!(both[1].key.trim(), earlier.key.trim());
        assert_eq!(both[1].certificate, earlier.certificate);
        separate(&dir).unwrap();
        assert_eq!(authorities(&dir).unwrap(), both, "created once");
        write_authorities(&dir, &both[..1]).unwrap();
        assert_eq!(authorities(&dir).unwrap(), both[..1]);
        fs::remove_dir_all(dir).unwrap();
    }
}
