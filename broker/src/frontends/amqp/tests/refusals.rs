use ironhub_wire::amqp::performative::{Begin, Detach, End, Open, Performative};
use ironhub_wire::amqp::{Attach, Map, Role, Value};

use super::client::{CHANNEL, Client};
use super::frontend::Frontend;
use crate::hub::test_hub::{HOST, run};

const EARLIEST: Option<&str> = Some("amqp.annotation.x-opt-offset > '-1'");

/// Returns the result of attaching a link with all permissions. Partition 0 has events at the offsets 0 and 10.
fn check(attach: Attach, expected: &str) {
    Frontend::run(async |amqp| {
        (0..2).for_each(|n| amqp.events.push(0, &[n]));
        let mut client = amqp.connect_owner().await;
        let shown = format!("{:?}", attach.source);
        client.attach_with(Attach { handle: 2, ..attach }).await;
        let answer = client.next_attach(2).await;
        assert!(
            answer.source.is_none() && answer.target.is_none(),
            ".NET would otherwise treat the link as accepted"
        );
        assert_eq!(client.fault().await, format!("detach {expected}"), "{shown}");
        // The connection stays open.
        client.detach(2).await;
        assert_eq!(client.put_token(HOST, "service", 3600).await, 200);
    });
}

fn partition(text: &str) -> String {
    format!("hub1/ConsumerGroups/{text}")
}

#[test]
fn refuses_unknown_addresses() {
    let ask = |address: &str| Client::receiver(0, address, EARLIEST);
    check(ask(&partition("nobody/Partitions/0")), "amqp:not-found");
    check(ask("other/ConsumerGroups/$Default/Partitions/0"), "amqp:not-found");
    check(ask("/messages/nowhere"), "amqp:not-found");
    check(ask(""), "amqp:not-found");
    for id in ["2", "99", "-1", "00", "x", "4294967296"] {
        check(
            ask(&partition(&format!("$Default/Partitions/{id}"))),
            "com.microsoft:argument-out-of-range",
        );
    }
}

#[test]
fn refuses_invalid_filters_and_epochs() {
    let address = partition("$Default/Partitions/0");
    let ask = |selector: &'static str| Client::receiver(0, &address, Some(selector));
    check(ask("color = 'red'"), "com.microsoft:argument-error");
    for checkpoint in [
        "amqp.annotation.x-opt-sequence-number > '2'",
        "amqp.annotation.x-opt-offset > '11'",
        "amqp.annotation.x-opt-offset > '5'",
    ] {
        check(ask(checkpoint), "com.microsoft:argument-error");
    }
    let mut number = ask("x");
    let filter = Map::default().with("apache.org:selector-filter:string", Value::Int(5));
    number.source.as_mut().expect("a source").filter = Some(filter);
    check(number, "amqp:not-allowed");
    let epoch = |value| Attach {
        properties: Some(Map::default().with("com.microsoft:epoch", value)),
        ..Client::receiver(0, &address, EARLIEST)
    };
    check(epoch(Value::string("high")), "com.microsoft:argument-error");
    check(epoch(Value::Long(-1)), "com.microsoft:argument-error");
}

#[test]
fn python_event_sdk_gets_an_error_that_it_reports() {
    run(|| async {
        for (agent, expected) in [
            ("my app azsdk-python-eventhubs/5.15.1 (Linux)", "amqp:link:stolen"),
            ("azsdk-js-azureeventhubs/6.0.4", "amqp:not-found"),
        ] {
            let amqp = Frontend::new().await;
            let mut client = Client::new(amqp.stream(1024 * 1024));
            let properties = Some(Map::default().with("user-agent", Value::string(agent)));
            client.open_with(Open { properties, ..Open::default() }).await;
            client.open_cbs().await;
            assert_eq!(client.put_token(HOST, "service", 3600).await, 200);
            let address = partition("nobody/Partitions/0");
            client.attach_with(Client::receiver(2, &address, EARLIEST)).await;
            client.next_attach(2).await;
            assert_eq!(client.fault().await, format!("detach {expected}"), "{agent}");
        }
    });
}

#[test]
fn refuses_to_receive_events_from_services() {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect_owner().await;
        let partition = partition("$Default/Partitions/0");
        let addresses =
            ["hub1", "HUB1/Partitions/0", "hub1/Publishers/p", "messages/events", &partition];
        for (handle, address) in (2..).zip(addresses) {
            client.attach(handle, Role::Sender, address).await;
            assert_eq!(client.fault().await, "detach amqp:unauthorized-access", "{address}");
        }
        client.attach(20, Role::Sender, "elsewhere").await;
        assert_eq!(client.fault().await, "detach amqp:not-found");
    });
}

#[test]
fn redirects_receivers_of_the_event_hub() {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect_owner().await;
        for (handle, address) in (2..).zip(["messages/events/", "/messages/events"]) {
            client.attach(handle, Role::Receiver, address).await;
            let (detach, _) = client.expect(|p| matches!(p, Performative::Detach(_))).await;
            let Performative::Detach(Detach { error: Some(error), .. }) = detach else { panic!() };
            assert_eq!(error.condition, "amqp:link:redirect");
            // Clients omit the last slash.
            let expected = format!("amqps://{}:5671/hub1/", HOST);
            assert_eq!(error.info.expect("info").text("address"), Some(expected.as_str()));
        }
    });
}

#[test]
fn only_cbs_is_available_without_a_token() {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect().await;
        let refused = "detach amqp:unauthorized-access";
        let partition = partition("$Default/Partitions/0");
        for (handle, address) in
            (2..).zip([partition.as_str(), "/messages/nowhere", "messages/events/"])
        {
            client.attach(handle, Role::Receiver, address).await;
            assert_eq!(client.fault().await, refused, "{address}");
        }
    });
}

#[test]
fn malformed_data_ends_only_its_connection() {
    Frontend::run(async |amqp| {
        let mut bystander = amqp.connect_owner().await;
        bystander
            .attach_with(Client::receiver(2, &partition("$Default/Partitions/0"), EARLIEST))
            .await;
        bystander.grant(2, 0, 100).await;
        let oversize = [0, 1, 0, 1, 2, 0, 0, 0];
        let huge = [0xff, 0xff, 0xff, 0xff, 2, 0, 0, 0];
        let short = [0, 0, 0, 4, 2, 0, 0, 0];
        let garbage = [0, 0, 0, 12, 2, 0, 0, 0, 0xde, 0xad, 0xbe, 0xef];
        for (bytes, condition) in [
            (oversize.as_slice(), "amqp:connection:framing-error"),
            (&huge, "amqp:connection:framing-error"),
            (&short, "amqp:connection:framing-error"),
            (&garbage, "amqp:decode-error"),
        ] {
            let mut client = amqp.connect_owner().await;
            client.raw(bytes).await;
            assert_eq!(client.fault().await, format!("close {condition}"), "{bytes:02x?}");
            client.ended().await;
            amqp.events.push(0, b"x");
            bystander.message(2).await;
        }
    });
}

#[test]
fn unexpected_frames_end_the_session_or_connection() {
    Frontend::run(async |amqp| {
        let begin = || Performative::Begin(Box::<Begin>::default());
        for (channel, frame, expected) in [
            (CHANNEL, begin(), "close amqp:not-allowed"),
            (5000, begin(), "close amqp:connection:framing-error"),
            (9, Performative::End(End::default()), "close amqp:not-allowed"),
            (0, Performative::Open(Box::default()), "close amqp:not-allowed"),
            (
                CHANNEL,
                Performative::Detach(Detach { handle: 77, ..Detach::default() }),
                "end amqp:session:unattached-handle",
            ),
        ] {
            let mut client = amqp.connect().await;
            client.write(channel, frame, b"").await;
            assert_eq!(client.fault().await, expected);
        }
    });
}
