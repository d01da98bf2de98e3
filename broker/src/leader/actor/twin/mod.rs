//! Twins: updates, and notifications of the device about changed desired properties (device-protocols.md 7.3).
//!
//! All changes of a twin pass through its actor, and the mailbox pauses during each change. The record therefore always
//! contains the result of the latest change, and notifications have consecutive versions.

pub(super) mod changes;
mod configurations;

use std::time::Duration;

use ironhub_api::session::SessionEvent;
use ironhub_domain::HubError;
use ironhub_domain::ids::ModuleId;
use ironhub_domain::partition::Command;
use ironhub_domain::twin::{DesiredNotice, Twin, Unconfirmed};
use ironhub_domain::version::ClusterVersion;
use tokio::sync::oneshot;

use super::identities::{Identities, report_unreadable};
use super::per_identity::PerIdentity;
use super::sessions::{ActorSession, SlowSession};
use crate::clock::now;

pub(super) use configurations::ConfigurationRun;

/// The versions of the desired properties that have reached the device and its modules. The twins are only in the records.
#[derive(Default)]
pub(super) struct Twins(PerIdentity<DesiredVersions>);

#[derive(Default)]
struct DesiredVersions {
    /// The newest `$version` that was sent to the live session since it subscribed.
    sent: u64,
    receipt: Option<Box<Receipt>>,
}

/// The known arrivals of changes. The record is updated shortly afterwards.
#[derive(Default)]
struct Receipt {
    /// The newest `$version` that the client has received.
    seen: u64,
    unconfirmed: Unconfirmed,
    missed: Option<Missed>,
}

/// The state of the missed changes in the live session.
enum Missed {
    /// They wait for the end of a [`Pause`].
    Postponed {
        _pause: oneshot::Sender<()>,
    },
    Sent {
        version: u64,
        said_goodbye: bool,
    },
}

/// The time after which [`Twins::send_missed`] must be called again.
pub(super) struct Pause {
    pub(super) time: Duration,
    /// Resolves if the call is no longer needed.
    pub(super) cancelled: oneshot::Receiver<()>,
}

impl DesiredVersions {
    /// Returns whether missed changes were waiting.
    fn cancel_pause(&mut self) -> bool {
        let is_postponed = |missed: &mut Missed| matches!(missed, Missed::Postponed { .. });
        self.receipt.as_mut().is_some_and(|it| it.missed.take_if(is_postponed).is_some())
    }
}

impl Twins {
    /// Sends a subscribed session the changes of desired properties that it has missed, unless they must wait.
    pub(super) fn send_missed(
        &mut self,
        identities: &Identities,
        session: &ActorSession,
    ) -> Result<Option<Pause>, SlowSession> {
        let mut twin = match identities.load_twin(session.module()) {
            Ok(twin) => twin,
            Err(error) => {
                report_unreadable("a twin", &error);
                return Ok(None);
            }
        };
        let versions = self.0.get_or_default(session.module());
        versions.cancel_pause();
        twin.mark_desired_seen(versions.receipt.as_ref().map_or(0, |receipt| receipt.seen));
        // Changes that were already sent to this session have not been missed.
        twin.mark_desired_seen(versions.sent);
        let version = twin.desired.version;
        versions.sent = version;
        let is_wanted = identities.context().facts().settings.load().notify_at_reconnect;
        let Some(notice) = twin.missed_notice().filter(|_| is_wanted) else {
            return session.push(SessionEvent::DesiredAfter(version)).map(|()| None);
        };
        let receipt = versions.receipt.get_or_insert_default();
        receipt.unconfirmed = receipt.unconfirmed.max(twin.unconfirmed.unwrap_or_default());
        let Some(time) = receipt.unconfirmed.remaining_pause(version, now()) else {
            receipt.missed = Some(Missed::Sent { version, said_goodbye: false });
            return session.push(SessionEvent::Desired(notice)).map(|()| None);
        };
        let (_pause, cancelled) = oneshot::channel();
        receipt.missed = Some(Missed::Postponed { _pause });
        versions.sent = twin.desired_seen;
        session.push(SessionEvent::DesiredAfter(versions.sent))?;
        Ok(Some(Pause { time, cancelled }))
    }

    /// Sends the changes that a resumed session has missed since `version`.
    pub(super) fn on_resumed(
        &mut self,
        identities: &Identities,
        session: &ActorSession,
        version: u64,
    ) -> Result<Result<(), SlowSession>, HubError> {
        let twin = Twin { desired_seen: version, ..identities.load_twin(session.module())? };
        self.0.get_or_default(session.module()).sent = twin.desired.version;
        Ok(twin
            .missed_notice()
            .map_or(Ok(()), |notice| session.push(SessionEvent::Desired(notice))))
    }

    /// Sends a change of the desired properties to the session, if it has subscribed.
    pub(super) fn notify(
        &mut self,
        session: &ActorSession,
        twin: &Twin,
        mut notice: DesiredNotice,
    ) -> Result<(), SlowSession> {
        if !session.features().desired {
            return Ok(());
        }
        let versions = self.0.get_or_default(session.module());
        if notice.version <= versions.sent {
            return Ok(());
        }
        versions.cancel_pause();
        if notice.version != versions.sent + 1 {
            // Postponed changes, or one with an unknown outcome, were not sent.
            notice = twin.complete_notice(&notice, versions.sent);
        }
        versions.sent = notice.version;
        session.push(SessionEvent::Desired(notice))
    }

    /// Stores the version that the client has received.
    pub(super) fn mark_seen(
        &mut self,
        identities: &Identities,
        module: Option<&ModuleId>,
        version: u64,
    ) {
        let Ok(twin) = identities.load_twin(module) else { return };
        // The version can be too high if it belongs to a deleted identity with the same id.
        let version = version.min(twin.desired.version);
        let versions = self.0.get_or_default(module);
        if version == twin.desired.version && versions.cancel_pause() {
            versions.sent = version;
        }
        if version > twin.desired_seen {
            let receipt = versions.receipt.get_or_insert_default();
            receipt.seen = receipt.seen.min(twin.desired.version).max(version);
            store(
                identities,
                &Command::MarkDesiredSeen { identity: identities.id(module), version },
            );
        }
    }

    /// Notes that the client has said goodbye after `last` had left the hub.
    pub(super) fn on_goodbye(&mut self, module: Option<&ModuleId>, last: u64) {
        let receipt = self.0.get_mut(module).and_then(|versions| versions.receipt.as_mut());
        if let Some(Missed::Sent { version, said_goodbye }) =
            receipt.and_then(|it| it.missed.as_mut())
        {
            *said_goodbye = *version <= last;
        }
    }

    pub(super) fn on_session_end(&mut self, identities: &Identities, module: Option<&ModuleId>) {
        let Some(versions) = self.0.get_mut(module) else { return };
        versions.sent = 0;
        if let Some(receipt) = &mut versions.receipt
            && let Some(Missed::Sent { version, said_goodbye }) = receipt.missed.take()
            && receipt.seen < version
        {
            let unconfirmed = receipt.unconfirmed.after_session(version, said_goodbye, now());
            receipt.unconfirmed = unconfirmed;
            if identities.context().partition().cluster_version() >= ClusterVersion::V0_3 {
                let identity = identities.id(module);
                store(identities, &Command::NoteUnconfirmed { identity, unconfirmed });
            }
        }
    }

    pub(super) fn on_device_deleted(&mut self) {
        *self = Self::default();
    }

    pub(super) fn on_module_deleted(&mut self, module: &ModuleId) {
        self.0.take(Some(module));
    }
}

/// No caller waits for this: if the update is lost, the client receives the same changes again.
fn store(identities: &Identities, receipt: &Command) {
    identities.propose(receipt, |outcome| {
        if let Err(error) = outcome {
            tracing::debug!(%error, "failed to store the received version of desired properties");
        }
    });
}
