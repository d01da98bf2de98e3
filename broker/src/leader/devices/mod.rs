//! Requests of devices over HTTPS. Each request stands alone, without a session (device-protocols.md 4).

pub(super) mod connections;
pub(super) mod service;
pub(super) mod sweep;

use ironhub_domain::HubError;
use ironhub_domain::c2d::{Delivery, LockToken, Settlement};
use ironhub_domain::event::{AuthMethod, D2cMessage};
use ironhub_domain::ids::{DeviceId, IdentityId};
use ironhub_domain::limits::UPLOADS_MAX;
use ironhub_domain::upload::{UploadResult, UploadTicket};

use super::Leader;
use super::dispatch::calls::confirm_lead;
use crate::leader::actor::{D2cReply, };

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
        self.leader.existing_actor(device)?.within_disk_share(0, || Ok(()))
    }

    /// Stores all messages or none, and returns when they are durable. `auth` comes from [`Logins::authenticate`].
    /// Returns `Busy` if disk space is scarce and the device has used up its share.
    pub(crate) async fn send_d2c(
        self,
        identity: &IdentityId,
        auth: AuthMethod,
        messages: Vec<D2cMessage>,
    ) -> D2cReply {
        let device = self.leader.existing_actor(&identity.device)?;
        device.store_d2c(identity.module.clone(), auth, messages).await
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
            if let Some(oldest) = actor.ask(|actor, reply, _| actor.oldest_upload(reply)).await? {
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
        device.ask(move |actor, reply, _| drop(reply.send(actor.upload(&id)))).await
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
