//! Requests of devices over HTTPS. Each request stands alone, without a session (device-protocols.md 4).

use ironhub_domain::c2d::{Delivery, LockToken, Settlement};
use ironhub_domain::event::{AuthMethod, D2cMessage, TableKey};
use ironhub_domain::ids::{DeviceId, IdentityId};
use ironhub_domain::upload::{UploadResult, UploadTicket};

use crate::Place;
use crate::views::{Connected, Credentials};

request! {
    /// Verifies the credentials of an identity.
    30 Authenticate { 1 identity: IdentityId, 2 credentials: Credentials } -> Connected,
    Repeatable at |request| Place::Device(&request.identity.device);

    /// Like [`Authenticate`], for protocols in which gateways connect the devices and modules below them.
    31 AuthenticateClient { 1 identity: IdentityId, 2 credentials: Credentials } -> Connected,
    Repeatable at |request| Place::Device(&request.identity.device);

    /// Stores all messages or none, and returns when they are durable.
    32 SendD2c {
        /// The sender.
        1 identity: IdentityId,
        /// From [`Connected`].
        2 auth: AuthMethod,
        /// At least one.
        3 messages: Vec<D2cMessage>,
        /// Set if a session has already sent these messages with this key.
        4 table_key: Option<TableKey>,
    } -> (), Change at |request| Place::Device(&request.identity.device);

    /// Locks the oldest available message.
    33 ReceiveC2d { 1 identity: IdentityId } -> Option<Delivery>,
    Change at |request| Place::Device(&request.identity.device);

    /// Settles a delivery, even if another request or session received it.
    34 SettleC2d { 1 identity: IdentityId, 2 lock: LockToken, 3 settlement: Settlement } -> (),
    Change at |request| Place::Device(&request.identity.device);

    /// Stores the ticket of a new upload.
    35 OpenUpload { 1 device: DeviceId, 2 ticket: UploadTicket } -> (),
    Change at |request| Place::Device(&request.device);

    /// Returns an open upload.
    36 GetUpload { 1 device: DeviceId, 2 correlation_id: String } -> UploadTicket,
    Read at |request| Place::Device(&request.device);

    /// Completes an upload.
    37 CloseUpload {
        /// The device.
        1 device: DeviceId,
        /// Identifies the upload.
        2 correlation_id: String,
        /// The outcome.
        3 result: UploadResult,
        /// Whether services receive a notification.
        4 notify: bool,
    } -> (), Change at |request| Place::Device(&request.device);

    /// Counts a change of the registry that the device itself requests. Returns `Busy` if disk space is scarce and the
    /// device has used up its share.
    38 CountOwnChange { 1 device: DeviceId } -> (), Repeatable at |request| Place::Device(&request.device);
}
