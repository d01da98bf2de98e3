//! Files in the data directory that are the same on all nodes: the certificate authority, the server certificate, and the keys
//! and connection strings of the hub.
//!
//! The node that leads makes and renews them, and stores each one as a document in the system partition. The other nodes write
//! them to their data directories, so that any of them can take over.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::Context;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use ironhub_cluster::storage::StateStore;
use ironhub_domain::document::{Document, DocumentKind};
use ironhub_domain::partition::Command;
use ironhub_domain::registry::{IfMatch, PutMode};

use crate::client::atomic_file::write_with_mode;
use crate::net::certificates::{is_damaged_key, renewal};
use crate::partition::{Partition, records};

pub(crate) const JOIN_TOKEN: &str = "join-token";
/// Certificates and keys of the authorities that sign the certificates of nodes, the newest one first.
pub(crate) const NODE_AUTHORITIES: &str = "node-ca.pem";
/// The join token before its renewal. Empty after its end.
pub(crate) const OLD_JOIN_TOKEN: &str = "join-token.old";
/// When the hub got its keys.
pub(crate) const KEY_AGES: &str = "key-ages.json";

/// The files that admit a node to this hub.
pub(crate) const NODE_SECRETS: [&str; 3] = [NODE_AUTHORITIES, JOIN_TOKEN, OLD_JOIN_TOKEN];

/// Files that exist only after a key was renewed, or that a new node does not need. All are secret. They are stored first, so
/// that an old key stays valid if another node takes over in the meantime.
const OPTIONAL: [&str; 4] = [renewal::FILE, "blob.key.old", OLD_JOIN_TOKEN, KEY_AGES];

/// The shared files, and whether everybody may read them. A file follows those on which it depends.
const FILES: [(&str, bool); 13] = [
    (NODE_AUTHORITIES, false),
    ("ca.key", false),
    ("ca-rsa.key", false),
    ("ca.pem", true),
    ("server.key", false),
    ("server.pem", true),
    ("server.names", true),
    ("server-rsa.key", false),
    ("server-rsa.pem", true),
    ("server-rsa.names", true),
    ("blob.key", false),
    ("hub.env", false),
    (JOIN_TOKEN, false),
];

fn all_files() -> impl Iterator<Item = (&'static str, bool)> {
    OPTIONAL.into_iter().map(|name| (name, false)).chain(FILES)
}

pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    all_files().map(|(name, _)| name)
}

/// Reads the files that exist in the data directory, in the order of [`all_files`]. Keys may be damaged.
fn read_files(dir: &Path) -> anyhow::Result<Vec<(String, Bytes)>> {
    let mut files = Vec::new();
    for (name, _) in all_files() {
        match fs::read(dir.join(name)) {
            Ok(content) => files.push((name.to_owned(), content.into())),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => return Err(error).with_context(|| format!("reading {name}")),
        }
    }
    Ok(files)
}

/// The contents of the files, by name.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct SharedFiles(BTreeMap<String, Bytes>);

impl SharedFiles {
    /// A damaged key counts as missing, so that it never replaces a copy that is not.
    fn new(files: impl Iterator<Item = (String, Bytes)>) -> Self {
        Self(files.filter(|(name, content)| !is_damaged_key(name, content)).collect())
    }

    /// Reads the files that exist in the data directory.
    pub(crate) fn read(dir: &Path) -> anyhow::Result<Self> {
        Ok(Self::new(read_files(dir)?.into_iter()))
    }

    /// The files in the system partition, as this node has applied it.
    pub(crate) fn load(store: &dyn StateStore) -> anyhow::Result<Self> {
        let documents = records::documents(store, DocumentKind::SharedFile)?;
        Ok(Self::new(documents.into_iter().map(|document| (document.id, document.body))))
    }

    /// Whether a node can join with them. A hub with a certificate of the operator's has no authority for clients.
    pub(crate) fn is_complete(&self) -> bool {
        let needed = [NODE_AUTHORITIES, "blob.key", "hub.env", JOIN_TOKEN];
        needed.iter().all(|name| self.0.contains_key(*name))
    }

    /// Writes the files that the data directory has lost, and replaces damaged keys. Returns whether it then has the authority of
    /// the nodes.
    pub(crate) fn restore_authority(&self, dir: &Path) -> anyhow::Result<bool> {
        let current = Self::read(dir)?;
        for (name, is_public) in all_files() {
            if let Some(content) = self.0.get(name).filter(|_| !current.0.contains_key(name)) {
                tracing::warn!(
                    name,
                    "restored a file of the data directory that was missing or damaged"
                );
                write_with_mode(&dir.join(name), content, if is_public { 0o644 } else { 0o600 })?;
            }
        }
        Ok(dir.join(NODE_AUTHORITIES).exists())
    }

    /// Writes the files that differ from those in the data directory. Returns whether there were any.
    pub(crate) fn write(&self, dir: &Path) -> anyhow::Result<bool> {
        let mut changed = false;
        for (name, is_public) in all_files() {
            let path = dir.join(name);
            let Some(content) = self.0.get(name) else {
                // This node led and began a renewal, but another node took over before it was stored.
                if OPTIONAL.contains(&name) && path.exists() {
                    fs::remove_file(&path).with_context(|| format!("removing {name}"))?;
                    changed = true;
                }
                continue;
            };
            if fs::read(&path).is_ok_and(|current| current == *content) {
                continue;
            }
            let mode = if is_public { 0o644 } else { 0o600 };
            write_with_mode(&path, content, mode)?;
            changed = true;
        }
        Ok(changed)
    }

    /// Stores the files of the data directory that differ from those in the system partition, except damaged keys.
    pub(crate) async fn publish(
        dir: &Path,
        store: &dyn StateStore,
        system: &Partition,
    ) -> anyhow::Result<()> {
        let files = read_files(dir)?;
        let stored = records::documents(store, DocumentKind::SharedFile)?;
        for (name, content) in files {
            // Compared first, because this runs every second, and parsing a key is expensive.
            let is_stored = stored.iter().any(|known| known.id == name && known.body == content);
            if is_stored || is_damaged_key(&name, &content) {
                continue;
            }
            let document = Document {
                id: name.clone(),
                etag: String::new(),
                body: content,
                label: String::new(),
            };
            let mode = PutMode::CreateOrUpdate(IfMatch::Any);
            let command = Command::PutDocument { kind: DocumentKind::SharedFile, document, mode };
            system.change(&command).await.with_context(|| format!("storing {name}"))?;
        }
        Ok(())
    }

    /// All files as bytes, for a node that joins.
    pub(crate) fn encode(&self) -> anyhow::Result<Bytes> {
        let text: BTreeMap<&String, String> =
            self.0.iter().map(|(name, content)| (name, STANDARD.encode(content))).collect();
        Ok(serde_json::to_vec(&text)?.into())
    }
}

/// Writes the files that a hub sent to this new node.
pub(crate) fn write_all(dir: &Path, encoded: &[u8]) -> anyhow::Result<()> {
    let text: BTreeMap<String, String> =
        serde_json::from_slice(encoded).context("the hub sent invalid files")?;
    let files: anyhow::Result<_> = text
        .into_iter()
        .map(|(name, content)| Ok((name, STANDARD.decode(content)?.into())))
        .collect();
    SharedFiles(files.context("the hub sent invalid files")?).write(dir).map(drop)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn another_node_gets_the_same_files_and_keeps_secrets_private() {
        let base = std::env::temp_dir().join(format!("ironhub-shared-{}", std::process::id()));
        let one = base.join("1");
        let other = base.join("2");
        for dir in [&one, &other] {
            fs::create_dir_all(dir).unwrap();
        }
        fs::write(one.join("ca.pem"), "certificate").unwrap();
        fs::write(one.join("blob.key"), b"secret\xff").unwrap();
        fs::write(one.join("node.json"), "not shared").unwrap();
        let files = SharedFiles::read(&one).unwrap();
        write_all(&other, &files.encode().unwrap()).unwrap();
        assert!(SharedFiles::read(&other).unwrap() == files);
        assert!(!files.write(&other).unwrap(), "nothing differs");
        let mode = fs::metadata(other.join("blob.key")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert!(!other.join("node.json").exists());
        fs::write(other.join(OLD_JOIN_TOKEN), "of a renewal that was not stored").unwrap();
        assert!(files.write(&other).unwrap() && !other.join(OLD_JOIN_TOKEN).exists());
        fs::remove_dir_all(base).unwrap();
    }

    #[test]
    fn a_damaged_key_is_restored_and_replaces_no_other_copy() {
        let dir = std::env::temp_dir().join(format!("ironhub-damaged-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let file = |name: &str, content: &str| (name.to_owned(), Bytes::from(content.to_owned()));
        let good = ironhub_peer::Authority::generate().unwrap().key;
        let damaged = &good[..good.len() / 2];
        let key = || fs::read_to_string(dir.join("ca.key")).unwrap();
        fs::write(dir.join("ca.key"), damaged).unwrap();
        assert!(SharedFiles::read(&dir).unwrap() == SharedFiles::default(), "not published");
        // The stored key is damaged, too. The operator can delete it.
        let stored = SharedFiles::new([file("ca.key", damaged)].into_iter());
        fs::remove_file(dir.join("ca.key")).unwrap();
        stored.restore_authority(&dir).unwrap();
        assert!(!dir.join("ca.key").exists());
        let stored = SharedFiles::new([file("ca.key", &good)].into_iter());
        fs::write(dir.join("ca.key"), damaged).unwrap();
        stored.restore_authority(&dir).unwrap();
        assert_eq!(key(), good);
        fs::remove_dir_all(dir).unwrap();
    }
}
