//! Stores telemetry and the events of the hub in the logs to which they are routed.

use std::sync::Arc;

use bytes::Bytes;
use ironhub_api::session::Batch;
use ironhub_cluster::partition::Urgency;
use ironhub_domain::HubError;
use ironhub_domain::event::{
    AuthMethod, AuthScope, AuthType, D2cMessage, HubEvent, MessageSource, Origin, TableKey,
};
use ironhub_domain::ids::IdentityId;
use ironhub_domain::job::Job;
use ironhub_domain::partition::{Command, Outcome};
use ironhub_domain::query::Row;
use ironhub_domain::time::UnixMs;
use ironhub_domain::twin::Twin;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::identity_with_twin::IdentityWithTwin;
use super::in_flight::Admission;
use super::partition::{PartitionContext, check_outcome};
use super::routes::Routes;
use crate::clock;
use crate::metrics::device;
use crate::partition::commands;

/// An event about a device or module, before it is stored.
pub(crate) struct EventContext {
    origin: Origin,
    message: D2cMessage,
    now: UnixMs,
    /// The twin after the change, for routes and enrichments. `None` if the change does not affect the twin.
    after: Option<Twin>,
}

impl EventContext {
    pub(crate) fn new(
        identity: &IdentityId,
        source: MessageSource,
        message: D2cMessage,
        now: UnixMs,
        after: Option<Twin>,
    ) -> Self {
        // Hub-generated events carry no device credentials.
        let origin = Origin {
            device: identity.device.clone(),
            module: identity.module.clone(),
            generation: String::new(),
            auth: AuthMethod { scope: AuthScope::Hub, kind: AuthType::Sas },
            model_id: None,
            source,
        };
        Self { origin, message, now, after }
    }
}

impl PartitionContext {
    /// Proposes a batch of messages from one sender. `done` is called when the messages are durable and applied in all
    /// logs to which they are routed. `admission` is released then.
    pub(crate) fn append(
        &self,
        origin: &Origin,
        Batch { messages, table_key }: &Batch,
        admission: Option<Admission>,
        urgency: Urgency,
        done: impl FnOnce(Result<(), HubError>) + Send + 'static,
    ) {
        let count = messages.len() as u64;
        let (mut spans, traced) = ironhub_traces::store(self.id(), origin, messages);
        let messages = traced.as_deref().unwrap_or(messages);
        let now = clock::now();
        let commands = self.route(origin, messages, *table_key, now);
        let watched = self.facts().taps.copy_telemetry(origin, messages, now, &self.facts().routes);
        self.propose_all(commands, urgency, move |result| {
            if let Some(watched) = watched {
                watched.record(&result);
            }
            match &result {
                Ok(()) => device::d2c_accepted(count),
                Err(error) => {
                    spans.fail(error);
                    device::d2c_refused(count, error);
                }
            }
            drop(spans);
            drop(admission);
            done(result);
        });
    }

    /// Proposes commands, usually one, and calls `done` once: when all are applied, or with the first error.
    fn propose_all(
        &self,
        commands: Vec<Bytes>,
        urgency: Urgency,
        done: impl FnOnce(Result<(), HubError>) + Send + 'static,
    ) {
        let mut commands = commands.into_iter();
        match (commands.next(), commands.len()) {
            (None, _) => done(Ok(())),
            (Some(only), 0) => self
                .partition()
                .propose_with(urgency, only, move |result| done(discard_outcome(result))),
            (Some(first), more) => {
                let waiting = Arc::new(Mutex::new((more + 1, Ok(()), Some(done))));
                for command in std::iter::once(first).chain(commands) {
                    let waiting = waiting.clone();
                    self.partition().propose_with(urgency, command, move |result| {
                        let mut waiting = waiting.lock();
                        waiting.0 -= 1;
                        if waiting.1.is_ok() {
                            waiting.1 = discard_outcome(result);
                        }
                        if waiting.0 == 0
                            && let Some(done) = waiting.2.take()
                        {
                            done(waiting.1.clone());
                        }
                    });
                }
            }
        }
    }

    /// Stores an event that belongs to no change of the records.
    pub(crate) fn append_event(
        &self,
        event: EventContext,
        done: impl FnOnce(Result<(), HubError>) + Send + 'static,
    ) {
        self.append(
            &event.origin,
            &Batch { messages: vec![event.message], table_key: None },
            None,
            Urgency::Urgent,
            done,
        );
    }

    /// Stores the event about the status of a job in all logs to which it is routed. Returns when the event is durable.
    pub(crate) async fn store_job_event(
        &self,
        identity: &IdentityId,
        job: &Job,
        correlation_id: &str,
    ) -> Result<(), HubError> {
        let hub = self.facts().hub_name();
        let now = clock::now();
        let message = HubEvent { hub, identity, now, correlation_id }.job(job);
        let event = EventContext::new(identity, MessageSource::JobLifecycle, message, now, None);
        let (reply, stored) = oneshot::channel();
        // Sending fails if the caller no longer waits.
        self.append_event(event, |result| drop(reply.send(result)));
        stored.await.map_err(|_| HubError::ShuttingDown)?
    }

    /// Encodes a command together with its event.
    pub(crate) fn encode(&self, command: &Command, event: Option<EventContext>) -> Bytes {
        let change = commands::encode(command);
        let Some(EventContext { origin, message, now, after }) = event else { return change };
        let routes = self.facts().routes.load();
        let mut sender = self.load_sender(&origin, &routes);
        if let (Some(sender), Some(after)) = (&mut sender, after) {
            sender.twin = after;
        }
        let row = sender.as_ref().map(IdentityWithTwin::row);
        routes.encode_change(
            change,
            &origin,
            &message,
            now,
            row.as_ref().map(|row| row as &dyn Row),
        )
    }

    fn route(
        &self,
        origin: &Origin,
        messages: &[D2cMessage],
        table_key: Option<TableKey>,
        now: UnixMs,
    ) -> Vec<Bytes> {
        let routes = self.facts().routes.load();
        if routes.table().is_default() {
            return vec![commands::append_events(origin, now, messages)];
        }
        let sender = self.load_sender(origin, &routes);
        let row = sender.as_ref().map(IdentityWithTwin::row);
        routes.encode_messages(
            origin,
            messages,
            table_key,
            now,
            row.as_ref().map(|row| row as &dyn Row),
        )
    }

    /// The twin of the sender, if a route or enrichment uses it.
    pub(crate) fn load_sender(&self, origin: &Origin, routes: &Routes) -> Option<IdentityWithTwin> {
        if !routes.table().needs_twin(origin.source) {
            return None;
        }
        let identity = IdentityId { device: origin.device.clone(), module: origin.module.clone() };
        match self.load_with_twin(&identity) {
            Ok(sender) => sender,
            Err(error) => {
                tracing::error!(%error, "failed to read the twin of a sender; routes continue without it");
                None
            }
        }
    }
}

fn discard_outcome(result: Result<Outcome, HubError>) -> Result<(), HubError> {
    result.and_then(check_outcome).map(|_| ())
}
