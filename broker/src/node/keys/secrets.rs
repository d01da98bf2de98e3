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
pub(crate) fn read(dir: &Path) -> anyhow::Result<Secrets> {
    let tokens = [JOIN_TOKEN, OLD_JOIN_TOKEN].map(|name| {
        let text = text(dir, name)?;
        let is_missing = text.trim().is_empty();
        (!is_missing).then(|| JoinToken::new(&text).context(name)).transpose()
    });
    let tokens = tokens.into_iter().filter_map(Result::transpose).collect::<anyhow::Result<_>>()?;
    Ok(Secrets { authorities: authorities(dir)?, tokens })
}

/// The authorities that sign the certificates of nodes, the newest one first.
pub(crate) fn authorities(dir: &Path) -> anyhow::Result<Vec<Authority>> {
    let text = text(dir, NODE_AUTHORITIES)?;
    let parts = text.split_inclusive(KEY_END).filter(|part| part.contains(KEY_END));
    let authorities: Option<Vec<_>> = parts.map(parse_authority).collect();
    authorities
        .filter(|authorities| !authorities.is_empty())
        .with_context(|| format!("{NODE_AUTHORITIES} is missing or damaged"))
}

pub(crate) fn write_authorities(dir: &Path, authorities: &[Authority]) -> anyhow::Result<()> {
    let text = authorities
        .iter()
        .map(|authority| format!("{}\n{}\n", authority.certificate.trim(), authority.key.trim()));
    write_secret(&dir.join(NODE_AUTHORITIES), text.collect::<String>().as_bytes())
}

/// Creates the authority of the nodes of a new hub.
pub(crate) fn create(dir: &Path) -> anyhow::Result<()> {
    if dir.join(NODE_AUTHORITIES).exists() {
        return Ok(());
    }
    write_authorities(dir, &[Authority::generate()?])
}

/// Writes the join token of a new hub to the data directory: that of the configured file, or a random one.
pub(crate) fn create_join_token(config: &Config, is_founder: bool) -> anyhow::Result<()> {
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

/// Returns an empty text if the file does not exist.
pub(crate) fn text(dir: &Path, name: &str) -> anyhow::Result<String> {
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
