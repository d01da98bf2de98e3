use std::collections::BTreeMap;

use super::*;
use crate::auth::SasToken;
use crate::device::{Authentication, DeviceIdentity, DeviceStatus, ModuleIdentity};
use crate::ids::{DeviceId, IdentityId};
use crate::limits::{GATEWAYS_ABOVE_MAX, MODULES_MAX};
use crate::registry::{DeviceRequest, PutDevice, PutMode, put};
use crate::test_values::{device_id, fresh, identity, module_id};
use crate::time::UnixMs;

/// A device with the generation id `generation1`. Devices named `gw…` are edge devices.
fn device(name: &str, parent: Option<&str>) -> DeviceIdentity {
    let mut request = DeviceRequest::new(device_id(name));
    request.iot_edge = name.starts_with("gw");
    request.parent_scopes = parent.map(scope).into_iter().collect();
    put(None, &PutDevice { mode: PutMode::Create, request, fresh: fresh(1) }).unwrap()
}

fn scope(device: &str) -> String {
    format!("ms-azure-iot-edge://{device}-generation1")
}

fn module_of(device: &str, name: &str) -> ModuleIdentity {
    let device = device_id(device);
    let keys = fresh(1).keys;
    ModuleIdentity {
        device,
        id: module_id(name),
        generation: "1".into(),
        etag: "e".into(),
        authentication: Authentication::Sas(keys),
        managed_by: None,
        created: UnixMs(1),
    }
}

/// Devices by id, which are read one by one like in the hub.
#[derive(Clone)]
struct Registry(BTreeMap<DeviceId, DeviceIdentity>);

impl Registry {
    /// `gw1` has the children `gw2` and `leaf1`, and `gw2` has `leaf2`. `gw3` and `leaf3` have no parent and no
    /// children.
    fn new() -> Self {
        let devices = [
            device("gw1", None),
            device("gw2", Some("gw1")),
            device("gw3", None),
            device("leaf1", Some("gw1")),
            device("leaf2", Some("gw2")),
            device("leaf3", None),
        ];
        Self(devices.into_iter().map(|device| (device.id.clone(), device)).collect())
    }

    fn change(&mut self, name: &str, change: impl FnOnce(&mut DeviceIdentity)) {
        change(self.0.get_mut(&device_id(name)).unwrap());
    }

    fn ancestors(&self, name: &str) -> Ancestors {
        let mut ancestors = Ancestors::new(&self.0[&device_id(name)]);
        while let Some(needed) = ancestors.needs().cloned() {
            ancestors.take(self.0.get(&needed));
        }
        ancestors
    }

    /// The gateways that may connect as this device or module.
    fn gateways_for(&self, name: &str) -> Vec<String> {
        let IdentityId { device, module } = identity(name);
        let ancestors = self.ancestors(device.as_str());
        ancestors.gateways_for(module.as_ref()).map(ToString::to_string).collect()
    }
}

#[test]
fn gateway_can_connect_its_modules_and_everything_below_it() {
    let registry = Registry::new();
    for (identity, gateways) in [
        ("gw1", &[][..]),
        ("gw1/temp", &["gw1"]),
        ("gw1/$edgeAgent", &["gw1"]),
        ("gw1/$edgeHub", &[]),
        ("leaf1", &["gw1"]),
        ("leaf1/m", &["gw1"]),
        ("leaf1/$edgeHub", &["gw1"]),
        ("gw2", &["gw1"]),
        ("gw2/$edgeHub", &["gw1"]),
        ("gw2/temp", &["gw2", "gw1"]),
        ("leaf2", &["gw2", "gw1"]),
        ("gw3", &[]),
        ("leaf3", &[]),
        ("leaf3/m", &[]),
    ] {
        assert_eq!(registry.gateways_for(identity), gateways, "{identity}");
    }
}

#[test]
fn broken_chain_disconnects_everything_below() {
    type Change = fn(&mut DeviceIdentity);
    let disable: Change = |device| device.status = DeviceStatus::Disabled;
    let recreate: Change = |device| device.device_scope = Some("ms-azure-iot-edge://gw2-2".into());
    let no_edge: Change = |device| device.iot_edge = false;
    let move_away: Change = |device| device.parent_scopes = vec![scope("gw3")];
    let orphan: Change = |device| device.parent_scopes.clear();
    let wrong_generation: Change =
        |device| device.parent_scopes = vec!["ms-azure-iot-edge://gw1-2".into()];
    for (changed, change, gateways) in [
        ("gw1", disable, &["gw2"][..]),
        ("gw2", disable, &[]),
        ("gw2", recreate, &[]),
        ("gw2", no_edge, &[]),
        ("gw2", move_away, &["gw2", "gw3"]),
        ("gw2", orphan, &["gw2"]),
        ("leaf2", disable, &[]),
        ("leaf2", orphan, &[]),
        ("leaf2", move_away, &["gw3"]),
        ("leaf2", wrong_generation, &[]),
    ] {
        let mut registry = Registry::new();
        registry.change(changed, change);
        assert_eq!(registry.gateways_for("leaf2"), gateways, "{changed}");
    }
    let mut registry = Registry::new();
    registry.0.remove(&device_id("gw2"));
    assert!(registry.gateways_for("leaf2").is_empty());
}

#[test]
fn circles_and_long_chains_end() {
    let mut registry = Registry::new();
    registry.change("gw1", |device| device.parent_scopes = vec![scope("gw2")]);
    assert_eq!(registry.gateways_for("gw1"), ["gw2"]);
    assert_eq!(registry.gateways_for("leaf1"), ["gw1", "gw2"]);
    for n in 10..30 {
        let above = format!("gw{}", n - 1);
        let device = device(&format!("gw{n}"), Some(&above).map(|x| x.as_str()).filter(|_| n > 10));
        registry.0.insert(device.id.clone(), device);
    }
    assert_eq!(registry.gateways_for("gw29").len(), GATEWAYS_ABOVE_MAX);
}

#[test]
fn path_through_a_gateway_is_found() {
    let mut registry = Registry::new();
    let passes = |registry: &Registry, device: &str, edge: &str, gateway: &str| {
        registry.ancestors(device).has_path_through(&device_id(edge), &device_id(gateway))
    };
    for (device, edge, gateway, expected) in [
        ("gw1", "gw1", "gw1", true),
        ("gw2", "gw2", "gw1", true),
        ("gw2", "gw2", "gw2", true),
        ("gw2", "gw1", "gw1", true),
        ("leaf1", "gw1", "gw1", true),
        ("leaf2", "gw2", "gw1", true),
        ("leaf2", "gw1", "gw1", true),
        ("leaf2", "gw1", "gw2", false),
        ("gw1", "gw1", "gw2", false),
        ("gw1", "gw2", "gw1", false),
        ("leaf1", "gw2", "gw1", false),
        ("leaf1", "leaf1", "gw1", false),
        ("leaf3", "gw1", "gw1", false),
        ("gw3", "gw3", "gw1", false),
    ] {
        assert_eq!(passes(&registry, device, edge, gateway), expected, "{device} {edge} {gateway}");
    }
    registry.change("leaf1", |device| device.status = DeviceStatus::Disabled);
    registry.change("gw2", |device| device.status = DeviceStatus::Disabled);
    assert!(passes(&registry, "leaf1", "gw1", "gw1"), "the gateway must learn that it is disabled");
    assert!(!passes(&registry, "gw2", "gw2", "gw1"));
    assert!(!passes(&registry, "gw2", "gw1", "gw1"));
}

#[test]
fn signers_are_found_by_scope() {
    let sig = "A".repeat(43) + "%3D";
    for (resource, signers) in [
        ("hub%2Fdevices%2Fgw1%2Fmodules%2F%2524edgeHub", &["gw1"][..]),
        ("hub%2Fdevices%2Fgw1%2Fmodules%2F%24edgeHub", &["gw1"]),
        ("hub/devices/gw1/modules/$edgeHub", &["gw1"]),
        ("hub%2Fdevices%2Fa%2523b%2Fmodules%2F%2524edgeHub", &["a%23b", "a#b"]),
        ("hub%2Fdevices%2Fgw1%2Fmodules%2F%252524edgeHub", &["gw1"]),
        (
            "hub%2Fdevices%2FGw%25253A1%252527%2Fmodules%2F%252524edgeHub",
            &["Gw%253A1%2527", "Gw%3A1%27", "Gw:1'"],
        ),
        ("hub%2Fdevices%2Fgw1%2Fmodules%2F%252524edgeAgent", &[]),
        ("hub%2Fdevices%2Fgw1%2Fmodules%2F%25252524edgeHub", &[]),
        ("hub%2Fdevices%2Fgw1%2Fmodules%2F%2524edgeAgent", &[]),
        ("hub%2Fdevices%2Fgw1%2Fmodules%2F%2524edgehub", &[]),
        ("hub%2Fdevices%2Fgw1", &[]),
        ("hub%2Fdevices%2F%2524edgeHub", &[]),
        ("hub", &[]),
    ] {
        let token = SasToken::parse(&format!("SharedAccessSignature sr={resource}&sig={sig}&se=1"));
        let found = edge_hub_signers(&token.unwrap());
        let found: Vec<_> = found.iter().map(DeviceId::as_str).collect();
        assert_eq!(found, signers, "{resource}");
    }
}

#[test]
fn missing_runtime_modules_are_created() {
    let gw1 = device("gw1", None);
    let missing = |modules: &[ModuleIdentity]| {
        runtime_modules(&gw1, modules, false, &fresh(7))
            .map(|made| made.iter().map(|module| module.id.to_string()).collect::<Vec<_>>())
    };
    assert_eq!(missing(&[]), Ok(vec![EDGE_AGENT.into(), EDGE_HUB.into()]));
    assert_eq!(missing(&[module_of("gw1", EDGE_HUB)]), Ok(vec![EDGE_AGENT.into()]));
    let mut modules: Vec<_> =
        (0..MODULES_MAX).map(|n| module_of("gw1", &format!("m{n}"))).collect();
    assert_eq!(missing(&modules), Ok(vec![EDGE_AGENT.into(), EDGE_HUB.into()]));
    modules.extend([EDGE_AGENT, EDGE_HUB].map(|id| module_of("gw1", id)));
    assert_eq!(missing(&modules), Ok(Vec::new()));
}

#[test]
fn existing_runtime_modules_are_replaced_when_a_device_becomes_a_gateway() {
    let planted = [module_of("gw1", EDGE_HUB), module_of("gw1", "m")];
    let made = runtime_modules(&device("gw1", None), &planted, true, &fresh(7)).unwrap();
    let made: Vec<_> = made.iter().map(|m| (m.id.as_str(), &m.authentication)).collect();
    let none = Authentication::None;
    assert_eq!(made, [(EDGE_AGENT, &none), (EDGE_HUB, &none)]);
}

/// Offers all devices and modules of the registry to each page, until the scope ends.
fn pages(registry: &Registry, edge: &str, from: &str, size: usize) -> Vec<Vec<String>> {
    let edge = registry.0[&device_id(edge)].clone();
    let mut at = ScopePosition::parse(from).unwrap();
    let mut pages = Vec::new();
    loop {
        let mut page = ScopePage::new(edge.clone(), at, size);
        while page.position().part <= 1 && page.room() > 0 {
            let own = page.position().part == 0;
            let after = page.position().after.as_ref().map(|after| after.device.clone());
            let offered = registry.0.values().filter(|device| (device.id == edge.id) == own);
            for device in
                offered.filter(|device| after.as_ref().is_none_or(|after| device.id >= *after))
            {
                let name = device.id.as_str();
                page.take(device.clone(), vec![module_of(name, "m1"), module_of(name, "m2")]);
            }
            if page.room() > 0 {
                page.end_part();
            }
        }
        at = ScopePosition::parse(&page.position().to_string()).unwrap();
        assert_eq!(&at, page.position());
        let devices = page.devices.iter().map(|device| device.id.to_string());
        let modules = page.modules.iter();
        let modules =
            modules.map(|module| IdentityId::module(module.device.clone(), module.id.clone()));
        pages.push(devices.chain(modules.map(|module| module.to_string())).collect());
        if at.part > 1 {
            return pages;
        }
    }
}

#[test]
fn pages_contain_each_entry_of_the_scope_once() {
    let mut registry = Registry::new();
    let all = ["gw1", "gw1/m1", "gw1/m2", "gw2", "leaf1", "leaf1/m1", "leaf1/m2"];
    for size in 1..10 {
        let pages = pages(&registry, "gw1", "0", size);
        assert!(pages.iter().all(|page| page.len() <= size));
        let mut found: Vec<_> = pages.into_iter().flatten().collect();
        found.sort();
        assert_eq!(found, all, "{size}");
    }
    for forged in ["1/leaf3", "1/leaf3/m", "1/gw3", "0/gw3", "0/leaf3/m", "1/gw2"] {
        let found = pages(&registry, "gw1", forged, 100).concat();
        assert!(found.iter().all(|entry| all.contains(&entry.as_str())), "{forged} {found:?}");
    }
    registry.change("leaf1", |device| device.status = DeviceStatus::Disabled);
    registry.change("gw2", |device| device.status = DeviceStatus::Disabled);
    assert_eq!(pages(&registry, "gw1", "1", 9).concat(), ["leaf1", "leaf1/m1", "leaf1/m2"]);
    assert!(pages(&registry, "leaf3", "1", 9).concat().is_empty());
    registry.change("leaf3", |device| device.device_scope = Some(scope("gw1")));
    assert!(pages(&registry, "leaf3", "1", 9).concat().is_empty(), "a child has no children");
}

#[test]
fn invalid_positions_are_refused() {
    for invalid in ["", "x", "-1", "1/", "1//", "1/a b", "1/a/b/c", "4294967296"] {
        assert!(ScopePosition::parse(invalid).is_err(), "{invalid}");
    }
}
