//! The signals that stop the node, and those that must not.

use tokio::signal::unix::{SignalKind, signal};

/// Waits for the first SIGTERM or SIGINT.
pub async fn wait_for_signal() -> std::io::Result<()> {
    let mut term = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::select! {
        _ = term.recv() => {}
        _ = interrupt.recv() => {}
    }
    Ok(())
}

/// Keeps the process running after signals that scripts send to servers when they replace certificates or rotate logs. A
/// closed terminal also sends SIGHUP. The hub then [reloads its certificates](crate::net::tls::Certificates::watch).
pub fn survive_maintenance() -> std::io::Result<()> {
    for (kind, message) in [
        (SignalKind::hangup(), "received SIGHUP, reloading the certificates"),
        (SignalKind::user_defined1(), "received SIGUSR1, which has no effect"),
    ] {
        let mut signals = signal(kind)?;
        actix_rt::spawn(async move {
            while signals.recv().await.is_some() {
                tracing::info!("{message}");
            }
        });
    }
    Ok(())
}
