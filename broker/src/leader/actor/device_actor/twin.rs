//! Reads and changes of twins. The mailbox pauses during each of them.

use actix::fut::wrap_future;
use actix::{ActorFutureExt, AsyncContext};
use ironhub_api::session::DeviceTwin;
use ironhub_api::views::TwinView;
use ironhub_domain::HubError;
use ironhub_domain::configuration::{Assignments, ConfigurationId};
use ironhub_domain::device::GroupTag;
use ironhub_domain::ids::ModuleId;
use ironhub_domain::job::JobId;
use ironhub_domain::partition::Outcome;
use ironhub_domain::registry::IfMatch;
use ironhub_domain::twin::{DesiredNotice, PatchNumber, Twin, TwinChange, TwinUpdate};

use super::{Ctx, DeviceActor};
use crate::device_log::{self, Event, Report};
use crate::leader::actor::reply::Reply;
use crate::leader::actor::twin::changes::{
    encode_job_update, encode_reported, encode_update, into_change,
};
use crate::leader::actor::twin::{ConfigurationRun, Pause};
use crate::leader::context::Turn;
use crate::partition::records;

impl DeviceActor {
    /// Calls `work` when a request of a device in `group` may use the twin. The mailbox pauses until then.
    pub(super) fn in_turn(
        &mut self,
        group: Option<GroupTag>,
        module: Option<ModuleId>,
        patch: &[u8],
        ctx: &mut Ctx,
        work: impl FnOnce(&mut Self, Option<ModuleId>, Turn, &mut Ctx) + 'static,
    ) {
        let context = self.identities.context();
        let identity = self.identities.id(module.as_ref());
        // The request itself reports a twin that cannot be read.
        let stored =
            context.read(|store, partition| records::twin_bytes(store, partition, &identity));
        match context.facts().condition.twin_turns.enqueue(group, stored.unwrap_or(0), patch) {
            None => work(self, module, None, ctx),
            Some(turn) => ctx.wait(
                wrap_future(turn).map(|turn, actor: &mut Self, ctx| work(actor, module, turn, ctx)),
            ),
        }
    }

    /// Returns the twin in the form for devices.
    pub(super) fn device_twin(
        &mut self,
        module: Option<ModuleId>,
        reply: Reply<DeviceTwin>,
        turn: Turn,
        ctx: &mut Ctx,
    ) {
        self.after_barrier(ctx, move |actor, passed| {
            if let Some(tap) = actor.tap() {
                tap.note("twinRead", module.as_ref(), b"", "the device has read its twin".into());
            }
            let twin =
                passed.and_then(|()| actor.identities.load_twin(module.as_ref())).map(|twin| {
                    DeviceTwin { desired_version: twin.desired.version, body: twin.device_view() }
                });
            drop(turn);
            let _ = reply.send(twin);
        });
    }

    /// Returns the twin in the form for services.
    pub(crate) fn twin(&self, module: Option<&ModuleId>) -> Result<TwinView, HubError> {
        self.twin_view(module, self.identities.load_twin(module)?)
    }

    /// The result of a patch that a leader has already processed.
    pub(super) fn find_patch(
        &self,
        module: Option<&ModuleId>,
        number: Option<PatchNumber>,
    ) -> Option<Result<u64, HubError>> {
        let number = number?;
        self.identities.load_twin(module).ok()?.find_patch(number)
    }

    pub(super) fn patch_reported(
        &mut self,
        module: Option<ModuleId>,
        patch: &[u8],
        if_version: Option<u64>,
        number: Option<PatchNumber>,
        (reply, turn): (Reply<u64>, Turn),
        ctx: &mut Ctx,
    ) {
        let command =
            match encode_reported(&self.identities, module.as_ref(), patch, if_version, number) {
                Ok(command) => command,
                Err(error) => return self.answer_patch(module, Err(error), reply),
            };
        let watched = self.tap().map(|tap| (tap, patch.to_vec()));
        self.change(command, ctx, move |actor, outcome, ctx| {
            drop(turn);
            let version = into_change(outcome).map(|TwinChange { twin, .. }| {
                actor.update_configured_twins(module.as_ref(), Some(&twin.assigned), ctx);
                twin.reported.version
            });
            if let (Some((tap, patch)), Ok(version)) = (watched, &version) {
                tap.note("reported", module.as_ref(), &patch, format!("version {version}"));
            }
            actor.answer_patch(module, version, reply);
        });
    }

    /// Many devices ignore the response to an update, so a refusal is also written to the device log.
    fn answer_patch(
        &self,
        module: Option<ModuleId>,
        version: Result<u64, HubError>,
        reply: Reply<u64>,
    ) {
        // The session repeats an update that the loss of the lead has interrupted.
        if let Err(error) = &version
            && self.identities.context().partition().has_lead()
        {
            let detail = format!("reported properties: {}", error.client_message());
            let client =
                self.sessions.current(module.as_ref()).and_then(|session| session.to_view().client);
            let report = Report::new(Event::RequestRefused, error.into(), &detail);
            let identity = self.identities.id(module.as_ref());
            device_log::record(report.with_identity(identity).with_client(client));
        }
        let _ = reply.send(version);
    }

    pub(crate) fn update_twin(
        &mut self,
        module: Option<ModuleId>,
        update: TwinUpdate,
        precondition: IfMatch,
        reply: Reply<TwinView>,
        ctx: &mut Ctx,
    ) {
        let command = encode_update(&self.identities, module.as_ref(), update, precondition);
        self.change(command, ctx, move |actor, outcome, ctx| {
            let view = into_change(outcome).and_then(|mut change| {
                actor.on_twin_updated(module.as_ref(), &mut change, ctx);
                actor.twin_view(module.as_ref(), change.twin)
            });
            let _ = reply.send(view);
        });
    }

    /// The twin and the job's record are changed by one command, so this request can be retried.
    pub(crate) fn update_twin_of_job(
        &mut self,
        module: Option<ModuleId>,
        job: JobId,
        update: TwinUpdate,
        precondition: IfMatch,
        reply: Reply<()>,
        ctx: &mut Ctx,
    ) {
        let command =
            encode_job_update(&self.identities, module.as_ref(), job, update, precondition);
        self.change(command, ctx, move |actor, outcome, ctx| {
            let done = match outcome {
                // The update was refused and the record contains the error, or the record was already complete.
                Ok(Outcome::Done) | Err(HubError::JobFinished(_)) => Ok(()),
                outcome => into_change(outcome)
                    .map(|mut change| actor.on_twin_updated(module.as_ref(), &mut change, ctx)),
            };
            let _ = reply.send(done);
        });
    }

    pub(super) fn on_twin_updated(
        &mut self,
        module: Option<&ModuleId>,
        change: &mut TwinChange,
        ctx: &mut Ctx,
    ) {
        self.notify_desired(module, &change.twin, change.notice.take(), ctx);
        self.update_configured_twins(module, Some(&change.twin.assigned), ctx);
    }

    fn notify_desired(
        &mut self,
        module: Option<&ModuleId>,
        twin: &Twin,
        notice: Option<DesiredNotice>,
        ctx: &mut Ctx,
    ) {
        if let (Some(notice), Some(tap)) = (&notice, self.tap()) {
            let state = if self.is_connected(module) { "" } else { ", while not connected" };
            tap.note("desired", module, &notice.body, format!("version {}{state}", notice.version));
        }
        if let Some(notice) = notice
            && let Some(session) = self.sessions.current(module)
        {
            let pushed = self.twins.notify(session, twin, notice);
            self.close_if_slow(module, pushed, ctx);
        }
    }

    /// Sends the changes that a subscribed session has missed, now or after their pause.
    pub(super) fn send_missed_desired(&mut self, module: Option<&ModuleId>, ctx: &mut Ctx) {
        let session = self.sessions.current(module).filter(|session| session.features().desired);
        let Some(session) = session else { return };
        match self.twins.send_missed(&self.identities, session) {
            Ok(Some(Pause { time, cancelled })) => {
                let (pause, module) = (tokio::time::timeout(time, cancelled), module.cloned());
                ctx.spawn(wrap_future(pause).map(move |ended, actor: &mut Self, ctx| {
                    if ended.is_err() {
                        actor.send_missed_desired(module.as_ref(), ctx);
                    }
                }));
            }
            pushed => self.close_if_slow(module, pushed.map(drop), ctx),
        }
    }

    /// Applies the configurations to the twin, and to the twins of a device's modules.
    pub(crate) fn configure(
        &mut self,
        module: Option<ModuleId>,
        admitted: Option<ConfigurationId>,
        reply: Reply<()>,
        ctx: &mut Ctx,
    ) {
        self.configure_next(
            ConfigurationRun::on_request(&self.identities, module, admitted, reply),
            ctx,
        );
    }

    /// Checks the configurations after a change of the identity.
    pub(super) fn update_configured_twins(
        &mut self,
        module: Option<&ModuleId>,
        assigned: Option<&Assignments>,
        ctx: &mut Ctx,
    ) {
        if let Some(run) = ConfigurationRun::after_change(&self.identities, module, assigned) {
            self.configure_next(run, ctx);
        }
    }

    fn configure_next(&mut self, mut run: ConfigurationRun, ctx: &mut Ctx) {
        let (module, command) = match run.next_update(&self.identities) {
            Ok(Some(update)) => update,
            Ok(None) => return run.finish(&self.identities, Ok(())),
            Err(error) => return run.finish(&self.identities, Err(error)),
        };
        self.change(command, ctx, move |actor, outcome, ctx| match into_change(outcome) {
            Ok(TwinChange { twin, notice }) => {
                actor.notify_desired(module.as_ref(), &twin, notice, ctx);
                actor.configure_next(run, ctx);
            }
            Err(error) => run.finish(&actor.identities, Err(error)),
        });
    }
}
