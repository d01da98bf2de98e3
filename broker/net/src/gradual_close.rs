//! Closes idle connections at a limited rate when their node no longer serves them. Otherwise all clients would log in
//! to another node at the same moment.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// Maximum time until a connection is closed. A node has 25 s to stop.
pub const TIME_MAX: Duration = Duration::from_secs(15);

/// Set when this node stops while others serve the clients. Devices are then disconnected gradually.
pub type LeavingPace = Arc<OnceLock<Arc<GradualClose>>>;

/// Closes connections in turns.
#[derive(Debug)]
pub struct GradualClose {
    /// Time between two connections.
    interval: Duration,
    next: Mutex<Instant>,
}

impl GradualClose {
    /// Closes `per_second` connections per second, or more if it would take longer than [`TIME_MAX`].
    pub fn new(per_second: u32) -> Arc<Self> {
        Arc::new(Self {
            interval: Duration::from_secs(1) / per_second.max(1),
            next: Mutex::new(Instant::now()),
        })
    }

    /// The time at which another connection can be closed.
    fn next_turn(&self, now: Instant) -> Instant {
        let mut next = self.next.lock();
        if *next < now || *next >= now + TIME_MAX {
            // There are too many connections for the rate. Begin another round beside the current one.
            *next = now;
        }
        let turn = *next;
        *next += self.interval;
        turn
    }

    /// Waits until one connection can be closed.
    pub async fn turn(&self) {
        sleep_until(self.next_turn(Instant::now())).await;
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[tokio::test]
    async fn connections_are_closed_at_the_rate_within_the_time_limit() {
        let now = Instant::now();
        let gradual = GradualClose::new(10);
        let turns: Vec<_> =
            (0..350).map(|_| gradual.next_turn(now).duration_since(now).as_millis()).collect();
        assert!(turns.windows(2).take(149).all(|pair| pair[1] - pair[0] == 100), "{turns:?}");
        assert!(turns.iter().all(|turn| *turn < TIME_MAX.as_millis() + 100), "{turns:?}");
        let early = turns.iter().filter(|turn| **turn < 5_000).count();
        assert!((100..=170).contains(&early), "one round of 150, and a part of others: {early}");
    }
}
