//! The parents of devices: `deviceScope` and `parentScopes` (service-protocols.md 2.4).
//!
//! The hub gives each edge device a scope, which never changes. A child contains the scope of its parent. Edge devices
//! have it in `parentScopes`, other devices in `deviceScope` and also in `parentScopes`.

use crate::device::DeviceIdentity;
use crate::ids::DeviceId;
use crate::registry::request::DeviceRequest;

const EDGE: &str = "ms-azure-iot-edge://";

/// The edge device with this scope: `ms-azure-iot-edge://{id}-{generation}`.
pub fn edge_device(scope: &str) -> Option<DeviceId> {
    // A generation id contains only digits, while a device id can contain hyphens.
    let (id, generation) = scope.strip_prefix(EDGE)?.rsplit_once('-')?;
    if generation.is_empty() { None } else { DeviceId::new(id).ok() }
}

/// The scope of the parent after a request.
pub fn parent(request: &DeviceRequest) -> Option<&String> {
    let parent = request.parent_scopes.iter().find(|scope| !scope.is_empty());
    match &request.device_scope {
        // An empty scope removes the parent. If there is no scope, `parentScopes` contains the parent.
        Some(scope) if !request.iot_edge && !is_own(scope, &request.id) => {
            Some(scope).filter(|scope| !scope.is_empty())
        }
        Some(_) | None => parent,
    }
}

/// Whether this is a current or former scope of the device. The prefix is not enough: the scopes of `gw-1` and `gw`
/// start with the same characters.
fn is_own(scope: &str, device: &DeviceId) -> bool {
    edge_device(scope).as_ref() == Some(device)
}

/// `deviceScope` and `parentScopes` of the device after a request. `generation` is its generation id.
pub(super) fn scopes(
    existing: Option<&DeviceIdentity>,
    request: &DeviceRequest,
    generation: &str,
) -> (Option<String>, Vec<String>) {
    let parent = parent(request).cloned();
    if request.iot_edge {
        let current = existing.and_then(|device| device.device_scope.as_ref());
        // If the registry was imported from another hub, children contain the scopes from there.
        let mut candidates = current.into_iter().chain(&request.device_scope);
        let scope = candidates.find(|scope| is_own(scope, &request.id)).cloned();
        let scope = scope.unwrap_or_else(|| format!("{EDGE}{}-{generation}", request.id));
        return (Some(scope), parent.into_iter().collect());
    }
    (parent.clone(), parent.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registry::{IfMatch, PutDevice, PutMode, put};
    use crate::test_values::fresh;

    const OWN: &str = "ms-azure-iot-edge://d-generation1";
    const PARENT: &str = "ms-azure-iot-edge://p-g0";

    /// A request: whether it is an edge device, `deviceScope` with `-` for none, and `parentScopes`.
    type Scopes<'a> = (bool, &'a str, &'a [&'a str]);

    fn request((iot_edge, scope, parents): Scopes<'_>) -> DeviceRequest {
        DeviceRequest {
            iot_edge,
            device_scope: Some(scope.to_owned()).filter(|scope| scope != "-"),
            parent_scopes: parents.iter().map(|&parent| parent.to_owned()).collect(),
            ..DeviceRequest::new(DeviceId::new("d").unwrap())
        }
    }

    #[track_caller]
    fn check(puts: &[Scopes<'_>], scope: Option<&str>, parents: &[&str]) {
        let mut device = None;
        for (number, asked) in (1..).zip(puts) {
            let mode = PutMode::CreateOrUpdate(IfMatch::Any);
            let change = PutDevice { mode, request: request(*asked), fresh: fresh(number) };
            device = Some(put(device.as_ref(), &change).unwrap());
        }
        let device = device.unwrap();
        assert_eq!(device.device_scope.as_deref(), scope, "{puts:?}");
        assert_eq!(device.parent_scopes, parents, "{puts:?}");
    }

    #[test]
    fn edge_device_is_found_by_scope() {
        let named = |scope| edge_device(scope).map(|device| device.to_string());
        assert_eq!(named("ms-azure-iot-edge://my-edge-638").as_deref(), Some("my-edge"));
        for invalid in ["", "my-edge-638", "ms-azure-iot-edge://edge", "ms-azure-iot-edge://-638"] {
            assert_eq!(named(invalid), None, "{invalid}");
        }
        assert_eq!(named("ms-azure-iot-edge://edge-"), None);
    }

    /// Otherwise it would receive the keys of the children of the other device.
    #[test]
    fn edge_device_cannot_have_the_scope_of_another_device() {
        const LONGER: &str = "ms-azure-iot-edge://d-1-638";
        check(&[(true, LONGER, &[])], Some(OWN), &[]);
        check(&[(false, LONGER, &[]), (true, "-", &[])], Some(OWN), &[]);
    }

    #[test]
    fn edge_device_keeps_its_first_scope() {
        check(&[(true, "-", &[])], Some(OWN), &[]);
        check(&[(true, "", &[])], Some(OWN), &[]);
        check(&[(true, PARENT, &[])], Some(OWN), &[]);
        check(&[(true, "ms-azure-iot-edge://d-7", &[])], Some("ms-azure-iot-edge://d-7"), &[]);
        check(&[(true, "-", &[]), (true, "-", &[])], Some(OWN), &[]);
        check(&[(true, "-", &[]), (true, "ms-azure-iot-edge://d-7", &[])], Some(OWN), &[]);
        check(&[(false, PARENT, &[]), (true, PARENT, &[])], Some(OWN), &[]);
    }

    #[test]
    fn parent_of_an_edge_device_is_in_parent_scopes() {
        check(&[(true, "-", &[PARENT])], Some(OWN), &[PARENT]);
        check(&[(true, "-", &[]), (true, OWN, &[PARENT])], Some(OWN), &[PARENT]);
        check(&[(true, "-", &[PARENT]), (true, OWN, &[])], Some(OWN), &[]);
    }

    #[test]
    fn parent_of_other_devices_is_in_device_scope() {
        check(&[(false, "-", &[])], None, &[]);
        check(&[(false, PARENT, &[])], Some(PARENT), &[PARENT]);
        check(&[(false, "-", &[PARENT])], Some(PARENT), &[PARENT]);
        check(&[(false, "-", &[]), (false, PARENT, &[])], Some(PARENT), &[PARENT]);
        check(&[(false, "-", &[]), (false, OWN, &[PARENT])], Some(PARENT), &[PARENT]);
        check(&[(true, "-", &[PARENT]), (false, OWN, &[PARENT])], Some(PARENT), &[PARENT]);
        check(&[(true, "-", &[]), (false, OWN, &[])], None, &[]);
        check(&[(false, PARENT, &[]), (false, "", &[PARENT])], None, &[]);
        check(&[(false, PARENT, &[]), (false, "-", &[])], None, &[]);
    }
}
