//! Fault injection requests of devices (`docs/features/fault-injection.md`).

use std::time::{Duration, Instant};

use bytes::Bytes;
use ironhub_domain::limits::{FAULT_TIME_MAX, FAULTS_PENDING_MAX};
use ironhub_wire::amqp::codec::Compound;
use ironhub_wire::amqp::message::{BATCH_FORMAT, MessageBuilder};
use ironhub_wire::amqp::performative::Performative;
use ironhub_wire::amqp::{DeliveryState, Error, Role, Value};

use crate::frontends::amqp::tests::client::Client;
use crate::frontends::amqp::tests::frontend::Frontend;
use crate::hub::test_hub::run;

const TELEMETRY: u32 = 2;
const LINKS: [(u32, Role, &str); 6] = [
    (TELEMETRY, Role::Sender, "messages/events"),
    (3, Role::Receiver, "messages/devicebound"),
    (4, Role::Receiver, "methods/devicebound"),
    (5, Role::Sender, "methods/devicebound"),
    (6, Role::Sender, "twin"),
    (7, Role::Receiver, "twin"),
];

async fn frontend() -> Frontend {
    Frontend::with_settings(|settings| settings.fault_injection = true).await
}

/// A request as the Node SDK sends it: the times are numbers or null.
fn properties(map: &mut Compound<'_>, kind: &str, delay: f64, duration: Option<f64>) {
    map.text("AzIoTHub_FaultOperationType").text(kind);
    map.text("AzIoTHub_FaultOperationCloseReason").text(" severs something ");
    map.text("AzIoTHub_FaultOperationDelayInSecs").value(&Value::Double(delay));
    let duration = duration.map_or(Value::Null, Value::Double);
    map.text("AzIoTHub_FaultOperationDurationInSecs").value(&duration);
}

fn request(kind: &str, delay: f64, duration: Option<f64>) -> Bytes {
    let builder = MessageBuilder::default();
    builder.application_properties(|map| properties(map, kind, delay, duration)).data(b"").finish()
}

/// Opens a connection of `dev1` with these links, in addition to those to `$cbs`.
async fn device(amqp: &Frontend, links: &[(u32, Role, &str)]) -> Client {
    let mut client = amqp.connect_device().await;
    for (handle, role, node) in links {
        client.attached(*handle, *role, &format!("/devices/dev1/{node}")).await;
    }
    client
}

/// Describes the next frame that settles or ends something.
async fn next(client: &mut Client) -> String {
    let condition = |error: Option<Box<Error>>| {
        error.map_or_else(|| "in peace".to_owned(), |error| error.condition.to_string())
    };
    loop {
        return match client.read().await.0 {
            Performative::Disposition(disposition) => match disposition.state {
                Some(DeliveryState::Accepted) => "accepted".to_owned(),
                Some(DeliveryState::Rejected(error)) => condition(error),
                other => panic!("an outcome, not {other:?}"),
            },
            Performative::Detach(detach) => {
                format!("detach {} {}", detach.handle, condition(detach.error))
            }
            Performative::End(end) => format!("end {}", condition(end.error)),
            Performative::Close(close) => format!("close {}", condition(close.error)),
            _ => continue,
        };
    }
}

#[track_caller]
fn check(links: &'static [(u32, Role, &str)], kind: &'static str, expected: &[&str]) {
    run(|| async {
        let amqp = frontend().await;
        let mut client = device(&amqp, links).await;
        client.transfer(TELEMETRY, &request(kind, 0.0, None)).await;
        assert_eq!(next(&mut client).await, "accepted", "{kind}");
        for expected in expected {
            let mut seen = next(&mut client).await;
            // Links are detached before their sessions end.
            while !expected.starts_with("detach") && seen.starts_with("detach") {
                seen = next(&mut client).await;
            }
            assert_eq!(seen, *expected, "{kind}");
        }
        assert_eq!(amqp.probe.requests("dev1").batches, 0, "{kind}");
    });
}

#[test]
fn injects_faults_that_all_sdks_notice() {
    let internal = ["end in peace", "close amqp:internal-error"];
    check(&LINKS, "KillAmqpConnection", &internal);
    check(&LINKS, "ShutDownAmqp", &["end in peace", "close in peace"]);
    check(&LINKS, "KillAmqpSession", &["end amqp:internal-error"]);
    check(&LINKS, "KillAmqpCBSLinkReq", &["detach 0 amqp:link:detach-forced"]);
    check(&LINKS, "KillAmqpCBSLinkResp", &["detach 1 amqp:link:detach-forced"]);
    check(&LINKS, "KillAmqpD2CLink", &["detach 2 amqp:link:detach-forced"]);
    check(&LINKS, "KillAmqpc2dLink", &["detach 3 amqp:link:detach-forced"]);
    check(&LINKS, "KillAmqpMethodReqLink", &["detach 4 amqp:link:detach-forced"]);
    check(&LINKS, "KillAmqpMethodRespLink", &["detach 5 amqp:link:detach-forced"]);
    check(&LINKS, "KillAmqpTwinLinkReq", &["detach 6 amqp:link:detach-forced"]);
    check(&LINKS, "KillAmqpTwinLinkResp", &["detach 7 amqp:link:detach-forced"]);
}

#[test]
fn detaches_the_telemetry_link_if_the_requested_one_is_not_open() {
    for kind in ["KillAmqpC2DLink", "KillAmqpMethodReqLink", "KillAmqpTwinLinkResp"] {
        check(&LINKS[..1], kind, &["detach 2 amqp:link:detach-forced"]);
    }
}

#[test]
fn drops_the_tcp_connection_after_accepting_the_request() {
    run(|| async {
        let amqp = frontend().await;
        let mut client = device(&amqp, &LINKS).await;
        let begun = Instant::now();
        client.transfer(TELEMETRY, &request("KillTcp", 0.2, None)).await;
        assert_eq!(next(&mut client).await, "accepted");
        assert_eq!(client.ended().await, b"");
        assert!(begun.elapsed() >= Duration::from_millis(200), "{:?}", begun.elapsed());
    });
}

#[test]
fn requests_are_telemetry_if_fault_injection_is_disabled() {
    Frontend::run(async |amqp| {
        let mut client = device(&amqp, &LINKS).await;
        for _ in 0..2 {
            client.transfer(TELEMETRY, &request("KillTcp", 0.0, None)).await;
            assert_eq!(next(&mut client).await, "accepted");
        }
        assert_eq!(amqp.hub.events(2).await.len(), 2);
    });
}

#[test]
fn refuses_telemetry_for_the_requested_duration() {
    for (kind, condition) in [
        ("InvokeThrottling", "com.microsoft:device-container-throttled"),
        ("InvokeMaxMessageQuota", "amqp:resource-limit-exceeded"),
        ("InvokeAuthError", "amqp:unauthorized-access"),
    ] {
        run(|| async {
            let amqp = frontend().await;
            let mut client = device(&amqp, &LINKS).await;
            assert_eq!(client.put_own("devices/dev2").await, 200);
            client.attached(8, Role::Sender, "/devices/dev2/messages/events").await;
            let begun = Instant::now();
            // The second request is accepted as well and replaces the first.
            for duration in [600.0, 0.5] {
                client.transfer(TELEMETRY, &request(kind, 0.0, Some(duration))).await;
                assert_eq!(next(&mut client).await, "accepted");
            }
            client.transfer(TELEMETRY, b"").await;
            assert_eq!(next(&mut client).await, condition);
            client.transfer(8, b"").await;
            assert_eq!(next(&mut client).await, "accepted", "another device");
            loop {
                client.transfer(TELEMETRY, b"").await;
                match next(&mut client).await.as_str() {
                    "accepted" => break,
                    refused => assert_eq!(refused, condition),
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            assert!(begun.elapsed() >= Duration::from_millis(500), "{:?}", begun.elapsed());
        });
    }
}

#[test]
fn accepts_requests_in_the_properties_of_a_batch() {
    run(|| async {
        let amqp = frontend().await;
        let mut client = device(&amqp, &LINKS).await;
        let message = MessageBuilder::default().data(b"x").finish();
        let batch = MessageBuilder::default()
            .application_properties(|map| properties(map, "KillAmqpD2CLink", 0.0, None))
            .data(&message);
        client.transfer_of(TELEMETRY, BATCH_FORMAT, false, &batch.finish()).await;
        assert_eq!(next(&mut client).await, "accepted");
        assert_eq!(next(&mut client).await, "detach 2 amqp:link:detach-forced");
        assert_eq!(amqp.probe.requests("dev1").batches, 0);
    });
}

#[test]
fn limits_the_number_of_pending_faults() {
    run(|| async {
        let amqp = frontend().await;
        let mut client = device(&amqp, &LINKS).await;
        for _ in 0..FAULTS_PENDING_MAX {
            let late = FAULT_TIME_MAX.as_secs_f64();
            client.transfer(TELEMETRY, &request("KillTcp", late, None)).await;
            assert_eq!(next(&mut client).await, "accepted");
        }
        // The request above the limit is accepted but ignored.
        client.transfer(TELEMETRY, &request("KillTcp", 0.0, None)).await;
        assert_eq!(next(&mut client).await, "accepted");
        client.transfer(TELEMETRY, b"").await;
        assert_eq!(next(&mut client).await, "accepted");
        assert_eq!(amqp.hub.events(1).await.len(), 1);
    });
}
