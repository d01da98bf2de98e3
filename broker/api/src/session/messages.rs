//! Messages of a session to its device actor.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ironhub_domain::auth::CredentialMark;
use ironhub_domain::c2d::{Delivery, LockToken, Settlement};
use ironhub_domain::device::StoredSession;
use ironhub_domain::device_log::Client;
use ironhub_domain::event::{AuthMethod, D2cMessage, TableKey};
use ironhub_domain::ids::IdentityId;
use ironhub_domain::limits::METHODS_IN_FLIGHT_MAX;
use ironhub_domain::method::MethodAnswer;
use ironhub_domain::time::{HubTime, UnixMs};
use ironhub_domain::twin::{DesiredNotice, PatchNumber};

use super::{CloseReason, DeviceTwin, Features, MethodRequest, SessionStart};
use crate::views::{Connected, Credentials, EdgeDeviceLogin};

/// Opens the live session of an identity. The reply is [`SessionReply::Opened`].
#[derive(Clone, Debug)]
pub struct OpenSession {
    /// The identity that the client claims to be.
    pub identity: IdentityId,
    /// Its credentials.
    pub credentials: Credentials,
    /// The treatment of a stored session.
    pub start: SessionStart,
    /// The model id that the client announced.
    pub model_id: Option<String>,
    /// The login of an adapter that connects the identity without its credentials.
    pub adapter: Option<EdgeDeviceLogin>,
    /// The time at which the node of the client received the login.
    pub received: HubTime,
}
message!(OpenSession { 1 identity, 2 credentials, 3 start, 4 model_id, 6 adapter, 7 received });

/// Attaches a live session to another leader, or to the same one after a broken link. The reply is [`SessionReply::Done`], or
/// [`SessionReply::Closed`] if the session has ended in the meantime. Features and credit follow as a [`Control`].
#[derive(Clone, Debug)]
pub struct ResumeSession {
    /// The device or module.
    pub identity: IdentityId,
    /// From [`SessionReply::Opened`].
    pub epoch: u64,
    /// The authentication method.
    pub auth: AuthMethod,
    /// The newest verified credential.
    pub credential: CredentialMark,
    /// The credential of the adapter that opened the session, if one did.
    pub adapter: Option<CredentialMark>,
    /// As in [`OpenSession`].
    pub start: SessionStart,
    /// As in [`OpenSession`].
    pub model_id: Option<String>,
    /// The other end of the connection.
    pub client: Option<Client>,
    /// The cloud-to-device messages that the session has and that are not settled. They stay locked.
    pub held: Vec<HeldDelivery>,
    /// The version of the desired properties up to which the session needs no notification, if it has subscribed.
    pub desired_version: Option<u64>,
}

message!(ResumeSession {
    1 identity, 2 epoch, 3 auth, 4 credential, 5 adapter, 6 start, 7 model_id, 8 client, 9 held,
    10 desired_version
});

/// A session that has ended on its node.
#[derive(Clone, Debug, PartialEq)]
pub struct EndedSession {
    /// The device or module.
    pub identity: IdentityId,
    /// From [`SessionReply::Opened`].
    pub epoch: u64,
    /// `None` if the client closed the connection.
    pub reason: Option<CloseReason>,
}

message!(EndedSession { 1 identity, 2 epoch, 3 reason });

/// A cloud-to-device message that a session has received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldDelivery {
    /// Its sequence number in the queue.
    pub sequence: u64,
    /// The lock that the client knows.
    pub lock: LockToken,
    /// When this lock expires.
    pub locked_until: UnixMs,
}

impl From<&Delivery> for HeldDelivery {
    fn from(delivery: &Delivery) -> Self {
        let Delivery { sequence, lock, locked_until, .. } = *delivery;
        Self { sequence, lock, locked_until }
    }
}

message!(HeldDelivery { 1 sequence, 2 lock, 3 locked_until });

/// A request of a session to its actor. The actor processes them in order, and answers each with a [`SessionReply`].
#[derive(Clone, Debug)]
pub enum SessionRequest {
    /// Stores a batch of telemetry. The session shares it, because it may have to send it again.
    SendD2c(Arc<Batch>),
    /// Settles a cloud-to-device message.
    SettleC2d {
        /// The lock of the delivery.
        lock: LockToken,
        /// The outcome.
        settlement: Settlement,
    },
    /// Reads the twin.
    GetTwin,
    /// Updates the reported properties.
    PatchReported {
        /// A JSON object.
        patch: Bytes,
        /// The required current version.
        if_version: Option<u64>,
        /// `None` in a hub whose leaders do not move.
        number: Option<PatchNumber>,
        /// An earlier attempt may have been applied.
        is_repeated: bool,
    },
    /// Stores the subscriptions of a persistent MQTT session.
    Store(StoredSession),
    /// Replaces the credentials before they expire.
    Renew(Box<Credentials>),
    /// Stores the will message, even if a newer session has taken over.
    PublishWill {
        /// The message.
        message: Box<D2cMessage>,
        /// The authentication method of the session.
        auth: AuthMethod,
        /// As in [`OpenSession`].
        model_id: Option<String>,
        /// As in [`Batch`].
        table_key: Option<TableKey>,
    },
}

choice!(SessionRequest {
    1 SendD2c(batch),
    2 SettleC2d { 1 lock, 2 settlement },
    3 GetTwin,
    4 PatchReported { 1 patch, 2 if_version, 3 number, 4 is_repeated },
    5 Store(session),
    6 Renew(credentials),
    7 PublishWill { 1 message, 2 auth, 3 model_id, 4 table_key }
});

/// Messages of one sender that are stored together.
#[derive(Clone, Debug)]
pub struct Batch {
    /// At least one.
    pub messages: Vec<D2cMessage>,
    /// The key of the first message, if the batch can be repeated and the hub has a PostgreSQL endpoint.
    pub table_key: Option<TableKey>,
}

message!(Batch { 1 messages, 2 table_key });
message!(TableKey { 1 time, 2 id });

/// The successful result of a request of a session.
#[derive(Clone, Debug)]
pub enum SessionReply {
    /// The change is durable.
    Done,
    /// The twin.
    Twin(DeviceTwin),
    /// The new `$version` of the reported properties.
    Version(u64),
    /// The new credentials are valid.
    Renewed(Box<Connected>),
    /// The session is the live one of its identity.
    Opened {
        /// The result of the login.
        connected: Box<Connected>,
        /// The sequence number of the connect in the presence record. A later session has a higher one.
        epoch: u64,
        /// For how long the identity has had no session.
        absence: Duration,
    },
    /// The session cannot be resumed.
    Closed(CloseReason),
}

choice!(SessionReply {
    1 Done, 2 Twin(twin), 3 Version(version), 4 Renewed(connected),
    5 Opened { 1 connected, 2 epoch, 3 absence }, 6 Closed(reason)
});

/// A message of the actor to a session.
#[derive(Clone, Debug, PartialEq)]
pub enum SessionEvent {
    /// Cloud-to-device messages that are locked for the session.
    C2d(Vec<Delivery>),
    /// A change of the desired properties.
    Desired(DesiredNotice),
    /// The subscription to the desired properties has begun. The session needs the changes after this version.
    DesiredAfter(u64),
    /// A direct method call. The session gives it an id for the client.
    Method {
        /// Identifies the call in all attempts.
        call: u64,
        /// The time since the first attempt, if that may have reached the session.
        repeated_after: Option<Duration>,
        /// The call.
        request: MethodRequest,
    },
    /// The session must process everything that it has received, and then end.
    Finish(CloseReason),
    /// The session is closed.
    Close(CloseReason),
}

choice!(SessionEvent {
    1 C2d(deliveries), 2 Desired(notice), 3 DesiredAfter(version),
    4 Method { 1 call, 2 repeated_after, 3 request }, 5 Finish(reason), 6 Close(reason)
});

/// Controls of one session. They are executed in the order of the fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Control {
    /// Removes all unused credit.
    pub clear_credit: bool,
    /// Releases all locks of the session.
    pub release: bool,
    /// The new set of subscribed features.
    pub features: Option<Features>,
    /// Additional credit for C2D messages.
    pub credit: u32,
    /// The client has received the desired properties of this version.
    pub seen: Option<u64>,
    /// The client has said goodbye after the desired properties of this version had left the hub.
    pub left_after: Option<u64>,
    /// Responses to direct methods, by call. `None` for a repeated call of which the session does not know whether it ran.
    pub answers: Vec<(u64, Option<MethodAnswer>)>,
    /// With `release` or `end`: locks of cloud-to-device messages that the client will not receive.
    pub unsent: Vec<LockToken>,
    /// The node of the session wants to end it. At a shutdown, the session may finish first.
    pub stop: Option<CloseReason>,
    /// The session has ended.
    pub end: bool,
}
message!(Control { 1 clear_credit, 2 release, 3 features, 4 credit, 5 seen, 6 answers, 7 end, 8 unsent, 9 stop, 10 left_after });

impl Control {
    /// Merges later controls into this one. The result is the same as executing both in order, except that intermediate
    /// feature sets are skipped.
    pub fn merge(&mut self, later: Self) {
        if later.clear_credit {
            self.clear_credit = true;
            self.credit = 0;
        }
        self.release |= later.release;
        self.features = later.features.or(self.features);
        self.credit = self.credit.saturating_add(later.credit);
        self.seen = self.seen.max(later.seen);
        self.left_after = self.left_after.max(later.left_after);
        self.stop = self.stop.or(later.stop);
        self.end |= later.end;
        if later.release || later.end {
            self.unsent = later.unsent;
        }
        for (id, answer) in later.answers {
            // Only the first response to a call counts. There cannot be more open calls than this limit.
            let is_new = self.answers.iter().all(|(known, _)| *known != id);
            if is_new && self.answers.len() < METHODS_IN_FLIGHT_MAX {
                self.answers.push((id, answer));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn credit(credit: u32) -> Control {
        Control { credit, ..Control::default() }
    }

    #[test]
    fn later_controls_are_merged_into_the_waiting_one() {
        let on = Features { c2d: true, ..Features::default() };
        let clear = || Control { clear_credit: true, ..Control::default() };
        let mut control = credit(3);
        control.merge(Control { features: Some(on), ..Control::default() });
        control.merge(credit(4));
        assert_eq!(control, Control { features: Some(on), credit: 7, ..Control::default() });
        control.merge(clear());
        control.merge(credit(2));
        control.merge(credit(u32::MAX));
        control.merge(Control { features: Some(Features::default()), ..Control::default() });
        control.merge(Control { end: true, release: true, ..Control::default() });
        let expected = Control {
            clear_credit: true,
            release: true,
            features: Some(Features::default()),
            credit: u32::MAX,
            end: true,
            ..Control::default()
        };
        assert_eq!(control, expected);
    }

    #[test]
    fn waiting_responses_are_bounded_and_the_first_for_a_call_counts() {
        let mut control = Control::default();
        for id in 0..4 * METHODS_IN_FLIGHT_MAX as u64 {
            let answer = MethodAnswer { status: id as i32, payload: bytes::Bytes::new() };
            control.merge(Control { answers: vec![(id / 2, Some(answer))], ..Control::default() });
        }
        assert_eq!(control.answers.len(), METHODS_IN_FLIGHT_MAX);
        for (id, answer) in control.answers {
            assert_eq!(answer.map(|answer| answer.status), Some(2 * id as i32));
        }
    }
}
