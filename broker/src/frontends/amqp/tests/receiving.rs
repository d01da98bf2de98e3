use ironhub_wire::amqp::client::grant;
use ironhub_wire::amqp::performative::{Begin, Flow, Open, Performative, SenderSettleMode};
use ironhub_wire::amqp::{Attach, Map, Message, Symbol, Value};

use super::client::{CHANNEL, Client};
use super::frontend::Frontend;
use crate::hub::test_hub::HOST;

const ADDRESS: &str = "hub1/ConsumerGroups/$Default/Partitions/0";
const EARLIEST: Option<&str> = Some("amqp.annotation.x-opt-offset > '-1'");

fn sequence(message: &Message) -> i64 {
    let annotations = message.message_annotations().expect("annotations");
    annotations.get("x-opt-sequence-number").and_then(Value::as_integer).expect("a number")
}

/// Returns the sequence number of the first event for a receiver with this selector. There are ten events, and one is
/// added later.
fn check(selector: Option<&'static str>, expected: i64) {
    Frontend::run(async |amqp| {
        (0..10).for_each(|n| amqp.events.push(0, &[n]));
        let mut client = amqp.connect_owner().await;
        client.attach_with(Client::receiver(2, ADDRESS, selector)).await;
        client.next_attach(2).await;
        client.grant(2, 0, 1).await;
        amqp.events.push(0, b"later");
        assert_eq!(sequence(&client.message(2).await), expected, "{selector:?}");
    });
}

#[test]
fn starts_at_the_requested_position() {
    check(EARLIEST, 0);
    check(None, 0);
    check(Some("amqp.annotation.x-opt-offset > '@latest'"), 10);
    check(Some("amqp.annotation.x-opt-offset > '40'"), 5);
    check(Some("amqp.annotation.x-opt-sequence-number >= '5'"), 5);
    check(Some("amqp.annotation.x-opt-sequence-number > 5"), 6);
    check(Some("amqp.annotation.x-opt-enqueuedtimeutc > 1006"), 7);
}

#[test]
fn sends_pre_settled_events_in_order_up_to_the_credit() {
    Frontend::run(async |amqp| {
        let count = 5000;
        (0..count).for_each(|n: u32| amqp.events.push(0, &n.to_be_bytes()));
        let mut client = amqp.connect_owner().await;
        client.attach_with(Client::receiver(2, ADDRESS, EARLIEST)).await;
        let answer = client.next_attach(2).await;
        assert_eq!(answer.snd_settle_mode, Some(SenderSettleMode::Settled));
        assert_eq!(answer.initial_delivery_count, Some(0));
        assert!(
            answer.source.is_some_and(|source| source.filter.is_some()),
            "the filter is echoed"
        );
        let mut taken = 0;
        while taken < count {
            client.grant(2, taken, 333).await;
            for n in taken..count.min(taken + 333) {
                let (transfer, payload) = client.next_transfer().await;
                assert_eq!(transfer.settled, Some(true));
                assert_eq!(sequence(&Message::split(&payload).expect("splits")), i64::from(n));
            }
            taken += 333;
        }
    });
}

#[test]
fn sends_new_events_to_waiting_receivers() {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect_owner().await;
        client.attach_with(Client::receiver(2, ADDRESS, EARLIEST)).await;
        client.grant(2, 0, 1000).await;
        for n in 0..100 {
            amqp.events.push(0, b"x");
            assert_eq!(sequence(&client.message(2).await), n);
        }
    });
}

#[test]
fn reads_few_events_for_clients_that_do_not_read() {
    Frontend::run(async |amqp| {
        for _ in 0..500 {
            amqp.events.push(0, &[0; 10_000]);
        }
        let mut idle = amqp.connect_owner().await;
        idle.attach_with(Client::receiver(2, ADDRESS, EARLIEST)).await;
        idle.next_attach(2).await;
        // When the response to the token arrives, the hub has processed the receivers.
        assert_eq!(idle.put_token(HOST, "service", 60).await, 200);
        assert_eq!(*amqp.events.reads.lock(), 0);

        // The client grants all credit but never reads from its small stream.
        let mut deaf = amqp.connect_with(8192).await;
        deaf.open_cbs().await;
        assert_eq!(deaf.put_token(HOST, "service", 60).await, 200);
        deaf.attach_with(Client::receiver(2, ADDRESS, EARLIEST)).await;
        deaf.grant(2, 0, 1_000_000).await;
        let mut bystander = amqp.connect_owner().await;
        bystander.attach_with(Client::receiver(2, ADDRESS, EARLIEST)).await;
        bystander.grant(2, 0, 500).await;
        for n in 0..500 {
            assert_eq!(sequence(&bystander.message(2).await), n);
        }
        let bystanders = 500 * 10_000 / (3 * 10_000);
        let reads = *amqp.events.reads.lock();
        assert!(
            reads < bystanders + 20,
            "{reads} reads: the receiver reads although its client does not"
        );
        // When the client reads again, no event is missing.
        for n in 0..500 {
            assert_eq!(sequence(&deaf.message(2).await), n);
        }
    });
}

#[test]
fn splits_large_events_into_frames() {
    Frontend::run(async |amqp| {
        amqp.events.push(0, &[7; 200_000]);
        let mut client = Client::new(amqp.stream(65536));
        client.raw(&ironhub_wire::amqp::frame::AMQP_HEADER).await;
        let open = Open { max_frame_size: Some(4096), ..Default::default() };
        client.write(0, Performative::Open(Box::new(open)), b"").await;
        client.header().await;
        let begin = Begin { incoming_window: 3, outgoing_window: 9, ..Default::default() };
        client.write(CHANNEL, Performative::Begin(Box::new(begin)), b"").await;
        client.open_cbs().await;
        assert_eq!(client.put_token(HOST, "service", 60).await, 200);
        client.attach_with(Client::receiver(2, ADDRESS, EARLIEST)).await;
        client.grant(2, 0, 1).await;
        let mut bytes = Vec::new();
        let mut transfers = 0;
        loop {
            let read =
                client.expect(|p| matches!(p, Performative::Transfer(t) if t.handle == 2)).await;
            let Performative::Transfer(transfer) = read.0 else { panic!("a transfer") };
            assert!(read.1.len() < 4096);
            bytes.extend_from_slice(&read.1);
            transfers += 1;
            if !transfer.more {
                break;
            }
        }
        assert!(transfers > 48, "{transfers}");
        let message = Message::split(&bytes.into()).expect("splits");
        assert_eq!(message.body().bytes().expect("data").len(), 200_000);
    });
}

#[test]
fn sends_runtime_metrics_only_on_request() {
    Frontend::run(async |amqp| {
        amqp.events.push(0, b"x");
        amqp.events.push(0, b"y");
        let mut client = amqp.connect_owner().await;
        let metric = Symbol::from_static("com.microsoft:enable-receiver-runtime-metric");
        let georeplication = Symbol::from_static("com.microsoft:georeplication");
        for (handle, wanted) in [(2, vec![metric.clone(), georeplication]), (3, vec![])] {
            let asked = Client::receiver(handle, ADDRESS, EARLIEST);
            client.attach_with(Attach { desired_capabilities: wanted.clone(), ..asked }).await;
            let answer = client.next_attach(handle).await;
            client.grant(handle, 0, 1).await;
            let annotations = client.message(handle).await.delivery_annotations().expect("map");
            if wanted.is_empty() {
                assert_eq!((answer.offered_capabilities.len(), annotations.0.len()), (0, 0));
            } else {
                assert_eq!(answer.offered_capabilities, std::slice::from_ref(&metric));
                let last = annotations.get("last_enqueued_sequence_number");
                assert_eq!(last, Some(&Value::Long(1)));
            }
        }
    });
}

#[test]
fn a_higher_epoch_replaces_the_receiver_and_disconnecting_removes_it() {
    Frontend::run(async |amqp| {
        let epoch = |n| Attach {
            properties: Some(Map::default().with("com.microsoft:epoch", Value::Long(n))),
            ..Client::receiver(2, ADDRESS, EARLIEST)
        };
        let stolen = "detach amqp:link:stolen";
        let mut first = amqp.connect_owner().await;
        first.attach_with(epoch(1)).await;
        first.next_attach(2).await;
        // A receiver with the checkpoint of another hub replaces nobody.
        (0..2).for_each(|n| amqp.events.push(0, &[n]));
        let mut foreign = amqp.connect_owner().await;
        let checkpoint = Some("amqp.annotation.x-opt-offset > '5'");
        let source = Client::receiver(2, ADDRESS, checkpoint).source;
        foreign.attach_with(Attach { source, ..epoch(9) }).await;
        assert_eq!(foreign.fault().await, "detach com.microsoft:argument-error");
        first.grant(2, 0, 1).await;
        assert_eq!(sequence(&first.message(2).await), 0);
        let mut second = amqp.connect_owner().await;
        second.attach_with(epoch(2)).await;
        assert_eq!(first.fault().await, stolen);
        let mut third = amqp.connect_owner().await;
        third.attach_with(epoch(1)).await;
        assert_eq!(third.fault().await, stolen);
        drop(second);
        // The hub notices the end of the stream in the next iteration of the connection.
        loop {
            let mut fourth = amqp.connect_owner().await;
            fourth.attach_with(epoch(0)).await;
            fourth.grant(2, 0, 1).await;
            amqp.events.push(0, b"x");
            let (read, _) = fourth
                .expect(|p| matches!(p, Performative::Detach(_) | Performative::Transfer(_)))
                .await;
            // Skip the responses of `$cbs`.
            if matches!(read, Performative::Transfer(_)) {
                break;
            }
        }
    });
}

#[test]
fn drain_returns_the_credit() {
    Frontend::run(async |amqp| {
        (0..3).for_each(|n| amqp.events.push(0, &[n]));
        let mut client = amqp.connect_owner().await;
        client.attach_with(Client::receiver(2, ADDRESS, EARLIEST)).await;
        let drain = Flow { incoming_window: 1000, drain: true, ..grant(2, 0, 10) };
        client.write(CHANNEL, Performative::Flow(drain), b"").await;
        for n in 0..3 {
            assert_eq!(sequence(&client.message(2).await), n);
        }
        let (flow, _) =
            client.expect(|p| matches!(p, Performative::Flow(f) if f.handle == Some(2))).await;
        let Performative::Flow(flow) = flow else { panic!("a flow") };
        assert_eq!((flow.delivery_count, flow.link_credit), (Some(10), Some(0)));
    });
}

#[test]
fn serves_the_built_in_path_and_closes_when_the_hub_stops() {
    Frontend::run(async |amqp| {
        amqp.events.push(0, b"x");
        let mut client = amqp.connect_owner().await;
        let address = "messages/events/ConsumerGroups/$default/Partitions/0";
        client.attach_with(Client::receiver(2, address, EARLIEST)).await;
        client.grant(2, 0, 10).await;
        assert_eq!(sequence(&client.message(2).await), 0);
        amqp.drain.send(true).expect("the hub listens");
        assert_eq!(client.fault().await, "close amqp:connection:forced");
    });
}
