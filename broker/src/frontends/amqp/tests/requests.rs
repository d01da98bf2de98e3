use bytes::Bytes;
use ironhub_wire::amqp::performative::Performative;
use ironhub_wire::amqp::{DeliveryState, Map, MessageId, Role, Value};

use super::client::{Client, Keys, status};
use super::frontend::Frontend;
use crate::hub::test_hub::HOST;

const EVENT_HUB: (&str, &str) = ("type", "com.microsoft:eventhub");
const PARTITION: (&str, &str) = ("type", "com.microsoft:partition");
const READ: (&str, &str) = ("operation", "READ");
const NAME: (&str, &str) = ("name", "hub1");

async fn managed(amqp: &Frontend) -> Client {
    let mut client = amqp.connect_owner().await;
    client.attach(2, Role::Sender, "$management").await;
    client.attach(3, Role::Receiver, "$management").await;
    client.grant(3, 0, 100).await;
    client
}

fn check(keys: Keys<'static>, expected: i64) -> Option<Map> {
    let mut body = None;
    Frontend::run(async |amqp| {
        amqp.events.push(1, b"x");
        amqp.events.push(1, b"y");
        let mut client = managed(&amqp).await;
        client.request(2, MessageId::String("q".into()), keys, &Value::Null).await;
        let answer = client.message(3).await;
        assert_eq!(status(&answer), expected, "{keys:?}");
        if let Ok(Value::Map(map)) = answer.body().value() {
            body = Some(map);
        }
    });
    body
}

#[test]
fn returns_the_partitions_of_the_event_hub() {
    for name in ["hub1", "HUB1", "messages/events", "/messages/events"] {
        let keys = vec![READ, EVENT_HUB, ("name", name)].leak();
        let map = check(keys, 200).expect("a map");
        assert!(map.0.iter().all(|(key, _)| matches!(key, Value::String(_))));
        assert_eq!(map.text("name"), Some("hub1"));
        assert_eq!(map.get("created_at"), Some(&Value::Timestamp(5)));
        assert_eq!(map.get("partition_count"), Some(&Value::Int(2)));
        let Some(Value::Array(ids)) = map.get("partition_ids") else { panic!("an array") };
        assert_eq!(ids.values(), [Value::string("0"), Value::string("1")]);
    }
}

#[test]
fn returns_the_first_and_last_position_of_a_partition() {
    let map = check(&[READ, PARTITION, NAME, ("partition", "1")], 200).expect("a map");
    for (key, value) in [
        ("partition", Value::string("1")),
        ("begin_sequence_number", Value::Long(0)),
        ("last_enqueued_sequence_number", Value::Long(1)),
        ("last_enqueued_offset", Value::string("10")),
        ("last_enqueued_time_utc", Value::Timestamp(1001)),
        ("begin_sequence_number_epoch", Value::Int(-1)),
        ("last_enqueued_sequence_number_epoch", Value::Int(-1)),
        ("is_partition_empty", Value::Bool(false)),
    ] {
        assert_eq!(map.get(key), Some(&value), "{key}");
    }
    let map = check(&[READ, PARTITION, NAME, ("partition", "0")], 200).expect("a map");
    assert_eq!(map.get("last_enqueued_sequence_number"), Some(&Value::Long(-1)));
    assert_eq!(map.get("last_enqueued_offset"), Some(&Value::string("-1")));
    assert_eq!(map.get("is_partition_empty"), Some(&Value::Bool(true)));
}

#[test]
fn invalid_requests_return_an_error_status() {
    check(&[READ, PARTITION, NAME, ("partition", "2")], 404);
    check(&[READ, PARTITION, NAME, ("partition", "01")], 404);
    check(&[READ, PARTITION, NAME], 404);
    check(&[READ, EVENT_HUB, ("name", "elsewhere")], 404);
    check(&[READ, ("type", "com.microsoft:queue"), NAME], 400);
    check(&[("operation", "DELETE"), EVENT_HUB, NAME], 400);
    check(&[], 400);
}

#[test]
fn settles_requests_first_and_returns_their_id() {
    Frontend::run(async |amqp| {
        let mut client = managed(&amqp).await;
        for id in [
            MessageId::Ulong(0),
            MessageId::Uuid([7; 16]),
            MessageId::String("s".into()),
            MessageId::Binary(Bytes::from_static(b"b")),
        ] {
            let keys = &[READ, EVENT_HUB, NAME];
            let delivery = client.request(2, id.clone(), keys, &Value::Null).await;
            let (first, _) = client
                .expect(|p| matches!(p, Performative::Disposition(_) | Performative::Transfer(_)))
                .await;
            let Performative::Disposition(told) = first else {
                panic!("the disposition arrives first")
            };
            assert_eq!((told.first, told.settled), (delivery, true));
            assert_eq!(told.state, Some(DeliveryState::Accepted));
            let answer = client.message(3).await;
            assert_eq!(answer.properties().expect("properties").correlation_id, Some(id));
        }
    });
}

#[test]
fn responses_wait_for_credit() {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect_owner().await;
        client.attach(2, Role::Sender, "$management").await;
        client.attach(3, Role::Receiver, "$management").await;
        for n in 0..3 {
            client.request(2, MessageId::Ulong(n), &[READ, EVENT_HUB, NAME], &Value::Null).await;
        }
        // Other links continue to work.
        assert_eq!(client.put_token(HOST, "service", 60).await, 200);
        client.grant(3, 0, 3).await;
        for n in 0..3 {
            let answer = client.message(3).await;
            let id = answer.properties().expect("properties").correlation_id;
            assert_eq!(id, Some(MessageId::Ulong(n)));
        }
    });
}

#[test]
fn closes_clients_that_never_accept_responses() {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect_owner().await;
        client.attach(2, Role::Sender, "$management").await;
        client.attach(3, Role::Receiver, "$management").await;
        for n in 0..150 {
            client.request(2, MessageId::Ulong(n), &[READ, EVENT_HUB, NAME], &Value::Null).await;
        }
        assert_eq!(client.fault().await, "close amqp:resource-limit-exceeded");
    });
}

#[test]
fn rejects_malformed_messages_and_keeps_the_link() {
    Frontend::run(async |amqp| {
        let mut client = managed(&amqp).await;
        client.transfer(2, b"\x00\x53\x99\x40").await;
        let told = client.next_disposition().await;
        assert!(matches!(told.state, Some(DeliveryState::Rejected(Some(_)))), "{told:?}");
        client.request(2, MessageId::Ulong(1), &[READ, EVENT_HUB, NAME], &Value::Null).await;
        assert_eq!(status(&client.message(3).await), 200);
    });
}
