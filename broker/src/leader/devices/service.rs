//! Requests of services to devices and modules.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ironhub_domain::HubError;
use ironhub_domain::auth::{Authority, IdSpace, RegisteredIds};
use ironhub_domain::c2d::C2dMessage;
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId};
use ironhub_domain::method::{MethodAnswer, MethodCall};
use ironhub_domain::partition::{Command, Outcome};
use ironhub_domain::registry::{IfMatch, ModuleRequest, PutMode, PutModule};
use ironhub_domain::twin::TwinUpdate;

use crate::clock;
use crate::leader::actor::Invocation;
use crate::leader::dispatch::calls::{HANDOVER_TIME, confirm_lead};
use crate::leader::{Leader, random_values};
use crate::partition::records;
use ironhub_api::views::{ModuleView, TwinView};

/// Interval between checks whether a session has attached.
const SESSION_CHECK: Duration = Duration::from_millis(10);

impl RegisteredIds for Leader {
    fn has_other(&self, space: IdSpace<'_>, text: &str, except: &str) -> Result<bool, HubError> {
        let store = self.state.store();
        let partitions = self.facts().partitions;
        records::AppliedIds { store, partitions }.has_other(space, text, except)
    }
}

impl Leader {
    /// Adds a message to the C2D queue of the identity. Returns its sequence number when it is durable.
    ///
    /// Errors: `QueueFull`, `InvalidExpiry`, `MessageTooLarge`.
    pub async fn send_c2d(
        &self,
        identity: &IdentityId,
        message: C2dMessage,
    ) -> Result<u64, HubError> {
        let device = self.existing_actor(&identity.device)?;
        let module = identity.module.clone();
        device.ask(|actor, reply, ctx| actor.enqueue_c2d(module, message, reply, ctx)).await
    }

    /// Deletes all messages in the C2D queue of the identity and returns their number.
    pub async fn purge_c2d(&self, identity: &IdentityId) -> Result<u32, HubError> {
        let device = self.existing_actor(&identity.device)?;
        let module = identity.module.clone();
        device.ask(|actor, reply, _| actor.purge_c2d(module, reply)).await
    }

    /// Returns the twin with all fields of its document and all acknowledged changes.
    pub async fn twin(&self, identity: &IdentityId) -> Result<TwinView, HubError> {
        let device = self.existing_actor(&identity.device)?;
        let module = identity.module.clone();
        device.ask(move |actor, reply, _| drop(reply.send(actor.twin(module.as_ref())))).await
    }

    /// Updates tags and desired properties, and notifies the device if it is connected.
    pub async fn update_twin(
        &self,
        identity: &IdentityId,
        update: TwinUpdate,
        if_match: IfMatch,
    ) -> Result<TwinView, HubError> {
        self.wait_for_session(identity).await?;
        let device = self.existing_actor(&identity.device)?;
        let module = identity.module.clone();
        device
            .ask(|actor, reply, ctx| {
                actor.update_twin(module, update, if_match, reply, ctx);
            })
            .await
    }

    /// Gives a connected device a moment to attach to this leader, so that it gets each patch, and not only their result.
    async fn wait_for_session(&self, identity: &IdentityId) -> Result<(), HubError> {
        let context = self.state.context(&identity.device);
        while context.awaits_sessions() && context.resumes().age() < 2 * HANDOVER_TIME {
            let module = identity.module.clone();
            let device = self.existing_actor(&identity.device)?;
            let is_awaited = device.ask(move |actor, reply, _| {
                drop(reply.send(Ok(actor.is_awaited(module.as_ref()))))
            });
            if !is_awaited.await? {
                break;
            }
            tokio::time::sleep(SESSION_CHECK).await;
        }
        Ok(())
    }

    /// Sends one attempt of a direct method to the session. First confirms that this node leads: after a pause of the whole
    /// process, the caller may have given up long ago.
    pub(in crate::leader) async fn dispatch_method(
        &self,
        identity: IdentityId,
        call: MethodCall,
        id: u64,
        repeated_after: Option<Duration>,
    ) -> Result<MethodAnswer, HubError> {
        let first_attempt = repeated_after.and_then(|time| Instant::now().checked_sub(time));
        confirm_lead(self.state.context(&identity.device).partition()).await?;
        let device = self.existing_actor(&identity.device)?;
        let watched = self.facts().taps.find(&identity.device).map(|tap| {
            tap.note("method", identity.module.as_ref(), &call.payload, call.name.clone());
            (tap, call.name.clone(), Instant::now())
        });
        let invocation = Invocation { call, id, first_attempt };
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

    /// A module with its presence.
    pub async fn module(
        &self,
        device: &DeviceId,
        module: &ModuleId,
    ) -> Result<ModuleView, HubError> {
        let module = module.clone();
        self.existing_actor(device)?
            .ask(move |actor, reply, _| {
                let _ = reply
                    .send(actor.load_module(&module).and_then(|record| actor.module_view(record)));
            })
            .await
    }

    /// The modules of a device, in the order of their ids.
    pub async fn modules(&self, device: &DeviceId) -> Result<Vec<ModuleView>, HubError> {
        let device = self.existing_actor(device)?;
        device.ask(|actor, reply, _| drop(reply.send(actor.module_views()))).await
    }

    /// Creates a module, or updates its identity.
    pub async fn put_module(
        &self,
        mode: PutMode,
        request: ModuleRequest,
    ) -> Result<ModuleView, HubError> {
        let handle = self.existing_actor(&request.device)?;
        let fresh = random_values::generate(clock::now());
        let put = Box::new(PutModule { mode, request, fresh });
        handle.ask(|actor, reply, ctx| actor.put_module(put, reply, ctx)).await
    }

    /// Deletes a module and closes its session.
    pub async fn delete_module(
        &self,
        device: &DeviceId,
        module: &ModuleId,
        if_match: Option<IfMatch>,
    ) -> Result<(), HubError> {
        let module = module.clone();
        let if_match = if_match.unwrap_or(IfMatch::Any);
        let device = self.existing_actor(device)?;
        device.ask(|actor, reply, ctx| actor.delete_module(module, if_match, reply, ctx)).await
    }

    /// The certificate authorities that can sign device certificates.
    pub fn authorities(&self) -> Arc<Vec<Authority>> {
        self.facts().authorities.load_full()
    }

    /// Creates or replaces a certificate authority. The hub sets its ETag and times. Sessions that depend on a replaced
    /// certificate end.
    ///
    /// Errors: `PreconditionFailed`, `InvalidArgument`.
    pub async fn put_authority(
        &self,
        authority: Authority,
        if_match: Option<IfMatch>,
    ) -> Result<Authority, HubError> {
        let now = clock::now();
        let etag = random_values::generate(now).etag;
        let authority = Box::new(Authority { etag, created: now, updated: now, ..authority });
        let precondition = if_match.unwrap_or(IfMatch::Any);
        let put = Command::PutAuthority { authority, precondition };
        match self.change_system(&put).await? {
            Outcome::Authority(authority) => Ok(*authority),
            other => Err(HubError::Internal(format!("unexpected outcome: {other:?}"))),
        }
    }

    /// Deletes a certificate authority. Sessions of devices whose certificates it signed end.
    pub async fn delete_authority(
        &self,
        name: &str,
        if_match: Option<IfMatch>,
    ) -> Result<(), HubError> {
        let name = name.to_owned();
        let precondition = if_match.unwrap_or(IfMatch::Any);
        let delete = Command::DeleteAuthority { name, precondition };
        self.change_system(&delete).await.map(drop)
    }

    /// Largest payload of a direct method, for requests and for responses, in bytes.
    pub fn method_payload_bytes_max(&self) -> usize {
        self.facts().settings.load().method_payload_bytes_max()
    }
}
