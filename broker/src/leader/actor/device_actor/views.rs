//! Answers that combine the state of several parts. They change nothing.

use std::sync::Arc;

use ironhub_api::requests::connections::ConnectionView;
use ironhub_api::views::{DeviceView, ModuleView, TwinView};
use ironhub_domain::HubError;
use ironhub_domain::device::ModuleIdentity;
use ironhub_domain::ids::ModuleId;
use ironhub_domain::twin::Twin;

use super::DeviceActor;
use crate::leader::actor::login::{GatewayKey, Proof};
use crate::leader::context::Tap;

impl DeviceActor {
    /// The device, with the presence and the queue of `module` if that is set.
    pub(crate) fn device_view(&self, module: Option<&ModuleId>) -> Result<DeviceView, HubError> {
        let identity = self.identities.device()?.clone();
        let (last_activity, connection_updated) = self.presence.times(&self.identities, module);
        Ok(DeviceView {
            identity,
            connected: self.is_connected(module),
            last_activity,
            connection_updated,
            c2d_count: self.identities.context().c2d_count(&self.identities.id(module))?,
        })
    }

    pub(super) fn is_connected(&self, module: Option<&ModuleId>) -> bool {
        self.sessions.current(module).is_some() || self.is_awaited(module)
    }

    /// Whether a session of the former leader may still attach.
    pub(crate) fn is_awaited(&self, module: Option<&ModuleId>) -> bool {
        self.presence.is_awaited(&self.identities, module)
    }

    pub(crate) fn load_module(&self, module: &ModuleId) -> Result<ModuleIdentity, HubError> {
        self.identities.load_module(module)
    }

    pub(crate) fn module_view(&self, identity: ModuleIdentity) -> Result<ModuleView, HubError> {
        let module = Some(&identity.id);
        let (last_activity, connection_updated) = self.presence.times(&self.identities, module);
        Ok(ModuleView {
            connected: self.is_connected(module),
            last_activity,
            connection_updated,
            c2d_count: self.identities.context().c2d_count(&self.identities.id(module))?,
            identity,
        })
    }

    pub(crate) fn module_views(&self) -> Result<Vec<ModuleView>, HubError> {
        self.identities.load_modules()?.into_iter().map(|module| self.module_view(module)).collect()
    }

    pub(super) fn twin_view(
        &self,
        module: Option<&ModuleId>,
        twin: Twin,
    ) -> Result<TwinView, HubError> {
        let device = self.device_view(module)?;
        Ok(TwinView {
            c2d_count: device.c2d_count,
            model_id: self.model_id(module),
            module: module.map(|module| self.identities.load_module(module)).transpose()?,
            device,
            twin,
        })
    }

    /// The model id that the identity announced when it last connected.
    pub(super) fn model_id(&self, module: Option<&ModuleId>) -> Option<String> {
        match self.sessions.current(module) {
            Some(session) => session.origin().model_id.clone(),
            None => self.identities.context().presence(&self.identities.id(module)).ok()?.model_id,
        }
    }

    /// The tap of the device, if somebody watches it.
    pub(super) fn tap(&self) -> Option<Arc<Tap>> {
        self.identities.context().facts().taps.find(&self.identities.device().ok()?.id)
    }

    pub(crate) fn connection_views(&self) -> Vec<ConnectionView> {
        self.sessions.iter().map(|session| session.to_view()).collect()
    }

    /// The live sessions that were opened by gateways.
    pub(crate) fn gateway_sessions(&self) -> Vec<(Option<ModuleId>, GatewayKey)> {
        let sessions = self.sessions.iter().filter_map(|session| match session.proof() {
            Proof::Gateway(key) => Some((session.module().cloned(), key)),
            _ => None,
        });
        sessions.collect()
    }
}
