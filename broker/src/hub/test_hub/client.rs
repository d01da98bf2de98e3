//! A session that records what the hub sends to it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ironhub_api::session::{CloseReason, Features, MethodRequest, Push};
use ironhub_domain::c2d::{Delivery, LockToken};
use ironhub_domain::twin::DesiredNotice;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::router::DeviceSession;
use crate::router::request::SessionSink;

pub struct Client {
    pub session: DeviceSession,
    pub sink: Arc<Sink>,
}

impl Client {
    pub fn want(&self, features: Features) {
        self.session.set_features(features);
    }

    pub fn want_c2d(&self, credit: u32) {
        self.want(Features { c2d: true, ..Features::default() });
        self.session.add_c2d_credit(credit);
    }

    /// The next `count` messages.
    pub async fn c2d(&self, count: usize) -> Vec<Delivery> {
        let mut deliveries = Vec::new();
        while deliveries.len() < count {
            match self.sink.next().await {
                Push::C2d(more) => deliveries.extend(more),
                other => panic!("{other:?}"),
            }
        }
        deliveries
    }

    pub async fn next_desired(&self) -> DesiredNotice {
        match self.sink.next().await {
            Push::Desired(notice) => notice,
            other => panic!("{other:?}"),
        }
    }

    pub async fn method(&self) -> MethodRequest {
        match self.sink.next().await {
            Push::Method(request) => request,
            other => panic!("{other:?}"),
        }
    }
}

pub const C2D: Features = Features { c2d: true, methods: false, desired: false };
pub const METHODS: Features = Features { c2d: false, methods: true, desired: false };
pub const DESIRED: Features = Features { c2d: false, methods: false, desired: true };

#[derive(Default)]
pub struct Sink {
    pushes: Mutex<VecDeque<Push>>,
    closed: Mutex<Option<CloseReason>>,
    changed: Notify,
    pub full: AtomicBool,
    /// The session ends by itself when the hub asks it to finish.
    pub finishes: AtomicBool,
}

impl SessionSink for Sink {
    fn finish(&self, reason: CloseReason) -> bool {
        let finishes = self.finishes.load(Ordering::Relaxed);
        if finishes {
            self.close(reason);
        }
        finishes
    }

    fn close(&self, reason: CloseReason) {
        self.closed.lock().get_or_insert(reason);
        self.changed.notify_one();
    }

    fn push(&self, push: Push) -> bool {
        if self.full.load(Ordering::Relaxed) {
            return false;
        }
        self.pushes.lock().push_back(push);
        self.changed.notify_one();
        true
    }

    fn unsent_c2d(&self) -> Vec<LockToken> {
        let locks = |push: &Push| match push {
            Push::C2d(messages) => messages.iter().map(|message| message.lock).collect(),
            Push::Desired(_) | Push::Method(_) => Vec::new(),
        };
        self.pushes.lock().iter().flat_map(locks).collect()
    }
}

impl Sink {
    pub async fn next(&self) -> Push {
        loop {
            if let Some(push) = self.pushes.lock().pop_front() {
                return push;
            }
            self.changed.notified().await;
        }
    }

    pub fn is_empty(&self) -> bool {
        self.pushes.lock().is_empty()
    }

    pub fn close_reason(&self) -> Option<CloseReason> {
        *self.closed.lock()
    }

    pub async fn wait_for_close(&self) -> CloseReason {
        loop {
            if let Some(reason) = self.close_reason() {
                return reason;
            }
            self.changed.notified().await;
        }
    }
}
