//! Starts the parts of the hub in order, and stops them in reverse order.

use std::future::pending;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use actix::Arbiter;
use ironhub_domain::ids::{DeviceId, IdentityId, PartitionId};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use super::hub_env::write_hub_env;
use super::initial_state::{self, InitialState, bootstrap_hub};
use super::leading::{self, Started};
use super::services::Services;
use super::worker::start_worker;
use super::{Environment, LinkServer, StopMode, housekeeping};
use crate::blob::{Storage, Validity};
use crate::config::LiveSettings;
use crate::frontends::adapters::AdapterContext;
use crate::frontends::amqp::{AmqpContext, AmqpOptions};
use crate::frontends::http::{HttpContext, Provider};
use crate::frontends::kafka::KafkaContext;
use crate::frontends::mqtt::MqttContext;
use crate::frontends::websocket::WebSockets;
use crate::frontends::{Frontends, https_host, tls_entrance};
use crate::leader::blob_state::PartitionBlobs;
use crate::leader::context::NodeFacts;
use crate::leader::delivery::Deliveries;
use crate::leader::event_source::HubEvents;
use crate::leader::system::stored_settings;
use crate::leader::{Leader, NodeServices};
use crate::net::accept::AcceptOptions;
use crate::net::admission::Gate;
use crate::net::gradual_close::{self, GradualClose, LeavingPace};
use crate::net::{authorities, certificates, tls};
use crate::router::{HubState, Router};
use crate::{clock, metrics};
use ironhub_domain::auth::{PolicySet, further_names};
use ironhub_domain::partition::{HubInfo, PartitionLayout};

/// Time after which the hub starts without the partitions that have no leader yet. Elections take about a second.
const GATHER_TIME: Duration = Duration::from_secs(10);
/// Time in which the system leader has shared new certificates, also if another node must take over first.
const CERTIFICATE_TIME: Duration = Duration::from_secs(30);
/// Interval between checks while the hub starts or stops.
const CHECK: Duration = Duration::from_millis(10);
/// Time in which the last device of a node that leaves gets its acknowledgements.
const LEAVE_TIME: Duration = Duration::from_secs(1);

/// Runs the hub until it is told to stop.
pub(super) async fn run(
    environment: Environment,
    mut stopping: watch::Receiver<Option<StopMode>>,
) -> anyhow::Result<()> {
    metrics::device::reset();
    let mut stop = pin!(async {
        let mode = stopping.wait_for(Option::is_some).await.ok().and_then(|mode| *mode);
        mode.unwrap_or(StopMode::Graceful(Duration::ZERO))
    });
    let initial = tokio::select! {
        initial = load_initial_state(&environment) => initial?,
        _ = &mut stop => return Ok(()),
    };
    let hub = Parts::new(environment, &initial);
    let ended = tokio::select! {
        Err(error) = hub.start(&initial) => Err(error),
        mode = stop => Ok(mode),
    };
    hub.stop(*ended.as_ref().unwrap_or(&StopMode::Graceful(Duration::ZERO))).await;
    ended.map(drop)
}

/// The leader of the system partition creates the data of a new hub. The other nodes wait for it.
async fn load_initial_state(environment: &Environment) -> anyhow::Result<InitialState> {
    let Environment { config, partitions, store, duties, .. } = environment;
    loop {
        if partitions.system().led_term().is_some() {
            let is_only_node = duties.take_over().await?;
            let count = environment.first_partitions;
            return bootstrap_hub(partitions.system(), &**store, &config.hub, count, is_only_node)
                .await;
        }
        if let Some(initial) = initial_state::load(&**store)? {
            return Ok(initial);
        }
        tokio::time::sleep(CHECK).await;
    }
}

/// The parts of the hub that several steps of its start, or its stop, need.
struct Parts {
    environment: Environment,
    /// The threads of the device actors and of the connections.
    workers: Vec<Arbiter>,
    facts: Arc<NodeFacts>,
    state: Arc<HubState>,
    leader: Leader,
    router: Router,
    gate: Arc<Gate>,
    /// Tells all sessions that the hub stops.
    drain: watch::Sender<bool>,
    pace: LeavingPace,
    started: watch::Sender<Option<Rc<Started>>>,
}

impl Parts {
    fn new(environment: Environment, initial: &InitialState) -> Self {
        let Environment { config, partitions, store, condition, watermarks, network, .. } =
            &environment;
        let facts = NodeFacts::new(
            initial.settings.hostname.clone(),
            PartitionLayout::new(initial.info.partitions),
            initial.policies.clone(),
            initial.authorities.clone(),
            authorities::verify,
            LiveSettings::new(initial.settings.clone()),
            condition.clone(),
        );
        let workers: Vec<Arbiter> =
            (0..config.workers).map(|_| start_worker(partitions.system())).collect();
        let state = HubState::new(
            facts.clone(),
            store.clone(),
            watermarks.clone(),
            partitions.clone(),
            workers.iter().map(Arbiter::handle).collect(),
            network.clone(),
        );
        state.provisioning.set_outbound(config.outbound.clone());
        state.links.limit_buffers(config.memory_max);
        Self {
            leader: Leader::new(state.clone()),
            router: Router::start(state.clone(), config.cluster.isolation),
            gate: Gate::within(config.admission, condition.memory.clone()),
            drain: watch::Sender::new(false),
            pace: LeavingPace::default(),
            started: watch::Sender::new(None),
            environment,
            workers,
            facts,
            state,
        }
    }

    async fn start(&self, initial: &InitialState) -> anyhow::Result<()> {
        self.state.load_facts()?;
        self.join_other_nodes();
        self.wait_for_leaders().await;
        let certificates = self.wait_for_certificates().await?;
        let blob = self.open_storage().await?;
        let frontends = self.create_frontends(&initial.info, &certificates, &blob)?;
        self.offer_services(certificates, &blob, &frontends)?;
        self.start_tasks(&initial.info, blob)?;
        self.accept_clients(frontends)?;
        self.report_ready();
        Ok(())
    }

    /// Answers for the partitions that this node leads, and connects to the other leaders.
    fn join_other_nodes(&self) {
        let Self { environment, leader, router, .. } = self;
        leading::start(environment, leader, router, self.started.subscribe());
        actix_rt::spawn(leader.clone().follow_system());
        actix_rt::spawn(leader.clone().keep_lease());
        let mut threads = vec![Arbiter::current()];
        threads.extend(self.workers.iter().map(Arbiter::handle));
        actix_rt::spawn(self.state.links.clone().connect(threads.clone()));
        let patience = environment.config.cluster.isolation;
        let server = LinkServer { leader: leader.clone(), threads, patience };
        environment.link_entry.0.store(Some(Arc::new(server)));
    }

    /// Waits until this node has the current facts and all partitions have a leader, except those that seem lost.
    async fn wait_for_leaders(&self) {
        let Self { environment, state, .. } = self;
        let began = Instant::now();
        loop {
            let missing = PartitionId::all(state.layout().active).map(|id| state.partition(id));
            let missing: Vec<_> = missing
                .filter(|partition| state.links.leaders.get(partition.id()).is_none())
                .collect();
            // A new leader applies the log first, which can take long.
            let node = Some(environment.network.node());
            let is_coming = missing.iter().any(|partition| {
                partition.leadership().borrow().leader == node && !partition.has_lead()
            });
            let is_late = began.elapsed() >= GATHER_TIME && !is_coming;
            if self.leader.has_facts() && (missing.is_empty() || is_late) {
                for partition in missing.iter().map(|partition| partition.id()) {
                    tracing::error!(
                        %partition,
                        "the hub starts without this partition: it has no leader"
                    );
                }
                return;
            }
            tokio::time::sleep(CHECK).await;
        }
    }

    /// The system leader may be replacing them. Its keys and certificates then arrive one by one, and do not belong together.
    async fn wait_for_certificates(&self) -> anyhow::Result<Arc<tls::Certificates>> {
        let Environment { config, duties, .. } = &self.environment;
        let may_change = config.tls.is_none() && self.state.links.has_others();
        let began = Instant::now();
        loop {
            duties.copy_files()?;
            match self.open_certificates() {
                Err(_) if may_change && began.elapsed() < CERTIFICATE_TIME => {
                    tokio::time::sleep(10 * CHECK).await
                }
                opened => return opened,
            }
        }
    }

    fn open_certificates(&self) -> anyhow::Result<Arc<tls::Certificates>> {
        let config = &self.environment.config;
        let hostname = &self.facts.hub_host;
        let source: tls::CertificateSource = match &config.tls {
            Some((cert, key)) => {
                let own = certificates::ServerCertificate { cert: cert.clone(), key: key.clone() };
                Box::new(move || Ok(vec![own.clone()]))
            }
            None => {
                let dir = config.data_dir.clone();
                let hostname = hostname.clone();
                let system = self.environment.partitions.system().clone();
                // The leader of the system partition renews them for all nodes.
                Box::new(move || match certificates::list(&dir) {
                    all if system.led_term().is_none()
                        && all.iter().all(|files| files.cert.exists()) =>
                    {
                        Ok(all)
                    }
                    _ => certificates::ensure(&dir, &hostname, clock::now()),
                })
            }
        };
        let certificates = tls::Certificates::open(source, hostname)?;
        actix_rt::spawn(certificates.clone().watch(signal(SignalKind::hangup())?));
        Ok(certificates)
    }

    async fn open_storage(&self) -> anyhow::Result<Arc<Storage>> {
        let Environment { config, files, lease_clock, .. } = &self.environment;
        let settings = config.storage(&self.facts.hub_host);
        let state = PartitionBlobs::new(self.leader.clone(), lease_clock.clone())?;
        let blob = Arc::new(Storage::open(&settings, state, files.clone(), clock::now()).await?);
        // An upload URL ends with its device, and with the credential with which the device has requested it.
        let router = self.router.clone();
        blob.endpoint().check_credentials(Arc::new(move |device, credential| {
            let device = DeviceId::new(device).map(IdentityId::device);
            let router = router.clone();
            Box::pin(async move {
                let Ok(device) = device else { return Validity::Revoked };
                match router.check_credential(&device, credential).await {
                    Ok(true) => Validity::Valid,
                    Ok(false) => Validity::Revoked,
                    Err(_) => Validity::Unknown,
                }
            })
        }));
        actix_rt::spawn(stored_settings::follow_uploads(self.facts.settings.clone(), blob.clone()));
        actix_rt::spawn(blob.clone().watch(clock::cautious_now));
        Ok(blob)
    }

    fn create_frontends(
        &self,
        info: &HubInfo,
        certificates: &Arc<tls::Certificates>,
        blob: &Arc<Storage>,
    ) -> anyhow::Result<Frontends> {
        let Self { environment, facts, router, gate, .. } = self;
        let Environment { config, tickets, .. } = environment;
        let draining = self.drain.subscribe();
        let events = Arc::new(HubEvents::new(info.clone(), self.leader.clone()));
        let mut amqp = AmqpOptions::new(router.clone(), events.clone(), draining.clone());
        amqp.handshake_timeout = config.handshake_timeout;
        amqp.pace = self.pace.clone();
        let mqtt = MqttContext::new(router.clone(), config, draining.clone());
        let amqp = AmqpContext::new(amqp);

        let timeout = config.handshake_timeout;
        let verify_chain = facts.chain_check();
        let alpn: &[&[u8]] = &[b"h2", b"http/1.1"];
        let mut http_alpn = tls_entrance(certificates, tickets, timeout, &verify_chain, alpn)?;
        if let Some(name) = config.console.hostname.clone() {
            let for_browsers = tls::browser_config(certificates.clone(), tickets.clone(), alpn)?;
            http_alpn.for_browsers = Some(Arc::new((name, for_browsers)));
        }
        let provider = Provider::new(config.outbound.clone(), config.console.client_secret.clone());
        Ok(Frontends {
            mqtt: mqtt.clone(),
            amqp: amqp.clone(),
            http: Arc::new(HttpContext {
                router: router.clone(),
                upgrade: Some(Arc::new(WebSockets { mqtt, amqp })),
                blob: Some(blob.clone()),
                settings: facts.settings.clone(),
                cluster: Some(environment.control.clone()),
                makes_certificates: config.tls.is_none(),
                draining: draining.clone(),
                login: Default::default(),
                provider: Arc::new(provider),
            }),
            kafka: Arc::new(KafkaContext {
                router: router.clone(),
                events,
                port: environment.addresses.get("kafka").map_or(0, |address| address.port()),
                draining: draining.clone(),
            }),
            adapters: AdapterContext::new(router.clone(), draining),
            plain_alpn: tls_entrance(certificates, tickets, timeout, &verify_chain, &[])?,
            http_alpn,
            grpc_alpn: tls_entrance(certificates, tickets, timeout, &verify_chain, &[b"h2"])?,
            accept_options: AcceptOptions {
                gate: gate.clone(),
                proxies: config.proxies.clone(),
                protocol: Default::default(),
                record: crate::device_log::record_unidentified,
            },
        })
    }

    fn offer_services(
        &self,
        certificates: Arc<tls::Certificates>,
        blob: &Arc<Storage>,
        frontends: &Frontends,
    ) -> anyhow::Result<()> {
        let services: Arc<Box<dyn NodeServices>> = Arc::new(Box::new(Services {
            duties: self.environment.duties.clone(),
            data_dir: self.environment.config.data_dir.clone(),
            certificates,
            blob: blob.clone(),
            gate: self.gate.clone(),
            http: frontends.http.clone(),
            is_switched: false.into(),
        }));
        self.state.services.store(Some(services.clone()));
        Ok(services.load_shared_files()?)
    }

    fn accept_clients(&self, frontends: Frontends) -> anyhow::Result<()> {
        let handles: Vec<_> = self.workers.iter().map(Arbiter::handle).collect();
        self.environment.listeners.serve(&handles, &frontends)
    }

    fn start_tasks(&self, info: &HubInfo, blob: Arc<Storage>) -> anyhow::Result<()> {
        let Self { environment, facts, state, .. } = self;
        let Environment { config, addresses, partitions, .. } = environment;
        let host = https_host(&facts.hub_host, addresses);
        let endpoint = blob.endpoint().clone();
        let dir = config.data_dir.clone();
        let (hostname, entity) = (facts.hub_host.clone(), info.entity.clone());
        let write = move |policies: &PolicySet| {
            write_hub_env(&dir, &hostname, &entity, policies, &endpoint.connection_strings(&host))
        };
        if partitions.system().led_term().is_some() {
            write(&self.router.policies())?;
        }
        let outbound = config.outbound.clone();
        actix_rt::spawn(Deliveries { state: state.clone(), blobs: blob.clone(), outbound }.run());
        actix_rt::spawn(self.leader.clone().report_troubles());
        housekeeping::start(environment, state, &self.gate);
        self.started.send_replace(Some(Rc::new(Started { blob, write_hub_env: Box::new(write) })));
        Ok(())
    }

    fn report_ready(&self) {
        if self.facts.settings.load().fault_injection {
            tracing::warn!("fault injection is on: devices can break connections that they share");
        }
        let hostname = &self.facts.hub_host;
        if hostname.eq_ignore_ascii_case("localhost") && further_names().is_empty() {
            tracing::info!(
                "the host name is localhost; for devices on other machines, start the hub with \
                 --hostname and a name or address that they can reach"
            );
        }
        let config = &self.environment.config;
        // Clients of a hub with the operator's certificate do not need `ca.pem`.
        let ca_file = config.tls.is_none().then(|| config.data_dir.join("ca.pem"));
        self.environment.figures.ready.store(true, Ordering::Relaxed);
        tracing::info!(
            %hostname,
            data_dir = %config.data_dir.display(),
            partitions = self.leader.partition_count(),
            connection_strings = %config.data_dir.join("hub.env").display(),
            ca_file = ca_file.as_ref().map(|file| tracing::field::display(file.display())),
            "hub is ready"
        );
    }
}

/// Closes the connections of the hub, and stops its threads.
impl Parts {
    async fn stop(self, mode: StopMode) {
        let Self { environment, workers, facts, state, router, gate, drain, .. } = self;
        environment.figures.ready.store(false, Ordering::Relaxed);
        tracing::info!("stopping the hub: refusing new connections and closing sessions");
        gate.close();
        facts.stopping.store(true, Ordering::Relaxed);
        let patience = match mode {
            StopMode::Graceful(patience) => patience,
            StopMode::Leave => {
                self.pace
                    .get_or_init(|| GradualClose::new(environment.config.disconnects_per_second));
                gradual_close::TIME_MAX + LEAVE_TIME
            }
        };
        // Sending fails if there are no receivers.
        let _ = drain.send(true);
        let leader = Leader::new(state.clone());
        stop_workers(workers, router, leader, gate, self.pace.get().cloned(), patience).await;
        environment.link_entry.0.store(None);
        state.links.close();
        state.services.store(None);
        state.health.clear();
        metrics::device::reset();
        metrics::connections::open(0);
        environment.figures.connections.store(0, Ordering::Relaxed);
    }
}

/// Maximum time for storing the disconnects that still wait for their turn. After a restart, their reasons would be unknown.
const DISCONNECTS_TIME: Duration = Duration::from_secs(5);

/// Closes all device sessions, waits at most this time for the end of all connections, and stops the threads.
async fn stop_workers(
    workers: Vec<Arbiter>,
    router: Router,
    leader: Leader,
    gate: Arc<Gate>,
    pace: Option<Arc<GradualClose>>,
    patience: Duration,
) {
    let all_closed = async {
        while gate.open() > 0 {
            tokio::time::sleep(CHECK).await;
        }
    };
    let close_all = async {
        router.close_sessions(pace.as_deref()).await;
        pending().await
    };
    tokio::select! {
        biased;
        () = close_all => {}
        () = all_closed => {}
        () = tokio::time::sleep(patience) => {
            tracing::info!(open = gate.open(), "some connections did not close within the time limit");
        }
    }
    let _ =
        tokio::time::timeout(DISCONNECTS_TIME, leader.devices().store_waiting_presences()).await;
    // The links must still write the ends of the last sessions.
    if router.has_other_nodes() {
        tokio::time::sleep(5 * CHECK).await;
    }
    for worker in workers {
        worker.stop();
    }
}
