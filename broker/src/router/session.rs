//! A live session of an identity, as its frontend uses it.
//!
//! No function waits. Requests go to the actor of the device, and the result arrives through a channel. `Busy` means
//! that the mailbox of the actor is full. The frontend then retries after a short time, or reports the error in its
//! protocol.

use std::sync::Arc;

use bytes::Bytes;
use ironhub_api::requests::device::SendD2c;
use ironhub_api::session::{
    Batch, CloseReason, Control, OpenSession, ResumeSession, SessionRequest,
};
use ironhub_domain::HubError;
use ironhub_domain::c2d::{LockToken, Settlement};
use ironhub_domain::device::StoredSession;
use ironhub_domain::device::rate_limit::Volume;
use ironhub_domain::event::{D2cMessage, TableKey};
use ironhub_domain::method::MethodAnswer;
use ironhub_domain::partition::KeyHash;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::live_session::LiveSession;
use super::request::{
    ConnectRequest, Connected, Credentials, D2cReply, DeviceTwin, EdgeDeviceLogin, Features,
    Pending,
};
use super::requests::Recipient;
use super::route::SessionTable;
use crate::clock;
use crate::leader::context::reserve_table_keys;
use crate::metrics::device as meters;

/// A live session of an identity. Dropping it ends the session.
pub struct DeviceSession {
    live: Ending,
    connected: Connected,
    #[cfg(test)]
    pub(super) probe: Option<Box<super::probe::SessionProbe>>,
}

/// Ends a session when it is dropped, also during the login.
struct Ending(Arc<LiveSession>);

impl Drop for Ending {
    fn drop(&mut self) {
        let LiveSession { table, is_amqp, .. } = &*self.0;
        let is_stopped = *is_amqp && table.may_move() && table.leader.is_stopping();
        let stop = is_stopped.then_some(CloseReason::ShuttingDown);
        self.0.control(Control { stop, end: true, ..Control::default() });
    }
}

impl Drop for DeviceSession {
    fn drop(&mut self) {
        meters::session_closed();
    }
}

impl DeviceSession {
    pub(super) async fn open(
        table: &Arc<SessionTable>,
        request: ConnectRequest,
        adapter: Option<EdgeDeviceLogin>,
    ) -> Result<Self, HubError> {
        let ConnectRequest { identity, credentials, start, model_id, protocol, sink } = request;
        let received = clock::hub_time();
        let request = OpenSession { identity, credentials, start, model_id, adapter, received };
        let live = Ending(LiveSession::new(
            table.clone(),
            KeyHash::of(request.identity.device.as_str()),
            sink,
            protocol,
        ));
        let opened = async {
            if let Err(error) = table.leader.check_admits_sessions() {
                let OpenSession { identity, credentials, .. } = &request;
                return Err(table
                    .leader
                    .logins()
                    .refusal(identity, credentials, error, Instant::now())
                    .await);
            }
            table.open(&live.0, &request).await
        };
        let connected =
            opened.await.inspect_err(|error| meters::login_refused(protocol, error.label()))?;
        meters::session_opened(protocol);
        Ok(Self {
            live,
            connected,
            #[cfg(test)]
            probe: None,
        })
    }

    /// The telemetry that the device may send per minute; see [`Volume::ends_batch`].
    pub fn rate_limit(&self) -> Volume {
        self.live.0.table.leader.facts().settings.load().device_rate
    }

    /// The result of the login.
    pub fn info(&self) -> &Connected {
        &self.connected
    }

    fn request<T>(
        &self,
        request: SessionRequest,
        recipient: impl FnOnce(oneshot::Sender<Result<T, HubError>>) -> Recipient,
    ) -> Result<Pending<T>, HubError> {
        let (sender, reply) = oneshot::channel();
        self.live.0.request(request, recipient(sender))?;
        Ok(reply)
    }

    /// Sends a batch without waiting. The caller must have checked the messages with [`D2cMessage::validate`], so that an
    /// invalid one does not refuse the others. The receiver resolves when all messages are durable, or with an error for the
    /// whole batch. If the mailbox of the device is full, the batch is returned with `Busy`.
    pub fn send_d2c(
        &self,
        messages: Vec<D2cMessage>,
    ) -> Result<oneshot::Receiver<D2cReply>, (HubError, Vec<D2cMessage>)> {
        #[cfg(test)]
        if let Some(probe) = &self.probe {
            return probe.send_d2c(self, messages);
        }
        self.send_batch(messages)
    }

    pub(super) fn send_batch(
        &self,
        messages: Vec<D2cMessage>,
    ) -> Result<oneshot::Receiver<D2cReply>, (HubError, Vec<D2cMessage>)> {
        let batch =
            Arc::new(Batch { table_key: self.reserve_table_keys(messages.len()), messages });
        self.request(SessionRequest::SendD2c(batch.clone()), Recipient::Done)
            .map_err(|error| (error, Arc::unwrap_or_clone(batch).messages))
    }

    /// Returns the first of `count` keys for messages that may reach more than one leader. They also get keys while the hub has no
    /// table, because a leader can know a newer route than this node.
    fn reserve_table_keys(&self, count: usize) -> Option<TableKey> {
        self.live.0.table.may_move().then(|| reserve_table_keys(count))
    }

    /// Sends a control. Cannot fail: if the mailbox is full, the control waits for room, in order.
    pub(super) fn control(&self, control: Control) {
        #[cfg(test)]
        if let Some(probe) = &self.probe {
            probe.record_control(&control);
        }
        self.live.0.control(control);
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

    /// Reports that the client has disconnected regularly after the hub sent this `$version`. That is no proof of its arrival, but
    /// postpones the repetition of missed changes. Cannot fail, like [`Self::set_features`].
    pub fn left_after_desired(&self, version: u64) {
        self.control(Control { left_after: Some(version), ..Control::default() });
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
        #[cfg(test)]
        if let Some(probe) = &self.probe {
            probe.record(|requests| requests.method_answers += 1);
        }
        self.live.0.answer_method(id, answer);
    }

    /// Settles a delivery. Returns `LockLost` if its lock has expired.
    pub fn settle_c2d(&self, lock: LockToken, how: Settlement) -> Result<Pending<()>, HubError> {
        #[cfg(test)]
        if let Some(probe) = &self.probe {
            probe.record(|requests| requests.settled.push((lock, how)));
        }
        self.request(SessionRequest::SettleC2d { lock, settlement: how }, Recipient::Done)
    }

    /// Reads the twin. After sending it to the client, the frontend must call [`Self::saw_desired`].
    pub fn twin(&self) -> Result<Pending<DeviceTwin>, HubError> {
        self.request(SessionRequest::GetTwin, Recipient::Twin)
    }

    /// Updates the reported properties. `patch` is a JSON object. Resolves with the new `$version` when the change is
    /// durable, or with `PreconditionFailed` if `if_version` is not the current version.
    pub fn patch_reported(
        &self,
        patch: Bytes,
        if_version: Option<u64>,
    ) -> Result<Pending<u64>, HubError> {
        let request =
            SessionRequest::PatchReported { patch, if_version, number: None, is_repeated: false };
        self.request(request, Recipient::Version)
    }

    /// Stores the subscriptions of a persistent MQTT session.
    pub fn store(&self, stored: StoredSession) -> Result<Pending<()>, HubError> {
        self.request(SessionRequest::Store(stored), Recipient::Done)
    }

    /// Replaces the credentials before they expire. The session continues.
    pub fn renew(&self, credentials: Credentials) -> Result<Pending<Connected>, HubError> {
        #[cfg(test)]
        if let Some(probe) = &self.probe {
            probe.record(|requests| requests.renewals += 1);
        }
        self.request(SessionRequest::Renew(Box::new(credentials)), Recipient::Renewed)
    }

    /// Stores the will message, even if a newer session has taken over, and ends the session.
    pub async fn publish_will(self, message: D2cMessage) -> D2cReply {
        let session = &self.live.0;
        let resume = session.inner.lock().state.as_ref().map(|state| state.resume.clone());
        let ResumeSession { identity, auth, model_id, .. } =
            resume.ok_or(HubError::SessionFenced)?;
        let table_key = self.reserve_table_keys(1);
        let will = SessionRequest::PublishWill {
            message: Box::new(message.clone()),
            auth,
            model_id,
            table_key,
        };
        let published = async {
            self.request(will, Recipient::Done)?.await.map_err(|_| HubError::ShuttingDown)?
        };
        match published.await {
            // The leader has moved, and the next one knows only the newer session. A node that stops may have been away
            // for long, so its wills would be outdated.
            Err(HubError::SessionFenced) if !session.table.leader.is_stopping() => {
                session
                    .table
                    .leader
                    .call(SendD2c { identity, auth, messages: vec![message], table_key })
                    .await
            }
            published => published,
        }
    }
}
