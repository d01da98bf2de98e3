//! SASL mechanisms (device-protocols.md 3.2).

use bytes::Bytes;
use ironhub_domain::auth::PeerCertificate;
use ironhub_wire::amqp::frame::{AMQP_HEADER, FrameKind, SASL_HEADER, put_frame};
use ironhub_wire::amqp::sasl::{SaslCode, SaslFrame};
use ironhub_wire::amqp::{Role, Symbol};

use super::{FAR, SHA1, own_token};
use crate::client::sas::{KeyForm, token};
use crate::frontends::amqp::tests::client::Client;
use crate::frontends::amqp::tests::frontend::Frontend;
use crate::hub::test_hub::{HOST, POLICY_KEY, TestHub, run};

const EVENTS: &str = "/devices/dev1/messages/events";

fn certificate(common_name: &str) -> PeerCertificate {
    PeerCertificate {
        sha1: if common_name == "cert" { SHA1.into() } else { "A".repeat(40) },
        sha256: "B".repeat(64),
        common_name: Some(common_name.to_owned()),
        chain: Vec::new(),
        verification: Default::default(),
    }
}

/// Selects a mechanism and returns the SASL outcome.
async fn sasl(client: &mut Client, mechanism: &str, response: Option<&[u8]>) -> SaslCode {
    client.raw(&SASL_HEADER).await;
    let init = SaslFrame::Init {
        mechanism: Symbol::lossy(mechanism),
        initial_response: response.map(Bytes::copy_from_slice),
        hostname: None,
    };
    let mut out = bytes::BytesMut::new();
    put_frame(&mut out, FrameKind::Sasl, 0, |out| init.encode(out));
    client.raw(&out).await;
    assert_eq!(client.header().await, SASL_HEADER);
    let SaslFrame::Mechanisms(offered) = SaslFrame::decode(&client.frame().await).unwrap() else {
        panic!("mechanisms");
    };
    for name in ["MSSBCBS", "ANONYMOUS", "PLAIN", "EXTERNAL"] {
        assert!(offered.iter().any(|offered| *offered == name), "{name}");
    }
    match SaslFrame::decode(&client.frame().await).unwrap() {
        SaslFrame::Outcome { code, .. } => code,
        other => panic!("an outcome, not {other:?}"),
    }
}

async fn open(client: &mut Client) {
    client.raw(&AMQP_HEADER).await;
    client.open_frames().await;
}

#[test]
fn mechanisms_without_credentials_permit_only_cbs() {
    run(|| async {
        let amqp = Frontend::new().await;
        let responses: [Option<&[u8]>; 3] = [None, Some(b""), Some(b"\0service")];
        for mechanism in ["MSSBCBS", "ANONYMOUS", "EXTERNAL"] {
            for response in responses {
                let mut client = Client::new(amqp.stream(1 << 20));
                assert_eq!(sasl(&mut client, mechanism, response).await, SaslCode::Ok);
                open(&mut client).await;
                client.open_cbs().await;
                assert_eq!(client.put_own("devices/dev1").await, 200);
                client.attached(2, Role::Sender, EVENTS).await;
            }
        }
    });
}

#[test]
fn plain_accepts_identities_and_policies() {
    run(|| async {
        let amqp = Frontend::new().await;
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
            let response = format!("\0{user}\0{token}");
            let code = sasl(&mut client, "PLAIN", Some(response.as_bytes())).await;
            assert_eq!(code, SaslCode::Ok, "{user}");
            open(&mut client).await;
            client.attached(2, Role::Sender, address).await;
        }
    });
}

#[test]
fn refuses_invalid_plain_credentials() {
    run(|| async {
        let amqp = Frontend::new().await;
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
            let response = format!("\0{user}\0{token}");
            let code = sasl(&mut client, "PLAIN", Some(response.as_bytes())).await;
            assert_eq!(code, SaslCode::Auth, "{user}");
            client.ended().await;
        }
    });
}

#[test]
fn credentials_that_cannot_be_checked_are_a_temporary_failure() {
    run(|| async {
        let amqp = Frontend::of(TestHub::without_leader_of("dev1").await, |_| {});
        let mut client = Client::new(amqp.stream(1 << 20));
        let response = format!("\0dev1@sas.hub1\0{}", own_token("devices/dev1", FAR));
        let code = sasl(&mut client, "PLAIN", Some(response.as_bytes())).await;
        assert_eq!(code, SaslCode::SystemTemporary);
    });
}

#[test]
fn devices_with_a_certificate_need_no_token() {
    run(|| async {
        let amqp = Frontend::new().await;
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
            let refused = ("detach", "amqp:unauthorized-access".to_owned());
            assert_eq!(client.fault().await, refused, "{address}");
        }
    });
}
