//! Device-to-cloud messages. The partition answers the sender when they are durable, without the actor.

use ironhub_api::session::Batch;
use ironhub_domain::event::{AuthMethod, D2cMessage};
use ironhub_domain::ids::ModuleId;

use super::{Ctx, DeviceActor};
use crate::device_log::{self, Cause, Event, Report};
use crate::leader::actor::reply::Reply;
use crate::leader::context::Admission;
use crate::metrics::device as meters;

impl DeviceActor {
    /// Stores a batch of the live session. The frontend has checked the limits of each message.
    pub(super) fn send_d2c(
        &mut self,
        module: Option<&ModuleId>,
        batch: &Batch,
        admission: Option<Admission>,
        reply: Reply<()>,
        ctx: &mut Ctx,
    ) {
        let Some(live) = self.sessions.current(module) else { return };
        let done = |result| drop(reply.send(result));
        let urgency = self.presence.rate_urgency(module);
        self.identities.context().append(live.origin(), batch, admission, urgency, done);
        self.note_activity(module, ctx);
    }

    pub(crate) fn report_rate_limit(&self) {
        meters::count_rate_limited();
        let report = Report::new(Event::MessageDelayed, Cause::RateLimited, "");
        device_log::record(report.with_identity(self.identities.id(None)));
    }

    /// Stores messages that do not belong to a live session: those of an HTTPS request, or a will message.
    pub(crate) fn store_d2c(
        &mut self,
        module: Option<ModuleId>,
        (auth, model_id): (AuthMethod, Option<String>),
        batch: &Batch,
        admission: Option<Admission>,
        reply: Reply<()>,
        ctx: &mut Ctx,
    ) {
        let generation = self.identities.load_generation(module.as_ref());
        let checked = generation.and_then(|generation| {
            batch.messages.iter().try_for_each(D2cMessage::validate).map(|()| generation)
        });
        match checked {
            Ok(generation) => {
                let urgency = self.presence.rate_urgency(module.as_ref());
                self.note_activity(module.as_ref(), ctx);
                let origin = self.identities.to_origin(module, generation, auth, model_id);
                let done = |result| drop(reply.send(result));
                self.identities.context().append(&origin, batch, admission, urgency, done);
            }
            Err(error) => {
                meters::d2c_refused(batch.messages.len() as u64, &error);
                let _ = reply.send(Err(error));
            }
        }
    }
}
