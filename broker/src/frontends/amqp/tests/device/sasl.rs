//! SASL mechanisms (device-protocols.md 3.2).

use ironhub_domain::auth::PeerCertificate;
use ironhub_wire::amqp::Role;
use ironhub_wire::amqp::sasl::SaslCode;

use super::{EVENTS, FAR, SHA1, own_token};
use crate::client::sas::{KeyForm, token};
use crate::frontends::amqp::tests::client::Client;
use crate::frontends::amqp::tests::frontend::Frontend;
use crate::hub::test_hub::{HOST, POLICY_KEY, TestHub, run};

fn certificate(common_name: &str) -> PeerCertificate {
    PeerCertificate {
        sha1: if common_name == "cert" { SHA1.into() } else { "A".repeat(40) },
        sha256: "B".repeat(64),
        common_name: Some(common_name.to_owned()),
        chain: Vec::new(),
        verification: Default::default(),
    }
}

#[test]
fn mechanisms_without_credentials_permit_only_cbs() {
    Frontend::run(async |amqp| {
        let responses: [Option<&[u8]>; 3] = [None, Some(b""), Some(b"\0service")];
        for mechanism in ["MSSBCBS", "ANONYMOUS", "EXTERNAL"] {
            for response in responses {
                let mut client = Client::new(amqp.stream(1 << 20));
                assert_eq!(client.sasl(mechanism, response).await, SaslCode::Ok);
                client.open().await;
                client.open_cbs().await;
                assert_eq!(client.put_own("devices/dev1").await, 200);
                client.attached(2, Role::Sender, EVENTS).await;
            }
        }
    });
}

#[test]
fn plain_accepts_identities_and_policies() {
    Frontend::run(async |amqp| {
        let own = own_token("devices/dev1", FAR);
        let module = own_token("devices/dev1/modules/mod1", FAR);
        let policy = |name| token(HOST, name, POLICY_KEY, KeyForm::Decoded, FAR).unwrap();
        let module_events = "/devices/dev1/modules/mod1/messages/events";
        for (user, token, address) in [
            ("dev1@sas.hub1", own.clone(), EVENTS),
            ("dev1@sas.hub1.example.test", own, EVENTS),
            ("dev1/mod1@sas.hub1", module, module_events),
            ("device@sas.root.hub1", policy("device"), EVENTS),
            ("iothubowner@sas.root.hub1", policy("iothubowner"), module_events),
        ] {
            let mut client = Client::new(amqp.stream(1 << 20));
            assert_eq!(client.sasl_plain(user, &token).await, SaslCode::Ok, "{user}");
            client.open().await;
            client.attached(2, Role::Sender, address).await;
        }
    });
}

#[test]
fn refuses_invalid_plain_credentials() {
    Frontend::run(async |amqp| {
        let own = own_token("devices/dev1", FAR);
        let service = token(HOST, "service", POLICY_KEY, KeyForm::Decoded, FAR).unwrap();
        for (user, token) in [
            ("dev2@sas.hub1", own.as_str()),
            ("dev1@sas.other", &own),
            ("dev1", &own),
            ("nobody@sas.hub1", &own),
            ("d d@sas.hub1", &own),
            ("off@sas.hub1", &own_token("devices/off", FAR)),
            ("dev1@sas.hub1", "no token"),
            ("dev1@sas.hub1", &own_token("devices/dev1", 1_000_000_000)),
            ("device@sas.root.hub1", &service),
        ] {
            let mut client = Client::new(amqp.stream(1 << 20));
            assert_eq!(client.sasl_plain(user, token).await, SaslCode::Auth, "{user}");
            client.ended().await;
        }
    });
}

#[test]
fn credentials_that_cannot_be_checked_are_a_temporary_failure() {
    run(|| async {
        let amqp = Frontend::of(TestHub::without_leader_of("dev1").await, |_| {});
        let mut client = Client::new(amqp.stream(1 << 20));
        let code = client.sasl_plain("dev1@sas.hub1", &own_token("devices/dev1", FAR)).await;
        assert_eq!(code, SaslCode::SystemTemporary);
    });
}

#[test]
fn devices_with_a_certificate_need_no_token() {
    Frontend::run(async |amqp| {
        let events = "/devices/cert/messages/events";
        let mut client = Client::new(amqp.stream_of(1 << 20, Some(certificate("cert"))));
        client.open().await;
        client.attached(2, Role::Sender, events).await;
        for (name, address) in [
            (Some("other"), events),
            (Some("cert"), EVENTS),
            (Some("cert"), "/devices/nobody/twin"),
            (None, events),
        ] {
            let mut client = Client::new(amqp.stream_of(1 << 20, name.map(certificate)));
            client.open().await;
            client.attach(2, Role::Sender, address).await;
            assert_eq!(client.fault().await, "detach amqp:unauthorized-access", "{address}");
        }
    });
}
