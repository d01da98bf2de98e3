//! File uploads of devices (device-protocols.md 5). Open uploads are stored as tickets in the records, not in memory.

use ironhub_domain::HubError;
use ironhub_domain::partition::{Command, Outcome};
use ironhub_domain::upload::{self, UploadResult, UploadTicket};

use super::call::Reply;
use super::device::{Ctx, DeviceActor};
use crate::clock::now;
use crate::partition::records;

impl DeviceActor {
    pub(crate) fn open_upload(&self, ticket: UploadTicket, reply: Reply<()>) {
        let device = self.id.clone();
        self.upload_command(Command::OpenUpload { device, ticket, now: now() }, reply);
    }

    pub(crate) fn close_upload(
        &self,
        correlation_id: String,
        result: UploadResult,
        notify: bool,
        reply: Reply<()>,
    ) {
        let device = self.id.clone();
        let close = Command::CloseUpload { device, correlation_id, result, notify, now: now() };
        self.upload_command(close, reply);
    }

    fn upload_command(&self, command: Command, reply: Reply<()>) {
        match self.check_may_act(None) {
            Ok(()) => self.context.propose(&command, |outcome: Result<Outcome, HubError>| {
                let _ = reply.send(outcome.map(|_| ()));
            }),
            Err(error) => drop(reply.send(Err(error))),
        }
    }

    /// Returns an open upload that has not expired.
    pub(crate) fn upload(
        &mut self,
        correlation_id: String,
        reply: Reply<UploadTicket>,
        ctx: &mut Ctx,
    ) {
        self.after_barrier(ctx, move |actor, passed| {
            let tickets = passed.and_then(|()| actor.check_may_act(None)).and_then(|()| {
                actor.context.read(|store, group| records::uploads(store, group, &actor.id))
            });
            let ticket = tickets
                .and_then(|tickets| upload::find(tickets, &actor.id, &correlation_id, now()));
            let _ = reply.send(ticket);
        });
    }

    /// Returns the correlation id of the oldest unfinished upload.
    pub(crate) fn oldest_upload(&self, reply: Reply<Option<String>>) {
        let tickets = self.context.read(|store, group| records::uploads(store, group, &self.id));
        let oldest = |tickets: Vec<UploadTicket>| Some(tickets.into_iter().next()?.correlation_id);
        let _ = reply.send(tickets.map(oldest));
    }
}
