//! The expected notices of a group, derived only from commands and their outcomes.

use std::collections::BTreeMap;

use ironhub_api::records::NoticeCounters;
use ironhub_domain::ids::DeviceId;
use ironhub_domain::notice::{Notice, NoticeKind};

use crate::queue_ledger::Feedback;
use crate::stored::Stored;

/// Only the newest notices are compared. The older ones were compared when they were new.
const LOOK_AT: usize = 60;

/// The notices that no service has completed.
#[derive(Default)]
pub struct NoticeLedger {
    /// The feedback with its device.
    feedback: BTreeMap<u64, (DeviceId, Feedback)>,
    last_feedback: u64,
    /// The blob names of file upload notifications.
    files: BTreeMap<u64, String>,
    last_file: u64,
}

impl NoticeLedger {
    pub fn feedback(&mut self, device: &DeviceId, feedback: Feedback) {
        self.last_feedback += 1;
        self.feedback.insert(self.last_feedback, (device.clone(), feedback));
    }

    pub fn file(&mut self, blob_name: String) {
        self.last_file += 1;
        self.files.insert(self.last_file, blob_name);
    }

    /// The sequence numbers of the oldest notices of a kind.
    pub fn oldest(&self, kind: NoticeKind, count: usize) -> Vec<u64> {
        match kind {
            NoticeKind::Feedback => self.feedback.keys().take(count).copied().collect(),
            NoticeKind::FileUpload => self.files.keys().take(count).copied().collect(),
        }
    }

    pub fn dropped(&mut self, kind: NoticeKind, sequences: &[u64]) {
        match kind {
            NoticeKind::Feedback => self.feedback.retain(|number, _| !sequences.contains(number)),
            NoticeKind::FileUpload => self.files.retain(|number, _| !sequences.contains(number)),
        }
    }

    /// Deletes the feedback of a device. File upload notifications remain, because the files do.
    pub fn deleted(&mut self, device: &DeviceId) {
        self.feedback.retain(|_, (whose, _)| whose != device);
    }

    /// Compares the expected notices with the stored ones.
    pub fn check(&self, stored: &Stored<'_, '_>) -> Result<(), String> {
        for (kind, name, known) in
            [(1, "feedback records", self.feedback.len()), (2, "files", self.files.len())]
        {
            let counters: NoticeCounters = stored.get(&[0x35, kind])?.unwrap_or_default();
            if counters.count != known as u64 {
                return Err(format!("{known} {name} are due, {} are stored", counters.count));
            }
        }
        for (sequence, (id, (message, status))) in self.feedback.iter().rev().take(LOOK_AT) {
            match notice(stored, 1, *sequence)? {
                Some(Notice::Feedback { original_message_id, status: found, .. })
                    if original_message_id == *message && found == *status => {}
                Some(found) => {
                    return Err(format!(
                        "{message} ended as {status:?}, its feedback says {found:?}"
                    ));
                }
                None => return Err(format!("feedback {sequence} on {message} of {id} is lost")),
            }
        }
        for (sequence, blob) in self.files.iter().rev().take(LOOK_AT) {
            match notice(stored, 2, *sequence)? {
                Some(Notice::FileUpload { blob_name, .. }) if blob_name == *blob => {}
                other => return Err(format!("{sequence} is for {blob}, stored is {other:?}")),
            }
        }
        Ok(())
    }
}

fn notice(stored: &Stored<'_, '_>, kind: u8, sequence: u64) -> Result<Option<Notice>, String> {
    stored.get(&[&[0x36, kind][..], &sequence.to_be_bytes()].concat())
}
