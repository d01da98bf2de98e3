//! Limits on the memory that a client can make a connection use.

use super::peer::Peer;
use crate::amqp::codec::{Map, Symbol, Text, Value};
use crate::amqp::event::Event;
use crate::amqp::performative::{
    Attach, DeliveryState, Detach, Disposition, End, Error, Performative, Role, Source, Target,
};

const LIMIT: usize = 128 * 1024;

/// Returns a connection with a memory limit and a session on channel 3.
fn limited() -> Peer {
    let mut peer = Peer::with_session(65_536, 100);
    assert!(peer.connection.set_budget(LIMIT, 0));
    peer
}

fn attach(handle: u32, target: Target) -> Attach {
    Attach { target: Some(target), ..Peer::attach_frame(handle, Role::Receiver) }
}

/// Sends frames until the connection closes, and returns their number.
fn until_closed(mut frame: impl FnMut(&mut Peer, u32)) -> u32 {
    let mut peer = limited();
    for count in 0..10_000 {
        frame(&mut peer, count);
        while let Some(event) = peer.event() {
            if let Event::Attach { link, attach } = event {
                peer.connection.accept(link, &attach, Default::default());
            }
        }
        if peer.connection.is_closed() {
            assert_eq!(peer.fault(), ("close", "amqp:resource-limit-exceeded".to_owned()));
            return count;
        }
        peer.take_output();
    }
    panic!("the connection stays open")
}

#[test]
fn limits_the_memory_of_sessions_and_links() {
    let sessions = until_closed(|peer, count| peer.begin(4 + count as u16, 100));
    assert!((100..1_000).contains(&sessions), "{sessions} sessions");

    let large = |peer: &mut Peer, handle| {
        let address = Some(Text::from("t".repeat(30_000)));
        let frame = attach(handle, Target { address, ..Target::default() });
        peer.write(3, Performative::Attach(Box::new(frame)));
    };
    assert_eq!(until_closed(large), 4);

    // Each null has one byte on the wire, but uses about 40 bytes of memory.
    let nulls = |peer: &mut Peer, handle| {
        let list = Value::List(vec![Value::Null; 1_000]);
        let frame = Attach {
            properties: Some(Map::default().with("k", list)),
            ..Peer::attach_frame(handle, Role::Sender)
        };
        peer.write(3, Performative::Attach(Box::new(frame)));
    };
    assert!(until_closed(nulls) < 4);
}

#[test]
fn detaches_the_link_if_a_partial_delivery_exceeds_the_limit() {
    let mut peer = limited();
    for handle in 0..3 {
        peer.attach_sized(handle, Role::Sender, 10, 65_536);
        peer.transfer(handle, handle, true, &[0; 50_000]);
    }
    let events = peer.events();
    assert!(matches!(events[..], [Event::Detached { error: Some(_), .. }]), "{events:?}");
    assert_eq!(peer.fault(), ("detach", "amqp:resource-limit-exceeded".to_owned()));
    assert!(peer.connection.is_open());
}

#[test]
fn counts_messages_that_wait_for_the_session_window() {
    let mut peer = limited();
    let link = peer.attach(0, Role::Receiver, 0);
    peer.grant(0, 0, 10, 1);
    peer.events();
    let message = vec![0; LIMIT].into();
    peer.connection.send(link, b"t"[..].into(), true, message).expect("there is credit");
    peer.take_output();
    assert!(peer.connection.set_budget(LIMIT, 0), "a written frame is not counted");
    assert!(!peer.connection.set_budget(LIMIT, LIMIT / 2 + 4096));
    peer.grant(0, 1, 10, 100);
    peer.events();
    peer.take_output();
    assert!(peer.connection.set_budget(LIMIT, LIMIT - 4096));
}

#[test]
fn releases_the_memory_of_ended_sessions_and_detached_links() {
    let mut peer = limited();
    let empty = peer.connection.shared.budget.used();
    for round in 0..3 {
        let kept = peer.attach_sized(0, Role::Sender, 10, 65_536);
        peer.transfer(0, 2 * round, true, &[0; 50_000]);
        let out = peer.attach(1, Role::Receiver, 0);
        peer.grant(1, 0, 10, 1);
        peer.events();
        peer.connection.send(out, b"t"[..].into(), true, vec![0; 70_000].into()).expect("credit");
        peer.attach(2, Role::Receiver, 0);
        match round {
            0 => peer.write(3, Performative::End(End::default())),
            1 => peer.connection.end_session(3, None),
            _ => {
                peer.connection.detach(kept, None);
                for handle in 0..3 {
                    peer.write(3, Performative::Detach(Detach { handle, ..Detach::default() }));
                }
            }
        }
        if round == 1 {
            peer.write(3, Performative::End(End::default()));
        }
        peer.events();
        peer.take_output();
        if round < 2 {
            peer.begin(3, 100);
            peer.events();
        }
        assert_eq!(peer.connection.shared.budget.used(), empty, "round {round}");
    }
}

#[test]
fn frees_the_places_of_ended_sessions_and_detached_links() {
    let mut peer = limited();
    for number in 0..100 {
        peer.attach(number.into(), Role::Receiver, 0);
        peer.begin(4 + number, 100);
    }
    for number in 0..100 {
        peer.write(3, Performative::Detach(Detach { handle: number.into(), ..Detach::default() }));
        peer.write(4 + number, Performative::End(End::default()));
        peer.events();
    }
    let sessions = &peer.connection.sessions;
    assert!(sessions.len() == 1 && sessions.capacity() < 4 && sessions[0].links.capacity() < 4);
}

#[test]
fn does_not_copy_error_info_for_each_link_or_delivery() {
    let info = || Map::default().with("k", Value::List(vec![Value::Null; 10_000]));
    let error =
        || Error { condition: Symbol::from_static("x"), description: None, info: Some(info()) };
    let mut peer = Peer::with_session(65_536, 100);
    let link = peer.attach(0, Role::Receiver, 0);
    peer.grant(0, 0, 10, 100);
    peer.events();
    for _ in 0..2 {
        peer.connection.send(link, b"t"[..].into(), false, b"m"[..].into()).expect("credit");
    }
    let state = Some(DeliveryState::rejection(error()));
    let disposition = Disposition {
        role: Role::Receiver,
        last: Some(1),
        settled: true,
        state,
        ..Disposition::default()
    };
    peer.write(3, Performative::Disposition(disposition));
    let end = End { error: Some(Box::new(error())) };
    peer.write(3, Performative::End(end));
    let plain = Error { info: None, ..error() };
    let error_of = |event: Event| match event {
        Event::Disposition { state: Some(DeliveryState::Rejected(error)), .. } => error,
        Event::Detached { error, .. } => error,
        other => panic!("neither an outcome nor a detach: {other:?}"),
    };
    let errors: Vec<_> = peer.events().into_iter().map(error_of).collect();
    assert_eq!(errors, vec![Some(Box::new(plain)); 3]);
}

#[test]
fn attach_does_not_keep_the_read_buffer_alive() {
    let mut peer = Peer::with_session(65_536, 100);
    let frame = Attach {
        source: Some(Source { address: Some(Text::from("kept")), ..Source::default() }),
        ..Peer::attach_frame(0, Role::Receiver)
    };
    peer.write(3, Performative::Attach(Box::new(frame)));
    let Some(Event::Attach { attach, .. }) = peer.event() else { panic!("an attach") };
    let address = attach.source.and_then(|source| source.address).expect("an address");
    peer.input.clear();
    // Succeeds only if no slice of the buffer exists.
    assert!(peer.input.try_reclaim(peer.input.capacity() + 1), "{address} keeps the buffer alive");
}
