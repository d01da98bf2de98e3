//! The state with which a session continues at another leader: its login, its subscriptions, and the messages that it
//! has received. A leader keeps these facts only in memory.

use ironhub_api::session::{
    Control, Features, HeldDelivery, ResumeSession, SessionReply, SessionRequest,
};
use ironhub_domain::HubError;
use ironhub_domain::c2d::Delivery;
use ironhub_domain::limits::C2D_QUEUE_MAX;

use super::requests::OpenRequest;
use crate::defects::Defect;

pub(super) struct SessionState {
    /// Always up to date.
    pub(super) resume: ResumeSession,
    features: Features,
    /// Credit for cloud-to-device messages that no delivery has used.
    credit: u32,
    /// The newest version of the desired properties that has reached the client, or 0.
    seen: u64,
}

impl SessionState {
    pub(super) fn new(resume: ResumeSession) -> Self {
        Self { resume, features: Features::default(), credit: 0, seen: 0 }
    }

    pub(super) fn on_control(&mut self, control: &Control) {
        if control.clear_credit {
            self.credit = 0;
        }
        if control.release {
            self.resume.held = Vec::new();
        }
        self.credit = self.credit.saturating_add(control.credit);
        self.seen = self.seen.max(control.seen.unwrap_or(0));
        self.features = control.features.unwrap_or(self.features);
        if !self.features.desired {
            self.resume.desired_version = None;
        }
    }

    pub(super) fn on_c2d(&mut self, deliveries: &[Delivery]) {
        // They have crossed the end of the subscription, which releases them.
        if !self.features.c2d {
            return;
        }
        if !Defect::CreditDoubled.is_seeded() {
            self.credit = self.credit.saturating_sub(deliveries.len() as u32);
        }
        let held = &mut self.resume.held;
        held.retain(|known| deliveries.iter().all(|new| new.sequence != known.sequence));
        held.extend(deliveries.iter().map(HeldDelivery::from));
        // The oldest ones are no longer in the queue.
        held.drain(..held.len().saturating_sub(C2D_QUEUE_MAX));
    }

    /// Notes that the session needs only the changes after this version.
    pub(super) fn on_desired(&mut self, version: u64) {
        self.resume.desired_version = self.features.desired.then_some(version);
    }

    /// Returns the reply for the frontend.
    pub(super) fn on_reply(
        &mut self,
        open: &OpenRequest,
        reply: Result<SessionReply, HubError>,
    ) -> Result<SessionReply, HubError> {
        match (&open.request, &reply) {
            (Some(SessionRequest::SettleC2d { lock, .. }), Ok(_) | Err(HubError::LockLost)) => {
                self.resume.held.retain(|held| held.lock != *lock);
                if self.resume.held.is_empty() {
                    self.resume.held = Vec::new();
                }
                // The first attempt has removed the lock.
                if open.is_repeated {
                    return Ok(SessionReply::Done);
                }
            }
            (_, Ok(SessionReply::Renewed(login))) => {
                self.resume.auth = login.auth;
                self.resume.credential = login.credential;
            }
            _ => {}
        }
        reply
    }

    /// The control that restores the subscriptions after a resume. `missed` has the controls that no leader has received.
    pub(super) fn restore(&self, missed: Control) -> Control {
        Control {
            clear_credit: true,
            features: Some(self.features),
            credit: self.credit,
            seen: (self.seen > 0).then_some(self.seen),
            ..missed
        }
    }
}
