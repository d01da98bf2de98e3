//! Implements `ironhub serve`: opens the storage of this node, and runs its replicas and the [hub](crate::hub).

mod admin;
pub mod backup;
mod cluster;
mod duties;
mod keys;
mod lost_writes;
mod members;
mod peers;
mod process;
#[cfg(test)]
mod released;
mod replicas;
mod rounds;
mod runner;
mod start;
mod tasks;

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use actix_rt::System;
use anyhow::Context;
use futures_util::FutureExt;
use ironhub_cluster::partition::NodeError;
use ironhub_cluster::storage::StorageError;
use ironhub_domain::HubError;
use ironhub_domain::auth::accept_names;

use crate::config::{Config, ServeArgs};
use crate::frontends::Listeners;
use crate::frontends::http::AdminContext;
use crate::hub::shutdown;
use crate::metrics;
use admin::Admin;
pub use members::recover::recover;
#[cfg(test)]
pub(crate) use peers::calls::describe_calls;
pub use process::logging;

/// Maximum time for sessions to close when the node stops.
const DRAIN_MAX: Duration = Duration::from_secs(5);
/// Time in which other nodes of the hub, which try it every second, connect to a node that starts. If its data is an old copy that does
/// not know them, it learns this before it has clients.
const CONTACT_TIME: Duration = Duration::from_secs(2);

/// Time after which the process ends even if a part of the node hangs. Kubernetes might kill it only an hour later.
const STOP_MAX: Duration = Duration::from_secs(60);

/// Runs a node until it is told to stop. Errors are shown to the operator.
pub fn run(args: ServeArgs) -> anyhow::Result<()> {
    logging::install()?;
    let config = Config::load(args)?;
    let system = System::new();
    let result = system.block_on(serve(config));
    System::current().stop();
    result
}

async fn serve(config: Config) -> anyhow::Result<()> {
    shutdown::survive_maintenance().context("waiting for signals")?;
    let config = Arc::new(config);
    accept_names(&config.names);
    process::data_dir::open(&config.data_dir)?;
    let _lock = process::storage::lock(&config.data_dir)?;
    backup::restore::check_complete(&config.data_dir)?;
    let is_removed = members::removal::clear_if_marked(&config.data_dir)?;
    members::identity::check_format(&config.data_dir)?;
    let prometheus = metrics::install()?;
    crate::frontends::describe_metrics();
    if let Some(collector) = &config.traces {
        ironhub_traces::install(collector, &config.outbound)?;
    }
    // Bind first, so that an occupied port is reported immediately. Connections are accepted later.
    let listeners = Arc::new(Listeners::bind(&config.listeners)?);
    let (drain, draining) = tokio::sync::watch::channel(false);
    let admin = Arc::new(Admin::new(is_removed.then_some(config.cluster.node_id)));
    let ready = admin.clone();
    let (status, leaderless) = (admin.clone(), admin.clone());
    listeners.serve_admin(Arc::new(AdminContext {
        not_ready: Box::new(move || ready.not_ready()),
        leaderless: Box::new(move || leaderless.list_leaderless()),
        cluster: Box::new(move || Box::pin(status.clone().status())),
        metrics: prometheus.clone(),
        ca_file: config.data_dir.join("ca.pem"),
        draining,
    }))?;
    for (name, address) in &listeners.addresses()? {
        tracing::info!(%address, "listening for {name}");
    }

    actix_rt::spawn(process::systemd::report_readiness(
        admin.clone(),
        !config.cluster.join.is_empty(),
    ));
    if let Some(address) = config.console.listen {
        let admin = admin.clone();
        let is_ready = move || admin.not_ready().is_empty();
        ironhub_cli::console::run_beside_node(address, config.data_dir.clone(), is_ready);
    }
    let is_reachable = config.cluster.advertise.is_some();
    let mut signal = std::pin::pin!(shutdown::wait_for_signal());
    let started = tokio::select! {
        started = start::start(config.clone(), listeners, prometheus, &admin) => started?,
        signal = &mut signal => {
            signal.context("waiting for signals")?;
            return Ok(());
        }
    };
    let start::Started { node, cluster, port, members, mut runner } = started;
    let files = runner.environment.files.clone();
    let awaits_contact = is_reachable && cluster.members().has_one_voter();
    let serving = async {
        if awaits_contact {
            tokio::time::sleep(CONTACT_TIME).await;
        }
        runner.follow().await
    };
    let outdated = async {
        match &port {
            Some(port) => {
                tasks::detect_old_copy(&cluster, &config.data_dir, port.newer_member()).await
            }
            None => std::future::pending().await,
        }
    };
    let mut is_dismissed = false;
    let failure = tokio::select! {
        removed = members::removal::wait(&cluster, &members) => {
            is_dismissed = removed.is_ok();
            removed.inspect(|()| tracing::info!("the hub has removed this node")).err()
        }
        signal = &mut signal => {
            signal.context("waiting for signals")?;
            // Not after a failure, because the process may then start again.
            process::systemd::report_stop();
            None
        }
        reason = node.wait_for_failure() => Some(reason.to_string()),
        reason = files.wait_for_failure() => Some(reason),
        reason = process::reclaim::run(&config) => Some(reason),
        reason = members::upgrade::detect_old_program(&cluster) => Some(reason),
        ended = serving => return ended,
        error = outdated => Some(error.to_string()),
    };
    let is_intact = config.data_dir.join(members::identity::NODE_FILE).exists();
    cluster.begin_stop();
    std::thread::spawn(|| {
        std::thread::sleep(STOP_MAX);
        tracing::error!("the node did not stop in time; ending the process");
        std::process::exit(1);
    });
    runner.finish(DRAIN_MAX).await;
    // Fails if nobody uses the admin listener.
    let _ = drain.send(true);
    node.stop();
    drop(port);
    // This thread runs the connections to the collector in the meantime.
    let _ = tokio::task::spawn_blocking(ironhub_traces::finish).await;
    if is_dismissed {
        members::removal::mark(&config.data_dir)?;
        // The operator may have stopped the node while it closed its connections.
        return if signal.now_or_never().is_some() { Ok(()) } else { restart() };
    }
    // Not if the operator stops the node, or if its disk is gone.
    if failure.is_some()
        && is_intact
        && let Some(NodeError::Storage(StorageError::Damaged(_))) = node.failure().as_deref()
    {
        // A database with damaged files is rebuilt when it is opened.
        tracing::error!("the state of this node is damaged; starting again to rebuild it");
        return restart();
    }
    match failure.or_else(|| node.failure().map(|error| error.to_string())) {
        Some(reason) => anyhow::bail!("the node stopped because of an error: {reason}"),
        None => {
            tracing::info!("the node has stopped");
            Ok(())
        }
    }
}

/// Starts this program again in the same process. Nobody may be there who starts a node that has ended.
fn restart() -> anyhow::Result<()> {
    let program = std::env::current_exe().context("looking for this program")?;
    Err(Command::new(program).args(std::env::args_os().skip(1)).exec()).context("starting again")
}

fn internal_error(error: anyhow::Error) -> HubError {
    HubError::Internal(format!("{error:#}"))
}

/// The error for a command of the operator that cannot be carried out.
fn refuse<T>(reason: String) -> Result<T, HubError> {
    Err(HubError::InvalidArgument(reason))
}
