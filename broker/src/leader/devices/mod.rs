//! Requests of devices over HTTPS. Each request stands alone, without a session (device-protocols.md 4).

pub(super) mod connections;
pub(super) mod service;
pub(super) mod sweep;

use ironhub_domain::HubError;
use ironhub_domain::auth::{
    CredentialMark, IdSpace, RegisteredIds, Resource, SasToken, authenticate_policy,
};
use ironhub_domain::c2d::{Delivery, LockToken, Settlement};
use ironhub_domain::event::{AuthMethod, D2cMessage};
use ironhub_domain::ids::{DeviceId, IdentityId};
use ironhub_domain::limits::UPLOADS_MAX;
use ironhub_domain::upload::{UploadResult, UploadTicket};
use tokio::time::Instant;

use super::Leader;
use super::dispatch::calls::confirm_lead;
use crate::leader::actor::{D2cReply, is_valid};
use ironhub_api::views::{Connected, Credentials};

impl Leader {
    /// Verifies the credentials of `identity`. Returns the same errors as [`Leader::connect`].
    pub async fn authenticate(
        &self,
        identity: &IdentityId,
        credentials: &Credentials,
    ) -> Result<Connected, HubError> {
        let since = Instant::now();
        match self.verify_credentials(identity, credentials).await {
            Ok(connected) => Ok(connected),
            Err(error) => Err(self.refusal(identity, credentials, error, since).await),
        }
    }

    /// Like [`Leader::authenticate`], but the error reveals whether the identity exists.
    pub(super) async fn verify_credentials(
        &self,
        identity: &IdentityId,
        credentials: &Credentials,
    ) -> Result<Connected, HubError> {
        self.catch_up_ids(identity, credentials).await?;
        let device = self.existing_actor(&identity.device)?;
        device.authenticate(identity.module.clone(), credentials.clone()).await
    }

    /// Lets the replicas of this node catch up if the check of a token must look for similar ids. They are in all partitions.
    pub(super) async fn catch_up_ids(
        &self,
        identity: &IdentityId,
        credentials: &Credentials,
    ) -> Result<(), HubError> {
        let token = credentials.token.as_deref().filter(|_| self.state.links.has_others());
        let token = token.and_then(|token| SasToken::parse(token).ok());
        let Some(token) =
            token.filter(|token| token.key_name().is_some_and(|name| !name.is_empty()))
        else {
            return Ok(());
        };
        let mut path = vec!["devices", identity.device.as_str()];
        path.extend(identity.module.iter().flat_map(|module| ["modules", module.as_str()]));
        // Only after the signature, because catching up asks a quorum of every partition.
        if Resource::parse(token.resource_raw()).covers(&path, &UnknownIds).is_err()
            && authenticate_policy(&token, self.hub_host(), &self.policies(), crate::clock::now())
                .is_ok()
        {
            self.catch_up_all().await?;
        }
        Ok(())
    }

    /// Runs the check of a token's scope. If it must look for similar ids, the replicas of this node catch up first.
    pub(crate) async fn check_with_ids(
        &self,
        check: impl Fn(&dyn RegisteredIds) -> Result<(), HubError>,
    ) -> Result<(), HubError> {
        if self.state.links.has_others() {
            match check(&UnknownIds) {
                Err(HubError::Busy) => self.catch_up_all().await?,
                decided => return decided,
            }
        }
        check(self)
    }

    /// Whether a verified credential is still valid for `identity`, according to the replica on this node: it is registered,
    /// and the device is enabled.
    pub fn is_valid(
        &self,
        identity: &IdentityId,
        credential: CredentialMark,
    ) -> Result<bool, HubError> {
        is_valid(&self.state.context(&identity.device), identity, credential)
    }

    /// Counts a change of the registry that the device itself requests. Returns `Busy` if disk space is scarce and the
    /// device has used up its share.
    pub fn count_own_change(&self, device: &DeviceId) -> Result<(), HubError> {
        self.existing_actor(device)?.within_disk_share(0, || Ok(()))
    }

    /// Stores all messages or none, and returns when they are durable. `auth` comes from [`Leader::authenticate`].
    /// Returns `Busy` if disk space is scarce and the device has used up its share.
    pub async fn send_d2c(
        &self,
        identity: &IdentityId,
        auth: AuthMethod,
        messages: Vec<D2cMessage>,
    ) -> D2cReply {
        let device = self.existing_actor(&identity.device)?;
        device.store_d2c(identity.module.clone(), auth, messages).await
    }

    /// Locks the oldest available message for this request.
    pub async fn receive_c2d(&self, identity: &IdentityId) -> Result<Option<Delivery>, HubError> {
        let device = self.existing_actor(&identity.device)?;
        let module = identity.module.clone();
        let received =
            device.ask(|actor, reply, ctx| actor.receive_c2d(module, reply, ctx)).await?;
        if received.is_none() {
            confirm_lead(self.state.context(&identity.device).partition()).await?;
        }
        Ok(received)
    }

    /// Settles a delivery, even if another request or session received it. Returns `LockLost` if its lock has expired.
    pub async fn settle_c2d(
        &self,
        identity: &IdentityId,
        lock: LockToken,
        how: Settlement,
    ) -> Result<(), HubError> {
        let device = self.existing_actor(&identity.device)?;
        let module = identity.module.clone();
        device
            .ask(move |actor, reply, ctx| {
                actor.settle_c2d(module, None, lock, how, reply, ctx);
            })
            .await
    }

    /// Stores the ticket of a new upload. If the device has too many, it replaces the oldest one: a device with a bad
    /// connection leaves many uploads unfinished, and must not wait until their URLs expire.
    pub async fn open_upload(
        &self,
        device: &DeviceId,
        ticket: UploadTicket,
    ) -> Result<(), HubError> {
        let actor = self.existing_actor(device)?;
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
    pub async fn upload(
        &self,
        device: &DeviceId,
        correlation_id: &str,
    ) -> Result<UploadTicket, HubError> {
        let device = self.existing_actor(device)?;
        let id = correlation_id.to_owned();
        device.ask(move |actor, reply, _| drop(reply.send(actor.upload(&id)))).await
    }

    /// Completes an upload. If `notify` is set, services receive a notification.
    pub async fn close_upload(
        &self,
        device: &DeviceId,
        correlation_id: &str,
        result: UploadResult,
        notify: bool,
    ) -> Result<(), HubError> {
        let watched = self.facts().taps.find(device).map(|tap| match &result {
            UploadResult::Stored { bytes, .. } => {
                (tap, format!("uploaded a file of {bytes} bytes"))
            }
            UploadResult::Failed => (tap, "an upload has failed".to_owned()),
        });
        let device = self.existing_actor(device)?;
        let id = correlation_id.to_owned();
        device.ask(move |actor, reply, _| actor.close_upload(id, result, notify, reply)).await?;
        if let Some((tap, text)) = watched {
            tap.note("upload", None, b"", text);
        }
        Ok(())
    }
}

/// Fails if a check depends on the registered ids.
struct UnknownIds;

impl RegisteredIds for UnknownIds {
    fn has_other(&self, _: IdSpace<'_>, _: &str, _: &str) -> Result<bool, HubError> {
        Err(HubError::Busy)
    }
}
