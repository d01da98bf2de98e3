//! Direct method calls. Responses arrive as controls of the session.

use ironhub_domain::ids::ModuleId;
use ironhub_domain::method::MethodCall;

use super::{Ctx, DeviceActor};
use crate::leader::actor::methods::PendingResponse;
use crate::leader::actor::reply::Reply;

impl DeviceActor {
    pub(crate) fn invoke(
        &mut self,
        module: Option<&ModuleId>,
        call: MethodCall,
        reply: Reply<PendingResponse>,
        ctx: &mut Ctx,
    ) {
        let session = self.sessions.current(module);
        let pushed = self.methods.invoke(&self.identities, module, session, call, reply);
        self.close_if_slow(module, pushed, ctx);
    }
}
