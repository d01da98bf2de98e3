//! Starts the parts of the hub in order, and stops them in reverse order.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use actix_rt::Arbiter;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use super::initial_state::bootstrap_hub;
use super::{Environment, StopMode, housekeeping};
use super::{changes, guard, hub_env, shutdown};
use crate::blob::{Storage, warn_about_large_files};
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
    let Environment { config, partitions, store, watermarks, .. } = &environment;
    metrics::device::reset();
    let count = partitions.len() as u32 - 1;
    let hub = bootstrap_hub(&partitions[0], &**store, &config.hub, count, environment.is_only_node)
        .await?;
    index_tags(&partitions[1..], &**store, &hub.settings.indexed_tags).await?;
    let hostname = hub.settings.hostname.clone();
    let settings = LiveSettings::new(hub.settings);

    let facts = NodeFacts::new(
        hostname.clone(),
        count,
        hub.policies.clone(),
        hub.authorities,
        authorities::verify,
        settings.clone(),
        environment.condition.clone(),
    );
    let workers: Vec<Arbiter> = (0..config.workers).map(|_| Arbiter::new()).collect();
    let directories = partitions[1..]
        .iter()
        .enumerate()
        .map(|(n, partition)| {
            let context = PartitionContext::new(partition.clone(), store.clone(), facts.clone());
            Directory::new(context, workers[n % workers.len()].handle())
        })
        .collect();
    let state = HubState::new(facts.clone(), directories, partitions[0].clone());
    let router = Router::new(state.clone());
    router.start().await?;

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
    let certificates = tls::Certificates::open(source, &hostname)?;
    actix_rt::spawn(certificates.clone().watch(signal(SignalKind::hangup())?));
    let (drain, draining) = shutdown::channel();
    let handover = Handover::default();
    let gate = Gate::within(config.admission, environment.condition.memory.clone());
    let renewal = certificates::renewal::Renewal::read(&config.data_dir)?;
    gate.observe_certificate(renewal.is_some_and(|renewal| renewal.switched));
    let endpoint_logs = EndpointLogs { facts: facts.clone(), watermarks: watermarks.clone() };
    let events = Arc::new(HubEvents::new(hub.info.clone(), store.clone(), endpoint_logs)?);
    let mut amqp = AmqpOptions::new(router.clone(), events, draining.clone());
    amqp.handshake_timeout = config.handshake_timeout;
    amqp.handover = handover.clone();
    let mqtt = MqttContext::new(router.clone(), config, draining.clone(), handover.clone());
    let amqp = AmqpContext::new(amqp);
    let storage = config.storage(&hostname, guard::disk_levels(config).uploads);
    let small = PartitionBlobs::new(partitions[1..].to_vec(), store.clone(), clock::now())?;
    let blob = Arc::new(Storage::open(&storage, small, clock::now()).await?);
    if partitions[0].has_peers() {
        warn_about_large_files();
    }
    changes::follow_uploads(&router, blob.endpoint());
    stored_settings::follow(
        settings.clone(),
        partitions[1..].to_vec(),
        store.clone(),
        blob.clone(),
    );
    actix_rt::spawn(blob.clone().watch(clock::cautious_now));
    let health = Health::default();
    let handshake_timeout = config.handshake_timeout;
    let verify_chain = facts.chain_check();
    let tls = |alpn: &[&[u8]]| tls_entrance(&certificates, handshake_timeout, &verify_chain, alpn);
    let frontends = Frontends {
        mqtt: mqtt.clone(),
        amqp: amqp.clone(),
        http: Arc::new(HttpContext {
            router: router.clone(),
            upgrade: Some(Arc::new(WebSockets { mqtt, amqp })),
            blob: Some(blob.clone()),
            settings: settings.clone(),
            deliveries: health.clone(),
            cluster: Some(environment.control.clone()),
            certificates: config.tls.is_none().then(|| certificates.clone()),
            draining: draining.clone(),
            login: Default::default(),
        }),
        adapters: AdapterContext::new(router.clone(), draining),
        plain_alpn: tls(&[])?,
        http_alpn: tls(&[b"h2", b"http/1.1"])?,
        grpc_alpn: tls(&[b"h2"])?,
        accept_options: AcceptOptions { gate: gate.clone(), proxies: config.proxies.clone() },
    };
    let host = https_host(&hostname, &environment.addresses);
    let endpoint = blob.endpoint().clone();
    let storage = move || endpoint.connection_strings(&host);
    let write = hub_env::hub_env_writer(&config.data_dir, &hostname, &hub.info.entity, storage);
    write(&hub.policies)?;
    let applied = watermarks.subscribe_system();
    changes::follow(&router, applied, &frontends.amqp, write);
    let handles: Vec<_> = workers.iter().map(Arbiter::handle).collect();
    environment.listeners.serve(&handles, &frontends)?;
    environment.entry.open(handles, frontends);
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
    if settings.load().fault_injection {
        tracing::warn!("fault injection is on: devices can break connections that they share");
    }
    housekeeping::start(&environment, &state, &facts, &gate);
    environment.figures.ready.store(true, Ordering::Relaxed);
    tracing::info!(
        %hostname,
        data_dir = %config.data_dir.display(),
        partitions = count,
        "hub is ready"
    );

    let mode = stopping.wait_for(Option::is_some).await.ok().and_then(|mode| *mode);
    environment.figures.ready.store(false, Ordering::Relaxed);
    tracing::info!("stopping the hub: refusing new connections and closing sessions");
    environment.entry.close();
    gate.close();
    facts.stopping.store(true, Ordering::Relaxed);
    let mode = mode.unwrap_or(StopMode::Graceful(Duration::ZERO));
    if matches!(mode, StopMode::Handover) {
        let _ = handover.set(environment.gradual_close.clone());
    }
    // Sending fails if there are no receivers.
    let _ = drain.send(true);
    let stop = move || {
        for worker in workers {
            worker.stop();
        }
    };
    match mode {
        StopMode::Graceful(patience) => {
            close_sessions(&router, &gate, patience).await;
            stop();
        }
        // The threads run until the idle clients are disconnected.
        StopMode::Handover => environment.gradual_close.spawn(async move {
            close_sessions(&router, &gate, gradual_close::TIME_MAX).await;
            stop();
        }),
    }
    metrics::device::reset();
    metrics::configurations::set_rolling_out(false);
    metrics::connections::open(0);
    environment.figures.connections.store(0, Ordering::Relaxed);
    health.clear();
    Ok(())
}

/// Closes all device sessions, and waits for the end of all connections, at most for this time.
async fn close_sessions(router: &Router, gate: &Gate, patience: Duration) {
    let close_all = async {
        router.close_sessions(CloseReason::ShuttingDown).await;
        while gate.open() > 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    if tokio::time::timeout(patience, close_all).await.is_err() {
        tracing::info!(open = gate.open(), "some connections did not close within the time limit");
    }
}
