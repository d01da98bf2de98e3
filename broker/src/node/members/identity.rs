//! Which node of which hub this is: read from the data directory, or decided at the first start.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::Context;
use ironhub_cluster::partition::HubId;
use ironhub_cluster::placement::REPLICAS;
use ironhub_domain::auth::connection_host;
use ironhub_domain::ids::NodeId;
use ironhub_domain::time::UnixMs;
use ironhub_domain::version::ClusterVersion;
use ironhub_peer::join::{Grant, JoinConfig, JoinOutcome, JoinToken, Purpose, find_hub};
use ironhub_peer::{Identity, Member, Members};
use serde::{Deserialize, Serialize};

use super::membership::{Membership, hub_id};
use super::removal;
use crate::client::atomic_file::write_with_mode;
use crate::config::{ClusterConfig, Config};
use crate::node::keys::shared_files;
use crate::node::keys::shared_files::{JOIN_TOKEN, OLD_JOIN_TOKEN};

pub(crate) const NODE_FILE: &str = "node.json";
/// Format version of the data directory.
const FORMAT: u32 = 7;

/// Properties of a data directory. A copy is in the directory of the log, so that one lost or damaged file does no harm.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NodeFile {
    format: u32,
    /// See [`Membership::version`]. An older program refuses the directory.
    #[serde(default)]
    pub(crate) version: ClusterVersion,
    pub(crate) node_id: NodeId,
    /// Number of device partitions of the hub when this directory was created.
    pub(crate) partitions: u32,
    /// Id of the hub. Empty until the node has created a hub or joined one.
    #[serde(default)]
    hub: String,
    /// Serial number that the hub assigned to this data directory. 0 for the node that created the hub.
    #[serde(default)]
    pub(crate) incarnation: u32,
    /// The nodes of the hub, by id, so that this node finds them even without its log and state. Empty until the creation of
    /// the hub is complete.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    members: BTreeMap<NodeId, (String, u64)>,
    /// See [`Membership::next_serial`]. A list of members with a lower number is older than this one.
    #[serde(default)]
    next_serial: u32,
    /// The time of the backup from which this directory was created. Empty otherwise.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    restored_from: String,
    /// Covers the other members. Set only in the file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    checksum: Option<String>,
}

impl NodeFile {
    /// Reads the node file, if there is one. Changes nothing, and fails if the node cannot start with this directory.
    pub(crate) fn read_for_start(config: &Config, has_log: bool) -> anyhow::Result<Option<Self>> {
        let known = Self::read(config)?;
        if !removal::is_marked(&config.data_dir) {
            first_step(known.as_ref(), has_log, true, &config.cluster).check(&config.data_dir)?;
        }
        Ok(known)
    }

    /// Continues with the `known` node file. In an empty data directory, creates a hub or joins one, which can take as long as it takes to
    /// start the other nodes. `listener` is the cluster port. See [`first_step`] for the last two.
    pub(crate) async fn open(
        config: &Config,
        known: Option<Self>,
        listener: Option<&std::net::TcpListener>,
        has_log: bool,
        has_authority: bool,
    ) -> anyhow::Result<Self> {
        let dir = &config.data_dir;
        if removal::is_marked(dir) {
            return Self::wait_for_return(config, listener).await;
        }
        let step = first_step(known.as_ref(), has_log, has_authority, &config.cluster);
        step.check(dir)?;
        let mut node = match (step, known, listener) {
            (FirstStep::Continue, Some(node), _) => node,
            (FirstStep::Search, known, Some(listener)) => {
                match Self::find(config, listener, Purpose::Join).await? {
                    Some(node) => node,
                    None if known.is_some() => return Err(missing_data(dir)),
                    None => Self::founder(config)?,
                }
            }
            _ => Self::founder(config)?,
        };
        if node.hub.is_empty() {
            node.hub = new_hub_id();
        }
        node.write(dir)?;
        Ok(node)
    }

    /// A removed node keeps running, because systemd or Kubernetes would start it again.
    async fn wait_for_return(
        config: &Config,
        listener: Option<&std::net::TcpListener>,
    ) -> anyhow::Result<Self> {
        tracing::info!(
            "this node was removed from its hub, and has deleted its data; it can be stopped"
        );
        if let Some(listener) = listener {
            match Self::find(config, listener, Purpose::Return).await {
                Ok(Some(node)) => {
                    node.write(&config.data_dir)?;
                    return removal::unmark(&config.data_dir).map(|()| node);
                }
                Ok(None) => {}
                Err(error) => tracing::info!(
                    reason = format!("{error:#}"),
                    "this node cannot return by itself"
                ),
            }
        }
        std::future::pending().await
    }

    /// Returns nothing if the file and its copy are missing.
    fn read(config: &Config) -> anyhow::Result<Option<Self>> {
        let Some((path, node)) = Self::read_first_intact(&config.data_dir)? else {
            return Ok(None);
        };
        node.check(config).with_context(|| path.display().to_string())?;
        Ok(Some(node))
    }

    /// Reads the file, or its copy if the file is missing or damaged. Returns nothing if both are missing.
    ///
    /// Fails if the directory has another format, or if all that exist are damaged.
    fn read_first_intact(dir: &Path) -> anyhow::Result<Option<(PathBuf, Self)>> {
        #[derive(Deserialize)]
        struct Header {
            format: u32,
            #[serde(default)]
            version: ClusterVersion,
        }
        let mut damage = None;
        for path in Self::paths(dir) {
            let bytes = match read_if_exists(&path) {
                Ok(bytes) if bytes.is_empty() => continue,
                Ok(bytes) => bytes,
                Err(error) => {
                    damage.get_or_insert(error);
                    continue;
                }
            };
            let header = serde_json::from_slice(&bytes);
            if let Ok(Header { version, .. }) = header {
                version.admit(ClusterVersion::OWN).map_err(anyhow::Error::msg)?;
            }
            let problem = match header {
                Ok(Header { format: FORMAT, .. }) => match Self::decode(&bytes) {
                    Ok(node) => return Ok(Some((path, node))),
                    Err(error) => {
                        error.context(format!("{} is damaged; restore the file", path.display()))
                    }
                },
                Ok(Header { format: 2, .. }) => anyhow::bail!(
                    "the data directory {} has format 2, which this version of ironhub reads only through a backup. Start the \
                     program that has created it, and run its `ironhub backup create`. Then run `ironhub backup restore` of this \
                     version",
                    dir.display()
                ),
                Ok(Header { format, .. }) => anyhow::bail!(
                    "the data directory {} has format {format}, but this version of ironhub supports only format {FORMAT}. Use \
                     the version that has created it, or choose an empty directory with --data-dir",
                    dir.display()
                ),
                Err(error) => anyhow::Error::new(error)
                    .context(format!("{} names no format; restore the file", path.display())),
            };
            damage.get_or_insert(problem);
        }
        damage.map_or(Ok(None), Err)
    }

    /// Adds a checksum, unless a program of version 0.2 may have to read the file.
    fn encode(&self) -> serde_json::Result<String> {
        let checksum = (self.version >= ClusterVersion::V0_3).then(|| self.compute_checksum());
        serde_json::to_string_pretty(&Self { checksum: checksum.transpose()?, ..self.clone() })
    }

    fn decode(bytes: &[u8]) -> anyhow::Result<Self> {
        let mut node: Self = serde_json::from_slice(bytes)?;
        if let Some(checksum) = node.checksum.take() {
            anyhow::ensure!(checksum == node.compute_checksum()?, "its checksum does not match");
        }
        Ok(node)
    }

    fn compute_checksum(&self) -> serde_json::Result<String> {
        let digest = ring::digest::digest(&ring::digest::SHA256, &serde_json::to_vec(self)?);
        Ok(hex::encode(&digest.as_ref()[..8]))
    }

    fn paths(dir: &Path) -> [PathBuf; 2] {
        [dir.join(NODE_FILE), dir.join("log").join(NODE_FILE)]
    }

    fn write(&self, dir: &Path) -> anyhow::Result<()> {
        let text = self.encode()?;
        for path in Self::paths(dir) {
            let stored = read_if_exists(&path).unwrap_or_default();
            if stored != text.as_bytes() {
                if path.exists() && Self::decode(&stored).is_err() {
                    tracing::warn!(path = %path.display(), "replacing a damaged file; check the disk");
                }
                write_with_mode(&path, text.as_bytes(), 0o644)?;
            }
        }
        Ok(())
    }

    /// Takes over the members, unless the list is older than the known one: after a crash, the state lags behind the log.
    pub(crate) fn remember(&mut self, dir: &Path, membership: &Membership) -> anyhow::Result<()> {
        self.remember_list(dir, &membership.members(), membership.next_serial)?;
        if membership.version > self.version {
            let raised = Self { version: membership.version, ..self.clone() };
            raised.write(dir)?;
            *self = raised;
        }
        Ok(())
    }

    /// Like [`Self::remember`], for a list from another node.
    pub(crate) fn remember_list(
        &mut self,
        dir: &Path,
        members: &Members,
        next_serial: u32,
    ) -> anyhow::Result<()> {
        let members = entries(members);
        if next_serial < self.next_serial || members == self.members {
            return Ok(());
        }
        (self.members, self.next_serial) = (members, next_serial);
        self.write(dir)
    }

    fn founder(config: &Config) -> anyhow::Result<Self> {
        Ok(Self {
            format: FORMAT,
            node_id: config.cluster.node_id,
            version: ClusterVersion::OWN,
            partitions: config.hub.new_hub()?.partitions,
            ..Self::default()
        })
    }

    /// The first node of a hub that is created from a backup.
    pub(crate) fn of_restored_hub(partitions: u32, backup: UnixMs) -> Self {
        let hub = new_hub_id();
        let restored_from = backup.iso8601();
        Self {
            format: FORMAT,
            node_id: NodeId(1),
            partitions,
            hub,
            restored_from,
            ..Self::default()
        }
    }

    /// Joins the hub at the configured addresses. Returns nothing if this node must create it.
    async fn find(
        config: &Config,
        listener: &std::net::TcpListener,
        purpose: Purpose,
    ) -> anyhow::Result<Option<Self>> {
        let cluster = &config.cluster;
        let token = cluster.join_token_file.as_ref().context(
            "cluster.join_token_file: required with --join; copy DIR/join-token of a running node, or write a secret of \
             at least 32 characters into a file on each node",
        )?;
        let found = find_hub(
            JoinConfig {
                node: cluster.node_id,
                address: address(cluster, listener)?,
                zone: cluster.zone.clone(),
                join: cluster.join.clone(),
                token: read_token(token)?,
                program: env!("CARGO_PKG_VERSION").into(),
                purpose,
            },
            listener,
        )
        .await?;
        match found {
            JoinOutcome::Create => Ok(None),
            JoinOutcome::Joined(Grant {
                hub, incarnation, partitions, members, secrets, ..
            }) => {
                shared_files::write_all(&config.data_dir, &secrets)?;
                tracing::info!(nodes = members.nodes.len(), "joined the hub");
                let incarnation = u32::try_from(incarnation).context("invalid incarnation")?;
                Ok(Some(Self {
                    format: FORMAT,
                    node_id: cluster.node_id,
                    partitions,
                    hub: hex::encode(hub.0),
                    incarnation,
                    members: entries(&members),
                    // The data directory may still have the state of an earlier time.
                    next_serial: incarnation.saturating_add(1),
                    ..Self::default()
                }))
            }
        }
    }

    /// Refuses the data directory of another node or hub.
    fn check(&self, config: &Config) -> anyhow::Result<()> {
        let asked = config.cluster.node_id;
        if asked != self.node_id {
            anyhow::ensure!(
                self.restored_from.is_empty(),
                "a restored data directory belongs to node 1, not to node {asked}. Restore the backup only on node 1, and \
                 start the other nodes with empty directories and --join"
            );
            anyhow::ensure!(
                self.members.len() < 2,
                "the data directory belongs to node {}, not to node {asked}, and two nodes must not have the same data. Start this \
                 node with an empty directory and --join",
                self.node_id
            );
            tracing::warn!(
                asked = asked.0,
                node = self.node_id.0,
                "--node-id ignored: the data directory has another id"
            );
        }
        self.check_owner(config)
    }

    /// Reads the file of a node that does not run.
    pub(crate) fn load(dir: &Path) -> anyhow::Result<Self> {
        let (_, node) = Self::read_first_intact(dir)?
            .with_context(|| format!("{} is missing", dir.join(NODE_FILE).display()))?;
        Ok(node)
    }

    /// Gives the hub a new id. Nodes that still have the old one cannot connect to this node any more.
    pub(crate) fn renew_hub(&mut self, dir: &Path) -> anyhow::Result<()> {
        self.hub = new_hub_id();
        self.write(dir)
    }

    /// Refuses the data directory of another hub. A different token alone is only a warning: otherwise a changed secret
    /// would stop one node after another.
    fn check_owner(&self, config: &Config) -> anyhow::Result<()> {
        let Some(file) = &config.cluster.join_token_file else { return Ok(()) };
        let stored = read_if_exists(&config.data_dir.join(JOIN_TOKEN))?;
        let configured = read_if_exists(file)?;
        // A node that belongs to a hub does not need the file any more.
        if stored.is_empty()
            || configured.is_empty()
            || stored.trim_ascii() == configured.trim_ascii()
        {
            return Ok(());
        }
        let connections = read_if_exists(&config.data_dir.join("hub.env"))?;
        let connections = String::from_utf8_lossy(&connections);
        let hostname = config.hub.hostname();
        let is_renamed = hostname.is_some_and(|name| {
            !connections.is_empty()
                && !connections.contains(&format!("HostName={};", connection_host(name)))
        });
        // After a renewal, the token in the file says nothing about the hub.
        let was_renewed = config.data_dir.join(OLD_JOIN_TOKEN).exists();
        anyhow::ensure!(
            was_renewed || !is_renamed && config.cluster.node_id == self.node_id,
            "the data directory belongs to node {} of another hub: its join token is not that of {}, and the host name or \
             --node-id differ, too. Start this node with its own data directory",
            self.node_id,
            file.display()
        );
        tracing::warn!(
            "cluster.join_token_file: this is not the current join token. A node with this file cannot join again after the \
             loss of its disk. DIR/join-token has the current one; `ironhub key renew join-token` replaces it"
        );
        Ok(())
    }

    pub(crate) fn hub(&self) -> anyhow::Result<HubId> {
        hub_id(&self.hub).context("node.json contains an invalid hub id; restore the file")
    }

    pub(crate) fn identity(&self) -> anyhow::Result<Identity> {
        Ok(Identity { hub: self.hub()?, node: self.node_id, incarnation: self.incarnation.into() })
    }

    /// Whether this node creates the hub. Its replicas then begin without data.
    pub(crate) fn is_creating(&self) -> bool {
        self.members.is_empty()
    }

    /// Whether the hub has other nodes, as far as this one knows.
    pub(crate) fn has_others(&self) -> bool {
        self.members.len() > 1
    }

    /// Whether the hub has no other nodes, as far as this one knows.
    pub(crate) fn is_alone(&self) -> bool {
        self.members.len() == 1
    }

    /// Whether this may be the only node with a vote, which needs no contact to others in order to lead.
    pub(crate) fn has_one_voter(&self) -> bool {
        (1..REPLICAS).contains(&self.members.len())
    }

    /// The members that were known last.
    pub(crate) fn members(&self) -> Members {
        self.members
            .iter()
            .map(|(node, (address, incarnation))| {
                (*node, Member { address: address.clone(), incarnation: *incarnation })
            })
            .collect()
    }
}

/// Refuses a data directory of another format, before anything in it is changed.
pub(crate) fn check_format(dir: &Path) -> anyhow::Result<()> {
    NodeFile::read_first_intact(dir).map(drop)
}

fn new_hub_id() -> String {
    hex::encode(rand::random::<[u8; 16]>())
}

fn entries(members: &Members) -> BTreeMap<NodeId, (String, u64)> {
    members
        .nodes
        .iter()
        .map(|(node, member)| (*node, (member.address.clone(), member.incarnation)))
        .collect()
}

/// The address of this node's cluster port, as other nodes see it.
pub(crate) fn address(
    cluster: &ClusterConfig,
    listener: &std::net::TcpListener,
) -> anyhow::Result<String> {
    let local = listener.local_addr()?;
    Ok(match &cluster.advertise {
        // An IPv6 address needs brackets.
        Some(host) if host.contains(':') && !host.starts_with('[') => {
            format!("[{host}]:{}", local.port())
        }
        Some(host) => format!("{host}:{}", local.port()),
        None => local.to_string(),
    })
}

/// Returns no bytes if the file does not exist. A damaged file need not be text.
fn read_if_exists(path: &Path) -> anyhow::Result<Vec<u8>> {
    match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        other => other.with_context(|| format!("reading {}", path.display())),
    }
}

pub(super) fn read_token(path: &Path) -> anyhow::Result<JoinToken> {
    let text = fs::read_to_string(path)
        .with_context(|| format!("cluster.join_token_file: {}", path.display()))?;
    JoinToken::new(text.trim())
        .with_context(|| format!("cluster.join_token_file: {}", path.display()))
}

fn missing_data(dir: &Path) -> anyhow::Error {
    let dir = dir.display();
    anyhow::anyhow!(
        "{dir} belongs to a hub, but its data is missing: run `ironhub backup restore --replace`. If other nodes have \
         the data, start this node with an empty directory and --join. To create a new hub instead, delete {dir}"
    )
}

/// See [`first_step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FirstStep {
    /// Continue with the data, or get it from the other nodes.
    Continue,
    /// Create a hub on this node.
    Create,
    /// Look for a hub at the addresses in the join list.
    Search,
    /// Exit, because the data of the hub is missing.
    Lost,
    /// Exit, because the hub may exist on other nodes.
    Ambiguous,
}

impl FirstStep {
    /// Fails if the node must exit.
    fn check(self, dir: &Path) -> anyhow::Result<()> {
        match self {
            Self::Continue | Self::Create | Self::Search => Ok(()),
            Self::Lost => Err(missing_data(dir)),
            Self::Ambiguous => anyhow::bail!(
                "{} does not belong to a hub. To join one, also after the loss of a disk, add --join with the address of another \
                 node, and --join-token-file with a copy of its DIR/join-token. To create a hub on this node, start it once \
                 without --advertise",
                dir.display()
            ),
        }
    }
}

/// Decides what a node does with the data directory that it finds.
///
/// A hub is created once. After the loss of its disk, the first node of a hub looks like a new one, and a second, empty hub beside the
/// other nodes would be the worst outcome. So a node that others can reach creates a hub only together with the nodes in its join list,
/// and a node that knows its hub never creates another one.
///
/// `node` is the content of the node file. `has_log` tells whether there is data, and `has_authority` whether this node can prove to the
/// other nodes who it is.
pub(crate) fn first_step(
    node: Option<&NodeFile>,
    has_log: bool,
    has_authority: bool,
    cluster: &ClusterConfig,
) -> FirstStep {
    match node {
        // A crash may have interrupted the creation.
        Some(node) if node.is_creating() => FirstStep::Continue,
        Some(node) if node.is_alone() && has_log => FirstStep::Continue,
        // The other nodes have the data.
        Some(node) if !node.is_alone() && has_authority => FirstStep::Continue,
        _ if !cluster.join.is_empty() => FirstStep::Search,
        Some(_) => FirstStep::Lost,
        None if cluster.advertise.is_some() => FirstStep::Ambiguous,
        None => FirstStep::Create,
    }
}

#[cfg(test)]
mod tests {
    use super::FirstStep::{Ambiguous, Continue, Create, Lost, Search};
    use super::*;
    use crate::config::{Config, ServeArgs};
    use clap::Parser;

    #[test]
    fn node_file_and_its_copy_have_the_newest_members() {
        let dir = std::env::temp_dir().join(format!("ironhub-identity-{}", std::process::id()));
        fs::create_dir_all(dir.join("log")).unwrap();
        let old = Membership::of_founder(NodeId(1), "old:7400".into(), String::new());
        let mut new = old.clone();
        new.serial();
        new.announce(NodeId(1), "new:7400", "", "");
        let text = r#"{"format":3,"node_id":1,"partitions":4}"#;
        let mut node: NodeFile = serde_json::from_str(text).unwrap();
        assert!(node.is_creating());
        // After a crash, the state has an older list until the log is applied.
        for membership in [&old, &new, &old] {
            node.remember(&dir, membership).unwrap();
        }
        assert_eq!(node.members(), new.members());
        for path in NodeFile::paths(&dir) {
            let stored = fs::read_to_string(path).unwrap();
            assert_eq!(NodeFile::decode(stored.as_bytes()).unwrap(), node);
        }
        fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn one_damaged_node_file_is_replaced_from_the_other() {
        let dir = std::env::temp_dir().join(format!("ironhub-damage-{}", std::process::id()));
        fs::create_dir_all(dir.join("log")).unwrap();
        let node =
            NodeFile { version: ClusterVersion::OWN, ..NodeFile::of_restored_hub(4, UnixMs(0)) };
        node.write(&dir).unwrap();
        let paths = NodeFile::paths(&dir);
        let intact = fs::read(&paths[0]).unwrap();
        let flip = |place: usize| {
            let mut bytes = intact.clone();
            bytes[place] ^= 0x80;
            bytes
        };
        let damages = (0..intact.len()).map(flip).chain([
            String::from_utf8_lossy(&intact).replace("\"hub\"", "\"huc\"").into(),
            String::from_utf8_lossy(&intact)
                .replace("\"partitions\": 4", "\"partitions\": 5")
                .into(),
            intact[..intact.len() / 2].to_vec(),
        ]);
        for damaged in damages {
            for path in &paths {
                fs::write(path, &damaged).unwrap();
                let read = NodeFile::load(&dir).unwrap();
                assert_eq!(read, node, "{}", String::from_utf8_lossy(&damaged));
                read.write(&dir).unwrap();
                assert_eq!(fs::read(path).unwrap(), intact);
            }
        }
        for path in &paths {
            fs::write(path, flip(0)).unwrap();
        }
        let error = NodeFile::load(&dir).unwrap_err().to_string();
        assert!(error.contains("restore the file"), "{error}");
        fs::remove_dir_all(dir).unwrap();
    }

    #[derive(clap::Parser)]
    struct Arguments {
        #[command(flatten)]
        serve: ServeArgs,
    }

    /// The flags of a hub on one machine, of the first node of a growing hub, and of a node with a join list.
    const FLAGS: [&[&str]; 3] =
        [&[], &["--advertise", "a"], &["--advertise", "a", "--join", "a:7400,b:7400,c:7400"]];

    #[test]
    fn a_hub_is_created_only_once() {
        let one = r#""1":["a:7400",0]"#;
        let three = r#""1":["a:7400",0],"2":["b:7400",1],"3":["c:7400",2]"#;
        for (case, members, has_log, has_authority, steps) in [
            ("first start, or lost disk", None, false, false, [Create, Ambiguous, Search]),
            ("crash during the creation", Some(""), false, false, [Continue; 3]),
            ("crash after the first write", Some(""), true, true, [Continue; 3]),
            ("restart of one node, or a copy of it", Some(one), true, true, [Continue; 3]),
            ("one node without its log", Some(one), false, true, [Lost, Lost, Search]),
            ("restart of one of three nodes", Some(three), true, true, [Continue; 3]),
            ("one of three nodes without its log", Some(three), false, true, [Continue; 3]),
            ("one of three nodes without its keys", Some(three), true, false, [Lost, Lost, Search]),
            ("only the node file is left", Some(three), false, false, [Lost, Lost, Search]),
            ("only the log is left", None, true, false, [Create, Ambiguous, Search]),
        ] {
            let node = members.map(|members| {
                let text =
                    format!(r#"{{"format":3,"node_id":1,"partitions":4,"members":{{{members}}}}}"#);
                serde_json::from_str::<NodeFile>(&text).unwrap()
            });
            let step = |flags: &[&str]| {
                let arguments = ["ironhub"].iter().chain(flags);
                let config = Config::load(Arguments::parse_from(arguments).serve).unwrap();
                first_step(node.as_ref(), has_log, has_authority, &config.cluster)
            };
            assert_eq!(FLAGS.map(step), steps, "{case}");
        }
    }
}
