//! Lets tests observe what sessions request from their device actors, and delay or refuse their telemetry. Everything
//! else reaches the real actors unchanged.

use std::collections::HashMap;
use std::sync::Arc;

use ironhub_api::session::{Control, Features, Push};
use ironhub_domain::HubError;
use ironhub_domain::c2d::{LockToken, Settlement};
use ironhub_domain::event::D2cMessage;
use tokio::sync::{oneshot, watch};

use super::DeviceSession;
use super::request::{ConnectRequest, D2cReply, SessionSink};
use super::route::SessionTable;

/// How telemetry is handled.
#[derive(Clone, Default, PartialEq)]
pub(crate) enum Telemetry {
    #[default]
    Stored,
    /// Stored, but the session learns this only when the handling changes.
    Held,
    /// Refused as busy this number of times, then stored.
    Busy(usize),
    Refused(HubError),
}

/// The requests of the newest session of an identity.
#[derive(Clone, Default)]
pub(crate) struct Requests {
    number: usize,
    /// `None` after the frontend has ended the session.
    sink: Option<Arc<dyn SessionSink>>,
    pub(crate) model_id: Option<String>,
    pub(crate) features: Features,
    /// All credit since it was last cleared, used or not.
    pub(crate) credit: u32,
    /// The version of the desired properties that has reached the client.
    pub(crate) seen: Option<u64>,
    pub(crate) settled: Vec<(LockToken, Settlement)>,
    pub(crate) method_answers: usize,
    pub(crate) renewals: usize,
    pub(crate) batches: usize,
}

impl Requests {
    pub(crate) fn is_open(&self) -> bool {
        self.sink.is_some()
    }
}

#[derive(Default)]
struct State {
    identities: HashMap<String, Requests>,
    sessions: usize,
    telemetry: Telemetry,
}

/// Identities are named like `dev1` or `dev1/mod1`.
#[derive(Clone, Default)]
pub(crate) struct Probe(watch::Sender<State>);

impl Probe {
    /// The number of sessions that were opened.
    pub(crate) fn sessions(&self) -> usize {
        self.0.borrow().sessions
    }

    pub(crate) fn requests(&self, identity: &str) -> Requests {
        self.0.borrow().identities.get(identity).cloned().unwrap_or_default()
    }

    /// Waits until the condition is true.
    pub(crate) async fn until(&self, identity: &str, condition: impl Fn(&Requests) -> bool) {
        let mut changes = self.0.subscribe();
        while !condition(&self.requests(identity)) {
            changes.changed().await.unwrap();
        }
    }

    pub(crate) fn set_telemetry(&self, telemetry: Telemetry) {
        self.0.send_modify(|state| state.telemetry = telemetry);
    }

    /// Sends a message to a session, like an actor that has not received its latest requests yet.
    pub(crate) fn push(&self, identity: &str, push: Push) {
        assert!(self.requests(identity).sink.expect("an open session").push(push));
    }

    pub(super) async fn connect(
        &self,
        table: &Arc<SessionTable>,
        request: ConnectRequest,
    ) -> Result<DeviceSession, HubError> {
        let identity = request.identity.to_string();
        let sink = Some(request.sink.clone());
        let model_id = request.model_id.clone();
        let mut session = DeviceSession::open(table, request, None).await?;
        let number = self.sessions() + 1;
        self.0.send_modify(|state| {
            state.sessions = number;
            let requests = Requests { number, sink, model_id, ..Requests::default() };
            state.identities.insert(identity.clone(), requests);
        });
        session.probe = Some(Box::new(SessionProbe { probe: self.clone(), identity, number }));
        Ok(session)
    }
}

pub(super) struct SessionProbe {
    probe: Probe,
    identity: String,
    number: usize,
}

impl SessionProbe {
    pub(super) fn record(&self, change: impl FnOnce(&mut Requests)) {
        self.probe.0.send_modify(|state| {
            let requests = state.identities.get_mut(&self.identity);
            if let Some(requests) = requests.filter(|requests| requests.number == self.number) {
                change(requests);
            }
        });
    }

    pub(super) fn record_control(&self, control: &Control) {
        self.record(|requests| {
            if control.clear_credit {
                requests.credit = 0;
            }
            requests.credit += control.credit;
            requests.features = control.features.unwrap_or(requests.features);
            requests.seen = control.seen.or(requests.seen);
        });
    }

    pub(super) fn send_d2c(
        &self,
        session: &DeviceSession,
        messages: Vec<D2cMessage>,
    ) -> Result<oneshot::Receiver<D2cReply>, (HubError, Vec<D2cMessage>)> {
        let (answer, reply) = oneshot::channel();
        let telemetry = self.probe.0.borrow().telemetry.clone();
        match telemetry {
            Telemetry::Busy(times @ 1..) => {
                self.probe.set_telemetry(Telemetry::Busy(times - 1));
                return Err((HubError::Busy, messages));
            }
            Telemetry::Refused(error) => answer.send(Err(error)).unwrap(),
            Telemetry::Stored | Telemetry::Held | Telemetry::Busy(0) => {
                let stored = session.send_batch(messages)?;
                self.record(|requests| requests.batches += 1);
                let mut state = self.probe.0.subscribe();
                actix_rt::spawn(async move {
                    // Both waits fail only when the test ends.
                    let _ = state.wait_for(|state| state.telemetry != Telemetry::Held).await;
                    let _ = answer.send(stored.await.unwrap_or(Err(HubError::ShuttingDown)));
                });
            }
        }
        Ok(reply)
    }
}

impl Drop for SessionProbe {
    fn drop(&mut self) {
        self.record(|requests| requests.sink = None);
    }
}
