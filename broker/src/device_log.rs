//! The device log of this node ([`ironhub_domain::device_log`]). Like metrics, it belongs to the process: all layers write to
//! it, and it remains when another node takes the lead. Stored messages never touch it.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use ironhub_api::session::CloseReason;
use ironhub_domain::HubError;
use ironhub_domain::device::trouble::Trouble;
use ironhub_domain::device_log::{DeviceLog, Entry, Selection, Warning, may_be_secret};
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId};
use ironhub_domain::time::UnixMs;
use ironhub_wire::mqtt::percent;
use parking_lot::Mutex;

use crate::clock;
use crate::metrics::device::count_problem;

pub(crate) use ironhub_domain::device_log::{Cause, Client, Event, Protocol, Report, Standing};

static LOG: LazyLock<Mutex<DeviceLog>> = LazyLock::new(Mutex::default);

/// Records a report about an identity that has logged in. For clients that only claim an identity, use
/// [`Router::record_claim`](crate::router::Router::record_claim).
#[cold]
pub(crate) fn record(report: Report) {
    add(report, Standing::LoggedIn);
}

/// Records a connection that ended before its client named a device.
pub(crate) fn record_unidentified(client: Client, cause: Cause, detail: &str) {
    add(
        Report::new(Event::ConnectionRefused, cause, detail).with_client(client),
        Standing::Unknown,
    );
}

/// Counts a report, stores it, and writes its warning.
pub(crate) fn add(report: Report, standing: Standing) {
    if report.cause.is_problem() {
        count_problem(report.cause);
    }
    let warning = LOG.lock().add(report, standing, clock::now());
    if let Some(Warning { entry: Entry { report, count, .. }, suppressed }) = warning {
        tracing::warn!(
            device = report.identity.as_ref().map(tracing::field::display),
            address = report.client.map(|client| tracing::field::display(client.address)),
            protocol = report.client.map(|client| client.protocol.label()),
            cause = report.cause.label(),
            count,
            suppressed = (suppressed > 0).then_some(suppressed),
            "{}: {}",
            report.event.label().replace('_', " "),
            report.message(),
        );
    }
}

/// Returns the newest `max` entries of a selection, oldest first.
pub(crate) fn read(selection: &Selection, max: usize) -> Vec<Entry> {
    LOG.lock().read(selection, max)
}

/// See [`DeviceLog::take_troubles`].
pub(crate) fn take_troubles() -> BTreeMap<IdentityId, Trouble> {
    LOG.lock().take_troubles()
}

/// See [`DeviceLog::list_strangers`].
pub(crate) fn list_strangers(since: UnixMs) -> Vec<(String, String)> {
    Vec::from_iter(LOG.lock().list_strangers(since))
}

/// The report about an error of the hub.
pub(crate) fn report_error(event: Event, error: &HubError) -> Report {
    Report::new(event, error.into(), &error.client_message())
}

/// The cause for a session that the hub has closed.
pub(crate) fn close_cause(reason: CloseReason) -> Cause {
    match reason {
        CloseReason::TakenOver => Cause::Replaced,
        CloseReason::Disabled => Cause::Disabled,
        CloseReason::Deleted | CloseReason::Rekeyed => Cause::CredentialsRevoked,
        CloseReason::Slow => Cause::SlowClient,
        CloseReason::ShuttingDown | CloseReason::NodeLost | CloseReason::Rebalanced => {
            Cause::HubStopping
        }
        CloseReason::Operator => Cause::DisconnectedByOperator,
    }
}

/// Reads `DEVICE` or `DEVICE/MODULE`. Ignores an invalid module id, and a secret in place of the name.
pub(crate) fn parse_identity(name: &str) -> Option<IdentityId> {
    if may_be_secret(name) {
        return None;
    }
    let mut ids = name.split('/');
    let device = DeviceId::new(ids.next()?).ok()?;
    Some(IdentityId { device, module: ids.next().and_then(|id| ModuleId::new(id).ok()) })
}

/// Finds `devices/{id}` or `devices/{id}/modules/{id}` in a path or address that may be wrong in other ways.
pub(crate) fn find_identity(path: &str) -> Option<IdentityId> {
    let path = percent::decode(path);
    let mut segments =
        path.split('/').skip_while(|segment| !segment.eq_ignore_ascii_case("devices")).skip(1);
    let device = DeviceId::new(segments.next()?).ok()?;
    let module = segments.next().filter(|segment| segment.eq_ignore_ascii_case("modules"));
    let module = module.and(segments.next()).and_then(|id| ModuleId::new(id).ok());
    Some(IdentityId { device, module })
}
