//! Memory limits of a connection (`docs/reference/limits.md`), which are lower before login.

use bytes::{Bytes, BytesMut};
use ironhub_wire::amqp::client::{put_performative, put_token};
use ironhub_wire::amqp::frame::next_frame;
use ironhub_wire::amqp::message::MessageBuilder;
use ironhub_wire::amqp::performative::{Attach, Begin, Performative, Transfer};
use ironhub_wire::amqp::{MessageId, Properties, Role, Source, Target, Text, Value};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::client::{CHANNEL, Client};
use super::frontend::Frontend;
use crate::client::sas::{KeyForm, token};
use crate::hub::test_hub::{HOST, POLICY_KEY};
use crate::net::budget::{ANONYMOUS_BYTES, CLIENT_BYTES};

/// Memory that most attacks use in each step.
const LARGE: usize = 30_000;

/// A small stream buffer, so that the hub has read all data that was sent.
const STREAM_BYTES: usize = 4096;

/// Creates the frames of one step of an attack, by its number.
type Step = fn(usize, &mut BytesMut);

fn begin(out: &mut BytesMut, channel: u16) {
    let begin = Begin { incoming_window: 9, outgoing_window: 9, ..Begin::default() };
    put_performative(out, channel, &Performative::Begin(Box::new(begin)), b"");
}

/// Attaches a link in one of many sessions. `other` is the address of the client's end.
fn attach(n: usize, out: &mut BytesMut, role: Role, node: &str, other: &str) -> (u16, u32) {
    let channel = 10 + (n / 200) as u16;
    let handle = (n % 200) as u32;
    if handle == 0 {
        begin(out, channel);
    }
    let (source, target) = match role {
        Role::Receiver => (node, other),
        Role::Sender => (other, node),
    };
    let attach = Attach {
        name: Text::from(n.to_string()),
        handle,
        role,
        source: Some(Source { address: Some(Text::from(source)), ..Source::default() }),
        target: Some(Target { address: Some(Text::from(target)), ..Target::default() }),
        ..Attach::default()
    };
    put_performative(out, channel, &Performative::Attach(Box::new(attach)), b"");
    (channel, handle)
}

fn large_addresses(n: usize, out: &mut BytesMut) {
    attach(n, out, Role::Receiver, "$management", &"t".repeat(LARGE));
}

/// The client never answers the detach frames.
fn refused_links(n: usize, out: &mut BytesMut) {
    attach(n, out, Role::Receiver, "nowhere", "");
}

fn incomplete_messages(n: usize, out: &mut BytesMut) {
    let (channel, handle) = attach(n, out, Role::Sender, "$cbs", "");
    let delivery_id = Some(n as u32);
    let transfer = Transfer { handle, delivery_id, more: true, ..Transfer::default() };
    put_performative(out, channel, &Performative::Transfer(transfer), &[0; LARGE]);
}

fn request(n: usize, out: &mut BytesMut, handle: u32, message: &Bytes) {
    let transfer = Transfer { handle, delivery_id: Some(n as u32), ..Transfer::default() };
    put_performative(out, CHANNEL, &Performative::Transfer(transfer), message);
}

/// The responses, which contain the message ids, wait for credit.
fn large_ids(n: usize, out: &mut BytesMut) {
    let id = Some(MessageId::String(Text::from("i".repeat(LARGE))));
    let properties = Properties { message_id: id, ..Properties::default() };
    let message = MessageBuilder::default().properties(&properties).value(&Value::Null).finish();
    request(n, out, 2, &message);
}

fn large_audiences(n: usize, out: &mut BytesMut) {
    let token =
        token(HOST, "service", POLICY_KEY, KeyForm::Decoded, 4_000_000_000).expect("a token");
    let message = put_token(&format!("{HOST}/{n:0>LARGE$}"), &token);
    // The first request of the connection has delivery id 0.
    request(n + 1, out, 0, &message);
}

/// Repeats a step until the hub closes the connection, and returns the number of bytes sent.
async fn check(client: Client, step: Step) -> usize {
    let (mut reader, mut writer) = tokio::io::split(client.into_stream());
    let (told, mut until_told) = tokio::sync::oneshot::channel::<()>();
    let attack = async {
        let mut sent = 0;
        for n in 0.. {
            let mut out = BytesMut::new();
            step(n, &mut out);
            tokio::select! {
                written = writer.write_all(&out) => if written.is_err() { break },
                _ = &mut until_told => break,
            }
            sent += out.len();
        }
        sent
    };
    let listen = async {
        let mut input = BytesMut::new();
        loop {
            while let Some(frame) = next_frame(&mut input, u32::MAX).expect("a frame") {
                let error = match Performative::decode(&frame.body).expect("decodes").0 {
                    Performative::Close(close) => close.error,
                    Performative::Detach(detach) => detach.error,
                    _ => None,
                };
                if error.is_some_and(|error| error.condition == "amqp:resource-limit-exceeded") {
                    drop(told);
                    return;
                }
            }
            assert!(
                reader.read_buf(&mut input).await.expect("reads") > 0,
                "closed without an error"
            );
        }
    };
    tokio::join!(attack, listen).0
}

#[test]
fn limits_memory_strictly_before_login() {
    Frontend::run(async |amqp| {
        for (name, step) in [
            ("large addresses", large_addresses as Step),
            ("refused links", refused_links),
            ("incomplete messages", incomplete_messages),
            ("large ids", large_ids),
        ] {
            let mut client = amqp.connect_with(STREAM_BYTES).await;
            client.attach(2, Role::Sender, "$management").await;
            client.attach(3, Role::Receiver, "$management").await;
            let sent = check(client, step).await;
            assert!(sent < 3 * ANONYMOUS_BYTES, "{name}: closed after {sent} bytes");
        }
    });
}

#[test]
fn gateways_can_begin_many_sessions_before_login() {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect_with(STREAM_BYTES).await;
        for channel in CHANNEL + 1..=1000 {
            let mut frame = BytesMut::new();
            begin(&mut frame, channel);
            client.raw(&frame).await;
            client.expect(|frame| matches!(frame, Performative::Begin(_))).await;
        }
        client.open_cbs().await;
        assert_eq!(client.put_token(HOST, "iothubowner", 3600).await, 200);
    });
}

#[test]
fn limits_memory_after_login() {
    Frontend::run(async |amqp| {
        for (name, step) in [
            ("large addresses", large_addresses as Step),
            ("incomplete messages", incomplete_messages),
            ("large audiences", large_audiences),
        ] {
            let mut client = amqp.connect_with(STREAM_BYTES).await;
            client.open_cbs().await;
            assert_eq!(client.put_token(HOST, "iothubowner", 3600).await, 200);
            client.grant(1, 0, 100_000).await;
            let sent = check(client, step).await;
            let expected = CLIENT_BYTES / 2..2 * CLIENT_BYTES;
            assert!(expected.contains(&sent), "{name}: closed after {sent} bytes");
        }
    });
}
