//! Requests of devices over HTTPS. Each request stands alone, without a session (device-protocols.md 4).

pub(super) mod connections;
pub(super) mod notice_expiry;
pub(super) mod presence;
mod senders;
pub(super) mod sweep;
pub(super) mod troubles;

use std::time::{Duration, Instant};

use ironhub_api::requests::nodes::PrioritizeSessions;
use ironhub_api::session::Batch;
use ironhub_api::views::TwinView;
use ironhub_domain::HubError;
use ironhub_domain::c2d::{C2dMessage, Delivery, LockToken, Settlement};
use ironhub_domain::event::AuthMethod;
use ironhub_domain::ids::{DeviceId, IdentityId};
use ironhub_domain::limits::UPLOADS_MAX;
use ironhub_domain::method::{MethodAnswer, MethodCall};
use ironhub_domain::registry::IfMatch;
use ironhub_domain::time::UnixMs;
use ironhub_domain::twin::TwinUpdate;
use ironhub_domain::upload::{UploadResult, UploadTicket};

use super::Leader;
use super::dispatch::calls::confirm_lead;
use crate::clock;
use crate::leader::actor::{D2cReply, Invocation};
use crate::leader::dispatch::calls::HANDOVER_TIME;
use crate::partition::records;

/// Interval between checks whether a session has attached.
const SESSION_CHECK: Duration = Duration::from_millis(10);

/// Passes requests for messages, twins, methods, uploads and connections to the actors of devices.
#[derive(Clone, Copy)]
pub(crate) struct Devices<'a> {
    leader: &'a Leader,
}

impl Leader {
    pub(crate) fn devices(&self) -> Devices<'_> {
        Devices { leader: self }
    }
}

impl Devices<'_> {
    /// Counts a change of the registry that the device itself requests. Returns `Busy` if disk space is scarce and the
    /// device has used up its share.
    pub(crate) fn count_own_change(self, device: &DeviceId) -> Result<(), HubError> {
        self.leader.existing_actor(device)?.count_own_change()
    }

    /// Stores all messages or none, and returns when they are durable. `auth` comes from [`Logins::authenticate`].
    /// Returns `Busy` if disk space is scarce and the device has used up its share.
    pub(crate) async fn send_d2c(
        self,
        identity: &IdentityId,
        auth: AuthMethod,
        batch: Batch,
    ) -> D2cReply {
        let device = self.leader.existing_actor(&identity.device)?;
        device.store_d2c(identity.module.clone(), auth, batch).await
    }

    /// Locks the oldest available message for this request.
    pub(crate) async fn receive_c2d(
        self,
        identity: &IdentityId,
    ) -> Result<Option<Delivery>, HubError> {
        let device = self.leader.existing_actor(&identity.device)?;
        let module = identity.module.clone();
        let received =
            device.ask(|actor, reply, ctx| actor.receive_c2d(module, reply, ctx)).await?;
        if received.is_none() {
            confirm_lead(self.leader.state.context(&identity.device).partition()).await?;
        }
        Ok(received)
    }

    /// Settles a delivery, even if another request or session received it. Returns `LockLost` if its lock has expired.
    pub(crate) async fn settle_c2d(
        self,
        identity: &IdentityId,
        lock: LockToken,
        how: Settlement,
    ) -> Result<(), HubError> {
        let device = self.leader.existing_actor(&identity.device)?;
        let module = identity.module.clone();
        device
            .ask(move |actor, reply, ctx| {
                actor.settle_c2d(module, None, lock, how, reply, ctx);
            })
            .await
    }

    /// Stores the ticket of a new upload. If the device has too many, it replaces the oldest one: a device with a bad
    /// connection leaves many uploads unfinished, and must not wait until their URLs expire.
    pub(crate) async fn open_upload(
        self,
        device: &DeviceId,
        ticket: UploadTicket,
    ) -> Result<(), HubError> {
        let actor = self.leader.existing_actor(device)?;
        let settings = self.leader.facts().settings.load_full();
        let expired =
            UnixMs(clock::now().0.saturating_sub(settings.file_notifications.ttl_seconds * 1000));
        let context = self.leader.state.context(device);
        if settings.upload_notifications
            && context.read(|store, id| records::crowds_notices(store, id, device, expired))?
        {
            return Err(HubError::Busy);
        }
        let open = || {
            let ticket = ticket.clone();
            actor.ask(|actor, reply, _| actor.open_upload(ticket, reply))
        };
        // The device may start several uploads at the same time.
        for _ in 0..UPLOADS_MAX {
            match open().await {
                Err(HubError::TooManyUploads { .. }) => {}
                outcome => return outcome,
            }
            if let Some(oldest) = actor.execute(|actor, _| actor.oldest_upload()).await? {
                match self.close_upload(device, &oldest, UploadResult::Failed, false).await {
                    Ok(()) | Err(HubError::UploadNotFound(_) | HubError::UploadExpired) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        open().await
    }

    /// Returns an open upload of the device, `UploadNotFound` or `UploadExpired`.
    pub(crate) async fn upload(
        self,
        device: &DeviceId,
        correlation_id: &str,
    ) -> Result<UploadTicket, HubError> {
        let device = self.leader.existing_actor(device)?;
        let id = correlation_id.to_owned();
        device.execute(move |actor, _| actor.upload(&id)).await
    }

    /// Completes an upload. If `notify` is set, services receive a notification.
    pub(crate) async fn close_upload(
        self,
        device: &DeviceId,
        correlation_id: &str,
        result: UploadResult,
        notify: bool,
    ) -> Result<(), HubError> {
        let watched = self.leader.facts().taps.find(device).map(|tap| match &result {
            UploadResult::Stored { bytes, .. } => {
                (tap, format!("uploaded a file of {bytes} bytes"))
            }
            UploadResult::Failed => (tap, "an upload has failed".to_owned()),
        });
        let device = self.leader.existing_actor(device)?;
        let id = correlation_id.to_owned();
        device.ask(move |actor, reply, _| actor.close_upload(id, result, notify, reply)).await?;
        if let Some((tap, text)) = watched {
            tap.note("upload", None, b"", text);
        }
        Ok(())
    }
}

/// Requests of services to devices and modules.
impl Devices<'_> {
    /// Adds a message to the C2D queue of the identity. Returns its sequence number when it is durable.
    ///
    /// Errors: `QueueFull`, `InvalidExpiry`, `MessageTooLarge`.
    pub(crate) async fn send_c2d(
        self,
        identity: &IdentityId,
        message: C2dMessage,
    ) -> Result<u64, HubError> {
        self.request_sessions(&identity.device);
        let device = self.leader.existing_actor(&identity.device)?;
        let module = identity.module.clone();
        device.ask(|actor, reply, ctx| actor.enqueue_c2d(module, message, reply, ctx)).await
    }

    /// Deletes all messages in the C2D queue of the identity and returns their number.
    pub(crate) async fn purge_c2d(self, identity: &IdentityId) -> Result<u32, HubError> {
        let device = self.leader.existing_actor(&identity.device)?;
        let module = identity.module.clone();
        device.ask(|actor, reply, _| actor.purge_c2d(module, reply)).await
    }

    /// Returns the twin with all fields of its document and all acknowledged changes.
    pub(crate) async fn twin(self, identity: &IdentityId) -> Result<TwinView, HubError> {
        let device = self.leader.existing_actor(&identity.device)?;
        let module = identity.module.clone();
        device.execute(move |actor, _| actor.twin(module.as_ref())).await
    }

    /// Updates tags and desired properties, and notifies the device if it is connected.
    pub(crate) async fn update_twin(
        self,
        identity: &IdentityId,
        update: TwinUpdate,
        if_match: IfMatch,
    ) -> Result<TwinView, HubError> {
        self.request_sessions(&identity.device);
        self.wait_for_session(identity).await?;
        let device = self.leader.existing_actor(&identity.device)?;
        let module = identity.module.clone();
        device
            .ask(|actor, reply, ctx| {
                actor.update_twin(module, update, if_match, reply, ctx);
            })
            .await
    }

    /// Asks the nodes that are still attaching their sessions to continue with this device.
    fn request_sessions(self, device: &DeviceId) {
        let (context, links) = (self.leader.state.context(device), &self.leader.state.links);
        if !context.awaits_sessions() {
            return;
        }
        for node in links
            .nodes()
            .into_iter()
            .filter(|node| !context.resumes().is_over(*node, 0, None, Duration::MAX))
        {
            let (leader, device) = (self.leader.clone(), device.clone());
            // A node that hangs must not delay the request.
            tokio::spawn(async move { leader.try_call(PrioritizeSessions { node, device }).await });
        }
    }

    /// Gives a connected device a moment to attach to this leader, so that it gets each patch, and not only their result.
    async fn wait_for_session(self, identity: &IdentityId) -> Result<(), HubError> {
        let context = self.leader.state.context(&identity.device);
        while context.awaits_sessions() && context.resumes().age() < 2 * HANDOVER_TIME {
            let module = identity.module.clone();
            let device = self.leader.existing_actor(&identity.device)?;
            if !device.execute(move |actor, _| Ok(actor.is_awaited(module.as_ref()))).await? {
                break;
            }
            tokio::time::sleep(SESSION_CHECK).await;
        }
        Ok(())
    }

    /// Sends one attempt of a direct method to the session. First confirms that this node leads: after a pause of the whole
    /// process, the caller may have given up long ago.
    pub(in crate::leader) async fn dispatch_method(
        self,
        identity: IdentityId,
        call: MethodCall,
        id: u64,
        repeated_after: Option<Duration>,
    ) -> Result<MethodAnswer, HubError> {
        self.request_sessions(&identity.device);
        let first_attempt = repeated_after.and_then(|time| Instant::now().checked_sub(time));
        confirm_lead(self.leader.state.context(&identity.device).partition()).await?;
        let device = self.leader.existing_actor(&identity.device)?;
        let watched = self.leader.facts().taps.find(&identity.device).map(|tap| {
            tap.note("method", identity.module.as_ref(), &call.payload, call.name.clone());
            (tap, call.name.clone(), Instant::now())
        });
        let invocation = Invocation { call, id, first_attempt, received: Instant::now() };
        let answer = device.invoke_method(identity.module.clone(), invocation).await;
        if let Some((tap, name, start)) = watched {
            let (body, result) = match &answer {
                Ok(response) => (
                    &response.payload[..],
                    format!("{} in {} ms", response.status, start.elapsed().as_millis()),
                ),
                Err(error) => (&[][..], error.client_message()),
            };
            tap.note("response", identity.module.as_ref(), body, format!("{name}: {result}"));
        }
        answer
    }
}
