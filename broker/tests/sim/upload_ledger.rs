//! The expected uploads of a device, derived only from commands and their outcomes.

use ironhub_domain::HubError;
use ironhub_domain::partition::{Command, Outcome};
use ironhub_domain::upload::{UploadResult, UploadTicket};

const OPEN_MAX: usize = 10;

/// The open uploads of a device, the oldest first.
#[derive(Default)]
pub struct UploadLedger(Vec<UploadTicket>);

impl UploadLedger {
    /// The correlation id of an open upload.
    pub fn nth(&self, place: usize) -> Option<&str> {
        self.0.get(place).map(|open| &*open.correlation_id)
    }

    /// Checks the outcome of an upload command. Returns the name of the file for which services must be notified.
    pub fn observe(
        &mut self,
        command: &Command,
        outcome: &Outcome,
    ) -> Result<Option<String>, String> {
        match command {
            Command::OpenUpload { ticket, now, .. } => {
                let live = self.0.iter().filter(|open| *now < open.expires).count();
                match outcome {
                    Outcome::Done if live < OPEN_MAX => {
                        self.0.retain(|open| *now < open.expires);
                        self.0.push(ticket.clone());
                        Ok(None)
                    }
                    Outcome::Refused(HubError::TooManyUploads { .. }) if live >= OPEN_MAX => {
                        Ok(None)
                    }
                    other => Err(format!("an upload returned {other:?} with {live} open")),
                }
            }
            Command::CloseUpload { correlation_id, result, notify, now, .. } => {
                let place = self.0.iter().position(|open| open.correlation_id == *correlation_id);
                let expired = place.map(|place| self.0[place].expires <= *now);
                match (place, expired, outcome) {
                    (None, _, Outcome::Refused(HubError::UploadNotFound(_)))
                    | (_, Some(true), Outcome::Refused(HubError::UploadExpired)) => Ok(None),
                    (Some(place), Some(false), Outcome::Done) => {
                        let ended = self.0.remove(place);
                        let stored = matches!(result, UploadResult::Stored { .. });
                        Ok((stored && *notify).then_some(ended.blob_name))
                    }
                    _ => Err(format!("upload {place:?}, expired {expired:?}, gave {outcome:?}")),
                }
            }
            other => Err(format!("{other:?} is not an upload command")),
        }
    }

    /// Compares the expected uploads with the stored ones.
    pub fn check(&self, stored: &[UploadTicket]) -> Result<(), String> {
        if self.0 == stored {
            return Ok(());
        }
        Err(format!("uploads {:?} are open, stored are {stored:?}", self.0))
    }
}
