//! Twins: reads, updates, and notifications of the device about changed desired properties (device-protocols.md 7.3).
//!
//! All changes of a twin pass through its actor, and the mailbox pauses during each change. The record therefore always
//! contains the result of the latest change, and notifications have consecutive versions.

use ironhub_domain::HubError;
use ironhub_domain::ids::ModuleId;
use ironhub_domain::job::JobId;
use ironhub_domain::partition::{Command, JobCommand, Outcome, PatchReported, UpdateTwin};
use ironhub_domain::registry::IfMatch;
use ironhub_domain::twin::parse::parse_reported;
use ironhub_domain::twin::{DesiredNotice, Twin, TwinChange, TwinUpdate};

use super::call::Reply;
use super::device::{Ctx, DeviceActor};
use crate::clock::now;
use crate::leader::context::unexpected_outcome;
use crate::partition::records;
use ironhub_api::session::{CloseReason, DeviceTwin, Push};
use ironhub_api::views::TwinView;

impl DeviceActor {
    /// Returns the twin in the form for devices.
    pub(super) fn device_twin(
        &mut self,
        module: Option<ModuleId>,
        reply: Reply<DeviceTwin>,
        ctx: &mut Ctx,
    ) {
        self.after_barrier(ctx, move |actor, passed| {
            let twin = passed.and_then(|()| actor.load_twin(module.as_ref())).map(|twin| {
                DeviceTwin { desired_version: twin.desired.version, body: twin.device_view() }
            });
            let _ = reply.send(twin);
        });
    }

    pub(super) fn patch_reported(
        &mut self,
        module: Option<ModuleId>,
        patch: &[u8],
        if_version: Option<u64>,
        reply: Reply<u64>,
        ctx: &mut Ctx,
    ) {
        let patch = match parse_reported(patch) {
            Ok(patch) => patch,
            Err(error) => return drop(reply.send(Err(error))),
        };
        let now = now();
        let event = self.reported_event(module.as_ref(), &patch, if_version, now);
        let command = Command::PatchReported(Box::new(PatchReported {
            identity: self.identity_id(module.as_ref()),
            patch,
            if_version,
            limits: self.context.facts().settings.load().twin_limits(),
            now,
        }));
        self.change_with_event(&command, event, ctx, move |actor, outcome, ctx| {
            let version = changed(outcome).map(|TwinChange { twin, .. }| {
                actor.update_configured_twins(module.as_ref(), Some(&twin.assigned), ctx);
                twin.reported.version
            });
            let _ = reply.send(version);
        });
    }

    /// Returns the twin in the form for services.
    pub(crate) fn twin(&mut self, module: Option<ModuleId>, reply: Reply<TwinView>, ctx: &mut Ctx) {
        self.after_barrier(ctx, move |actor, passed| {
            let view = passed
                .and_then(|()| actor.load_twin(module.as_ref()))
                .and_then(|twin| actor.twin_view(module.as_ref(), twin));
            let _ = reply.send(view);
        });
    }

    pub(crate) fn update_twin(
        &mut self,
        module: Option<ModuleId>,
        update: TwinUpdate,
        precondition: IfMatch,
        reply: Reply<TwinView>,
        ctx: &mut Ctx,
    ) {
        let now = now();
        let event = self.twin_update_event(module.as_ref(), &update, &precondition, now);
        let command = Command::UpdateTwin(Box::new(UpdateTwin {
            identity: self.identity_id(module.as_ref()),
            update,
            assigned: None,
            precondition,
            limits: self.context.facts().settings.load().twin_limits(),
            now,
        }));
        self.change_with_event(&command, event, ctx, move |actor, outcome, ctx| {
            let view = changed(outcome).and_then(|TwinChange { twin, notice }| {
                if let Some(notice) = notice {
                    actor.send_desired_change(module.as_ref(), &twin, notice, ctx);
                }
                actor.update_configured_twins(module.as_ref(), Some(&twin.assigned), ctx);
                actor.twin_view(module.as_ref(), twin)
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
        let now = now();
        let event = self.twin_update_event(module.as_ref(), &update, &precondition, now);
        let update = Box::new(UpdateTwin {
            identity: self.identity_id(module.as_ref()),
            update,
            assigned: None,
            precondition,
            limits: self.context.facts().settings.load().twin_limits(),
            now,
        });
        let command = Command::Job(JobCommand::UpdateTwin { job, update });
        self.change_with_event(&command, event, ctx, move |actor, outcome, ctx| {
            let done = match outcome {
                Ok(Outcome::Twin(change)) => {
                    if let Some(notice) = change.notice {
                        actor.send_desired_change(module.as_ref(), &change.twin, notice, ctx);
                    }
                    let assigned = &change.twin.assigned;
                    actor.update_configured_twins(module.as_ref(), Some(assigned), ctx);
                    Ok(())
                }
                // The update was refused and the record contains the error, or the record was already complete.
                Ok(Outcome::Done) | Err(HubError::JobFinished(_)) => Ok(()),
                Ok(other) => Err(unexpected_outcome(&other)),
                Err(error) => Err(error),
            };
            let _ = reply.send(done);
        });
    }

    pub(super) fn load_twin(&self, module: Option<&ModuleId>) -> Result<Twin, HubError> {
        let created = match module {
            Some(module) => self.load_module(module)?.created,
            None => self.registered()?.created,
        };
        let identity = self.identity_id(module);
        let twin = self.context.read(|store, group| records::twin(store, group, &identity))?;
        Ok(twin.unwrap_or_else(|| Twin::new(created)))
    }

    fn twin_view(&self, module: Option<&ModuleId>, twin: Twin) -> Result<TwinView, HubError> {
        let mut device = self.device_view()?;
        let live = self.sessions.current(module).map(|(_, live)| live);
        device.connected = live.is_some();
        (device.last_activity, device.connection_updated) = self.times(module);
        Ok(TwinView {
            c2d_count: self.context.c2d_count(&self.identity_id(module))?,
            model_id: self.model_id(module),
            module: module.map(|module| self.load_module(module)).transpose()?,
            device,
            twin,
        })
    }

    /// The session has subscribed to changes of desired properties. Sends it the changes that the identity has missed.
    pub(super) fn send_missed_changes(&mut self, module: Option<&ModuleId>, ctx: &mut Ctx) {
        let mut twin = match self.load_twin(module) {
            Ok(twin) => twin,
            Err(error) => {
                return tracing::error!(%error, "a twin cannot be read");
            }
        };
        twin.mark_desired_seen(self.presence_mut(module).desired_seen);
        let Some((_, live)) = self.sessions.current_mut(module) else { return };
        // Changes that were already sent to this session have not been missed.
        twin.mark_desired_seen(live.desired_sent);
        live.desired_sent = twin.desired.version;
        if let Some(notice) = twin.missed_notice()
            && self.context.facts().settings.load().notify_at_reconnect
        {
            self.push_desired(module, notice, ctx);
        }
    }

    /// Sends a change of the desired properties to the session.
    pub(super) fn send_desired_change(
        &mut self,
        module: Option<&ModuleId>,
        twin: &Twin,
        notice: DesiredNotice,
        ctx: &mut Ctx,
    ) {
        let Some((_, live)) = self.sessions.current_mut(module) else { return };
        if !live.features.desired || notice.version <= live.desired_sent {
            return;
        }
        let is_next = notice.version == live.desired_sent + 1;
        // A change with an unknown outcome was not sent. The complete section makes up for it.
        let whole = || Twin { desired_seen: 0, ..twin.clone() }.missed_notice();
        let notice = if is_next { notice } else { whole().unwrap_or(notice) };
        live.desired_sent = notice.version;
        self.push_desired(module, notice, ctx);
    }

    fn push_desired(&mut self, module: Option<&ModuleId>, notice: DesiredNotice, ctx: &mut Ctx) {
        let Some((_, live)) = self.sessions.current_mut(module) else { return };
        if !live.sink.push(Push::Desired(notice)) {
            self.close_session(module, CloseReason::Slow, ctx);
        }
    }

    /// Stores the version that the client has received. No caller waits for this: if the update is lost, the client
    /// receives the same changes again.
    pub(super) fn mark_desired_seen(&mut self, module: Option<&ModuleId>, version: u64) {
        let Ok(twin) = self.load_twin(module) else { return };
        // The version can be too high if it belongs to a deleted identity with the same id.
        let version = version.min(twin.desired.version);
        let presence = self.presence_mut(module);
        presence.desired_seen = presence.desired_seen.min(twin.desired.version).max(version);
        if version > twin.desired_seen {
            let identity = self.identity_id(module);
            self.context.propose(&Command::MarkDesiredSeen { identity, version }, |outcome| {
                if let Err(error) = outcome {
                    tracing::debug!(%error, "failed to store the received version of desired properties");
                }
            });
        }
    }
}

pub(super) fn changed(outcome: Result<Outcome, HubError>) -> Result<TwinChange, HubError> {
    match outcome? {
        Outcome::Twin(change) => Ok(*change),
        other => Err(unexpected_outcome(&other)),
    }
}
