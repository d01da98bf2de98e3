//! Reports the state of the node to systemd (`Type=notify`, see sd_notify(3)). Without systemd, this module does nothing.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sd_notify::NotifyState;

use crate::node::admin::Admin;

/// Time between two checks during the start. It delays `systemctl start`.
const START_INTERVAL: Duration = Duration::from_millis(50);
/// Time between later checks, which only update the text of `systemctl status`.
const STATUS_INTERVAL: Duration = Duration::from_secs(2);
/// Time after which the start of a node that depends on other nodes ends, even if it is not ready. Otherwise `systemctl start` on the
/// first of three machines would block until the second one runs, and then fail.
const PEER_WAIT_MAX: Duration = Duration::from_secs(20);

/// Reports the end of the start once, and each change of the readiness. `joins` says whether the node has a `--join` list.
pub(crate) async fn report_readiness(admin: Arc<Admin>, joins: bool) {
    if std::env::var_os("NOTIFY_SOCKET").is_none() {
        return;
    }
    let start = Instant::now();
    let mut has_started = false;
    let mut reported = String::new();
    loop {
        let reasons = admin.not_ready();
        let status = describe(&reasons);
        if status != reported {
            notify(NotifyState::Status(&status));
            reported = status;
        }
        if !has_started
            && is_start_complete(reasons.is_empty(), joins || admin.has_peers(), start.elapsed())
        {
            notify(NotifyState::Ready);
            has_started = true;
        }
        tokio::time::sleep(if has_started { STATUS_INTERVAL } else { START_INTERVAL }).await;
    }
}

/// Reports that the process is about to end. systemd kills it if it does not.
pub(crate) fn report_stop() {
    notify(NotifyState::Stopping);
}

/// A node that is alone has started only when it accepts clients, however long it replays its log.
fn is_start_complete(is_ready: bool, has_peers: bool, elapsed: Duration) -> bool {
    is_ready || has_peers && elapsed >= PEER_WAIT_MAX
}

/// Returns one line, because a line break separates the fields of a notification.
fn describe(reasons: &[String]) -> String {
    if reasons.is_empty() {
        "ready".to_owned()
    } else {
        format!("not ready: {}", reasons.join("; ").replace('\n', " "))
    }
}

fn notify(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "cannot notify systemd");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_with_peers_completes_its_start_without_being_ready() {
        for (is_ready, has_peers, elapsed, expected) in [
            (true, false, Duration::ZERO, true),
            (true, true, Duration::ZERO, true),
            (false, false, PEER_WAIT_MAX * 100, false),
            (false, true, PEER_WAIT_MAX / 2, false),
            (false, true, PEER_WAIT_MAX, true),
        ] {
            let is_complete = is_start_complete(is_ready, has_peers, elapsed);
            assert_eq!(is_complete, expected, "{is_ready} {has_peers} {elapsed:?}");
        }
    }

    #[test]
    fn the_status_is_one_line() {
        assert_eq!(describe(&[]), "ready");
        assert_eq!(describe(&["a\nREADY=1".into(), "b".into()]), "not ready: a READY=1; b");
    }
}
