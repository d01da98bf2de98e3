//! Requests of services to devices and modules.

use std::time::{Duration, Instant};

use ironhub_domain::HubError;
use ironhub_domain::c2d::C2dMessage;
use ironhub_domain::ids::{ IdentityId, };
use ironhub_domain::method::{MethodAnswer, MethodCall};
use ironhub_domain::registry::{IfMatch,   };
use ironhub_domain::twin::TwinUpdate;

use super::Devices;
use crate::leader::actor::Invocation;
use crate::leader::dispatch::calls::{HANDOVER_TIME, confirm_lead};
use ironhub_api::views::{ TwinView};

/// Interval between checks whether a session has attached.
const SESSION_CHECK: Duration = Duration::from_millis(10);

impl Devices<'_> {
    /// Adds a message to the C2D queue of the identity. Returns its sequence number when it is durable.
    ///
    /// Errors: `QueueFull`, `InvalidExpiry`, `MessageTooLarge`.
    pub(crate) async fn send_c2d(
        self,
        identity: &IdentityId,
        message: C2dMessage,
    ) -> Result<u64, HubError> {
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
        device.ask(move |actor, reply, _| drop(reply.send(actor.twin(module.as_ref())))).await
    }

    /// Updates tags and desired properties, and notifies the device if it is connected.
    pub(crate) async fn update_twin(
        self,
        identity: &IdentityId,
        update: TwinUpdate,
        if_match: IfMatch,
    ) -> Result<TwinView, HubError> {
        self.wait_for_session(identity).await?;
        let device = self.leader.existing_actor(&identity.device)?;
        let module = identity.module.clone();
        device
            .ask(|actor, reply, ctx| {
                actor.update_twin(module, update, if_match, reply, ctx);
            })
            .await
    }

    /// Gives a connected device a moment to attach to this leader, so that it gets each patch, and not only their result.
    async fn wait_for_session(self, identity: &IdentityId) -> Result<(), HubError> {
        let context = self.leader.state.context(&identity.device);
        while context.awaits_sessions() && context.resumes().age() < 2 * HANDOVER_TIME {
            let module = identity.module.clone();
            let device = self.leader.existing_actor(&identity.device)?;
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
        self,
        identity: IdentityId,
        call: MethodCall,
        id: u64,
        repeated_after: Option<Duration>,
    ) -> Result<MethodAnswer, HubError> {
        let first_attempt = repeated_after.and_then(|time| Instant::now().checked_sub(time));
        confirm_lead(self.leader.state.context(&identity.device).partition()).await?;
        let device = self.leader.existing_actor(&identity.device)?;
        let watched = self.leader.facts().taps.find(&identity.device).map(|tap| {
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
}
