//! The keys, certificates and operations of this node, as other nodes need them.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::BoxFuture;
use ironhub_api::requests::nodes::{Administer, HttpResponse, KeyUse};
use ironhub_domain::HubError;
use ironhub_domain::ids::DeviceId;

use super::NodeDuties;
use crate::blob::Storage;
use crate::frontends::http::{self, HttpContext};
use crate::leader::NodeServices;
use crate::net::admission::Gate;
use crate::net::certificates::renewal::Renewal;
use crate::net::tls::Certificates;

pub(super) struct Services {
    pub(super) duties: Arc<dyn NodeDuties>,
    pub(super) data_dir: PathBuf,
    pub(super) certificates: Arc<Certificates>,
    pub(super) blob: Arc<Storage>,
    pub(super) gate: Arc<Gate>,
    pub(super) http: Arc<HttpContext>,
    /// The server certificate comes from a new authority, and the old one is still valid.
    pub(super) is_switched: AtomicBool,
}

impl Services {
    fn load(&self) -> anyhow::Result<()> {
        self.duties.copy_files()?;
        self.blob.endpoint().reload_key()?;
        self.certificates.check(false);
        let is_switched = Renewal::read(&self.data_dir)?.is_some_and(|renewal| renewal.switched);
        if self.is_switched.swap(is_switched, Ordering::Relaxed) != is_switched {
            self.gate.observe_certificate(is_switched);
        }
        Ok(())
    }
}

impl NodeServices for Services {
    fn load_shared_files(&self) -> Result<(), HubError> {
        self.load().map_err(|error| {
            HubError::Internal(format!("loading keys and certificates: {error:#}"))
        })
    }

    fn describe_key_use(&self, mut devices: Vec<String>) -> KeyUse {
        devices.retain(|device| self.gate.has_accepted_certificate(device));
        let refusals = self.gate.certificate_refusals().into_iter();
        KeyUse {
            accepted: devices,
            refusals: refusals.map(|(address, attempts)| (address.to_string(), attempts)).collect(),
            old_storage_key: self.blob.endpoint().old_key_used(),
        }
    }

    fn shed_connections(&self, count: usize, per_second: u32) -> usize {
        self.http.router.shed_connections(count, per_second)
    }

    fn prioritize_sessions(&self, device: &DeviceId) {
        self.http.router.prioritize_sessions(device);
    }

    fn administer(&self, request: Administer) -> BoxFuture<'_, HttpResponse> {
        Box::pin(http::administer(request, &self.http))
    }
}
