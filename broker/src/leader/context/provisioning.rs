//! The facts of provisioning that every node has in memory.

use arc_swap::{ArcSwap, ArcSwapOption};
use ironhub_domain::auth::PeerCertificate;
use ironhub_domain::provisioning::{Enrollment, LinkedHub};
use ironhub_domain::time::UnixMs;

use crate::net::certificates::devices::DeviceIssuer;

/// Each part is replaced at each change.
#[derive(Default)]
pub(crate) struct ProvisioningFacts {
    pub(crate) groups: ArcSwap<Vec<Enrollment>>,
    pub(crate) linked_hubs: ArcSwap<Vec<LinkedHub>>,
    pub(crate) issuer: ArcSwapOption<DeviceIssuer>,
}

impl ProvisioningFacts {
    /// The expiry of a client's certificate, if the hub has issued it.
    pub(crate) fn find_expiry(&self, certificate: &PeerCertificate) -> Option<UnixMs> {
        self.issuer.load().as_ref()?.find_expiry(certificate)
    }
}
