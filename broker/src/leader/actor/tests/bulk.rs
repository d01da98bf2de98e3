use ironhub_domain::ids::{DeviceId, IdentityId};
use ironhub_domain::registry::{RegenerateRequest, bulk};
use serde_json::{Value, json};

use crate::hub::test_hub::*;
use crate::leader::tests::run_with_hub;
use ironhub_api::session::CloseReason;

/// The errors of a bulk request, as identity and code.
async fn faults(hub: &TestHub, items: Value) -> Vec<String> {
    let items = bulk::parse(items.to_string().as_bytes()).unwrap();
    let faults = hub.leader.registry().bulk(items).await;
    let describe = |fault: &ironhub_domain::registry::ItemFault| {
        let module = fault.module.as_deref().map(|module| format!("/{module}")).unwrap_or_default();
        format!("{}{module} {}", fault.device, fault.error.code().name)
    };
    faults.iter().map(describe).collect()
}

fn id(text: &str) -> DeviceId {
    DeviceId::new(text).unwrap()
}

#[test]
fn all_import_modes_work_and_errors_have_the_order_of_the_items() {
    run_with_hub(async |hub| {
        let created = faults(
            &hub,
            json!([
                {"id": "d", "importMode": "create"},
                {"id": "a", "importMode": "create", "tags": {"t": 1}},
                {"id": "a", "moduleId": "m", "properties": {"desired": {"x": 1}}},
                {"id": "gone", "importMode": "Delete"},
                {"id": "b c"},
                {"id": "b", "importMode": "update"},
                {"id": "c", "status": "disabled"},
                {"id": "d", "moduleId": "m", "importMode": "updateTwin", "tags": {"y": 2}},
            ]),
        )
        .await;
        assert_eq!(
            created,
            [
                "d DeviceAlreadyExists",
                "gone DeviceNotFound",
                "b c ArgumentInvalid",
                "b DeviceNotFound"
            ]
        );
        let twin = hub.twin_view(&id("a").into()).await.twin;
        assert_eq!(twin.tags["t"], 1);
        let module = ironhub_domain::ids::ModuleId::new("m").unwrap();
        let twin = hub.twin_view(&IdentityId::module(id("a"), module)).await.twin;
        assert_eq!(twin.desired.values["x"], 1);
        assert!(!hub.leader.registry().identity(&id("c")).await.unwrap().identity.is_enabled());
        assert_eq!(hub.twin_view(crate::hub::test_hub::module()).await.twin.tags["y"], 2);
        let deleted = faults(
            &hub,
            json!([
                {"id": "a", "moduleId": "m", "importMode": "delete"},
                {"id": "c", "importMode": "deleteIfMatchETag", "eTag": "other"},
                {"id": "d", "importMode": "delete"},
            ]),
        )
        .await;
        assert_eq!(deleted, ["c PreconditionFailed"]);
        assert!(hub.leader.registry().modules(&id("a")).await.unwrap().is_empty());
        assert!(hub.leader.registry().identity(&id("d")).await.is_err());
    });
}

#[test]
fn a_session_is_notified_of_an_imported_twin() {
    run_with_hub(async |hub| {
        let client = hub.connect_for(DESIRED).await;
        let keys = json!({"symmetricKey": {"primaryKey": KEY, "secondaryKey": KEY}});
        let item = json!([{
            "id": "d", "importMode": "update", "authentication": keys,
            "properties": {"desired": {"a": 1}},
        }]);
        assert!(faults(&hub, item).await.is_empty());
        assert_eq!(&client.next_desired().await.body[..], br#"{"a":1,"$version":2}"#);
        assert_eq!(client.sink.close_reason(), None);
    });
}

#[test]
fn regenerated_keys_replace_the_old_ones_and_close_their_sessions() {
    run_with_hub(async |hub| {
        let of_device = hub.connect(device()).await;
        let of_module = hub.connect(module()).await;
        let rotate = async |key: &str| {
            let body = json!({"policyKey": key, "devices": [
                {"id": "d"}, {"id": "d", "moduleId": "m"}, {"id": "nobody"}, {"id": "d"},
            ]});
            let request = RegenerateRequest::parse(body.to_string().as_bytes()).unwrap();
            let (rotated, faults) = hub.leader.registry().regenerate_keys(&request).await;
            let codes: Vec<_> = faults.iter().map(|fault| fault.error.code().name).collect();
            assert_eq!(codes, ["DeviceNotFound", "DeviceDefinedMultipleTimes"]);
            assert_eq!(rotated.len(), 2);
            rotated.into_iter().map(|one| one.keys).collect::<Vec<_>>()
        };
        for secondary in rotate("secondary").await {
            assert_eq!(secondary.primary, KEY);
            assert_ne!(secondary.secondary, KEY);
        }
        for client in [&of_device, &of_module] {
            assert_eq!(client.sink.close_reason(), None, "its key is still valid");
        }
        rotate("swap").await;
        let new = rotate("secondary").await;
        for client in [&of_device, &of_module] {
            assert_eq!(client.sink.close_reason(), Some(CloseReason::Rekeyed));
        }
        for (identity, keys) in [device(), module()].into_iter().zip(new) {
            hub.log_in(identity, &key_token(identity, &keys.primary)).await.unwrap();
            assert!(hub.log_in(identity, &key_token(identity, KEY)).await.is_err());
        }
    });
}
