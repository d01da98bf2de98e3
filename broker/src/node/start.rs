//! Starts the parts of a node in order.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use ironhub_cluster::log::LogStore;
use ironhub_cluster::partition::limits::FLUSH_BYTES;
use ironhub_cluster::partition::{NoPeers, Node, NodeConfig, StateFit};
use ironhub_domain::ids::PartitionId;
use ironhub_peer::{ClusterPort, Member, Members, PortConfig};
use metrics_exporter_prometheus::PrometheusHandle;
use tokio::sync::watch;

use super::admin::control::Control;
use super::admin::{Admin, status};
use super::cluster::Cluster;
use super::duties::Duties;
use super::keys::secrets;
use super::keys::shared_files::SharedFiles;
use super::members::identity;
use super::members::identity::NodeFile;
use super::members::membership::Membership;
use super::process::storage;
use super::replicas::survey::Survey;
use super::replicas::{comparison, damage, leader_log};
use super::runner::Runner;
use super::{lost_writes, rounds, tasks};
use crate::clock;
use crate::config::{ClusterConfig, Config, ListenAddr};
use crate::frontends::Listeners;
use crate::hub::{Environment, guard};
use crate::metrics;
use crate::net::accept;
use crate::partition::{GuardedStore, PartitionMachine, Partitions};

/// A node after its start.
pub(super) struct Started {
    pub(super) node: Arc<Node<PartitionMachine>>,
    pub(super) cluster: Arc<Cluster>,
    pub(super) port: Option<ClusterPort>,
    /// The members that the cluster port accepts.
    pub(super) members: watch::Sender<Arc<Members>>,
    pub(super) runner: Runner,
}

/// Opens the cluster port. A node that is alone works without it, for example beside another hub on the same machine.
fn bind(config: &ClusterConfig) -> anyhow::Result<Option<TcpListener>> {
    let ListenAddr::At(address) = config.listen else { return Ok(None) };
    match accept::bind("cluster", "--cluster-listen", address) {
        Ok(listener) => Ok(Some(listener)),
        Err(error) if config.is_listener_required => Err(error),
        Err(error) => {
            tracing::debug!(error = format!("{error:#}"), "the cluster port is not open");
            Ok(None)
        }
    }
}

/// Finds out which node this is, opens its storage, connects it to the other nodes, and starts its replicas.
pub(super) async fn start(
    config: Arc<Config>,
    listeners: Arc<Listeners>,
    prometheus: PrometheusHandle,
    admin: &Admin,
) -> anyhow::Result<Started> {
    let socket = bind(&config.cluster)?;
    let scan = storage::scan_for_node(&config)?;
    let known = NodeFile::read_for_start(&config, scan.has_log())?;
    // The steps above refuse a data directory without changing it.
    write_addresses(&listeners, &config);
    let (log, store) = scan.open_for_node()?;
    // The authority proves to the other nodes who this one is, so it cannot come from them.
    let has_authority = SharedFiles::load(&*store)?.restore_authority(&config.data_dir)?;
    let has_log = !log.groups().is_empty();
    let node_file = NodeFile::open(&config, known, socket.as_ref(), has_log, has_authority).await?;
    lost_writes::complete_jumps(&config.data_dir, &node_file, &log, &store).await?;
    secrets::create(&config.data_dir)?;
    if socket.is_some() {
        secrets::create_join_token(&config, node_file.incarnation == 0)?;
    }
    let cluster =
        Arc::new(Cluster::open(config.clone(), node_file.clone(), store, prometheus.clone())?);
    let address = match &socket {
        Some(socket) => identity::address(&config.cluster, socket)?,
        None => String::new(),
    };
    let (members_sender, members) =
        watch::channel(Arc::new(known_members(&cluster, &node_file, &address)?));
    let port =
        socket.map(|socket| start_port(socket, &config.cluster, &cluster, &node_file, members));
    let port = port.transpose()?;
    let node = start_replicas(&config, &cluster, &node_file, log.clone(), port.as_ref())?;
    let place = (address, config.cluster.zone.clone());
    if !node_file.has_others() {
        report_lost_data(&cluster, &place);
    }
    if let Some(port) = &port {
        port.attach(&node);
        cluster.neighbors().connect(port.peers());
    }
    let _ = admin.cluster.set(cluster.clone());

    start_guard(&config, &cluster, node.clone(), prometheus);
    actix_rt::spawn(super::admin::monitor::run(cluster.clone()));
    actix_rt::spawn(tasks::follow_members(cluster.clone(), members_sender.clone()));
    actix_rt::spawn(tasks::announce(cluster.clone(), place.clone(), admin.may_be_ready.clone()));
    actix_rt::spawn(rounds::run(cluster.clone()));
    actix_rt::spawn(super::members::timekeeping::run(cluster.clone()));
    actix_rt::spawn(comparison::run(cluster.clone()));
    actix_rt::spawn(damage::check_after_start(cluster.clone()));
    actix_rt::spawn(super::members::upgrade::conceal_log(cluster.clone(), log));
    actix_rt::spawn(damage::run(cluster.clone()));
    actix_rt::spawn(cluster.files().clone().run(clock::sleep_aligned));
    actix_rt::spawn(leader_log::run(cluster.clone()));
    actix_rt::spawn(tasks::compare_settings(cluster.clone(), config.hub.clone()));
    let runner = create_runner(config, listeners, &cluster, place)?;
    Ok(Started { node, cluster, port, members: members_sender, runner })
}

/// The node does not need `listeners.json` itself, so a full disk must not keep it from voting and deleting old events.
fn write_addresses(listeners: &Arc<Listeners>, config: &Config) {
    let Err(error) = listeners.write_addresses(&config.data_dir) else { return };
    let error = format!("{error:#}");
    tracing::warn!(error, "commands may not find this node without --admin; will try again");
    let (listeners, dir) = (listeners.clone(), config.data_dir.clone());
    actix_rt::spawn(async move {
        while listeners.write_addresses(&dir).is_err() {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    });
}

fn start_port(
    socket: TcpListener,
    config: &ClusterConfig,
    cluster: &Arc<Cluster>,
    node_file: &NodeFile,
    members: watch::Receiver<Arc<Members>>,
) -> anyhow::Result<ClusterPort> {
    let port = PortConfig {
        identity: node_file.identity()?,
        secrets: cluster.keys().watch_secrets(),
        members,
        address: identity::address(config, &socket)?,
        join: config.join.clone(),
        program: env!("CARGO_PKG_VERSION").into(),
    };
    Ok(ClusterPort::start(socket, port, cluster.clone())?)
}

fn start_replicas(
    config: &Config,
    cluster: &Cluster,
    node_file: &NodeFile,
    log: Arc<dyn LogStore>,
    port: Option<&ClusterPort>,
) -> anyhow::Result<Arc<Node<PartitionMachine>>> {
    let founders = node_file.is_creating().then(|| vec![cluster.node()]);
    let mut node_config = NodeConfig::new(cluster.node(), founders);
    node_config.sync_interval = config.sync_interval;
    node_config.engine.hub = cluster.members().hub();
    node_config.engine.commands_version.raise(node_file.version.0);
    node_config.engine.incarnation = node_file.incarnation.into();
    let log_bytes = storage::log_bytes(config)?;
    node_config.engine.log_bytes_kept = log_bytes;
    node_config.engine.flush_bytes = FLUSH_BYTES.min(log_bytes / 4);
    // No hub can run then. If the other partitions compacted their logs, the right state could not be put back.
    let system = PartitionId::System.group();
    if node_file.is_alone()
        && let Some(known) = log.group(system)
        && matches!(
            StateFit::of(system, &known, &**cluster.replicas().store()),
            StateFit::Behind | StateFit::Missing
        )
    {
        node_config.engine.keeps_log = true;
    }
    match port {
        Some(port) => cluster.replicas().start(node_config, log, port.transport()),
        None => cluster.replicas().start(node_config, log, NoPeers),
    }
}

/// Without the system partition, no leader reports the state of the cluster, so the only node does it.
fn report_lost_data(cluster: &Cluster, (address, zone): &(String, String)) {
    let statuses = cluster.replicas().statuses();
    if status::report_lost_data(&statuses) {
        let nodes = Membership::of_founder(cluster.node(), address.clone(), zone.clone());
        let reports = BTreeMap::from([(cluster.node(), cluster.report())]);
        let survey = Survey::new(&nodes, &reports, cluster.replicas().device_partitions());
        cluster.overview().set_fetched(status::cluster(
            false,
            &survey,
            &Default::default(),
            Default::default(),
            None,
        ));
    }
}

/// Starts to monitor disk and memory, and to sample the metrics of the partitions.
fn start_guard(
    config: &Config,
    cluster: &Arc<Cluster>,
    node: Arc<Node<PartitionMachine>>,
    prometheus: PrometheusHandle,
) {
    let cluster = cluster.clone();
    actix_rt::spawn(guard::watch(
        config.data_dir.clone(),
        guard::disk_levels(config),
        config.memory_max,
        cluster.hub().condition.clone(),
        node,
        move || {
            metrics::partitions::sample(&cluster.replicas().statuses());
            let gauges = cluster.overview().summary().gauges;
            metrics::partitions::sample_cluster(
                &cluster.node_states(),
                cluster.list_leaderless().len(),
                gauges,
            );
            prometheus.run_upkeep();
        },
    ));
}

fn create_runner(
    config: Arc<Config>,
    listeners: Arc<Listeners>,
    cluster: &Arc<Cluster>,
    place: (String, String),
) -> anyhow::Result<Runner> {
    let partitions = Partitions::new(cluster.replicas().system()?);
    let replicas = partitions.clone();
    let is_complete = move |partition| replicas.get(partition).is_complete();
    let environment = Environment {
        addresses: listeners.addresses()?,
        config,
        partitions,
        first_partitions: cluster.replicas().device_partitions(),
        store: GuardedStore::new(cluster.replicas().store().clone(), is_complete),
        watermarks: cluster.replicas().watermarks().clone(),
        condition: cluster.hub().condition.clone(),
        files: cluster.files().clone(),
        listeners,
        control: Arc::new(Control(cluster.clone())),
        figures: cluster.hub().figures.clone(),
        duties: Arc::new(Duties { cluster: cluster.clone(), place }),
        network: cluster.neighbors().clone(),
        link_entry: cluster.hub().link_entry.clone(),
        lease_clock: cluster.hub().lease_clock.clone(),
        tickets: cluster.hub().tickets.clone(),
    };
    Ok(Runner { cluster: cluster.clone(), environment, running: None })
}

/// The members as far as this node knows them at its start.
fn known_members(
    cluster: &Cluster,
    node_file: &NodeFile,
    address: &str,
) -> anyhow::Result<Members> {
    let mut members = cluster.members().known_members()?;
    members.nodes.entry(cluster.node()).or_insert_with(|| Member {
        address: address.to_owned(),
        incarnation: node_file.incarnation.into(),
    });
    Ok(members)
}
