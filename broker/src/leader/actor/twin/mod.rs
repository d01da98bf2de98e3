//! Twins: updates, and notifications of the device about changed desired properties (device-protocols.md 7.3).
//!
//! All changes of a twin pass through its actor, and the mailbox pauses during each change. The record therefore always
//! contains the result of the latest change, and notifications have consecutive versions.

pub(super) mod changes;
mod configurations;

use ironhub_api::session::SessionEvent;
use ironhub_domain::HubError;
use ironhub_domain::ids::ModuleId;
use ironhub_domain::partition::Command;
use ironhub_domain::twin::{DesiredNotice, Twin};

use super::identities::{Identities, report_unreadable};
use super::per_identity::PerIdentity;
use super::sessions::{ActorSession, SlowSession};

pub(super) use configurations::ConfigurationRun;

/// The versions of the desired properties that have reached the device and its modules. The twins are only in the records.
#[derive(Default)]
pub(super) struct Twins(PerIdentity<DesiredVersions>);

#[derive(Default)]
struct DesiredVersions {
    /// The newest `$version` that was sent to the live session since it subscribed.
    sent: u64,
    /// The newest `$version` that the client has received, as far as this actor knows. The record is updated shortly
    /// afterwards.
    seen: u64,
}

impl Twins {
    /// Sends the changes of desired properties that the identity has missed.
    pub(super) fn on_subscribed(
        &mut self,
        identities: &Identities,
        session: &ActorSession,
    ) -> Result<(), SlowSession> {
        let mut twin = match identities.load_twin(session.module()) {
            Ok(twin) => twin,
            Err(error) => {
                report_unreadable("a twin", &error);
                return Ok(());
            }
        };
        let versions = self.0.get_or_default(session.module());
        twin.mark_desired_seen(versions.seen);
        // Changes that were already sent to this session have not been missed.
        twin.mark_desired_seen(versions.sent);
        versions.sent = twin.desired.version;
        if let Some(notice) = twin.missed_notice()
            && identities.context().facts().settings.load().notify_at_reconnect
        {
            return session.push(SessionEvent::Desired(notice));
        }
        session.push(SessionEvent::DesiredAfter(twin.desired.version))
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
        if notice.version != versions.sent + 1 {
            // A change with an unknown outcome was not sent. The complete section makes up for it.
            notice = Twin { desired_seen: 0, ..twin.clone() }.missed_notice().unwrap_or(notice);
        }
        versions.sent = notice.version;
        session.push(SessionEvent::Desired(notice))
    }

    /// Stores the version that the client has received. No caller waits for this: if the update is lost, the client
    /// receives the same changes again.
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
        versions.seen = versions.seen.min(twin.desired.version).max(version);
        if version > twin.desired_seen {
            let mark = Command::MarkDesiredSeen { identity: identities.id(module), version };
            identities.propose(&mark, |outcome| {
                if let Err(error) = outcome {
                    tracing::debug!(%error, "failed to store the received version of desired properties");
                }
            });
        }
    }

    pub(super) fn on_session_end(&mut self, module: Option<&ModuleId>) {
        if let Some(versions) = self.0.get_mut(module) {
            versions.sent = 0;
        }
    }

    pub(super) fn on_device_deleted(&mut self) {
        *self = Self::default();
    }

    pub(super) fn on_module_deleted(&mut self, module: &ModuleId) {
        self.0.take(Some(module));
    }
}
