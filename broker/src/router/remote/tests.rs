//! Tests of the encoded path: over the simulated connection, and from another process.

use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ironhub_api::requests::device::ReceiveC2d;
use ironhub_api::requests::registry::{GetDevice, PutModule};
use ironhub_api::requests::twins::{GetTwin, InvokeMethod, SendC2d, UpdateTwin};
use ironhub_api::session::SessionStart;
use ironhub_domain::HubError;
use ironhub_domain::c2d::Settlement;
use ironhub_domain::event::D2cMessage;
use ironhub_domain::method::{MethodAnswer, MethodCall};
use ironhub_domain::registry::{AuthenticationRequest, IfMatch, ModuleRequest, PutMode};
use ironhub_domain::twin::TwinUpdate;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::mpsc;

use super::server::Server;
use super::transport::Endpoint;
use super::{Caller, connect_simulated};
use crate::hub::test_hub::*;
use crate::leader::actor::ConnectRequest;
use crate::router::DeviceSession;

/// Set for the process that only sends requests.
const SOCKET: &str = "IRONHUB_TEST_SOCKET";

#[test]
fn messages_arrive_once_and_in_order_although_connections_break() {
    let mut random = StdRng::seed_from_u64(7);
    let mut sender = Endpoint::default();
    let mut receiver = Endpoint::default();
    let mut line = Vec::new();
    let mut arrived = Vec::new();
    for number in 0..5000u32 {
        line.push(sender.send(Bytes::copy_from_slice(&number.to_be_bytes())));
        if random.random_ratio(1, 20) {
            line.clear();
            line = sender.reconnect();
        }
        if random.random_ratio(1, 3) {
            arrived.extend(line.drain(..).filter_map(|frame| receiver.receive(frame)));
            // Confirmations can be lost, too.
            if let Some(frame) = receiver.confirmation().filter(|_| random.random_ratio(9, 10)) {
                assert_eq!(sender.receive(frame), None);
            }
        }
    }
    arrived.extend(sender.reconnect().into_iter().filter_map(|frame| receiver.receive(frame)));
    let numbers = arrived.iter().map(|message| u32::from_be_bytes(message[..].try_into().unwrap()));
    assert!(numbers.eq(0..5000));
}

#[test]
fn requests_and_sessions_work_over_a_connection_that_breaks() {
    run(|| async {
        let hub = TestHub::new().await;
        exercise(&connect_simulated(hub.router.clone())).await;
    });
}

/// Starts this test program again for the callers, so that the two ends share no memory.
#[test]
fn requests_and_sessions_work_from_another_process() {
    run(|| async {
        if let Some(path) = std::env::var_os(SOCKET) {
            let (out, messages) = mpsc::unbounded_channel();
            let caller = Caller::new(out);
            let receiver = caller.clone();
            let stream = UnixStream::connect(PathBuf::from(path)).await.unwrap();
            actix_rt::spawn(transmit(stream, messages, move |message| receiver.receive(message)));
            return exercise(&caller).await;
        }
        let hub = TestHub::new().await;
        let path = std::env::temp_dir().join(format!("ironhub-{:x}.sock", rand::random::<u64>()));
        let listener = UnixListener::bind(&path).unwrap();
        let name = "router::remote::tests::requests_and_sessions_work_from_another_process";
        let mut callers = Command::new(std::env::current_exe().unwrap());
        callers.args(["--exact", name, "--nocapture"]).env(SOCKET, &path);
        let mut process = callers.spawn().unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        let (out, messages) = mpsc::unbounded_channel();
        let server = Server::new(hub.router.clone(), out);
        transmit(stream, messages, move |message| server.receive(message)).await;
        let status = tokio::task::spawn_blocking(move || process.wait()).await.unwrap().unwrap();
        std::fs::remove_file(&path).unwrap();
        assert!(status.success(), "{status}");
    });
}

#[test]
fn the_leader_ends_a_call_for_which_nobody_waits() {
    run(|| async {
        let hub = TestHub::new().await;
        let (to_leader, mut messages) = mpsc::unbounded_channel();
        let (to_caller, _replies) = mpsc::unbounded_channel();
        let caller = Caller::new(to_leader);
        let server = Server::new(hub.router.clone(), to_caller);
        let call = MethodCall {
            name: "m".into(),
            payload: "7".into(),
            response_timeout: Duration::from_secs(30),
            connect_timeout: Duration::from_secs(30),
        };
        let invoke = caller.call(InvokeMethod { identity: device().clone(), call });
        assert!(tokio::time::timeout(Duration::from_millis(1), invoke).await.is_err());
        for waiting in [1, 0] {
            server.receive(messages.recv().await.unwrap());
            assert_eq!(server.calls.borrow().len(), waiting);
        }
    });
}

/// Transmits messages, each after its length, until the other process closes the connection.
async fn transmit(
    stream: UnixStream,
    mut messages: mpsc::UnboundedReceiver<Bytes>,
    deliver: impl Fn(Bytes),
) {
    let (mut input, mut output) = stream.into_split();
    actix_rt::spawn(async move {
        while let Some(message) = messages.recv().await {
            let length = u32::try_from(message.len()).unwrap();
            let written = output.write_all(&[&length.to_be_bytes()[..], &message].concat()).await;
            if written.is_err() {
                return;
            }
        }
    });
    while let Ok(length) = input.read_u32().await {
        let mut message = vec![0; length as usize];
        input.read_exact(&mut message).await.unwrap();
        deliver(message.into());
    }
}

/// Uses each kind of message between the nodes at least once.
async fn exercise(caller: &Caller) {
    let identity = device().clone();
    let get_device = GetDevice { device: identity.device.clone() };
    assert!(!caller.call(get_device.clone()).await.unwrap().connected);
    let sink = Arc::new(Sink::default());
    let request = ConnectRequest {
        identity: identity.clone(),
        credentials: key_token(&identity, KEY),
        start: SessionStart::None,
        model_id: Some("dtmi:x;1".into()),
        protocol: "test",
        sink: sink.clone(),
    };
    let session = DeviceSession::from(caller.connect(request, None).await.unwrap());
    let client = Client { session, sink };
    client.want(ironhub_api::session::Features { c2d: true, methods: true, desired: true });
    client.session.add_c2d_credit(10);

    let stored = client.session.send_d2c(vec![D2cMessage::default(); 3]).unwrap();
    assert_eq!(stored.await.unwrap(), Ok(()));
    let patch = client.session.patch_reported(r#"{"a":1.50}"#.into(), None).unwrap();
    assert_eq!(patch.await.unwrap(), Ok(2));
    let body = br#"{"tags":{"t":[1]},"properties":{"desired":{"b":{"c":2}}}}"#;
    let update = TwinUpdate::parse_patch(body).unwrap();
    let if_match = IfMatch::Any;
    let updated = UpdateTwin { identity: identity.clone(), update, if_match };
    assert_eq!(caller.call(updated).await.unwrap().twin.desired.version, 2);
    assert_eq!(client.next_desired().await.version, 2);
    let view = caller.call(GetTwin { identity: identity.clone() }).await.unwrap();
    assert_eq!(view.twin.reported.values["a"].to_string(), "1.5");
    assert_eq!(view.model_id.as_deref(), Some("dtmi:x;1"));
    assert!(view.device.connected);

    for body in ["one", "two"] {
        let message = message(body);
        caller.call(SendC2d { identity: identity.clone(), message }).await.unwrap();
    }
    let deliveries = client.c2d(2).await;
    assert_eq!(bodies(&deliveries), ["one", "two"]);
    let settled = client.session.settle_c2d(deliveries[0].lock, Settlement::Complete).unwrap();
    assert_eq!(settled.await.unwrap(), Ok(()));

    let call = MethodCall {
        name: "m".into(),
        payload: "7".into(),
        response_timeout: Duration::from_secs(30),
        connect_timeout: Duration::ZERO,
    };
    let invoked = caller.call(InvokeMethod { identity: identity.clone(), call });
    let respond = async {
        let request = client.method().await;
        assert_eq!(request.payload, "7");
        client.session.answer_method(request.id, MethodAnswer { status: -1, payload: "8".into() });
    };
    let (answer, ()) = tokio::join!(invoked, respond);
    assert_eq!(answer, Ok(MethodAnswer { status: -1, payload: "8".into() }));

    let device = identity.device.clone();
    let id = module().module.clone().unwrap();
    let authentication = AuthenticationRequest::default();
    let request = ModuleRequest { device, id, authentication, managed_by: None };
    let refused = caller.call(PutModule { mode: PutMode::Create, request }).await;
    assert!(matches!(refused, Err(HubError::ModuleAlreadyExists(_))), "{refused:?}");

    // The end of the session releases the message that the client has not settled.
    drop(client);
    loop {
        let released = caller.call(ReceiveC2d { identity: identity.clone() }).await.unwrap();
        if let Some(delivery) = released {
            assert_eq!(bodies(&[delivery]), ["two"]);
            break;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert!(!caller.call(get_device).await.unwrap().connected);
}
