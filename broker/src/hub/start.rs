//! Starts the parts of the hub in order, and stops them in reverse order.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use actix_rt::Arbiter;
use ironhub_domain::auth::further_names;
use ironhub_domain::partition::HubInfo;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use super::initial_state::{InitialState, bootstrap_hub};
use super::{Environment, StopMode, housekeeping};
use super::{changes, hub_env};
use crate::blob::Storage;
use crate::clock;
use crate::config::LiveSettings;
use crate::frontends::adapters::AdapterContext;
use crate::frontends::amqp::{AmqpContext, AmqpOptions};
use crate::frontends::http::HttpContext;
use crate::frontends::mqtt::MqttContext;
use crate::frontends::websocket::WebSockets;
use crate::frontends::{Frontends, https_host, tls_entrance};
use crate::leader::actor::Directory;
use crate::leader::context::{NodeFacts, PartitionContext};
use crate::leader::delivery::{Deliveries, Health};
use crate::leader::event_source::{EndpointLogs, HubEvents};
use crate::leader::stored_settings::{self, index_tags};
use crate::metrics;
use crate::net::accept::AcceptOptions;
use crate::net::admission::Gate;
use crate::net::gradual_close::{self, Handover};
use crate::net::{authorities, certificates, tls};
use crate::partition::blob_state::PartitionBlobs;
use crate::router::request::CloseReason;
use crate::router::{HubState, Router};
use crate::tasks::transfer;

/// Runs the hub until it is told to stop.
pub(super) async fn run(
    environment: Environment,
    mut stopping: watch::Receiver<Option<StopMode>>,
) -> anyhow::Result<()> {
    metrics::device::reset();
    let initial = load_initial_state(&environment).await?;
    let hub = Parts::new(environment, &initial);
    hub.router.start().await?;
    let certificates = hub.open_certificates()?;
    let blob = hub.open_storage().await?;
    let frontends = hub.create_frontends(&initial.info, &certificates, &blob)?;
    hub.follow_changes(&initial, &frontends, &blob)?;
    hub.accept_clients(frontends)?;
    hub.start_tasks(blob);
    hub.report_ready();

    let mode = stopping.wait_for(Option::is_some).await.ok().and_then(|mode| *mode);
    hub.stop(mode.unwrap_or(StopMode::Graceful(Duration::ZERO))).await;
    Ok(())
}

async fn load_initial_state(environment: &Environment) -> anyhow::Result<InitialState> {
    let Environment { config, partitions, store, is_only_node, .. } = environment;
    let count = partitions.len() as u32 - 1;
    let initial =
        bootstrap_hub(&partitions[0], &**store, &config.hub, count, *is_only_node).await?;
    index_tags(&partitions[1..], &**store, &initial.settings.indexed_tags).await?;
    Ok(initial)
}

/// The parts of the hub that several steps of its start, or its stop, need.
struct Parts {
    environment: Environment,
    /// The threads of the device actors and of the connections.
    workers: Vec<Arbiter>,
    facts: Arc<NodeFacts>,
    state: Arc<HubState>,
    router: Router,
    gate: Arc<Gate>,
    /// Tells all sessions that the hub stops.
    drain: watch::Sender<bool>,
    handover: Handover,
    health: Health,
}

impl Parts {
    fn new(environment: Environment, initial: &InitialState) -> Self {
        let Environment { config, partitions, store, condition, .. } = &environment;
        let facts = NodeFacts::new(
            initial.settings.hostname.clone(),
            partitions.len() as u32 - 1,
            initial.policies.clone(),
            initial.authorities.clone(),
            authorities::verify,
            LiveSettings::new(initial.settings.clone()),
            condition.clone(),
        );
        let workers: Vec<Arbiter> = (0..config.workers).map(|_| Arbiter::new()).collect();
        let directories = partitions[1..]
            .iter()
            .enumerate()
            .map(|(n, partition)| {
                let context =
                    PartitionContext::new(partition.clone(), store.clone(), facts.clone());
                Directory::new(context, workers[n % workers.len()].handle())
            })
            .collect();
        let state = HubState::new(facts.clone(), directories, partitions[0].clone());

        Self {
            router: Router::new(state.clone()),
            gate: Gate::within(config.admission, condition.memory.clone()),
            drain: watch::Sender::new(false),
            handover: Handover::default(),
            health: Health::default(),
            environment,
            workers,
            facts,
            state,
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
                Box::new(move || certificates::ensure(&dir, &hostname, clock::now()))
            }
        };
        let certificates = tls::Certificates::open(source, hostname)?;
        actix_rt::spawn(certificates.clone().watch(signal(SignalKind::hangup())?));
        let renewal = certificates::renewal::Renewal::read(&config.data_dir)?;
        self.gate.observe_certificate(renewal.is_some_and(|renewal| renewal.switched));
        Ok(certificates)
    }

    async fn open_storage(&self) -> anyhow::Result<Arc<Storage>> {
        let Environment { config, partitions, store, files, .. } = &self.environment;
        let settings = config.storage(&self.facts.hub_host);
        let state = PartitionBlobs::new(partitions[1..].to_vec(), store.clone(), clock::now())?;
        let blob = Arc::new(Storage::open(&settings, state, files.clone(), clock::now()).await?);
        changes::follow_uploads(&self.router, blob.endpoint());
        stored_settings::follow(
            self.facts.settings.clone(),
            partitions[1..].to_vec(),
            store.clone(),
            blob.clone(),
        );
        actix_rt::spawn(blob.clone().watch(clock::cautious_now));
        Ok(blob)
    }

    fn create_frontends(
        &self,
        info: &HubInfo,
        certificates: &Arc<tls::Certificates>,
        blob: &Arc<Storage>,
    ) -> anyhow::Result<Frontends> {
        let Self { environment, facts, router, gate, handover, health, .. } = self;
        let Environment { config, store, watermarks, .. } = environment;
        let draining = self.drain.subscribe();
        let endpoint_logs = EndpointLogs { facts: facts.clone(), watermarks: watermarks.clone() };
        let events = Arc::new(HubEvents::new(info.clone(), store.clone(), endpoint_logs)?);
        let mut amqp = AmqpOptions::new(router.clone(), events, draining.clone());
        amqp.handshake_timeout = config.handshake_timeout;
        amqp.handover = handover.clone();
        let mqtt = MqttContext::new(router.clone(), config, draining.clone(), handover.clone());
        let amqp = AmqpContext::new(amqp);

        let timeout = config.handshake_timeout;
        let verify_chain = facts.chain_check();
        Ok(Frontends {
            mqtt: mqtt.clone(),
            amqp: amqp.clone(),
            http: Arc::new(HttpContext {
                router: router.clone(),
                upgrade: Some(Arc::new(WebSockets { mqtt, amqp })),
                blob: Some(blob.clone()),
                settings: facts.settings.clone(),
                deliveries: health.clone(),
                cluster: Some(environment.control.clone()),
                certificates: config.tls.is_none().then(|| certificates.clone()),
                draining: draining.clone(),
                login: Default::default(),
            }),
            adapters: AdapterContext::new(router.clone(), draining),
            plain_alpn: tls_entrance(certificates, timeout, &verify_chain, &[])?,
            http_alpn: tls_entrance(certificates, timeout, &verify_chain, &[b"h2", b"http/1.1"])?,
            grpc_alpn: tls_entrance(certificates, timeout, &verify_chain, &[b"h2"])?,
            accept_options: AcceptOptions {
                gate: gate.clone(),
                proxies: config.proxies.clone(),
                protocol: Default::default(),
                record: crate::device_log::record_unidentified,
            },
        })
    }

    /// Writes `hub.env`, and keeps it and the frontends up to date.
    fn follow_changes(
        &self,
        initial: &InitialState,
        frontends: &Frontends,
        blob: &Storage,
    ) -> anyhow::Result<()> {
        let Environment { config, addresses, watermarks, .. } = &self.environment;
        let hostname = &self.facts.hub_host;
        let host = https_host(hostname, addresses);
        let endpoint = blob.endpoint().clone();
        let write =
            hub_env::hub_env_writer(&config.data_dir, hostname, &initial.info.entity, move || {
                endpoint.connection_strings(&host)
            });
        write(&initial.policies)?;
        changes::follow(&self.router, watermarks.subscribe_system(), &frontends.amqp, write);
        Ok(())
    }

    fn accept_clients(&self, frontends: Frontends) -> anyhow::Result<()> {
        let handles: Vec<_> = self.workers.iter().map(Arbiter::handle).collect();
        self.environment.listeners.serve(&handles, &frontends)?;
        self.environment.entry.open(handles, frontends);
        Ok(())
    }

    fn start_tasks(&self, blob: Arc<Storage>) {
        let Self { environment, facts, state, router, gate, health, .. } = self;
        let Environment { config, partitions, store, watermarks, .. } = environment;
        let transfers = config.data_dir.join("transfers");
        actix_rt::spawn(transfer::run(router.clone(), blob.clone(), transfers));
        let deliveries = Deliveries {
            facts: facts.clone(),
            partitions: partitions[1..].to_vec(),
            store: store.clone(),
            watermarks: watermarks.clone(),
            blobs: blob,
            health: health.clone(),
            outbound: config.outbound.clone(),
        };
        actix_rt::spawn(deliveries.run());
        housekeeping::start(environment, state, facts, gate);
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
            partitions = self.facts.partitions,
            connection_strings = %config.data_dir.join("hub.env").display(),
            ca_file = ca_file.as_ref().map(|file| tracing::field::display(file.display())),
            "hub is ready"
        );
    }

    async fn stop(self, mode: StopMode) {
        let Self { environment, workers, facts, router, gate, drain, handover, health, .. } = self;
        environment.figures.ready.store(false, Ordering::Relaxed);
        tracing::info!("stopping the hub: refusing new connections and closing sessions");
        environment.entry.close();
        gate.close();
        facts.stopping.store(true, Ordering::Relaxed);
        if matches!(mode, StopMode::Handover) {
            let _ = handover.set(environment.gradual_close.clone());
        }
        // Sending fails if there are no receivers.
        let _ = drain.send(true);
        match mode {
            StopMode::Graceful(patience) => stop_workers(workers, router, gate, patience).await,
            // The threads run until the idle clients are disconnected.
            StopMode::Handover => {
                let stopped = stop_workers(workers, router, gate, gradual_close::TIME_MAX);
                environment.gradual_close.spawn(stopped);
            }
        }
        metrics::device::reset();
        metrics::configurations::set_rolling_out(false);
        metrics::connections::open(0);
        environment.figures.connections.store(0, Ordering::Relaxed);
        health.clear();
    }
}

/// Closes all device sessions, waits at most this time for the end of all connections, and stops the threads.
async fn stop_workers(workers: Vec<Arbiter>, router: Router, gate: Arc<Gate>, patience: Duration) {
    let close_all = async {
        router.close_sessions(CloseReason::ShuttingDown).await;
        while gate.open() > 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    if tokio::time::timeout(patience, close_all).await.is_err() {
        tracing::info!(open = gate.open(), "some connections did not close within the time limit");
    }
    for worker in workers {
        worker.stop();
    }
}
