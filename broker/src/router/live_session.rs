//! A session on the node that has its connection. Its frontend, its [`PartitionSessions`] and its leader share it.
//!
//! While it has no leader, its requests and controls wait here. The frontend notices nothing but a pause.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use ironhub_api::session::{
    Batch, CloseReason, Control, EndedSession, OpenSession, ResumeSession, SessionReply,
    SessionRequest,
};
use ironhub_api::views::Connected;
use ironhub_domain::HubError;
use ironhub_domain::ids::{GroupId, PartitionId};
use ironhub_domain::method::MethodAnswer;
use ironhub_domain::partition::KeyHash;
use ironhub_domain::version::ClusterVersion;
use parking_lot::Mutex;

use super::attachment::Attachment;
use super::method_calls::MethodCalls;
use super::port::Port;
use super::request::SessionSink;
use super::requests::{Recipient, Requests};
use super::route::{PartitionSessions, SessionTable};
use super::state::SessionState;
use crate::leader::context::{Admission, counted_bytes};
use crate::links::{Attach, Target};

/// Largest batch that needs no share of the route's budget.
const FREE_BATCH_BYTES_MAX: usize = 16 << 10;

pub(super) struct LiveSession {
    pub(super) table: Arc<SessionTable>,
    pub(super) device: KeyHash,
    /// The group of the partition whose route has the session. Changed only while that route is locked.
    group: AtomicU32,
    /// Never called while `inner` is locked.
    pub(super) sink: Arc<dyn SessionSink>,
    /// At a shutdown, AMQP ends its sessions itself, together with their connection.
    pub(super) is_amqp: bool,
    /// Its connection belongs to an adapter, and does not end with it.
    pub(super) is_adapter: bool,
    pub(super) inner: Mutex<Inner>,
}

pub(super) struct Inner {
    /// `None` until the login has succeeded.
    pub(super) state: Option<SessionState>,
    pub(super) requests: Requests,
    pub(super) methods: MethodCalls,
    /// Kept until the next one exists, because its leader ends the session when it is dropped.
    attachment: Option<Attachment>,
    /// The leader of the attachment or of the login, unless requests must wait.
    pub(super) target: Option<Target>,
    /// Counts the attempts to attach. Events for earlier ones are not in the state that the newest leader has received.
    pub(super) attempt: u32,
    /// Controls that wait for a leader.
    missed: Option<Box<Control>>,
    /// The session is not resumed any more.
    pub(super) closed: Option<CloseReason>,
    /// It is no longer in its route.
    is_released: bool,
}

/// The outcome of [`LiveSession::resume`].
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Resumed {
    Yes,
    Closed,
    Later,
}

impl Inner {
    /// Takes the end of the session if it has waited for the last reply.
    pub(super) fn take_end(&mut self) -> Option<Box<Control>> {
        self.missed.take_if(|missed| missed.end && !self.requests.are_settlements())
    }

    /// The attachment, unless requests must wait.
    fn sender(&mut self) -> Option<&mut Attachment> {
        self.attachment.as_mut().filter(|attachment| self.target.is_some() && attachment.is_open())
    }
}

impl LiveSession {
    pub(super) fn new(
        table: Arc<SessionTable>,
        device: KeyHash,
        sink: Arc<dyn SessionSink>,
        protocol: &str,
    ) -> Arc<Self> {
        let inner = Inner {
            state: None,
            requests: Requests::default(),
            methods: MethodCalls::new(Instant::now(), Duration::ZERO),
            attachment: None,
            target: None,
            attempt: 0,
            missed: None,
            closed: None,
            is_released: false,
        };
        Arc::new(Self {
            table,
            device,
            group: AtomicU32::default(),
            sink,
            is_amqp: protocol == "amqp",
            is_adapter: protocol == "gateway",
            inner: Mutex::new(inner),
        })
    }

    pub(super) fn route(&self) -> &PartitionSessions {
        self.table.route(GroupId(self.group.load(Ordering::Acquire)).partition())
    }

    /// Notes that the session is in the route of this partition now. Without a `target`, its requests wait.
    pub(super) fn assign(&self, partition: PartitionId, target: Option<Target>) {
        self.group.store(partition.group().0, Ordering::Release);
        self.inner.lock().target = target;
    }

    /// One attempt to log in at a leader.
    pub(super) async fn open(
        self: &Arc<Self>,
        partition: PartitionId,
        target: &Target,
        request: &OpenSession,
    ) -> Result<Connected, HubError> {
        let port = Port::start_attempt(self, &mut self.inner.lock(), target);
        let attach = Attach::Open(Box::new(request.clone()));

        let (attachment, reply) =
            Attachment::create(&self.table.leader, partition, target, attach, port).await?;
        let SessionReply::Opened { connected, epoch, absence } = reply else {
            return Err(HubError::Internal(format!("unexpected reply to a login: {reply:?}")));
        };
        let mut inner = self.inner.lock();
        inner.attachment = attachment;
        inner.methods = MethodCalls::new(Instant::now(), absence);
        inner.state = Some(SessionState::new(ResumeSession {
            identity: request.identity.clone(),
            epoch,
            auth: connected.auth,
            credential: connected.credential,
            adapter: request.adapter.as_ref().map(|adapter| adapter.credential),
            start: request.start,
            model_id: request.model_id.clone(),
            client: request.credentials.client,
            held: Vec::new(),
            desired_version: None,
        }));
        Ok(*connected)
    }

    /// Makes new requests wait, unless `target` has the session. Returns whether the session must be resumed there.
    pub(super) fn detach_unless_at(&self, target: &Target) -> bool {
        let mut inner = self.inner.lock();
        let is_there = inner.target.as_ref() == Some(target);
        if !is_there && inner.state.is_some() {
            inner.target = None;
        }
        !is_there
    }

    /// Whether it has something for its next leader.
    pub(super) fn has_work(&self) -> bool {
        let inner = self.inner.lock();
        !inner.requests.is_empty() || inner.missed.is_some()
    }

    /// Whether the former leader may still reply.
    pub(super) fn awaits_replies(&self) -> bool {
        let inner = self.inner.lock();
        inner.requests.are_sent() && inner.attachment.as_ref().is_some_and(Attachment::is_open)
    }

    /// One attempt to continue at a leader. Afterwards it receives everything that has waited.
    pub(super) async fn resume(self: &Arc<Self>, target: &Target) -> Resumed {
        let (request, port) = {
            let mut inner = self.inner.lock();
            let Some(state) = &inner.state else { return Resumed::Later };
            if let Some(reason) = inner.closed {
                drop(inner);
                return self.close(reason);
            }
            let request = Attach::Resume(Box::new(state.resume.clone()));
            (request, Port::start_attempt(self, &mut inner, target))
        };

        match Attachment::create(&self.table.leader, self.route().partition, target, request, port)
            .await
        {
            Ok((Some(attachment), _)) => self.continue_with(attachment, target),
            Ok((None, SessionReply::Closed(reason))) => self.close(reason),
            Ok((None, _)) | Err(_) => Resumed::Later,
        }
    }

    fn continue_with(self: &Arc<Self>, mut attachment: Attachment, target: &Target) -> Resumed {
        let mut inner = self.inner.lock();
        if inner.is_released {
            return Resumed::Closed;
        }
        inner.requests.send_all(|number, request| attachment.send(number, request));
        let missed = inner.missed.take().map(|missed| *missed).unwrap_or_default();
        let has_ended = missed.end;
        if has_ended {
            self.note_end(&inner, missed.stop);
        }
        if let Some(state) = &inner.state {
            attachment.control(state.restore(missed));
        }
        inner.attachment = Some(attachment);
        inner.target = Some(target.clone());
        drop(inner);
        if has_ended {
            self.release(CloseReason::ShuttingDown);
        }
        Resumed::Yes
    }

    /// Ends a session that no leader has any more.
    pub(super) fn close(self: &Arc<Self>, reason: CloseReason) -> Resumed {
        self.sink.close(reason.for_client());
        self.release(reason);
        Resumed::Closed
    }

    fn release(self: &Arc<Self>, reason: CloseReason) {
        let mut inner = self.inner.lock();
        let reason = *inner.closed.get_or_insert(reason);
        inner.requests.fail_all(&to_error(reason));
        inner.attachment = None;
        inner.is_released = true;
        inner.target = None;
        drop(inner);
        self.table.remove(self);
    }

    /// Sends a request, or lets it wait for a leader. Returns `Busy` or `StorageFull` if there is no room.
    pub(super) fn request(
        &self,
        mut request: SessionRequest,
        recipient: Recipient,
    ) -> Result<(), HubError> {
        let mut inner = self.inner.lock();
        let (is_sent, admission) = self.send(&mut inner, &mut request)?;
        if !is_sent {
            self.route().prioritize(self.device);
        }
        // A single node never sends a batch again. To keep it would keep the read buffer of the frontend in use during the
        // write, and the engine's thread would have to free the messages.
        let is_final =
            is_sent && matches!(request, SessionRequest::SendD2c(_)) && !self.table.may_move();
        inner.requests.add((!is_final).then_some(request), recipient, is_sent, admission);
        Ok(())
    }

    /// Returns whether a leader has the request, and its share of the route's budget.
    fn send(
        &self,
        inner: &mut Inner,
        request: &mut SessionRequest,
    ) -> Result<(bool, Option<Admission>), HubError> {
        if let (Some(reason), None) = (inner.closed, &inner.attachment) {
            return Err(to_error(reason));
        }
        let is_patch = matches!(request, SessionRequest::PatchReported { .. });
        let state = inner.state.as_ref().filter(|_| is_patch && self.table.may_move());
        let epoch = state.map(|state| state.resume.epoch);
        let number = inner.requests.assign_number(request, epoch)?;
        let is_idle = inner.requests.is_empty();
        let sender = inner.sender();
        if let Some(Attachment::Local(session)) = &sender
            && self.table.leader.has_facts()
            // Nobody would send a refused will again.
            && !matches!(request, SessionRequest::PublishWill { .. })
        {
            return session.try_send(number, request).map(|()| (true, None));
        }
        let admission = match request {
            SessionRequest::SendD2c(batch) => self.admit(batch, is_idle)?,
            _ => None,
        };
        let is_sent = sender.map(|sender| sender.send(number, request.clone())).is_some();
        Ok((is_sent, admission))
    }

    /// Throttled devices can use up the budget of the route, so each idle session may send one small batch without it.
    fn admit(&self, batch: &Batch, is_idle: bool) -> Result<Option<Admission>, HubError> {
        let bytes = counted_bytes(&batch.messages);
        match self.route().budget.admit(bytes) {
            None if !is_idle || bytes > FREE_BATCH_BYTES_MAX => Err(HubError::Busy),
            admission => Ok(admission),
        }
    }

    /// Sends a control, or lets it wait for a leader.
    pub(super) fn control(self: &Arc<Self>, mut control: Control) {
        if (control.release || control.end) && self.table.may_move() {
            control.unsent = self.sink.unsent_c2d();
        }
        let mut inner = self.inner.lock();
        let has_ended = control.end;
        let is_resumable = inner.state.is_some() && inner.closed.is_none();
        if let Some(state) = &mut inner.state {
            state.on_control(&control);
        }
        let stop = control.stop;
        // If the leader has just failed, the next one must get the settlements. Otherwise it would deliver the messages again.
        let must_wait =
            has_ended && is_resumable && inner.requests.are_settlements() && self.table.may_move();
        match inner.sender().filter(|_| !must_wait) {
            Some(sender) => sender.control(control),
            None if is_resumable => {
                if !must_wait {
                    self.route().prioritize(self.device);
                }
                return inner.missed.get_or_insert_default().merge(control);
            }
            None => {}
        }
        if has_ended {
            self.note_end(&inner, stop);
        }
        drop(inner);
        if has_ended {
            self.release(CloseReason::ShuttingDown);
        }
    }

    /// Remembers the end of a session that leaves its route, until a leader has stored it.
    fn note_end(&self, inner: &Inner, stop: Option<CloseReason>) {
        if let Some(SessionState { resume, .. }) = &inner.state
            && self.table.may_move()
            && self.table.leader.cluster_version() >= ClusterVersion::V0_3
        {
            let (identity, epoch) = (resume.identity.clone(), resume.epoch);
            let reason = inner.closed.or(stop);
            self.route().disconnects.insert(EndedSession { identity, epoch, reason });
        }
    }

    pub(super) fn answer_method(&self, id: u32, answer: MethodAnswer) {
        let mut inner = self.inner.lock();
        let is_sent = inner.sender().is_some();
        // Without a leader, the caller repeats the call and gets the response then.
        if let Some(call) = inner.methods.answer(id, &answer, is_sent, Instant::now())
            && let Some(attachment) = &mut inner.attachment
        {
            attachment
                .control(Control { answers: vec![(call, Some(answer))], ..Control::default() });
        }
    }

    /// Asks the session to hand over what it has received and to end, because this node stops.
    pub(super) fn stop(self: &Arc<Self>) {
        if !self.sink.finish(CloseReason::ShuttingDown) {
            self.sink.close(CloseReason::ShuttingDown);
        }
        self.control(Control { stop: Some(CloseReason::ShuttingDown), ..Control::default() });
    }
}

fn to_error(reason: CloseReason) -> HubError {
    match reason.for_client() {
        CloseReason::ShuttingDown => HubError::ShuttingDown,
        _ => HubError::SessionFenced,
    }
}
