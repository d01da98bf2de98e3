//! The handle of an active device. It enforces the limits of writes before a message enters the mailbox.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use actix::Addr;
use actix::dev::SendError;
use ironhub_api::session::{Batch, SessionRequest};
use ironhub_api::views::{Connected, Credentials, DeviceView};
use ironhub_domain::HubError;
use ironhub_domain::device::rate_limit::{Usage, Volume};
use ironhub_domain::event::{AuthMethod, D2cMessage};
use ironhub_domain::ids::ModuleId;
use ironhub_domain::method::MethodAnswer;
use ironhub_domain::registry::PutDevice;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::leader::actor::device_actor::{Call, Ctx, DeviceActor, Run, SessionCall};
use crate::leader::actor::methods::{Invocation, PendingResponse};
use crate::leader::actor::reply::{D2cReply, Reply};
use crate::leader::actor::sessions::SessionKey;
use crate::leader::context::{
    CHANGE_BYTES, DiskShares, PartitionContext, UsedShare, WrittenBytes, counted_bytes,
};
use crate::links::SessionPort;

/// An HTTPS request waits for the next round this often and this long, 5 s in total.
const ROUND_PAUSES: u32 = 250;
const ROUND_PAUSE: Duration = Duration::from_millis(20);

/// Minutes of its rate limit that a device can use at once.
const BURST_MINUTES: u64 = 1;

/// The same for wills. Services should know when a limited device is gone, but reconnects must not get around the limit.
const WILL_BURST_MINUTES: u64 = 2;

/// The entry of an active device in the directory.
pub(crate) struct Slot {
    addr: Addr<DeviceActor>,
    context: Arc<PartitionContext>,
    /// The bytes that this device has written while disk space is scarce.
    written: WrittenBytes,
    used_share: UsedShare,
    usage: Mutex<Usage>,
    /// A gateway has opened a session of the device or one of its modules.
    has_gateway: AtomicBool,
    /// The number of handles that were given out. It may wrap around.
    uses: AtomicU32,
    /// Time when the handle was last given out, in seconds on the node's monotonic clock.
    used: AtomicU64,
}

impl Slot {
    pub(crate) fn new(addr: Addr<DeviceActor>, context: &Arc<PartitionContext>) -> Arc<Self> {
        Arc::new(Self {
            addr,
            context: context.clone(),
            written: WrittenBytes::default(),
            used_share: UsedShare::default(),
            usage: Mutex::default(),
            has_gateway: AtomicBool::new(false),
            uses: AtomicU32::new(0),
            used: AtomicU64::new(0),
        })
    }

    fn shares(&self) -> &DiskShares {
        &self.context.facts().condition.disk
    }

    pub(crate) fn has_gateway(&self) -> bool {
        self.has_gateway.load(Ordering::Relaxed)
    }

    /// Whether the actor must stay in memory: it has handles, or its device has written more than its share of a nearly full
    /// disk, or has used a part of its rate limit. Otherwise a new connection would give the device another share.
    pub(crate) fn is_needed(self: &Arc<Self>) -> bool {
        Arc::strong_count(self) > 1 || self.written.matters(self.shares()) || self.exceeds_rate(0)
    }

    /// Whether the device has used its rate limit for this number of minutes.
    fn exceeds_rate(&self, minutes: u64) -> bool {
        let facts = self.context.facts();
        let limit = facts.settings.load().device_rate;
        !limit.is_zero() && self.usage.lock().exceeds(minutes, limit, facts.clock_ms())
    }

    /// The telemetry of the last minute, and whether the device has reached its limit.
    pub(crate) fn recent_usage(&self, now_ms: u64) -> (Volume, bool) {
        let mut usage = self.usage.lock();
        (usage.last_minute(now_ms), usage.was_limited(now_ms))
    }

    /// Changes with each new handle, which needs the lock of the directory.
    pub(crate) fn uses(&self) -> u32 {
        self.uses.load(Ordering::Relaxed)
    }

    /// Lets the actor call `run` after all earlier requests, unless its mailbox is full or it still has work then.
    pub(crate) fn run_if_idle(&self, run: impl FnOnce() + Send + 'static) {
        let _ = self.addr.try_send(Call::Run(Box::new(|actor, _| {
            if !actor.has_work() {
                run();
            }
        })));
    }

    pub(crate) fn is_used_after(&self, seconds: u64) -> bool {
        self.used.load(Ordering::Relaxed) > seconds
    }
}

/// A reference to an active device. The actor stays in memory as long as a handle exists.
#[derive(Clone)]
pub(crate) struct DeviceHandle {
    slot: Arc<Slot>,
}

impl DeviceHandle {
    pub(crate) fn new(slot: Arc<Slot>, now_seconds: u64) -> Self {
        slot.uses.fetch_add(1, Ordering::Relaxed);
        slot.used.store(now_seconds, Ordering::Relaxed);
        Self { slot }
    }

    pub(super) fn context(&self) -> &PartitionContext {
        &self.slot.context
    }

    pub(super) fn note_gateway(&self) {
        self.slot.has_gateway.store(true, Ordering::Relaxed);
    }

    /// Puts a request of a session into the mailbox without waiting. Returns `Busy` if the mailbox is full, the partition has too
    /// much unfinished telemetry, the device has used up its share of the disk or of the round, or this node may not know
    /// the newest routes.
    pub(super) fn send_request(
        &self,
        session: SessionKey,
        port: Arc<dyn SessionPort>,
        number: u64,
        request: SessionRequest,
    ) -> Result<(), HubError> {
        if !self.context().facts().condition.lease.is_valid() {
            return Err(HubError::Busy);
        }
        let budget = self.context().budget();
        let mut volume = Volume::default();
        let (bytes, admission) = match &request {
            SessionRequest::SendD2c(batch) => {
                self.check_disk_share()?;
                volume = self.check_rate(&batch.messages, BURST_MINUTES)?;
                let bytes = counted_bytes(&batch.messages);
                let admission = self.has_turn().then(|| budget.admit(bytes)).flatten();
                (bytes, Some(admission.ok_or(HubError::Busy)?))
            }
            SessionRequest::PatchReported { patch, .. } => {
                self.slot.written.check(self.slot.shares())?;
                (CHANGE_BYTES + patch.len(), None)
            }
            SessionRequest::PublishWill { message, .. } => {
                self.check_session_share()?;
                self.slot.shares().check_telemetry()?;
                volume = self.check_rate(std::slice::from_ref(message), WILL_BURST_MINUTES)?;
                let bytes = counted_bytes(std::slice::from_ref(message));
                (bytes, budget.admit(bytes))
            }
            _ => (0, None),
        };
        let call = SessionCall { session, port, number, request, admission };
        self.slot.addr.try_send(Call::FromSession(call)).map_err(to_error)?;
        self.count_accepted(bytes, volume);
        Ok(())
    }

    /// Returns `Busy` while disk space is scarce and the device has written more than its share, and `StorageFull`
    /// while the hub refuses all telemetry.
    fn check_disk_share(&self) -> Result<(), HubError> {
        self.slot.shares().check_telemetry()?;
        self.slot.written.check(self.slot.shares())
    }

    /// Returns the volume of the messages, or `Busy` while the device is over its rate limit.
    fn check_rate(&self, messages: &[D2cMessage], minutes: u64) -> Result<Volume, HubError> {
        if self.slot.exceeds_rate(minutes) {
            if self.slot.usage.lock().note_limited(self.context().facts().clock_ms()) {
                // Only the actor knows the id of the device.
                let _ = self.try_send(Call::Run(Box::new(|actor, _| actor.report_rate_limit())));
            }
            return Err(HubError::Busy);
        }
        let bytes: usize = messages.iter().map(D2cMessage::counted_size).sum();
        Ok(Volume { messages: messages.len() as u64, bytes: bytes as u64 })
    }

    /// Whether the device may send telemetry now, or must wait for the next round.
    fn has_turn(&self) -> bool {
        let context = self.context();
        let rounds = &context.facts().condition.rounds;
        if rounds.has_share(&self.slot.used_share) {
            return true;
        }
        let is_store_behind = context.store().is_behind();
        // A partition that cannot commit must not stop the others.
        rounds.begin_next(Instant::now(), is_store_behind)
            || (!is_store_behind && context.budget().is_unused())
    }

    async fn wait_for_turn(&self) -> Result<(), HubError> {
        let partition = self.context().partition();
        for _ in 0..ROUND_PAUSES {
            if self.has_turn() {
                return Ok(());
            }
            if !partition.has_lead() {
                return Err(partition.no_leader());
            }
            tokio::time::sleep(ROUND_PAUSE).await;
        }
        Err(HubError::Busy)
    }

    /// Lets the next batch pass without waiting for a round.
    pub(super) fn grant_turn(&self) {
        self.slot.used_share.clear();
    }

    /// Counts accepted bytes against the device's shares of the disk and of the round, and telemetry against its rate limit.
    fn count_accepted(&self, bytes: usize, volume: Volume) {
        if !volume.is_zero() {
            let facts = self.context().facts();
            self.slot.usage.lock().add(volume, facts.settings.load().device_rate, facts.clock_ms());
        }
        self.slot.written.add(bytes, self.slot.shares());
        self.context().facts().condition.rounds.count(&self.slot.used_share, bytes);
    }

    /// Returns `Busy` if the device has written far more than its share of a nearly full disk.
    pub(super) fn check_session_share(&self) -> Result<(), HubError> {
        self.slot.written.check_session(self.slot.shares())
    }

    /// Counts a change of `bytes` bytes against the share of the device.
    pub(super) fn count_change(&self, bytes: usize) {
        self.slot.written.add(CHANGE_BYTES + bytes, self.slot.shares());
    }

    /// Counts a change that the device requests, or returns `Busy`. Like telemetry, these changes are limited to the
    /// device's share of the disk. Unlike telemetry, they continue when the hub refuses telemetry.
    pub(crate) fn count_own_change(&self) -> Result<(), HubError> {
        self.slot.written.check(self.slot.shares())?;
        self.count_change(0);
        Ok(())
    }

    /// Stores the messages of one HTTPS request, whose credentials are already verified. Returns when they are durable.
    /// Returns `Busy` if the partition has too much unfinished telemetry, or the device has used up its share of the
    /// disk, or has waited too long for a round.
    pub(crate) async fn store_d2c(
        &self,
        module: Option<ModuleId>,
        auth: AuthMethod,
        batch: Batch,
    ) -> D2cReply {
        self.check_disk_share()?;
        self.wait_for_turn().await?;
        let volume = self.check_rate(&batch.messages, BURST_MINUTES)?;
        let bytes = counted_bytes(&batch.messages);
        let admission = self.context().budget().admit(bytes).ok_or(HubError::Busy)?;
        self.count_accepted(bytes, volume);
        self.ask(move |actor, reply, ctx| {
            actor.store_d2c(module, (auth, None), &batch, Some(admission), reply, ctx);
        })
        .await
    }

    /// Verifies the credentials of the identity.
    pub(crate) async fn authenticate(
        &self,
        module: Option<ModuleId>,
        credentials: Credentials,
    ) -> Result<Connected, HubError> {
        self.execute(move |actor, _| actor.authenticate(module.as_ref(), &credentials)).await
    }

    /// The identity and presence of the device.
    pub(crate) async fn view(&self) -> Result<DeviceView, HubError> {
        self.execute(|actor, _| actor.device_view(None)).await
    }

    /// Creates the device, or updates its identity.
    pub(crate) async fn put(&self, put: PutDevice) -> Result<DeviceView, HubError> {
        self.ask(|actor, reply, ctx| actor.put(Box::new(put), reply, ctx)).await
    }

    /// Closes the live sessions that depend on a removed policy key or certificate authority.
    pub(crate) async fn review_sessions(&self) {
        let review: Run = Box::new(|actor, ctx| actor.review_sessions(ctx));
        if let Err(SendError::Full(call)) = self.try_send(Call::Run(review)) {
            self.deliver(call).await;
        }
    }

    #[expect(clippy::result_large_err, reason = "Actix returns the refused message")]
    pub(super) fn try_send(&self, call: Call) -> Result<(), SendError<Call>> {
        self.slot.addr.try_send(call)
    }

    /// Waits until the call is in the mailbox. An error means that the actor is gone, and then the call has no effect.
    pub(super) async fn deliver(&self, call: Call) {
        let _ = self.slot.addr.send(call).await;
    }

    /// Lets the actor process a request after all earlier ones, and returns its reply.
    pub(crate) async fn ask<T: Send + 'static>(
        &self,
        request: impl FnOnce(&mut DeviceActor, Reply<T>, &mut Ctx) + Send + 'static,
    ) -> Result<T, HubError> {
        self.call(|reply| Call::Run(Box::new(move |actor, ctx| request(actor, reply, ctx)))).await
    }

    /// Like [`Self::ask`], for a request that the actor answers at once.
    pub(crate) fn execute<T: Send + 'static>(
        &self,
        request: impl FnOnce(&mut DeviceActor, &mut Ctx) -> Result<T, HubError> + Send + 'static,
    ) -> impl Future<Output = Result<T, HubError>> {
        self.ask(|actor, reply, ctx| drop(reply.send(request(actor, ctx))))
    }

    /// Lets the actor process a request without a reply. Returns when the request is in the mailbox.
    pub(crate) async fn tell(
        &self,
        request: impl FnOnce(&mut DeviceActor, &mut Ctx) + Send + 'static,
    ) {
        self.deliver(Call::Run(Box::new(request))).await;
    }

    /// Waits for room in the mailbox. The number of waiting callers is bounded by the limits of connections and
    /// requests.
    pub(super) async fn call<T>(&self, call: impl FnOnce(Reply<T>) -> Call) -> Result<T, HubError> {
        self.context().partition().poll_schedule().alert();
        let (reply, answer) = Reply::channel();
        self.slot.addr.send(call(reply)).await.map_err(|_| HubError::ShuttingDown)?;
        answer.await.map_err(|_| HubError::ShuttingDown)?
    }
}

pub(super) fn to_error(error: SendError<Call>) -> HubError {
    match error {
        SendError::Full(_) => HubError::Busy,
        SendError::Closed(_) => HubError::ShuttingDown,
    }
}

/// The side of the caller of a direct method, which enforces the timeouts.
impl DeviceHandle {
    /// Calls a direct method. The response timeout starts when the connect timeout has ended (device-protocols.md 7.5).
    /// This function enforces both, so the actor needs no timer: it notices that the caller no longer waits.
    ///
    /// If the node loses the lead, the error is `NoLeader` before the call was sent, and `OutcomeUnknown` afterwards.
    pub(crate) async fn invoke_method(
        &self,
        module: Option<ModuleId>,
        invocation: Invocation,
    ) -> Result<MethodAnswer, HubError> {
        let response = invocation.call.response_timeout;
        let partition = self.context().partition();
        let answer = match self.dispatch_method(module, invocation).await {
            Err(HubError::NotOnline { .. }) if !self.confirm_lead().await => {
                return Err(partition.no_leader());
            }
            dispatched => dispatched?,
        };
        tokio::select! {
            biased;
            answer = timeout(response, answer) => match answer {
                Ok(Ok(answer)) => answer,
                // The session ended, and its pending calls with it.
                Ok(Err(_)) if self.confirm_lead().await => Err(HubError::DeviceDisconnected),
                Ok(Err(_)) => Err(HubError::OutcomeUnknown),
                Err(_) => Err(HubError::MethodTimeout { waited_seconds: seconds(response) }),
            },
            () = partition.wait_for_end() => Err(HubError::OutcomeUnknown),
        }
    }

    /// A session is also missing here if it has moved to a leader of which this node has not heard yet.
    async fn confirm_lead(&self) -> bool {
        let partition = self.context().partition();
        partition.has_lead() && (!partition.has_peers() || partition.read_barrier().await.is_ok())
    }

    /// Waits until the call has been sent to the device.
    async fn dispatch_method(
        &self,
        module: Option<ModuleId>,
        invocation: Invocation,
    ) -> Result<PendingResponse, HubError> {
        let waited_seconds = seconds(invocation.call.connect_timeout);
        let (sent, mut dispatched) = Reply::channel();
        let target = module.clone();
        let patience = self
            .execute(move |actor, ctx| Ok(actor.invoke(target.as_ref(), invocation, sent, ctx)));
        let patience = patience.await?;
        let partition = self.context().partition();
        let give_up = async {
            sleep(patience).await;
            match self.execute(move |actor, _| Ok(actor.is_unreachable(module.as_ref()))).await {
                Ok(true) => HubError::SessionUnreachable,
                Ok(false) => HubError::NotOnline { waited_seconds },
                Err(error) => error,
            }
        };
        let error = tokio::select! {
            biased;
            answer = &mut dispatched => return answer.unwrap_or(Err(HubError::ShuttingDown)),
            () = partition.wait_for_end() => partition.no_leader(),
            error = give_up => error,
        };
        // The call may have been sent at this very moment. Then the device executes it.
        dispatched.close();
        dispatched.try_recv().unwrap_or(Err(error))
    }
}

fn seconds(time: Duration) -> u32 {
    u32::try_from(time.as_secs()).unwrap_or(u32::MAX)
}
