use bytes::Bytes;

use super::super::event::Ticket;
use super::*;

fn c2d_event(body: &'static [u8]) -> Event {
    Event::Received(C2dMessage {
        ticket: Ticket(Bytes::new()),
        id: Some("m1".into()),
        properties: vec![("room".into(), Some("kitchen".into())), ("flag".into(), None)],
        body: Bytes::from_static(body),
    })
}

#[track_caller]
fn check(event: &Event, words: &str, rest: Value) {
    let epoch = SystemTime::UNIX_EPOCH;
    let expected = format!("1970-01-01T00:00:00.000Z  dev1  {words}");
    assert_eq!(line("dev1", event, epoch, false), expected);
    let mut object = object("dev1", event, epoch);
    for (key, value) in [("time", "1970-01-01T00:00:00.000Z"), ("deviceId", "dev1")] {
        assert_eq!(object.as_object_mut().unwrap().remove(key), Some(json!(value)), "{words}");
    }
    assert_eq!(object, rest, "{words}");
}

#[test]
fn events_are_formatted_as_text_and_json() {
    check(&Event::Connected, "connected", json!({"event": "connected"}));
    check(
        &Event::Stored { number: 3, latency: Duration::from_micros(4250) },
        "telemetry 3 acknowledged after 4.2 ms",
        json!({"event": "telemetryStored", "number": 3, "milliseconds": 4.25}),
    );
    check(
        &Event::Rejected { number: 3, reason: "too large".into() },
        "telemetry 3 rejected: too large",
        json!({"event": "telemetryNotTaken", "number": 3, "reason": "too large"}),
    );
    check(
        &c2d_event(b"hello"),
        "message m1 received: hello  room=kitchen  flag",
        json!({
            "event": "messageReceived", "messageId": "m1", "body": "hello",
            "properties": {"room": "kitchen", "flag": null},
        }),
    );
    check(
        &Event::Completed { id: None },
        "message completed",
        json!({"event": "messageCompleted", "messageId": null}),
    );
    check(
        &Event::Called { name: "reboot".into(), payload: Bytes::from_static(b"{\"delay\":5}") },
        "method reboot called: {\"delay\":5}, responded with 200",
        json!({
            "event": "methodCalled", "method": "reboot", "payload": {"delay": 5}, "status": 200,
        }),
    );
    check(
        &Event::Twin { desired: 3, reported: 7 },
        "twin read: desired version 3, reported version 7",
        json!({"event": "twinRead", "desiredVersion": 3, "reportedVersion": 7}),
    );
    check(
        &Event::Desired { version: 4, patch: json!({"a": 1}) },
        "desired version 4: {\"a\":1}",
        json!({"event": "desiredChanged", "version": 4, "patch": {"a": 1}}),
    );
    check(
        &Event::Reported { version: 8 },
        "reported version 8",
        json!({"event": "reported", "version": 8}),
    );
    check(
        &Event::TwinRejected { status: 429, reason: "slow down".into() },
        "twin request rejected (429): slow down",
        json!({"event": "twinRefused", "status": 429, "reason": "slow down"}),
    );
    check(
        &Event::Lost { reason: "gone".into(), retry_in: Duration::from_millis(1500) },
        "not connected: gone; retrying in 1.5 s",
        json!({"event": "connectionLost", "reason": "gone", "againInMilliseconds": 1500.0}),
    );
    check(
        &Event::GaveUp { reason: "no".into() },
        "stopped: no",
        json!({"event": "gaveUp", "reason": "no"}),
    );
}

#[test]
fn control_characters_are_escaped() {
    let format_line = |event: &Event| line("dev1", event, SystemTime::UNIX_EPOCH, false);
    assert!(format_line(&c2d_event(b"a\x1b[2Jb\n")).contains(r"received: a\u{1b}[2Jb\n  room"));
    assert!(format_line(&c2d_event(b"\xff\xfe")).contains("received: <2 bytes>"));
    let long = format_line(&c2d_event(&[b'x'; 300]));
    assert!(long.contains(&format!("{} …", "x".repeat(200))) && !long.contains(&"x".repeat(201)));
    let epoch = SystemTime::UNIX_EPOCH;
    assert_eq!(object("d", &c2d_event(b"\xff\xfe"), epoch)["bodyBase64"], "//4=");
    assert!(line("d", &Event::Connected, epoch, true).contains("\x1b[1;36md\x1b[0m"));
}

#[test]
fn the_summary_contains_all_counters() {
    let mut counts = Counts::default();
    for (event, times) in [
        (Event::Connected, 2),
        (Event::Lost { reason: String::new(), retry_in: Duration::ZERO }, 1),
        (Event::Stored { number: 1, latency: Duration::from_millis(2) }, 3),
        (Event::Stored { number: 2, latency: Duration::from_millis(10) }, 1),
        (c2d_event(b"x"), 2),
        (Event::Completed { id: None }, 1),
        (Event::Called { name: "m".into(), payload: Bytes::new() }, 3),
        (Event::Desired { version: 1, patch: Value::Null }, 2),
        (Event::Reported { version: 1 }, 4),
        (Event::Twin { desired: 1, reported: 1 }, 1),
    ] {
        for _ in 0..times {
            counts.add(&event);
        }
    }
    counts.unanswered = 1;
    let time = Duration::from_secs(2);
    assert_eq!(
        counts.text(2, "mqtt", time),
        "2 devices over mqtt for 2.0 s\n\
         telemetry    4 stored (2.0/s; mean 4.0 ms, longest 10.0 ms), 0 rejected, 1 unacknowledged\n\
         messages     2 received, 1 completed\n\
         methods      3 answered\n\
         twin         2 desired changes, 4 reports\n\
         connections  2 opened, 1 lost; 0 devices stopped"
    );
    let object = counts.object(2, "mqtt", time);
    for (key, value) in [
        ("event", json!("summary")),
        ("telemetryStored", json!(4)),
        ("meanMilliseconds", json!(4.0)),
        ("messagesCompleted", json!(1)),
        ("methodsAnswered", json!(3)),
        ("reports", json!(4)),
        ("connections", json!(2)),
        ("connectionsLost", json!(1)),
    ] {
        assert_eq!(object[key], value, "{key}");
    }
    assert_eq!(Counts::default().mean(), Duration::ZERO);
}
