//! A live session of an identity, as its frontend uses it.
//!
//! No function waits. Requests go to the actor of the device, and the result arrives through a channel. `Busy` means
//! that the mailbox of the actor is full. The frontend then retries after a short time, or reports the error in its
//! protocol.

use bytes::Bytes;
use ironhub_api::session::{Control, DeviceTwin, Features, SessionRequest};
use ironhub_api::views::{Connected, Credentials};
use ironhub_domain::HubError;
use ironhub_domain::c2d::{LockToken, Settlement};
use ironhub_domain::device::StoredSession;
use ironhub_domain::event::D2cMessage;
use ironhub_domain::method::MethodAnswer;
use tokio::sync::oneshot;

use super::remote::RemoteSession;
use super::request::{D2cReply, Pending};
use crate::leader::LocalSession;

/// A live session of an identity. Dropping it ends the session.
pub struct DeviceSession(Port, #[cfg(test)] pub(super) Option<Box<super::probe::SessionProbe>>);

/// The connection to the actor of the device.
enum Port {
    Local(LocalSession),
    Remote(RemoteSession),
}

impl From<LocalSession> for DeviceSession {
    fn from(session: LocalSession) -> Self {
        Self(
            Port::Local(session),
            #[cfg(test)]
            None,
        )
    }
}

impl From<RemoteSession> for DeviceSession {
    fn from(session: RemoteSession) -> Self {
        Self(
            Port::Remote(session),
            #[cfg(test)]
            None,
        )
    }
}

impl DeviceSession {
    /// The result of the login.
    pub fn info(&self) -> &Connected {
        match &self.0 {
            Port::Local(session) => &session.connected,
            Port::Remote(session) => session.login(),
        }
    }

    /// Sends a batch without waiting. The caller must have checked the messages with [`D2cMessage::validate`], so that an
    /// invalid one does not refuse the others. The receiver resolves when all messages are durable, or with an error for the
    /// whole batch. If the mailbox of the device is full, the batch is returned with `Busy`.
    pub fn send_d2c(
        &self,
        messages: Vec<D2cMessage>,
    ) -> Result<oneshot::Receiver<D2cReply>, (HubError, Vec<D2cMessage>)> {
        #[cfg(test)]
        if let Self(Port::Local(session), Some(probe)) = self {
            return probe.send_d2c(session, messages);
        }
        match &self.0 {
            Port::Local(session) => session.handle.send_d2c(messages),
            Port::Remote(session) => session.send_d2c(messages),
        }
    }

    /// Sends a control. Cannot fail: if the mailbox is full, the control waits for room, in order.
    pub(super) fn control(&self, control: Control) {
        #[cfg(test)]
        if let Some(probe) = &self.1 {
            probe.record_control(&control);
        }
        match &self.0 {
            Port::Local(session) => session.handle.control(control),
            Port::Remote(session) => session.control(control),
        }
    }

    /// Replaces the set of features to which the session has subscribed. Cannot fail: if the mailbox is full, the
    /// change waits for room, in order.
    pub fn set_features(&self, features: Features) {
        self.control(Control { features: Some(features), ..Control::default() });
    }

    /// Reports that the client has received the desired properties of this `$version`, in a notification or a response.
    /// They are not sent again when it reconnects. Cannot fail, like [`Self::set_features`].
    pub fn saw_desired(&self, version: u64) {
        self.control(Control { seen: Some(version), ..Control::default() });
    }

    /// Allows the hub to send `more` additional cloud-to-device messages.
    pub fn add_c2d_credit(&self, more: u32) {
        self.control(Control { credit: more, ..Control::default() });
    }

    /// Removes all unused credit, because an AMQP link was detached or set its credit to 0.
    pub fn clear_c2d_credit(&self) {
        self.control(Control { clear_credit: true, ..Control::default() });
    }

    /// Releases all locks of the session without changing delivery counts, because its C2D link was detached.
    pub fn release_c2d(&self) {
        self.control(Control { release: true, ..Control::default() });
    }

    /// Passes the response to a direct method to its caller. Unknown ids are ignored.
    pub fn answer_method(&self, id: u32, answer: MethodAnswer) {
        self.control(Control { answers: vec![(id, answer)], ..Control::default() });
    }

    /// Settles a delivery. Returns `LockLost` if its lock has expired.
    pub fn settle_c2d(&self, lock: LockToken, how: Settlement) -> Result<Pending<()>, HubError> {
        #[cfg(test)]
        if let Some(probe) = &self.1 {
            probe.record(|requests| requests.settled.push((lock, how)));
        }
        match &self.0 {
            Port::Local(session) => session.handle.settle_c2d(lock, how),
            Port::Remote(session) => {
                session.request(&SessionRequest::SettleC2d { lock, settlement: how })
            }
        }
    }

    /// Reads the twin. After sending it to the client, the frontend must call [`Self::saw_desired`].
    pub fn twin(&self) -> Result<Pending<DeviceTwin>, HubError> {
        match &self.0 {
            Port::Local(session) => session.handle.twin(),
            Port::Remote(session) => session.request(&SessionRequest::GetTwin),
        }
    }

    /// Updates the reported properties. `patch` is a JSON object. Resolves with the new `$version` when the change is
    /// durable, or with `PreconditionFailed` if `if_version` is not the current version.
    pub fn patch_reported(
        &self,
        patch: Bytes,
        if_version: Option<u64>,
    ) -> Result<Pending<u64>, HubError> {
        match &self.0 {
            Port::Local(session) => session.handle.patch_reported(patch, if_version),
            Port::Remote(session) => {
                session.request(&SessionRequest::PatchReported { patch, if_version })
            }
        }
    }

    /// Stores the subscriptions of a persistent MQTT session.
    pub fn store(&self, stored: StoredSession) -> Result<Pending<()>, HubError> {
        match &self.0 {
            Port::Local(session) => session.handle.store(stored),
            Port::Remote(session) => session.request(&SessionRequest::Store(stored)),
        }
    }

    /// Replaces the credentials before they expire. The session continues.
    pub fn renew(&self, credentials: Credentials) -> Result<Pending<Connected>, HubError> {
        #[cfg(test)]
        if let Some(probe) = &self.1 {
            probe.record(|requests| requests.renewals += 1);
        }
        match &self.0 {
            Port::Local(session) => session.renew(credentials),
            Port::Remote(session) => session.request(&SessionRequest::Renew(credentials)),
        }
    }

    /// Ends the session and stores its will message, even if a newer session has taken over.
    pub async fn publish_will(self, message: D2cMessage) -> D2cReply {
        match self.0 {
            Port::Local(session) => session.publish_will(message).await,
            Port::Remote(session) => {
                let will = SessionRequest::PublishWill(Box::new(message));
                session.request(&will)?.await.map_err(|_| HubError::ShuttingDown)?
            }
        }
    }
}
