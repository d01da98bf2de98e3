//! The frames and messages that a client sends. `ironhub-client` adds the connection and its state.

use bytes::{Bytes, BytesMut};

use super::frame::{FrameKind, put_frame};
use super::message::MessageBuilder;
use super::performative::{Flow, Performative, Transfer};
use super::{Attach, Described, Map, Role, Source, Target, Text, Value};

/// The filter that sets the start position of a receiver of events.
const SELECTOR: &str = "apache.org:selector-filter:string";

/// Appends a frame with a performative and its payload.
pub fn put_performative(
    out: &mut BytesMut,
    channel: u16,
    performative: &Performative,
    payload: &[u8],
) {
    put_frame(out, FrameKind::Amqp, channel, |out| {
        performative.encode(out);
        out.extend_from_slice(payload);
    });
}

/// A link to or from a node. `role` is that of the client.
pub fn attach(handle: u32, role: Role, address: &str) -> Attach {
    let mut source = Source::default();
    let mut target = Target::default();
    match role {
        Role::Sender => target.address = Some(Text::from(address)),
        Role::Receiver => source.address = Some(Text::from(address)),
    }
    Attach {
        name: Text::from(format!("link-{handle}")),
        handle,
        role,
        source: Some(source),
        target: Some(target),
        ..Attach::default()
    }
}

/// A receiver of events that starts at a position such as `amqp.annotation.x-opt-offset > '-1'`.
pub fn attach_at(handle: u32, address: &str, selector: &str) -> Attach {
    let value = Value::String(Text::from(selector));
    let filter = Described { descriptor: Value::symbol(SELECTOR), value };
    let source = Source {
        address: Some(Text::from(address)),
        filter: Some(Map::default().with(SELECTOR, Value::Described(Box::new(filter)))),
        ..Source::default()
    };
    Attach { source: Some(source), ..attach(handle, Role::Receiver, address) }
}

/// Credit for a link, with the largest session window.
pub fn grant(handle: u32, delivery_count: u32, credit: u32) -> Flow {
    Flow {
        next_incoming_id: Some(0),
        incoming_window: u32::MAX,
        outgoing_window: 100,
        handle: Some(handle),
        delivery_count: Some(delivery_count),
        link_credit: Some(credit),
        ..Flow::default()
    }
}

/// A delivery whose tag is its id.
pub fn transfer(handle: u32, delivery_id: u32, settled: bool) -> Transfer {
    Transfer {
        handle,
        delivery_id: Some(delivery_id),
        delivery_tag: Some(Bytes::copy_from_slice(&delivery_id.to_be_bytes())),
        message_format: Some(0),
        settled: Some(settled),
        ..Transfer::default()
    }
}

/// The message that passes a SAS token to `$cbs`.
pub fn put_token(audience: &str, token: &str) -> Bytes {
    MessageBuilder::default()
        .application_properties(|keys| {
            keys.text("operation").text("put-token");
            keys.text("type").text("servicebus.windows.net:sastoken");
            keys.text("name").text(audience);
        })
        .value(&Value::String(Text::from(token)))
        .finish()
}
