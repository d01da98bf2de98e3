//! Tokens that a gateway has signed.

use super::EDGE_HUB;
use crate::auth::{Resource, SasToken, id_readings};
use crate::ids::DeviceId;

/// The edge devices whose `$edgeHub` may have signed a token, according to its scope. Empty for all other tokens. The
/// caller must verify the signature. There are several candidates if the device id in the scope may be encoded.
pub fn edge_hub_signers(token: &SasToken) -> Vec<DeviceId> {
    let scope = Resource::parse(token.resource_raw());
    let [devices, device, modules, module] = scope.segments() else { return Vec::new() };
    let is_edge_hub = devices.eq_ignore_ascii_case("devices")
        && modules.eq_ignore_ascii_case("modules")
        && id_readings(module).any(|id| id == EDGE_HUB);
    if !is_edge_hub {
        return Vec::new();
    }
    id_readings(device).filter_map(|id| DeviceId::new(&id).ok()).collect()
}
