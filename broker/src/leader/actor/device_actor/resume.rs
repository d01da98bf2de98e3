//! Attaches a session that was opened by a former leader, or whose link broke. Nothing is written, and no event is created.

use std::sync::Arc;

use ironhub_api::session::{CloseReason, ResumeSession};
use ironhub_domain::HubError;
use ironhub_domain::time::UnixMs;

use super::{Ctx, DeviceActor};
use crate::defects::Defect;
use crate::leader::actor::login::{Proof, is_valid};
use crate::leader::actor::sessions::{ActorSession, SessionKey};
use crate::links::SessionPort;

impl DeviceActor {
    /// Makes the session the live one again, or returns why it has ended.
    pub(crate) fn resume(
        &mut self,
        request: ResumeSession,
        port: Arc<dyn SessionPort>,
        ctx: &mut Ctx,
    ) -> Result<Result<SessionKey, CloseReason>, HubError> {
        let module = request.identity.module.as_ref();
        let generation = match self.identities.load_generation(module) {
            Ok(generation) => Ok(generation),
            Err(HubError::DeviceDisabled(_)) => Err(CloseReason::Disabled),
            Err(HubError::DeviceNotFound(_) | HubError::ModuleNotFound(_)) => {
                return Ok(Err(CloseReason::Deleted));
            }
            Err(error) => return Err(error),
        };
        if !self.presence.is_latest(&self.identities, module, request.epoch)
            && !Defect::OlderEpochAccepted.is_seeded()
        {
            let is_replaced = self.is_connected(module);
            let reason = if is_replaced { CloseReason::TakenOver } else { CloseReason::NodeLost };
            return Ok(Err(generation.err().unwrap_or(reason)));
        }
        let finishing = self.sessions.current(module).and_then(ActorSession::finish_reason);
        let (generation, proof) = match (generation, self.restore_proof(&request)?, finishing) {
            (Ok(generation), Some(proof), None) => (generation, proof),
            (generation, _, finishing) => {
                let reason = generation.err().or(finishing).unwrap_or(CloseReason::Rekeyed);
                self.stop_waiting(module, reason, ctx);
                self.close_session(module, reason, ctx);
                return Ok(Err(reason));
            }
        };
        let origin =
            self.identities.to_origin(module.cloned(), generation, request.auth, request.model_id);
        // Sequence numbers of the presence are times in microseconds.
        let since = UnixMs(request.epoch / 1000);
        let session = ActorSession::new(port, origin, proof, request.client, since, request.start)
            .resume(request.desired_version.is_some());
        let pushed = match request.desired_version {
            Some(version) => self.twins.on_resumed(&self.identities, &session, version)?,
            None => {
                // A broken link may have lost the notification that the subscription has caused.
                self.twins.on_session_end(&self.identities, module);
                Ok(())
            }
        };
        if matches!(proof, Proof::Gateway(_)) {
            // The gateway may have lost its permission while no leader had this session.
            self.identities.note_gateway_renewal();
        }
        self.presence.on_resumed(module);
        self.methods.on_resumed(module);
        self.c2d.on_resumed(&self.identities, &session, &request.held);
        // This drops the former attachment of the same session.
        let (key, _) = self.sessions.open(&self.identities, session);
        self.close_if_slow(module, pushed, ctx);
        Ok(Ok(key))
    }

    /// The proof of a session, if its credential is still valid. Gateways are checked afterwards.
    fn restore_proof(&self, request: &ResumeSession) -> Result<Option<Proof>, HubError> {
        let proof = Proof::restore(request.credential, request.adapter);
        let is_valid = matches!(proof, Some(Proof::Gateway(_)))
            || Defect::RevokedSessionResumed.is_seeded()
            || is_valid(self.identities.context(), &request.identity, request.credential)?;
        Ok(proof.filter(|_| is_valid))
    }
}
