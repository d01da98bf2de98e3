use super::peer::Peer;
use crate::amqp::codec::Text;
use crate::amqp::event::Event;
use crate::amqp::frame::{FrameKind, put_frame};
use crate::amqp::limits::LINK_NAME_BYTES_MAX;
use crate::amqp::performative::{
    Attach, Detach, Disposition, End, Error, Flow, Performative, Role, Transfer,
};

/// Runs `script` and checks the last frame of the server (`close`, `end` or `detach`) and its error condition.
fn check(script: impl FnOnce(&mut Peer), expected: (&str, &str)) {
    let mut peer = Peer::with_session(512, 100);
    script(&mut peer);
    peer.events();
    let (kind, condition) = peer.fault();
    assert_eq!((kind, condition.as_str()), expected);
    assert_eq!(peer.connection.is_closed(), kind == "close");
    if kind == "close" {
        peer.begin(9, 1);
        assert_eq!((peer.events(), peer.read().len()), (vec![], 0), "no input is read after close");
    }
}

/// Sends transfers on a link with this credit, and checks that the server detaches it. Each transfer has a
/// delivery-id, the flag `more` and a payload.
fn check_transfers(credit: u32, transfers: &[(u32, bool, &[u8])], condition: &str) {
    let script = |peer: &mut Peer| {
        peer.attach(1, Role::Sender, credit);
        for &(delivery, more, payload) in transfers {
            peer.transfer(1, delivery, more, payload);
        }
    };
    check(script, ("detach", condition));
}

#[test]
fn closes_the_connection_on_malformed_frames() {
    let raw = |bytes: &'static [u8]| move |peer: &mut Peer| peer.input.extend_from_slice(bytes);
    let framing = ("close", "amqp:connection:framing-error");
    check(raw(&[0, 0, 0, 7, 2, 0, 0, 0]), framing);
    check(raw(&[0, 0, 0, 8, 1, 0, 0, 0]), framing);
    check(raw(&[0, 0, 0, 8, 3, 0, 0, 0]), framing);
    check(raw(&[0, 0, 0, 8, 2, 9, 0, 0]), framing);
    check(raw(&[0, 1, 0, 1, 2, 0, 0, 0]), framing);
    check(raw(&[0, 0, 0, 12, 2, 1, 0, 0, 0, 0x53, 0x41, 0x45]), framing);
    let decode = ("close", "amqp:decode-error");
    check(raw(&[0, 0, 0, 9, 2, 0, 0, 0, 0x40]), decode);
    check(raw(&[0, 0, 0, 12, 2, 0, 0, 0, 0, 0x53, 0x99, 0x45]), decode);
    check(raw(&[0, 0, 0, 12, 2, 0, 0, 0, 0, 0x53, 0x12, 0x45]), decode);
    check(raw(&[0, 0, 0, 13, 2, 0, 0, 0, 0, 0x53, 0x12, 0xc0, 0xff]), decode);
}

#[test]
fn closes_the_connection_on_unexpected_frames() {
    let not_allowed = ("close", "amqp:not-allowed");
    check(|peer| peer.write(0, Performative::Open(Box::default())), not_allowed);
    check(|peer| peer.begin(3, 1), not_allowed);
    check(|peer| peer.write(7, Performative::End(End::default())), not_allowed);
    check(|peer| peer.transfer(1, 0, false, b""), ("end", "amqp:session:unattached-handle"));
    let attach = Performative::Attach(Box::new(Peer::attach_frame(0, Role::Sender)));
    check(|peer| peer.write(7, attach), not_allowed);
    check(|peer| peer.begin(1001, 1), ("close", "amqp:connection:framing-error"));
}

#[test]
fn ignores_late_frames_for_links_of_an_ended_session() {
    let mut peer = Peer::with_session(512, 100);
    peer.write(3, Performative::End(End::default()));
    peer.events();
    peer.read();
    peer.write(3, Performative::Detach(Detach::default()));
    peer.write(3, Performative::Flow(Flow::default()));
    peer.write(3, Performative::Disposition(Disposition::default()));
    assert_eq!((peer.events(), peer.read()), (vec![], vec![]));
    assert!(peer.connection.is_open());
}

#[test]
fn rejects_other_frames_before_open() {
    let mut peer = Peer::new();
    peer.input.extend_from_slice(&crate::amqp::frame::AMQP_HEADER);
    peer.begin(0, 1);
    assert!(matches!(peer.events()[..], [Event::Closed { error: Some(_) }]));
    let bytes = peer.take_output();
    let text = String::from_utf8_lossy(&bytes);
    assert!(text.contains("amqp:not-allowed"), "no close frame with the error");
}

#[test]
fn rejects_an_amqp_frame_during_sasl() {
    let mut peer = Peer::new();
    peer.input.extend_from_slice(&crate::amqp::frame::SASL_HEADER);
    put_frame(&mut peer.input, FrameKind::Amqp, 0, |out| {
        Performative::Open(Box::default()).encode(out);
    });
    assert!(matches!(peer.events()[..], [Event::Closed { error: Some(_) }]));
    assert!(peer.connection.is_closed());
}

#[test]
fn rejects_invalid_handles() {
    let attach = |handle| Performative::Attach(Box::new(Peer::attach_frame(handle, Role::Sender)));
    check(|peer| peer.write(3, attach(256)), ("close", "amqp:connection:framing-error"));
    let in_use = ("end", "amqp:session:handle-in-use");
    check(|peer| (0..2).for_each(|_| peer.write(3, attach(4))), in_use);
    let unattached = ("end", "amqp:session:unattached-handle");
    let flow = Flow { handle: Some(5), ..Flow::default() };
    check(|peer| peer.write(3, Performative::Flow(flow)), unattached);
    check(|peer| peer.write(3, Performative::Detach(Detach::default())), unattached);
    check(|peer| peer.transfer(70_000, 0, false, b""), unattached);
}

#[test]
fn ends_the_session_on_a_transfer_from_the_receiver() {
    check(
        |peer| {
            peer.attach(1, Role::Receiver, 0);
            peer.transfer(1, 0, false, b"x");
        },
        ("end", "amqp:not-allowed"),
    );
}

#[test]
fn ignores_frames_after_the_server_ended_a_session() {
    let mut peer = Peer::with_session(512, 100);
    let link = peer.attach(1, Role::Sender, 10);
    peer.write(3, Performative::Detach(Detach { handle: 9, ..Detach::default() }));
    let events = peer.events();
    assert!(matches!(&events[..], [Event::Detached { link: id, error: Some(_) }] if *id == link));
    peer.transfer(1, 0, false, b"late");
    assert_eq!(peer.events(), []);
    peer.read();
    peer.write(3, Performative::End(End::default()));
    assert_eq!(peer.events(), []);
    assert_eq!(peer.read(), [], "the server has already sent its end");
    peer.begin(3, 10);
    assert_eq!((peer.events(), peer.read().len()), (vec![], 1), "the channel can be used again");
}

#[test]
fn detaches_the_link_on_a_delivery_without_credit() {
    let exceeded = "amqp:link:transfer-limit-exceeded";
    check_transfers(1, &[(0, false, b"x"), (1, false, b"x")], exceeded);
    check(
        |peer| {
            peer.write(3, Performative::Attach(Box::new(Peer::attach_frame(1, Role::Sender))));
            peer.transfer(1, 0, false, b"before the reply");
        },
        ("detach", exceeded),
    );
}

#[test]
fn detaches_the_link_on_an_oversized_message() {
    let exceeded = "amqp:link:message-size-exceeded";
    check_transfers(1, &[(0, false, &[0; 1001])], exceeded);
    check_transfers(
        1,
        &[(0, true, &[0; 600]), (0, true, &[0; 401]), (0, false, &[0; 401])],
        exceeded,
    );
}

#[test]
fn detaches_the_link_on_malformed_deliveries() {
    let invalid = "amqp:invalid-field";
    check(
        |peer| {
            peer.attach(1, Role::Sender, 10);
            let transfer = Transfer { handle: 1, ..Transfer::default() };
            peer.write(3, Performative::Transfer(transfer));
        },
        ("detach", invalid),
    );
    check_transfers(10, &[(0, true, b"begin"), (1, false, b"another")], invalid);
}

#[test]
fn refuses_a_link_with_attach_and_detach() {
    for role in [Role::Sender, Role::Receiver] {
        let mut peer = Peer::with_session(512, 100);
        peer.write(3, Performative::Attach(Box::new(Peer::attach_frame(2, role))));
        let Some(Event::Attach { link, attach }) = peer.event() else { panic!("an attach") };
        peer.connection.refuse(link, &attach, Error::new("amqp:not-found", "no such node"));
        let read = peer.read();
        let [(_, Performative::Attach(reply), _), (_, Performative::Detach(detach), _)] = &read[..]
        else {
            panic!("an attach and a detach, not {read:?}");
        };
        assert_eq!(reply.name, Text::from_static("link-2"));
        assert_eq!((&reply.source, &reply.target), (&None, &None));
        assert!(detach.closed && detach.error.is_some());
        // The client can use the handle again after its detach.
        peer.write(3, Performative::Detach(Detach { handle: 2, closed: true, error: None }));
        assert_eq!((peer.events(), peer.read()), (vec![], vec![]));
        peer.attach(2, role, 1);
    }
}

#[test]
fn refuses_coordinators_and_long_link_names() {
    let coordinator =
        Attach { coordinator: true, target: None, ..Peer::attach_frame(0, Role::Sender) };
    let refused = ("detach", "amqp:not-implemented");
    check(|peer| peer.write(3, Performative::Attach(Box::new(coordinator))), refused);
    let name = Text::from("n".repeat(LINK_NAME_BYTES_MAX + 1));
    let long_name = Attach { name, ..Peer::attach_frame(0, Role::Sender) };
    let refused = ("detach", "amqp:invalid-field");
    check(|peer| peer.write(3, Performative::Attach(Box::new(long_name))), refused);
}

#[test]
fn ignores_calls_for_detached_links() {
    let mut peer = Peer::with_session(512, 100);
    let link = peer.attach(1, Role::Receiver, 0);
    peer.write(3, Performative::Detach(Detach { handle: 1, closed: true, error: None }));
    assert!(matches!(peer.events()[..], [Event::Detached { error: None, .. }]));
    peer.attach(1, Role::Receiver, 0);
    peer.read();
    let sent = peer.connection.send(link, "t".into(), true, "m".into());
    assert_eq!(sent, Err(crate::amqp::event::SendError::NotAttached));
    peer.connection.detach(link, None);
    peer.connection.finish_drain(link);
    peer.connection.return_credit(link);
    assert_eq!(peer.read(), []);
}

#[test]
fn ignores_dispositions_for_unknown_deliveries() {
    let mut peer = Peer::with_session(512, 100);
    let disposition = |role| Disposition {
        role,
        first: 0,
        last: Some(u32::MAX),
        settled: true,
        ..Disposition::default()
    };
    peer.write(3, Performative::Disposition(disposition(Role::Receiver)));
    peer.write(3, Performative::Disposition(disposition(Role::Sender)));
    peer.write(4, Performative::Begin(Box::default()));
    assert_eq!(peer.events(), []);
    assert!(peer.connection.is_open());
}
