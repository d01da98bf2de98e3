//! Applies changes of policies, consumer groups and routes to files and frontends.

use std::sync::Arc;

use ironhub_domain::auth::PolicySet;
use ironhub_domain::ids::{DeviceId, IdentityId};
use tokio::sync::watch;

use crate::blob::BlobService;
use crate::frontends::amqp::AmqpContext;
use crate::partition::SystemChanges;
use crate::router::Router;

/// Makes upload URLs invalid when their device, or the credential with which the device requested them, is removed.
pub(crate) fn follow_uploads(router: &Router, storage: &BlobService) {
    let router = router.clone();
    storage.check_credentials(Arc::new(move |device, credential| {
        let device = DeviceId::new(device).map(IdentityId::device);
        device.is_ok_and(|device| router.is_valid(&device, credential))
    }));
}

/// Follows changes of the hub until the node stops: closes device sessions that depend on removed policies and
/// certificate authorities, detaches receivers of deleted consumer groups and event logs, and passes the current
/// policies to `write`. `applied` changes with the system partition.
pub(crate) fn follow(
    router: &Router,
    applied: watch::Receiver<SystemChanges>,
    amqp: &Arc<AmqpContext>,
    write: impl Fn(&PolicySet) -> anyhow::Result<()> + 'static,
) {
    let mut reading = router.leader().watch_event_logs();
    let amqp = amqp.clone();
    actix_rt::spawn(async move {
        while reading.changed().await.is_ok() {
            amqp.detach_deleted();
        }
    });
    actix_rt::spawn(router.leader().clone().follow_system(applied));
    let mut policies = router.watch_credentials();
    let router = router.clone();
    actix_rt::spawn(async move {
        while policies.changed().await.is_ok() {
            if let Err(error) = write(&router.policies()) {
                tracing::error!(error = format!("{error:#}"), "failed to update hub.env");
            }
        }
    });
}
