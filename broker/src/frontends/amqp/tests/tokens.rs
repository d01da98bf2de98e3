use std::time::Duration;

use ironhub_wire::amqp::frame::SASL_HEADER;
use ironhub_wire::amqp::performative::Performative;
use ironhub_wire::amqp::sasl::SaslCode;
use ironhub_wire::amqp::{MessageId, Role, Value};

use super::client::{Client, status};
use super::frontend::Frontend;
use crate::client::sas::{KeyForm, token};
use crate::hub::test_hub::{HOST, KEY, POLICY_KEY, run};

const PARTITION: &str = "hub1/ConsumerGroups/$Default/Partitions/0";
const FAR: u64 = 4_000_000_000;

#[test]
fn accepts_tokens_for_iot_hub_and_event_hubs() {
    Frontend::run(async |amqp| {
        // Node clients of IoT hubs accept only 200, and Rust clients of event hubs only 202.
        for (resource, form, expected) in [
            (HOST.to_owned(), KeyForm::Decoded, 200),
            (format!("sb://{HOST}/hub1"), KeyForm::Text, 202),
            (format!("sb://{HOST}:5671/HUB1/consumergroups/$default"), KeyForm::Text, 202),
            (format!("{HOST}/messages/events"), KeyForm::Decoded, 200),
        ] {
            let mut client = amqp.connect_cbs().await;
            let token = token(&resource, "service", POLICY_KEY, form, FAR).expect("a token");
            assert_eq!(client.put(&resource, token).await, expected, "{resource}");
            client.attach(2, Role::Receiver, PARTITION).await;
            client.next_attach(2).await;
            client.grant(2, 0, 1).await;
            amqp.events.push(0, b"x");
            client.message(2).await;
        }
    });
}

#[test]
fn accepts_all_names_of_the_token_type() {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect_cbs().await;
        let token = token(HOST, "service", POLICY_KEY, KeyForm::Decoded, FAR).expect("a token");
        for (kind, expected) in [
            ("servicebus.windows.net:sastoken", 200),
            ("azure-devices.net:sastoken", 200),
            ("Azure-Devices.net:SasToken", 200),
            // Debian 12's `azure-eventhub` gives its SAS tokens this type.
            ("jwt", 200),
        ] {
            let keys = &[("operation", "put-token"), ("type", kind), ("name", HOST)];
            let body = Value::String(token.as_str().into());
            client.request(0, MessageId::Ulong(7), keys, &body).await;
            assert_eq!(status(&client.message(1).await), expected, "{kind}");
        }
    });
}

#[test]
fn refuses_invalid_tokens_and_keeps_the_connection() {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect_cbs().await;
        let of = |host: &str, policy, key: &str, expiry| {
            token(host, policy, key, KeyForm::Decoded, expiry).expect("a token")
        };
        for bad in [
            of(HOST, "service", "YW5vdGhlcmFub3RoZXJhbm90aGVyYW5vdGhlcg==", FAR),
            of(HOST, "nobody", POLICY_KEY, FAR),
            of(HOST, "service", POLICY_KEY, 1_000_000_000),
            of("other.example.test", "service", POLICY_KEY, FAR),
            "Bearer x".to_owned(),
            "SharedAccessSignature ".to_owned(),
            "x".repeat(20_000),
        ] {
            assert_eq!(client.put("a", bad.clone()).await, 401, "{bad:.80}");
        }
        assert_eq!(client.put_token(HOST, "service", 3600).await, 200);
    });
}

#[test]
fn reading_events_requires_service_connect_and_the_scope() {
    Frontend::run(async |amqp| {
        let other = format!("{HOST}/devices/dev1");
        for (resource, policy) in
            [(HOST, "device"), (HOST, "registryReadWrite"), (other.as_str(), "iothubowner")]
        {
            let mut client = amqp.connect_cbs().await;
            assert_eq!(client.put_token(resource, policy, 3600).await, 200);
            client.attach(2, Role::Receiver, PARTITION).await;
            assert_eq!(client.fault().await, "detach amqp:unauthorized-access", "{policy}");
            manage(&mut client).await;
            assert_eq!(ask(&mut client, "hub1", None).await, 401, "{policy}");
        }
    });
}

async fn manage(client: &mut Client) {
    client.attach(3, Role::Sender, "$management").await;
    client.attach(4, Role::Receiver, "$management").await;
    client.grant(4, 0, 100).await;
}

/// Returns the status code of a `$management` request that contains this token.
async fn ask(client: &mut Client, name: &str, token: Option<&str>) -> i64 {
    let mut keys = vec![("operation", "READ"), ("type", "com.microsoft:eventhub"), ("name", name)];
    keys.extend(token.map(|token| ("security_token", token)));
    client.request(3, MessageId::Ulong(1), &keys, &Value::Null).await;
    status(&client.message(4).await)
}

#[test]
fn management_requests_can_contain_a_token() {
    run(|| async {
        let amqp = Frontend::with_handshake_timeout(Duration::from_millis(500)).await;
        let mut client = amqp.connect().await;
        manage(&mut client).await;
        let of = |resource: &str, policy: &str, end| {
            token(resource, policy, POLICY_KEY, KeyForm::Text, end).expect("a token")
        };
        let entity = format!("sb://{HOST}/hub1");
        for bad in [
            of(&entity, "device", FAR),
            of(&entity, "service", 1_000_000_000),
            of(&format!("{entity}/ConsumerGroups/g"), "service", FAR),
            of(&format!("{HOST}/devices/dev1"), "iothubowner", FAR),
            "Bearer x".to_owned(),
        ] {
            assert_eq!(ask(&mut client, "hub1", Some(&bad)).await, 401, "{bad}");
            // Clients without access do not learn which event hubs exist.
            assert_eq!(ask(&mut client, "elsewhere", Some(&bad)).await, 401, "{bad}");
        }
        assert_eq!(ask(&mut client, "hub1", None).await, 401);
        let good = of(&entity, "service", FAR);
        assert_eq!(ask(&mut client, "hub1", Some(&good)).await, 200);
        // The token is valid for later requests too, until it expires.
        assert_eq!(ask(&mut client, "elsewhere", None).await, 404);
        client.attach(2, Role::Receiver, PARTITION).await;
        client.next_attach(2).await;
    });
}

#[test]
fn unknown_event_hubs_return_not_found() {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect_cbs().await;
        let wrong = format!("sb://{HOST}/hub2");
        let token = token(&wrong, "service", POLICY_KEY, KeyForm::Text, FAR).expect("a token");
        assert_eq!(client.put(&wrong, token).await, 202);
        manage(&mut client).await;
        assert_eq!(ask(&mut client, "hub2", None).await, 404);
        client.attach(2, Role::Receiver, "hub2/ConsumerGroups/$Default/Partitions/0").await;
        assert_eq!(client.fault().await, "detach amqp:not-found");
        // It permits nothing else.
        assert_eq!(ask(&mut client, "hub1", None).await, 401);
        client.attach(5, Role::Receiver, PARTITION).await;
        assert_eq!(client.fault().await, "detach amqp:unauthorized-access");
    });
}

#[test]
fn closes_connections_without_a_token() {
    run(|| async {
        let amqp = Frontend::with_handshake_timeout(Duration::from_millis(500)).await;
        let mut client = amqp.connect().await;
        assert_eq!(client.fault().await, "close amqp:unauthorized-access");
    });
}

#[test]
fn closes_clients_that_never_send_open() {
    run(|| async {
        let amqp = Frontend::with_handshake_timeout(Duration::from_millis(50)).await;
        let mut client = Client::new(amqp.stream(1024));
        client.raw(&SASL_HEADER).await;
        client.ended().await;
    });
}

#[test]
fn expired_tokens_detach_links_and_renewed_ones_keep_them() {
    run(|| async {
        // The grace period is only for tokens that have already expired when they arrive.
        let amqp = Frontend::with_options(|options| assert!(!options.token_grace.is_zero())).await;
        let mut renewed = amqp.connect().await;
        let mut expiring = amqp.connect().await;
        for client in [&mut renewed, &mut expiring] {
            client.open_cbs().await;
            assert_eq!(client.put_token(HOST, "service", 3).await, 200);
            client.attach(2, Role::Receiver, PARTITION).await;
            client.next_attach(2).await;
            client.grant(2, 0, 10).await;
        }
        assert_eq!(renewed.put_token(HOST, "service", 3600).await, 200);
        assert_eq!(expiring.fault().await, "detach amqp:unauthorized-access");
        amqp.events.push(0, b"x");
        renewed.message(2).await;
        // It was the only token, so a client that renews it too late must reconnect.
        assert_eq!(expiring.fault().await, "close amqp:unauthorized-access");
    });
}

#[test]
fn plain_requires_a_policy_with_its_token_or_key() {
    Frontend::run(async |amqp| {
        let good = token(HOST, "service", POLICY_KEY, KeyForm::Decoded, FAR).expect("a token");
        for (user, password, expected) in [
            ("service@sas.root.hub1", good.as_str(), SaslCode::Ok),
            ("iothubowner@sas.root.hub1", good.as_str(), SaslCode::Auth),
            ("service", good.as_str(), SaslCode::Auth),
            ("service", POLICY_KEY, SaslCode::Ok),
            ("service", &POLICY_KEY.replace('=', "%3D"), SaslCode::Ok),
            ("service", "d3Jvbmc=", SaslCode::Auth),
            ("service", "", SaslCode::Auth),
            ("nobody", POLICY_KEY, SaslCode::Auth),
            ("dev1@sas.hub1", KEY, SaslCode::Auth),
            ("service@sas.root.hub1", POLICY_KEY, SaslCode::Auth),
        ] {
            let mut client = Client::new(amqp.stream(65536));
            assert_eq!(client.sasl_plain(user, password).await, expected, "{user}");
        }
    });
}

#[test]
fn plain_clients_can_read_and_are_redirected_from_the_built_in_path() {
    Frontend::run(async |amqp| {
        let mut client = Client::new(amqp.stream(65536));
        let good = token(HOST, "service", POLICY_KEY, KeyForm::Decoded, FAR).expect("a token");
        assert_eq!(client.sasl_plain("service@sas.root.hub1", &good).await, SaslCode::Ok);
        client.open().await;
        client.attach(0, Role::Receiver, PARTITION).await;
        client.next_attach(0).await;
        client.grant(0, 0, 1).await;
        amqp.events.push(0, b"x");
        client.message(0).await;
        for (handle, suffix) in [(1, "$management"), (2, "ConsumerGroups/g/Partitions/3")] {
            let address = format!("amqps://{HOST}/messages/events/{suffix}");
            client.attach(handle, Role::Receiver, &address).await;
            let answer = client.next_attach(handle).await;
            assert_eq!(
                (answer.source, answer.target),
                (None, None),
                ".NET would otherwise treat the link as accepted"
            );
            // Some clients miss an error that arrives before they have answered the attach.
            client.attach(handle + 10, Role::Sender, "$management").await;
            let later = |p: &Performative| match p {
                Performative::Attach(attach) => attach.handle == handle + 10,
                other => matches!(other, Performative::Detach(_)),
            };
            let read = client.expect(later).await;
            assert!(matches!(read.0, Performative::Attach(_)), "{read:?}");
            if handle == 1 {
                client.grant(handle, 0, 1).await;
            }
            let read = client.expect(|p| matches!(p, Performative::Detach(_))).await;
            let Performative::Detach(detach) = read.0 else { panic!("a detach") };
            let error = detach.error.expect("an error");
            assert_eq!(error.condition, "amqp:link:redirect");
            let info = error.info.expect("info");
            assert_eq!(info.text("hostname"), Some(HOST));
            assert_eq!(info.text("network-host"), Some(HOST));
            assert_eq!(info.get("port"), Some(&ironhub_wire::amqp::Value::Int(5671)));
            let expected = format!("amqps://{HOST}:5671/hub1/{suffix}");
            assert_eq!(info.text("address"), Some(expected.as_str()));
        }
    });
}
