//! `$cbs` for devices (device-protocols.md 3.3).

use std::time::Duration;

use ironhub_wire::amqp::{MessageId, Role, Value};

use super::{EVENTS, FAR, disable, own_token};
use crate::client::sas::{KeyForm, token};
use crate::clock;
use crate::frontends::amqp::tests::client::status;
use crate::frontends::amqp::tests::frontend::Frontend;
use crate::hub::test_hub::{HOST, POLICY_KEY, run};

/// Returns the status code of a put-token request, and whether the client may then send telemetry for `path`.
fn check(audience: &str, token: String, path: &str, expected: i64) {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect_cbs().await;
        assert_eq!(client.put(audience, token.clone()).await, expected, "{audience}");
        let address = format!("/{path}/messages/events");
        client.attach(2, Role::Sender, &address).await;
        if expected == 200 {
            client.answer_to_attach(2).await;
        } else {
            assert_eq!(client.fault().await, "detach amqp:unauthorized-access", "{audience}");
        }
    });
}

fn policy(resource: &str, name: &str) -> String {
    token(resource, name, POLICY_KEY, KeyForm::Decoded, FAR).unwrap()
}

#[test]
fn accepts_all_forms_of_audiences() {
    let own = || own_token("devices/dev1", FAR);
    for audience in [
        format!("{HOST}/devices/dev1"),
        format!("{HOST}%2Fdevices%2Fdev1"),
        format!("{HOST}%2fdevices%2fdev1"),
        format!("amqps://{HOST}:5671/devices/dev1"),
        HOST.to_owned(),
    ] {
        check(&audience, own(), "devices/dev1", 200);
    }
    let module = "devices/dev1/modules/mod1";
    check(&format!("{HOST}/{module}"), own_token(module, FAR), module, 200);
    check(HOST, policy(HOST, "device"), "devices/dev1", 200);
    check(HOST, policy(HOST, "iothubowner"), module, 200);
    check(&format!("{HOST}/devices/dev1"), policy(HOST, "device"), "devices/dev1", 200);
    let narrow = format!("{HOST}/devices/dev1");
    check(&narrow, policy(&narrow, "device"), "devices/dev1", 200);
}

#[test]
fn a_module_token_with_the_audience_of_its_device_is_valid_only_for_the_module() {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect_cbs().await;
        let token = own_token("devices/dev1/modules/mod1", FAR);
        assert_eq!(client.put(&format!("{HOST}/devices/dev1"), token).await, 200);
        client.attach(2, Role::Sender, EVENTS).await;
        assert_eq!(client.fault().await, "detach amqp:unauthorized-access");
        client.attached(3, Role::Sender, "/devices/dev1/modules/mod1/messages/events").await;
    });
}

#[test]
fn refuses_invalid_tokens() {
    let own = |path: &str| own_token(path, FAR);
    let audience = |path: &str| format!("{HOST}/{path}");
    let dev1 = "devices/dev1";
    check(&audience(dev1), own("devices/dev2"), dev1, 401);
    check(&audience(dev1), own_token(dev1, 1_000_000_000), dev1, 401);
    check(&audience("devices/nobody"), own("devices/nobody"), "devices/nobody", 401);
    check(&audience("devices/off"), own("devices/off"), "devices/off", 404);
    check(&audience("devices/dev1/modules/none"), own("devices/dev1/modules/none"), dev1, 401);
    check("other.example.test/devices/dev1", own(dev1), dev1, 404);
    check(&audience(dev1), "garbage".to_owned(), dev1, 401);
    let other_key = "YW5vdGhlcmFub3RoZXJhbm90aGVyYW5vdGhlcg==";
    // Without the key, nobody learns that `off` exists and is disabled.
    for device in [dev1, "devices/off"] {
        let forged = token(&audience(device), "", other_key, KeyForm::Decoded, FAR).unwrap();
        check(&audience(device), forged, dev1, 401);
    }
}

#[test]
fn malformed_requests_return_400() {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect_device().await;
        let body = Value::String(own_token("devices/dev1", FAR).into());
        let kind = ("type", "servicebus.windows.net:sastoken");
        let name = ("name", "x");
        for (keys, body) in [
            (vec![kind, name], &body),
            (vec![("operation", "delete-token"), kind, name], &body),
            (vec![("operation", "put-token"), kind], &body),
            (vec![("operation", "put-token"), kind, name], &Value::Int(5)),
            (vec![("operation", "put-token"), kind, name], &Value::Null),
        ] {
            client.request(0, MessageId::Ulong(1), &keys, body).await;
            assert_eq!(status(&client.message(1).await), 400, "{keys:?}");
        }
        assert_eq!(client.put_own("devices/dev1").await, 200);
    });
}

#[test]
fn responses_keep_the_order_and_the_type_of_the_message_id() {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect_cbs().await;
        let kind = "servicebus.windows.net:sastoken";
        let ids = [
            MessageId::Ulong(0),
            MessageId::Uuid([9; 16]),
            MessageId::String("cbs".into()),
            MessageId::Ulong(1),
        ];
        for (id, name) in ids.iter().zip(["devices/dev1", "", "devices/dev2", "devices/none"]) {
            let token = match name {
                "" => policy(HOST, "device"),
                name => own_token(name, FAR),
            };
            let name = format!("{HOST}/{name}");
            let keys = &[("operation", "put-token"), ("type", kind), ("name", name.as_str())];
            client.request(0, id.clone(), keys, &Value::String(token.into())).await;
        }
        for (id, expected) in ids.into_iter().zip([200, 200, 200, 401]) {
            let answer = client.message(1).await;
            assert_eq!(answer.properties().unwrap().correlation_id, Some(id));
            assert_eq!(status(&answer), expected);
        }
    });
}

#[test]
fn renewing_a_token_keeps_links_and_updates_the_session() {
    run(|| async {
        let amqp = Frontend::with_options(|options| options.token_grace = Duration::ZERO).await;
        let mut client = amqp.connect_cbs().await;
        let soon = |seconds| own_token("devices/dev1", clock::now().0 / 1000 + seconds);
        let audience = format!("{HOST}/devices/dev1");
        assert_eq!(client.put(&audience, soon(2)).await, 200);
        client.attached(2, Role::Sender, EVENTS).await;
        assert_eq!(client.put(&audience, soon(3600)).await, 200);
        amqp.probe.until("dev1", |dev1| dev1.renewals == 1).await;
        tokio::time::sleep(Duration::from_millis(2500)).await;
        // The old token has expired, but the link stays attached.
        client.transfer(2, b"").await;
        client.next_disposition().await;
    });
}

#[test]
fn an_expired_token_detaches_only_its_own_links() {
    run(|| async {
        let amqp = Frontend::with_options(|options| options.token_grace = Duration::ZERO).await;
        let mut client = amqp.connect_cbs().await;
        let soon = own_token("devices/dev2", clock::now().0 / 1000 + 2);
        assert_eq!(client.put_own("devices/dev1").await, 200);
        assert_eq!(client.put(&format!("{HOST}/devices/dev2"), soon).await, 200);
        client.attached(2, Role::Sender, EVENTS).await;
        client.attached(3, Role::Sender, "/devices/dev2/messages/events").await;
        assert_eq!(client.fault().await, "detach amqp:unauthorized-access");
        amqp.probe.until("dev2", |dev2| !dev2.is_open()).await;
        client.transfer(2, b"").await;
        client.next_disposition().await;
    });
}

#[test]
fn device_links_stay_for_the_grace_period() {
    run(|| async {
        let amqp = Frontend::with_settings(|settings| settings.amqp_sas_grace_seconds = 2).await;
        let mut client = amqp.connect_cbs().await;
        let expires = clock::now().0 / 1000 + 2;
        let token = own_token("devices/dev1", expires);
        assert_eq!(client.put(&format!("{HOST}/devices/dev1"), token).await, 200);
        client.attached(2, Role::Sender, EVENTS).await;
        assert_eq!(client.fault().await, "detach amqp:unauthorized-access");
        assert!(clock::now().0 >= (expires + 2) * 1000);
        assert_eq!(client.fault().await, "close amqp:unauthorized-access");
    });
}

#[test]
fn a_connection_without_links_ends_with_its_last_credential() {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect_device().await;
        assert_eq!(client.put_own("devices/dev2").await, 200);
        disable(&amqp.hub, "dev1").await;
        tokio::time::sleep(Duration::from_millis(2500)).await;
        // The other token is still valid.
        assert_eq!(client.put_own("devices/dev2").await, 200);
        disable(&amqp.hub, "dev2").await;
        assert_eq!(client.fault().await, "close amqp:unauthorized-access");
    });
}

#[test]
fn a_refused_token_does_not_affect_other_links() {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect_sender().await;
        assert_eq!(client.put(&format!("{HOST}/devices/dev1"), "garbage".into()).await, 401);
        assert_eq!(client.put_own("devices/dev2").await, 200);
        let expired = own_token("devices/dev2", 1_000_000_000);
        assert_eq!(client.put(&format!("{HOST}/devices/dev2"), expired).await, 401);
        client.attached(3, Role::Sender, "/devices/dev2/messages/events").await;
        client.transfer(2, b"").await;
        client.next_disposition().await;
    });
}

#[test]
fn limits_the_tokens_of_a_connection() {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect_cbs().await;
        client.grant(1, 0, 10_000).await;
        // The connection keeps one token for each audience.
        let token = own_token("devices/dev1", FAR);
        for n in 0..crate::frontends::amqp::grants::GRANTS_MAX {
            assert_eq!(client.put(&format!("{HOST}/messages/{n}"), token.clone()).await, 200);
        }
        assert_eq!(client.put_own("devices/dev2").await, 403);
        // Renewing a token is possible even at the limit.
        assert_eq!(client.put(&format!("{HOST}/messages/7"), token).await, 200);
    });
}
