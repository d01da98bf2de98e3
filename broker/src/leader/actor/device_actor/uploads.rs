//! File uploads of devices (device-protocols.md 5). Open uploads are stored as tickets in the records, not in memory.

use ironhub_domain::HubError;
use ironhub_domain::partition::Command;
use ironhub_domain::upload::{self, UploadResult, UploadTicket};

use super::DeviceActor;
use crate::clock::now;
use crate::leader::actor::reply::Reply;
use crate::partition::records;

impl DeviceActor {
    pub(crate) fn open_upload(&self, ticket: UploadTicket, reply: Reply<()>) {
        let device = self.identities.device_id().clone();
        self.propose_upload(Command::OpenUpload { device, ticket, now: now() }, reply);
    }

    pub(crate) fn close_upload(
        &self,
        correlation_id: String,
        result: UploadResult,
        notify: bool,
        reply: Reply<()>,
    ) {
        let device = self.identities.device_id().clone();
        let close = Command::CloseUpload { device, correlation_id, result, notify, now: now() };
        self.propose_upload(close, reply);
    }

    fn propose_upload(&self, command: Command, reply: Reply<()>) {
        match self.identities.check_may_act(None) {
            Ok(()) => self.identities.propose(&command, |outcome| {
                let _ = reply.send(outcome.map(|_| ()));
            }),
            Err(error) => drop(reply.send(Err(error))),
        }
    }

    /// Returns an open upload that has not expired.
    pub(crate) fn upload(&self, correlation_id: &str) -> Result<UploadTicket, HubError> {
        self.identities.check_may_act(None)?;
        upload::find(self.load_uploads()?, self.identities.device_id(), correlation_id, now())
    }

    /// Returns the correlation id of the oldest unfinished upload.
    pub(crate) fn oldest_upload(&self) -> Result<Option<String>, HubError> {
        Ok(self.load_uploads()?.into_iter().next().map(|ticket| ticket.correlation_id))
    }

    fn load_uploads(&self) -> Result<Vec<UploadTicket>, HubError> {
        let device = self.identities.device_id();
        self.identities
            .context()
            .read(|store, partition| records::uploads(store, partition, device))
    }
}
