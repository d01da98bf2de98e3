//! A connection between a router and its own node that delays all frames and breaks from time to time. With the
//! environment variable [`VARIABLE`], all tests of a hub run over it.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use ironhub_api::wire;
use rand::Rng;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use super::server::Server;
use super::transport::{Endpoint, Frame};
use super::{Caller, encode};
use crate::leader::Leader;

/// Set to `1`, it lets all requests of this process pass through a simulated connection.
const VARIABLE: &str = "IRONHUB_SIMULATED_CONNECTION";
/// Maximum delay of a frame.
const DELAY_MAX: Duration = Duration::from_millis(2);
/// On average, the connection breaks after this number of frames.
const FRAMES_PER_BREAK: u32 = 300;
/// Time until a broken connection is replaced.
const BROKEN_TIME: Duration = Duration::from_millis(20);

/// Whether the operator of the test wants simulated connections.
pub(in crate::router) fn is_requested() -> bool {
    std::env::var_os(VARIABLE).is_some_and(|value| value == "1")
}

/// Connects a caller with the leader. Must be called within an actix runtime.
pub(in crate::router) fn connect_simulated(leader: Leader) -> Caller {
    let (to_leader, requests) = mpsc::unbounded_channel();
    let (to_caller, replies) = mpsc::unbounded_channel();
    let caller = Caller::new(to_leader);
    let server = Server::new(leader, to_caller);
    let receiver = caller.clone();
    actix_rt::spawn(connect([requests, replies], move |end, message| match end {
        0 => receiver.receive(message),
        _ => server.receive(message),
    }));
    caller
}

/// The encoded frames on their way to one end, with the time of their arrival.
type Line = VecDeque<(Instant, Bytes)>;

/// Transmits the messages of both ends. `deliver` gets the messages for the caller (0) and for the leader (1).
async fn connect(
    [mut requests, mut replies]: [mpsc::UnboundedReceiver<Bytes>; 2],
    deliver: impl Fn(usize, Bytes),
) {
    let mut ends = [Endpoint::default(), Endpoint::default()];
    // `lines[n]` leads to `ends[n]`.
    let mut lines = [Line::new(), Line::new()];
    loop {
        let next = lines.iter().filter_map(|line| line.front()).map(|(at, _)| *at).min();
        let arrival = async {
            match next {
                Some(at) => sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            Some(message) = requests.recv() => post(&mut lines[1], &ends[0].send(message)),
            Some(message) = replies.recv() => post(&mut lines[0], &ends[1].send(message)),
            () = arrival => {}
            else => return,
        }
        for end in [0, 1] {
            while let Some((_, frame)) = lines[end].pop_front_if(|(at, _)| *at <= Instant::now()) {
                let frame: Frame = match wire::decode(frame) {
                    Ok(frame) => frame,
                    Err(error) => return tracing::error!(%error, "invalid frame"),
                };
                if let Some(message) = ends[end].receive(frame) {
                    deliver(end, message);
                }
                if let Some(confirmation) = ends[end].confirmation() {
                    post(&mut lines[1 - end], &confirmation);
                }
            }
        }
        if rand::rng().random_ratio(1, FRAMES_PER_BREAK) {
            // Everything on its way is lost.
            lines = [Line::new(), Line::new()];
            tokio::time::sleep(BROKEN_TIME).await;
            for end in [0, 1] {
                ends[end].reconnect().iter().for_each(|frame| post(&mut lines[1 - end], frame));
            }
        }
    }
}

/// Adds a frame behind the others, because a connection keeps their order.
fn post(line: &mut Line, frame: &Frame) {
    let delay = rand::rng().random_range(Duration::ZERO..DELAY_MAX);
    let at = Instant::now() + delay;
    let at = line.back().map_or(at, |(last, _)| at.max(*last));
    line.push_back((at, encode(frame)));
}
