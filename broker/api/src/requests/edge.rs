//! Requests of IoT Edge gateways about the identities below them (edge.md 3).

use ironhub_domain::auth::CredentialMark;
use ironhub_domain::device::{DeviceIdentity, ModuleIdentity};
use ironhub_domain::edge::ScopePosition;
use ironhub_domain::ids::{DeviceId, IdentityId};

use crate::Place;
use crate::views::{Credentials, EdgeDeviceLogin, ScopeIdentities};

request! {
    /// Returns the edge device whose `$edgeHub` has this credential.
    80 GetGateway { 1 device: DeviceId, 2 credential: CredentialMark } -> DeviceIdentity,
    Read at |_| Place::Here;

    /// Checks that the gateway may manage the modules of a device.
    81 CheckBelow { 1 gateway: DeviceIdentity, 2 device: DeviceId } -> (),
    Read at |_| Place::Here;

    /// Returns a page of the scope of an edge device: the device itself, its children, and their modules.
    82 ReadScope {
        /// The gateway that asks.
        1 gateway: DeviceIdentity,
        /// The gateway itself, or an edge device below it.
        2 edge: DeviceId,
        /// The start of the page.
        3 from: ScopePosition,
        /// At most [`SCOPE_PAGE_MAX`](ironhub_domain::limits::SCOPE_PAGE_MAX).
        4 entries_max: usize,
    } -> ScopeIdentities, Read at |_| Place::Hub;

    /// Returns one identity for a gateway: a device, or a module with its device.
    83 ReadScopeIdentity {
        /// The gateway that asks.
        1 gateway: DeviceIdentity,
        /// The edge device to which the identity connected.
        2 edge: DeviceId,
        /// The identity.
        3 identity: IdentityId,
    } -> (DeviceIdentity, Option<ModuleIdentity>), Read at |_| Place::Here;

    /// Verifies that the credentials are those of an edge device. The token of a shared access policy is refused, because
    /// it does not prove an identity.
    84 LogInEdgeDevice { 1 device: DeviceId, 2 credentials: Credentials } -> EdgeDeviceLogin,
    Repeatable at |request| Place::Device(&request.device);
}
