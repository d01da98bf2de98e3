//! The keys of the hub: their ages, and their renewal. The node that leads changes the files; the others copy them.

pub(super) mod lock_out;
pub(super) mod secrets;
pub(super) mod shared_files;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use ironhub_api::replies::keys::{KeyStatus, OldKey};
use ironhub_api::wire;
use ironhub_cluster::storage::StateStore;
use ironhub_domain::HubError;
use ironhub_domain::document::DocumentKind;
use ironhub_domain::ids::NodeId;
use ironhub_domain::provisioning::DeviceAuthority;
use ironhub_domain::time::UnixMs;
use ironhub_peer::{Authority, Secrets};
use sha2::{Digest, Sha256};
use tokio::sync::{Mutex, watch};

use super::{internal_error, refuse};
use crate::client::atomic_file::write_secret;
use crate::frontends::http::{HubKey, KeyStep};
use crate::leader::new_key;
use crate::leader::system::stored_settings;
use crate::net::certificates::renewal::{self, Renewal};
use crate::net::x509;
use crate::partition::{Partition, records};
use crate::{clock, metrics};
use shared_files::{JOIN_TOKEN, KEY_AGES, OLD_JOIN_TOKEN, SharedFiles};

/// A valid key.
struct KnownKey {
    name: String,
    /// Identifies the key without revealing it.
    fingerprint: String,
    is_old: bool,
}

/// Times at which the hub got its keys, by fingerprint, in milliseconds since 1970.
type Ages = BTreeMap<String, u64>;

fn fingerprint(secret: &[u8]) -> String {
    hex::encode(&Sha256::digest(secret)[..8])
}

/// The keys in the data directory of this node, and their copies in the system partition.
pub(crate) struct Keyring {
    data_dir: PathBuf,
    store: Arc<dyn StateStore>,
    /// The secrets that admit nodes.
    secrets: watch::Sender<Arc<Secrets>>,
    /// Held while the shared files are read and stored, so that nobody stores an older version of a file.
    sharing: Mutex<()>,
    /// Held while the shared files are written to the data directory.
    copying: parking_lot::Mutex<()>,
}

impl Keyring {
    pub(super) fn open(data_dir: PathBuf, store: Arc<dyn StateStore>) -> anyhow::Result<Self> {
        let secrets = watch::Sender::new(Arc::new(secrets::read(&data_dir)?));
        Ok(Self {
            data_dir,
            store,
            secrets,
            sharing: Mutex::default(),
            copying: Default::default(),
        })
    }

    /// The secrets for the cluster port, which follows their changes.
    pub(super) fn watch_secrets(&self) -> watch::Receiver<Arc<Secrets>> {
        self.secrets.subscribe()
    }

    /// Identifies the newest authority of the nodes that this node trusts.
    pub(super) fn authority_id(&self) -> String {
        let secrets = self.secrets.borrow();
        secrets
            .authorities
            .first()
            .map(|newest| fingerprint(newest.key.trim().as_bytes()))
            .unwrap_or_default()
    }

    /// Writes the files of the system partition to the data directory.
    pub(super) fn write_shared_files(&self) -> anyhow::Result<()> {
        let _copying = self.copying.lock();
        SharedFiles::load(&*self.store)?.write(&self.data_dir).map(drop)
    }

    /// Stores changed files of the data directory in the system partition, for the other nodes. Only on the node that leads.
    pub(super) async fn share(&self, system: &Partition) -> anyhow::Result<()> {
        let _sharing = self.sharing.lock().await;
        self.note_key_ages()?;
        SharedFiles::publish(&self.data_dir, &*self.store, system).await
    }

    /// Uses changed secrets in the data directory.
    pub(super) fn load_secrets(&self) -> anyhow::Result<()> {
        let current = secrets::read(&self.data_dir)?;
        self.secrets.send_if_modified(|known| {
            let changed = **known != current;
            if changed {
                *known = Arc::new(current);
            }
            changed
        });
        Ok(())
    }

    fn known_keys(&self) -> anyhow::Result<Vec<KnownKey>> {
        let dir = &self.data_dir;
        let mut keys = Vec::new();
        let mut add = |name: &str, is_old, secret: &[u8]| {
            if !secret.trim_ascii().is_empty() {
                let fingerprint = fingerprint(&[name.as_bytes(), secret.trim_ascii()].concat());
                keys.push(KnownKey { name: name.to_owned(), fingerprint, is_old });
            }
        };
        add(HubKey::JoinToken.name(), false, &read_secret(dir, JOIN_TOKEN));
        add(HubKey::JoinToken.name(), true, &read_secret(dir, OLD_JOIN_TOKEN));
        for (place, authority) in secrets::authorities(dir)?.iter().enumerate() {
            add(HubKey::NodeAuthority.name(), place > 0, authority.key.as_bytes());
        }
        let hub = HubKey::HubAuthority.name();
        match Renewal::read(dir)? {
            Some(renewal) => {
                let (old, new) = renewal.keys();
                add(hub, false, new.as_bytes());
                add(hub, true, old.as_bytes());
            }
            None => add(hub, false, &read_secret(dir, "ca.key")),
        }
        add(HubKey::Storage.name(), false, &read_secret(dir, "blob.key"));
        add(HubKey::Storage.name(), true, &read_secret(dir, "blob.key.old"));
        for document in records::documents(&*self.store, DocumentKind::DeviceAuthority)? {
            let authority: DeviceAuthority = wire::decode(document.body)?;
            add(HubKey::DeviceAuthority.name(), false, &authority.certificate);
            add(HubKey::DeviceAuthority.name(), true, &authority.old_certificate);
        }
        for policy in records::policies(&*self.store)?.iter().flat_map(|policies| policies.iter()) {
            let name = format!("policy {}", policy.name);
            add(&format!("{name} primary"), false, policy.keys.primary.as_bytes());
            add(&format!("{name} secondary"), false, policy.keys.secondary.as_bytes());
        }
        Ok(keys)
    }

    /// The end of an authority's certificate. `ca.pem` has several, of which the first one to end counts.
    fn find_expiry(&self, name: &str) -> Option<UnixMs> {
        let pem = match HubKey::ALL.into_iter().find(|key| key.name() == name)? {
            HubKey::HubAuthority => secrets::text(&self.data_dir, "ca.pem").ok()?,
            HubKey::NodeAuthority => {
                secrets::authorities(&self.data_dir).ok()?.first()?.certificate.clone()
            }
            HubKey::DeviceAuthority => {
                let document =
                    records::documents(&*self.store, DocumentKind::DeviceAuthority).ok()?.pop()?;
                let authority: DeviceAuthority = wire::decode(document.body).ok()?;
                return Some(x509::describe(&authority.certificate)?.not_after);
            }
            HubKey::JoinToken | HubKey::Storage => return None,
        };
        let certificates = pem
            .split_inclusive("-----END CERTIFICATE-----")
            .filter_map(|one| x509::parse_enrolled(one).ok());
        certificates.map(|certificate| certificate.not_after).min()
    }

    fn key_ages(&self) -> anyhow::Result<Option<Ages>> {
        let text = secrets::text(&self.data_dir, KEY_AGES)?;
        (!text.is_empty()).then(|| serde_json::from_str(&text).context(KEY_AGES)).transpose()
    }

    /// Notes when the hub got new keys. Only on the node that leads.
    pub(super) fn note_key_ages(&self) -> anyhow::Result<()> {
        let known = self.key_ages()?;
        // The first time, all keys may be as old as the hub.
        let since = match (&known, records::hub(&*self.store)?) {
            (None, Some(hub)) => hub.created,
            _ => clock::now(),
        };
        let known = known.unwrap_or_default();
        let keys = self.known_keys()?;
        let current: Ages = keys
            .iter()
            .map(|key| (key.fingerprint.clone(), *known.get(&key.fingerprint).unwrap_or(&since.0)))
            .collect();
        for name in HubKey::ALL.map(HubKey::name) {
            let has_old = keys.iter().any(|key| key.is_old && key.name == name);
            let new = keys.iter().find(|key| has_old && !key.is_old && key.name == name);
            metrics::keys::renewal(name, new.map_or(0, |key| current[&key.fingerprint]));
        }
        if current != known {
            write_secret(&self.data_dir.join(KEY_AGES), &serde_json::to_vec(&current)?)?;
        }
        Ok(())
    }

    /// All keys of the hub with their ages. The `outdated` nodes need the old authority of the nodes, if there is one.
    pub(super) fn list(&self, outdated: &[NodeId]) -> anyhow::Result<Vec<KeyStatus>> {
        self.note_key_ages()?;
        let ages = self.key_ages()?.unwrap_or_default();
        let mut keys: Vec<KeyStatus> = Vec::new();
        for KnownKey { name, fingerprint, is_old } in self.known_keys()? {
            let created = ages.get(&fingerprint).copied().map(UnixMs);
            let Some(new) = keys.last_mut().filter(|last| is_old && last.name == name) else {
                let expires = self.find_expiry(&name);
                let certificates = (name == HubKey::HubAuthority.name())
                    .then(|| secrets::text(&self.data_dir, "ca.pem"))
                    .transpose()?;
                keys.push(KeyStatus {
                    name,
                    created,
                    expires,
                    certificates,
                    ..KeyStatus::default()
                });
                continue;
            };
            let old = new.old.insert(OldKey { created, ..OldKey::default() });
            if name == HubKey::NodeAuthority.name() {
                old.nodes = outdated.to_vec();
            }
            if name == HubKey::HubAuthority.name() {
                new.switched =
                    Some(Renewal::read(&self.data_dir)?.is_some_and(|renewal| renewal.switched));
            }
        }
        Ok(keys)
    }

    /// Carries out a step of a renewal in the data directory.
    pub(super) async fn change(
        self: &Arc<Self>,
        key: HubKey,
        step: KeyStep,
        outdated: &[NodeId],
    ) -> Result<(), HubError> {
        let keys = self.list(outdated).map_err(internal_error)?;
        let name = key.name();
        let state = keys.into_iter().find(|state| state.name == name).unwrap_or_default();
        let has_old = state.old.is_some();
        if (step == KeyStep::Renew) == has_old {
            return refuse(if has_old {
                format!("the old {name} is still valid; end it with `ironhub key end {name}` first")
            } else {
                format!("there is no old {name}; `ironhub key renew {name}` creates a new one")
            });
        }
        if key != HubKey::HubAuthority
            && matches!(step, KeyStep::Switch | KeyStep::ForceSwitch | KeyStep::SwitchBack)
        {
            return refuse(format!(
                "{name} has no such step: the new and the old one work together"
            ));
        }
        if key == HubKey::HubAuthority && step == KeyStep::End && state.switched == Some(false) {
            let why = "the server certificate still comes from the old hub-ca; run `ironhub key switch hub-ca` first";
            return refuse(why.into());
        }
        if key == HubKey::NodeAuthority && step == KeyStep::End && !outdated.is_empty() {
            let nodes: Vec<String> = outdated.iter().map(NodeId::to_string).collect();
            return refuse(format!(
                "node {} does not run or does not know the new node-ca yet. Start it, or use --force; the node must then \
                 join again with an empty data directory",
                nodes.join(", ")
            ));
        }
        self.write_steps(key, vec![step]).await
    }

    /// Changes the files of a key, without any checks.
    pub(super) async fn write_steps(
        self: &Arc<Self>,
        key: HubKey,
        steps: Vec<KeyStep>,
    ) -> Result<(), HubError> {
        let _sharing = self.sharing.lock().await;
        let keys = self.clone();
        let write = move || steps.into_iter().try_for_each(|step| keys.write_key(key, step));
        let changed = tokio::task::spawn_blocking(write).await;
        changed.map_err(|error| HubError::Internal(error.to_string()))?.map_err(internal_error)
    }

    fn write_key(&self, key: HubKey, step: KeyStep) -> anyhow::Result<()> {
        let dir: &Path = &self.data_dir;
        let is_renewal = step == KeyStep::Renew;
        match key {
            HubKey::JoinToken if is_renewal => {
                write_secret(&dir.join(OLD_JOIN_TOKEN), &std::fs::read(dir.join(JOIN_TOKEN))?)?;
                write_secret(&dir.join(JOIN_TOKEN), new_key().as_bytes())
            }
            HubKey::JoinToken => write_secret(&dir.join(OLD_JOIN_TOKEN), b""),
            HubKey::NodeAuthority => {
                let mut authorities = secrets::authorities(dir)?;
                if is_renewal {
                    authorities.insert(0, Authority::generate()?);
                } else {
                    authorities.truncate(1);
                }
                secrets::write_authorities(dir, &authorities)
            }
            HubKey::HubAuthority => {
                let settings = stored_settings::load(&*self.store)?;
                let (settings, _) = settings.context("the hub has no settings yet")?;
                match step {
                    KeyStep::Renew => renewal::start(dir, &settings.hostname, clock::now()),
                    KeyStep::Switch | KeyStep::ForceSwitch => renewal::switch(dir, true),
                    KeyStep::SwitchBack => renewal::switch(dir, false),
                    KeyStep::End | KeyStep::ForceEnd => renewal::end(dir),
                }
            }
            // The storage changes its files itself, and provisioning its document.
            HubKey::Storage | HubKey::DeviceAuthority => Ok(()),
        }
    }
}

/// A missing file is empty.
fn read_secret(dir: &Path, name: &str) -> Vec<u8> {
    std::fs::read(dir.join(name)).unwrap_or_default()
}
