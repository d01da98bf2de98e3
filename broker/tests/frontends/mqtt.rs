//! Tests of MQTT sessions with a running hub: responses, PUBACKs, and all reasons to end a session.

use std::io::{ErrorKind, Write};
use std::thread;
use std::time::Duration;

use crate::mqtt_client::{Device, Mqtt, counter, wait_for_stored};
use crate::packets;
use crate::support::{HubProcess, wait_for};

#[test]
fn acknowledges_messages_in_order_and_stores_them() {
    let hub = HubProcess::start(&[]);
    let device = Device::create(&hub, "dev1");
    let mut client = Mqtt::open(&hub, &device.connect());
    let mut sent = Vec::new();
    let mut expected = Vec::new();
    for id in 1..=1000 {
        sent.extend(device.publish(id, &[7; 256]));
        sent.extend(packets::publish(&device.topic(), 0, 0, false, false, b"QoS 0"));
        expected.extend([0x40, 2]);
        expected.extend(id.to_be_bytes());
    }
    client.send(&sent);
    assert_eq!(client.read(expected.len()), expected);
    wait_for_stored(&hub, 2000);
    client.send(&[0xe0, 0]);
    assert_eq!(client.rest(), b"");
}

#[test]
fn stores_messages_of_clients_that_disconnect_immediately() {
    let hub = HubProcess::start(&[]);
    let device = Device::create(&hub, "dev1");
    let mut client = Mqtt::dial(&hub);
    let mut all = device.connect();
    all.extend(device.publish(1, b"x"));
    all.extend(packets::publish(&device.topic(), 0, 0, false, false, b"y"));
    all.extend([0xe0, 0]);
    client.send(&all);
    assert_eq!(client.rest(), [0x20, 2, 0, 0, 0x40, 2, 0, 1]);
    wait_for_stored(&hub, 2);
}

#[test]
fn closes_the_connection_if_a_subscription_cannot_be_stored() {
    let mut hub = HubProcess::start(&[]);
    let device = Device::create(&hub, "dev1");
    let subscribe = |filter: &str| packets::subscribe(7, &[(filter.to_owned(), 1)]);
    let granted = [0x90, 3, 0, 7, 1];
    let mut client = Mqtt::open(&hub, &device.connect());
    client.send(&subscribe("$iothub/methods/POST/#"));
    assert_eq!(client.read(5), granted);
    assert_eq!(hub.terminate(), Some(0));
    hub.launch_with(&["--limits-disk-reserve-bytes", "18446744073709551615"]);
    wait_for("writes to be refused", || {
        let (code, _, _) = hub.cli(&["device", "create", "other"]);
        (code != Some(0)).then_some(())
    });
    let mut client = Mqtt::dial(&hub);
    client.send(&device.connect());
    assert_eq!(client.read(4), [0x20, 2, 1, 0]);
    client.send(&subscribe("$iothub/methods/POST/#"));
    assert_eq!(client.read(5), granted, "the subscriptions are already stored");
    client.send(&subscribe("$iothub/twin/res/#"));
    assert_eq!(client.rest(), b"");
}

#[test]
fn a_newer_connection_replaces_the_older_and_publishes_its_will() {
    let hub = HubProcess::start(&[]);
    let device = Device::create(&hub, "dev1");
    let will = (device.topic(), b"gone".to_vec(), 1, false);
    let mut older = Mqtt::open(&hub, &device.connect_with(60, Some(&will)));
    older.send(&device.publish(1, b"x"));
    assert_eq!(older.read(4), [0x40, 2, 0, 1]);
    let mut newer = Mqtt::open(&hub, &device.connect());
    assert_eq!(older.rest(), b"");
    newer.send(&device.publish(1, b"x"));
    assert_eq!(newer.read(4), [0x40, 2, 0, 1]);
    wait_for_stored(&hub, 3);
    assert_eq!(counter(&hub, "ironhub_takeovers_total"), 1);
}

#[test]
fn publishes_the_will_except_after_disconnect() {
    let hub = HubProcess::start(&[]);
    let device = Device::create(&hub, "dev1");
    let will = (device.topic(), b"gone".to_vec(), 1, true);
    let mut client = Mqtt::open(&hub, &device.connect_with(60, Some(&will)));
    client.send(&[0xe0, 0]);
    assert_eq!(client.rest(), b"");
    // Half-closed: the client only closes its sending side.
    let mut client = Mqtt::open(&hub, &device.connect_with(60, Some(&will)));
    client.finish();
    assert_eq!(client.rest(), b"");
    wait_for_stored(&hub, 1);
    // The client sends nothing, so the keep alive expires.
    let mut client = Mqtt::open(&hub, &device.connect_with(1, Some(&will)));
    assert_eq!(client.rest(), b"");
    wait_for_stored(&hub, 2);
}

#[test]
fn disconnects_clients_that_never_read_without_affecting_others() {
    let hub = HubProcess::start(&[]);
    let deaf = Device::create(&hub, "dev1");
    let other = Device::create(&hub, "dev2");
    let mut other_client = Mqtt::open(&hub, &other.connect());
    let mut client = Mqtt::open(&hub, &deaf.connect());
    let pings = [0xc0, 0].repeat(50_000);
    client.0.set_write_timeout(Some(crate::support::PATIENCE)).unwrap();
    let ended = loop {
        if let Err(error) = client.0.write_all(&pings) {
            break error.kind();
        }
    };
    assert!(matches!(ended, ErrorKind::BrokenPipe | ErrorKind::ConnectionReset), "{ended}");
    other_client.send(&other.publish(1, b"x"));
    assert_eq!(other_client.read(4), [0x40, 2, 0, 1]);
}

#[test]
fn slow_handshake_is_closed_even_if_bytes_keep_arriving() {
    let hub = HubProcess::start(&["--limits-handshake-seconds", "1"]);
    let device = Device::create(&hub, "dev1");
    assert_eq!(Mqtt::dial(&hub).rest(), b"");
    let mut sender = Mqtt::dial(&hub);
    let mut reader = Mqtt(sender.0.try_clone().unwrap());
    let connect = device.connect();
    let sending = thread::spawn(move || {
        for byte in connect {
            sender.send(&[byte]);
            thread::sleep(Duration::from_millis(50));
        }
    });
    assert_eq!(reader.rest(), b"");
    sending.join().unwrap();
}
