//! The registered identities of a device and its modules. All other parts reach the records through them.

use std::sync::Arc;

use ironhub_api::views::Credentials;
use ironhub_domain::HubError;
use ironhub_domain::device::{DeviceIdentity, GroupTag, ModuleIdentity};
use ironhub_domain::edge::is_edge_hub;
use ironhub_domain::event::{AuthMethod, MessageSource, Origin};
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId};
use ironhub_domain::partition::{Command, Outcome};
use ironhub_domain::twin::Twin;

use super::login::{GatewayLogin, RegisteredCredentials, VerifiedLogin, verify_credentials};
use crate::clock::now;
use crate::leader::context::{GatewayChange, PartitionContext};
use crate::partition::records;

/// The context as one actor has it. Its references count the unfinished work, without a field in each actor.
struct ActorContext(Arc<PartitionContext>);

/// A timer or a command of an actor. Until it is dropped, the actor stays in the directory, so the device gets no other one.
pub(super) struct Work {
    _context: Arc<ActorContext>,
}

/// Only the identity of the device is in memory. Modules and twins are read when they are needed, so that a device that is
/// only connected uses little memory.
pub(super) struct Identities {
    device_id: DeviceId,
    context: Arc<ActorContext>,
    /// `None` while the device is not registered.
    device: Option<Box<DeviceIdentity>>,
}

impl Identities {
    pub(super) fn new(
        device_id: DeviceId,
        context: Arc<PartitionContext>,
        device: Option<DeviceIdentity>,
    ) -> Self {
        Self { device_id, context: Arc::new(ActorContext(context)), device: device.map(Box::new) }
    }

    pub(super) fn device_id(&self) -> &DeviceId {
        &self.device_id
    }

    pub(super) fn id(&self, module: Option<&ModuleId>) -> IdentityId {
        IdentityId { device: self.device_id.clone(), module: module.cloned() }
    }

    pub(super) fn context(&self) -> &Arc<PartitionContext> {
        &self.context.0
    }

    pub(super) fn begin_work(&self) -> Work {
        Work { _context: self.context.clone() }
    }

    pub(super) fn has_work(&self) -> bool {
        Arc::strong_count(&self.context) > 1
    }

    /// [`PartitionContext::propose`] as [`Work`] of this actor.
    pub(super) fn propose(
        &self,
        command: &Command,
        done: impl FnOnce(Result<Outcome, HubError>) + Send + 'static,
    ) {
        let work = self.begin_work();
        self.context().propose(command, move |outcome| {
            drop(work);
            done(outcome);
        });
    }

    pub(super) fn has_device(&self) -> bool {
        self.device.is_some()
    }

    pub(super) fn device(&self) -> Result<&DeviceIdentity, HubError> {
        self.device.as_deref().ok_or_else(|| self.not_found(None))
    }

    pub(super) fn group(&self) -> Option<GroupTag> {
        self.device.as_ref()?.group
    }

    /// The error for an identity that is not registered.
    pub(super) fn not_found(&self, module: Option<&ModuleId>) -> HubError {
        match module {
            None => HubError::DeviceNotFound(self.device_id.to_string()),
            Some(_) => HubError::ModuleNotFound(self.id(module).to_string()),
        }
    }

    pub(super) fn load_module(&self, module: &ModuleId) -> Result<ModuleIdentity, HubError> {
        self.device()?;
        self.context()
            .load_module(&self.device_id, module)?
            .ok_or_else(|| self.not_found(Some(module)))
    }

    pub(super) fn load_modules(&self) -> Result<Vec<ModuleIdentity>, HubError> {
        self.device()?;
        self.context().read(|store, partition| records::modules(store, partition, &self.device_id))
    }

    pub(super) fn load_twin(&self, module: Option<&ModuleId>) -> Result<Twin, HubError> {
        let created = match module {
            Some(module) => self.load_module(module)?.created,
            None => self.device()?.created,
        };
        self.context().load_twin(&self.id(module), created)
    }

    /// The generation of an identity whose device is enabled.
    pub(super) fn load_generation(&self, module: Option<&ModuleId>) -> Result<String, HubError> {
        self.check_enabled()?;
        match module {
            Some(module) => Ok(self.load_module(module)?.generation),
            None => Ok(self.device()?.generation.clone()),
        }
    }

    /// The sender of the telemetry of an identity.
    pub(super) fn to_origin(
        &self,
        module: Option<ModuleId>,
        generation: String,
        auth: AuthMethod,
        model_id: Option<String>,
    ) -> Origin {
        let device = self.device_id.clone();
        Origin { device, module, generation, auth, model_id, source: MessageSource::Telemetry }
    }

    pub(super) fn check_registered(&self, module: Option<&ModuleId>) -> Result<(), HubError> {
        match module {
            Some(module) => self.load_module(module).map(|_| ()),
            None => self.device().map(|_| ()),
        }
    }

    /// Returns an error if the identity is not registered or its device is disabled.
    pub(super) fn check_may_act(&self, module: Option<&ModuleId>) -> Result<(), HubError> {
        self.check_enabled()?;
        self.check_registered(module)
    }

    fn check_enabled(&self) -> Result<(), HubError> {
        if !self.device()?.is_enabled() {
            return Err(HubError::DeviceDisabled(self.device_id.to_string()));
        }
        Ok(())
    }

    /// Verifies the credentials of an identity, or accepts the login of a gateway instead. Returns the proof and the
    /// generation of the identity.
    pub(super) fn verify(
        &self,
        module: Option<&ModuleId>,
        credentials: &Credentials,
        gateway_login: Option<&GatewayLogin>,
    ) -> Result<(VerifiedLogin, String), HubError> {
        let device = self.device()?;
        let loaded = module.map(|module| self.load_module(module)).transpose()?;
        let (registered, generation) = match &loaded {
            Some(module) => (RegisteredCredentials::module(module, device), &module.generation),
            None => (RegisteredCredentials::device(device), &device.generation),
        };
        let identity = self.id(module);
        let facts = self.context().facts();
        let login = match gateway_login {
            Some(gateway_login) => VerifiedLogin::through_gateway(gateway_login, &identity),
            None => verify_credentials(facts, &identity, &registered, credentials, now())?,
        };
        self.check_enabled()?;
        Ok((login, generation.clone()))
    }

    /// Takes over the applied identity of the device, or its deletion.
    ///
    /// Sessions that a gateway opened depend on all devices between the gateway and their own. `leader/edge` checks them
    /// again if such a device was deleted, disabled or moved.
    pub(super) fn replace_device(
        &mut self,
        device: Option<Box<DeviceIdentity>>,
        has_gateway_sessions: bool,
    ) {
        let Some(before) = std::mem::replace(&mut self.device, device) else { return };
        let is_same = self.device.as_ref().is_some_and(|after| {
            after.is_enabled() == before.is_enabled()
                && after.own_scope() == before.own_scope()
                && after.parent_scope() == before.parent_scope()
        });
        if !is_same && (before.iot_edge || has_gateway_sessions) {
            self.note_gateway_change(before.own_scope().cloned());
        }
    }

    /// Reports to `leader/edge` that a module was deleted or may have new keys.
    pub(super) fn note_module_change(&self, module: &ModuleId) {
        if is_edge_hub(Some(module)) {
            self.note_edge_hub_change();
        }
    }

    /// Reports to `leader/edge` that the keys of `$edgeHub` may have changed.
    pub(super) fn note_edge_hub_change(&self) {
        if let Some(device) = self.device.as_ref().filter(|device| device.iot_edge) {
            self.note_gateway_change(device.own_scope().cloned());
        }
    }

    /// Reports that a gateway renewed a session, because its permission may have ended after `leader/edge` checked it.
    pub(super) fn note_gateway_renewal(&self) {
        self.note_gateway_change(None);
    }

    fn note_gateway_change(&self, scope: Option<String>) {
        self.context()
            .facts()
            .gateways
            .note(GatewayChange { device: self.device_id.clone(), scope });
    }
}

/// Logs a failed read, unless the actor has only outlived the split of its partition.
pub(super) fn report_unreadable(record: &str, error: &HubError) {
    if !matches!(error, HubError::NoLeader { .. }) {
        tracing::error!(%error, "failed to read {record}");
    }
}
