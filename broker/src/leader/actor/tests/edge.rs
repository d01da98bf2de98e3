//! Permissions of IoT Edge gateways, and when they end (edge.md 4).

use ironhub_domain::HubError;
use ironhub_domain::device::{Authentication, DeviceIdentity, DeviceStatus};
use ironhub_domain::edge::{EDGE_AGENT, EDGE_HUB, ScopePosition};
use ironhub_domain::event::{AuthMethod, AuthScope, AuthType};
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId};
use ironhub_domain::registry::{
    AuthenticationRequest, DeviceRequest, IfMatch, ImportItem, ModuleRequest, PutMode,
};

use super::credentials::policy_token;
use crate::hub::test_hub::*;
use ironhub_api::session::{CloseReason, SessionStart};
use ironhub_api::views::Credentials;

fn id(text: &str) -> DeviceId {
    DeviceId::new(text).unwrap()
}

/// Parses `gw1` or `gw1/$edgeHub`.
fn identity(text: &str) -> IdentityId {
    match text.split_once('/') {
        Some((device, module)) => IdentityId::module(id(device), ModuleId::new(module).unwrap()),
        None => id(text).into(),
    }
}

/// The gateways `gw1` and, below it, `gw2`. Each has a child device, and an `$edgeHub` with the key [`KEY`]. `other` is
/// an unrelated gateway.
struct Tree(TestHub);

impl Tree {
    async fn new() -> Self {
        let tree = Self(TestHub::start(&Disks::new(), Default::default()).await);
        for (name, parent) in [
            ("gw1", None),
            ("gw2", Some("gw1")),
            ("other", None),
            ("leaf1", Some("gw1")),
            ("leaf2", Some("gw2")),
        ] {
            let mut request = DeviceRequest::new(id(name));
            request.authentication = AuthenticationRequest::Sas(keys(OTHER_KEY));
            request.iot_edge = !name.starts_with("leaf");
            if let Some(parent) = parent {
                request.parent_scopes = vec![tree.device(parent).await.device_scope.unwrap()];
            }
            let is_edge = request.iot_edge;
            tree.0.leader.registry().put(PutMode::Create, request).await.unwrap();
            if is_edge {
                tree.set_key(&format!("{name}/{EDGE_HUB}"), KEY).await;
            }
        }
        tree
    }

    async fn device(&self, name: &str) -> DeviceIdentity {
        self.0.leader.registry().identity(&id(name)).await.unwrap().identity
    }

    async fn change(&self, name: &str, change: impl FnOnce(&mut DeviceRequest)) {
        let mut request = DeviceRequest::from_device(self.device(name).await);
        change(&mut request);
        self.0.leader.registry().put(PutMode::Update(IfMatch::Any), request).await.unwrap();
    }

    async fn set_key(&self, module: &str, key: &str) {
        let IdentityId { device, module } = identity(module);
        let request = ModuleRequest {
            device,
            id: module.unwrap(),
            authentication: AuthenticationRequest::Sas(keys(key)),
            managed_by: None,
        };
        self.0
            .leader
            .registry()
            .put_module(PutMode::CreateOrUpdate(IfMatch::Any), request)
            .await
            .unwrap();
    }

    async fn connect(&self, name: &str, credentials: Credentials) -> Result<Client, HubError> {
        self.0.connect_with(&identity(name), credentials, SessionStart::None).await
    }
}

fn by(gateway: &str) -> Credentials {
    key_token(&identity(gateway), KEY)
}

#[test]
fn an_edge_device_is_created_with_the_modules_of_its_runtime() {
    run(|| async {
        let tree = Tree(TestHub::start(&Disks::new(), Default::default()).await);
        let item = |json: &str| ImportItem::parse(json.as_bytes());
        let edge = r#""capabilities":{"iotEdge":true}"#;
        let faults = tree.0.leader.registry().bulk(vec![
            item(&format!(r#"{{"id":"plain",{edge}}}"#)),
            item(&format!(r#"{{"id":"with-twin",{edge},"tags":{{"a":1}}}}"#)),
            item(r#"{"id":"later"}"#),
        ]);
        assert_eq!(faults.await, []);
        tree.change("later", |device| device.iot_edge = true).await;
        for name in ["plain", "with-twin", "later"] {
            let modules = tree.0.leader.registry().modules(&id(name)).await.unwrap();
            let modules: Vec<_> = modules.iter().map(|module| &module.identity).collect();
            assert_eq!(
                modules.iter().map(|module| module.id.as_str()).collect::<Vec<_>>(),
                [EDGE_AGENT, EDGE_HUB]
            );
            assert!(modules.iter().all(|module| module.authentication == Authentication::None));
        }
    });
}

#[test]
fn edge_hub_connects_only_identities_below_it_and_only_with_its_own_key() {
    run(|| async {
        let tree = Tree::new().await;
        tree.set_key("gw1/temp", KEY).await;
        tree.set_key("leaf1/m", KEY).await;
        // A module of an ordinary device may have this name, too.
        tree.set_key(&format!("leaf1/{EDGE_HUB}"), KEY).await;
        let hub = |device: &str| by(&format!("{device}/{EDGE_HUB}"));
        let by_device_key = key_token(&identity("gw1/$edgeHub"), OTHER_KEY);
        for (name, credentials, expected) in [
            ("leaf1", hub("gw1"), true),
            ("leaf1/m", hub("gw1"), true),
            ("gw1/temp", hub("gw1"), true),
            ("gw2", hub("gw1"), true),
            ("gw2/$edgeHub", hub("gw1"), true),
            ("leaf2", hub("gw1"), true),
            ("leaf2", hub("gw2"), true),
            ("gw1", hub("gw1"), false),
            ("gw1", hub("gw2"), false),
            ("gw1/temp", hub("gw2"), false),
            ("leaf1", hub("gw2"), false),
            ("leaf1", hub("other"), false),
            ("other", hub("gw1"), false),
            ("other/$edgeHub", hub("gw1"), false),
            ("leaf1/nobody", hub("gw1"), false),
            ("nobody", hub("gw1"), false),
            ("leaf1/m", hub("leaf1"), false),
            ("leaf1", by("gw1/temp"), false),
            ("leaf1", by_device_key, false),
            ("leaf1", policy_token("service"), false),
        ] {
            let what = format!("{name} {:?}", credentials.token);
            let client = tree.connect(name, credentials.clone()).await;
            let login =
                tree.0.leader.gateways().authenticate_client(&identity(name), &credentials).await;
            assert_eq!((client.is_ok(), login.is_ok()), (expected, expected), "{what}");
            // A gateway may only connect other identities. HTTPS requests need the identity's own credentials.
            assert!(tree.0.log_in(&identity(name), &credentials).await.is_err(), "{what}");
            let Ok(client) = client else { continue };
            let module = name.contains('/');
            let scope = if module { AuthScope::Module } else { AuthScope::Device };
            let expected = AuthMethod { scope, kind: AuthType::SymmetricKey };
            assert_eq!((client.session.info().auth, login.unwrap().auth), (expected, expected));
        }
    });
}

#[test]
fn sessions_end_when_their_gateway_loses_its_permission() {
    run(|| async {
        for change in [
            "gateway disabled",
            "gateway deleted",
            "gateway no edge device",
            "key changed",
            "module deleted",
            "parent changed",
            "parent removed",
            "child disabled",
        ] {
            let tree = Tree::new().await;
            let gateway = by("gw1/$edgeHub");
            let client = tree.connect("leaf2", gateway.clone()).await.unwrap();
            let bystander =
                tree.connect("leaf1", key_token(&identity("leaf1"), OTHER_KEY)).await.unwrap();
            let router = &tree.0.leader;
            let other = tree.device("other").await.device_scope.unwrap();
            match change {
                "gateway disabled" => {
                    tree.change("gw1", |device| device.status = DeviceStatus::Disabled).await
                }
                "gateway deleted" => {
                    router.registry().delete_identity(&id("gw1"), None).await.unwrap()
                }
                "gateway no edge device" => {
                    tree.change("gw2", |device| device.iot_edge = false).await
                }
                "key changed" => tree.set_key("gw1/$edgeHub", OTHER_KEY).await,
                "module deleted" => {
                    let edge_hub = ModuleId::new(EDGE_HUB).unwrap();
                    router.registry().delete_module(&id("gw1"), &edge_hub, None).await.unwrap();
                }
                "parent changed" => {
                    tree.change("gw2", |device| device.parent_scopes = vec![other]).await
                }
                "parent removed" => {
                    tree.change("leaf2", |device| device.device_scope = Some(String::new())).await
                }
                _ => tree.change("leaf2", |device| device.status = DeviceStatus::Disabled).await,
            }
            let reason = client.sink.wait_for_close().await;
            assert!(matches!(reason, CloseReason::Rekeyed | CloseReason::Disabled), "{change}");
            assert!(tree.connect("leaf2", gateway).await.is_err(), "{change}");
            assert_eq!(bystander.sink.close_reason(), None, "{change}");
        }
    });
}

#[test]
fn a_session_can_be_renewed_by_its_gateway_and_survives_updates_with_the_same_keys() {
    run(|| async {
        let tree = Tree::new().await;
        let client = tree.connect("leaf1", by("gw1/$edgeHub")).await.unwrap();
        tree.set_key("gw1/$edgeHub", KEY).await;
        let renewed = client.session.renew(by("gw1/$edgeHub")).unwrap().await.unwrap();
        assert!(renewed.is_ok());
        for wrong in [by("other/$edgeHub"), by("gw1/$edgeAgent")] {
            assert!(client.session.renew(wrong).unwrap().await.unwrap().is_err());
        }
        assert_eq!(client.sink.close_reason(), None);
    });
}

#[test]
fn a_scope_lists_each_child_once_and_is_visible_to_gateways_above_it() {
    run(|| async {
        let tree = Tree::new().await;
        let router = &tree.0.leader;
        let scope = tree.device("gw1").await.device_scope.unwrap();
        for n in 0..50 {
            let mut request = DeviceRequest::new(id(&format!("child{n}")));
            request.device_scope = Some(scope.clone());
            router.registry().put(PutMode::Create, request).await.unwrap();
            if n % 10 == 0 {
                tree.set_key(&format!("child{n}/m"), KEY).await;
            }
        }
        let gateway = tree.device("gw1").await;
        for size in [1, 7, 1000] {
            let mut found = Vec::new();
            let mut next = Some(ScopePosition::default());
            while let Some(at) = next {
                let page = router
                    .gateways()
                    .scope_identities(&gateway, &gateway.id, at, size)
                    .await
                    .unwrap();
                assert!(page.devices.len() + page.modules.len() <= size);
                found.extend(page.devices.iter().map(|device| device.id.to_string()));
                found.extend(
                    page.modules.iter().map(|module| format!("{}/{}", module.device, module.id)),
                );
                next = page.next;
            }
            let count = found.len();
            found.sort();
            found.dedup();
            // `gw1` and its two modules, `gw2`, `leaf1`, and 50 children of which 5 have a module.
            assert_eq!((found.len(), count), (60, 60), "{size}");
            assert!(!found.iter().any(|name| name.starts_with("gw2/") || name == "leaf2"));
        }
        let can_read = async |gateway: &str, edge: &str| {
            let gateway = tree.device(gateway).await;
            router
                .gateways()
                .scope_identities(&gateway, &id(edge), ScopePosition::default(), 9)
                .await
                .is_ok()
        };
        assert!(can_read("gw1", "gw2").await && can_read("gw2", "gw2").await);
        for (gateway, edge) in
            [("gw2", "gw1"), ("other", "gw1"), ("gw1", "leaf1"), ("gw1", "nobody")]
        {
            assert!(!can_read(gateway, edge).await, "{gateway} {edge}");
        }
        tree.change("gw2", |device| device.status = DeviceStatus::Disabled).await;
        assert!(!can_read("gw1", "gw2").await);
    });
}

#[test]
fn a_parent_must_exist_and_not_be_a_descendant() {
    run(|| async {
        let tree = Tree::new().await;
        let scope = async |name: &str| tree.device(name).await.device_scope.unwrap();
        let gone = "ms-azure-iot-edge://gone-1".to_owned();
        for (name, parent, expected) in [
            ("leaf1", scope("gw2").await, true),
            ("leaf1", gone.clone(), false),
            ("leaf1", "gw1".to_owned(), false),
            ("gw1", scope("gw1").await, false),
            ("gw1", scope("gw2").await, false),
            ("gw1", scope("other").await, true),
        ] {
            let mut request = DeviceRequest::from_device(tree.device(name).await);
            let is_edge = request.iot_edge;
            request.parent_scopes = vec![parent.clone()];
            request.device_scope = request.device_scope.filter(|_| is_edge);
            let put = tree.0.leader.registry().put(PutMode::Update(IfMatch::Any), request).await;
            assert_eq!(put.is_ok(), expected, "{name} {parent}");
        }
        // An update keeps a deleted parent, because clients send back the identity that they have read.
        tree.0.leader.registry().delete_identity(&id("gw2"), None).await.unwrap();
        tree.change("leaf2", |device| device.status_reason = Some("moved".into())).await;
        let item = |json: String| ImportItem::parse(json.as_bytes());
        let new = "ms-azure-iot-edge://new-7";
        let ring = "ms-azure-iot-edge://ring";
        let faults = tree.0.leader.registry().bulk(vec![
            item(format!(r#"{{"id":"below","deviceScope":"{new}"}}"#)),
            item(format!(r#"{{"id":"orphan","deviceScope":"{gone}"}}"#)),
            item(format!(
                r#"{{"id":"new","deviceScope":"{new}","capabilities":{{"iotEdge":true}}}}"#
            )),
        ]);
        // In bulk requests, the parent may be missing.
        assert_eq!(faults.await, []);
        assert_eq!(tree.device("below").await.parent_scopes, [new]);
        assert_eq!(tree.device("orphan").await.parent_scopes, [gone]);
        let gateway = |own: u8, parent: u8| {
            item(format!(
                r#"{{"id":"ring{own}","deviceScope":"{ring}{own}-7","capabilities":{{"iotEdge":true}},
                    "parentScopes":["{ring}{parent}-7"]}}"#
            ))
        };
        let faults =
            tree.0.leader.registry().bulk(vec![gateway(1, 2), gateway(2, 3), gateway(3, 1)]).await;
        assert_eq!(faults.len(), 1, "the last one would close the ring: {faults:?}");
        let mut imported = Vec::new();
        for line in [gateway(4, 5), gateway(5, 4)] {
            let operation = line.unwrap().operation;
            imported.push(tree.0.leader.registry().carry_out(operation).await.is_ok());
        }
        assert_eq!(imported, [true, false], "the lines of an import");
    });
}
