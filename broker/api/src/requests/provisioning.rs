//! Requests about enrollments, registrations and linked hubs. The records with one registration id are in the partition of a
//! device with that id in lower case.

use std::cmp::Reverse;

use bytes::Bytes;
use ironhub_domain::device_log::Client;
use ironhub_domain::ids::{DeviceId, NodeId, PartitionId};
use ironhub_domain::provisioning::device_api::RegisterRequest;
use ironhub_domain::provisioning::{
    Enrollment, EnrollmentId, EnrollmentKind, JsonText, LinkedHub, Refusal, Registration,
    RegistrationId,
};
use ironhub_domain::registry::{IfMatch, PutMode};
use ironhub_domain::time::UnixMs;

use crate::Place;
use crate::views::Credentials;

/// An enrollment, and the registration that an individual one has.
#[derive(Clone, Debug)]
pub struct EnrollmentView {
    /// With its keys.
    pub enrollment: Enrollment,
    /// `None` for groups.
    pub registration: Option<Registration>,
}

message!(EnrollmentView { 1 enrollment, 2 registration });

/// An entry in the log of registrations.
#[derive(Clone, Debug)]
pub struct RegistrationAttempt {
    /// The time of the response.
    pub time: UnixMs,
    /// `None` if the device sent an invalid id.
    pub id: Option<RegistrationId>,
    /// The connection of the device.
    pub client: Option<Client>,
    /// A description of the assignment or the certificate, or the refusal.
    pub result: Result<String, Refusal>,
}

message!(RegistrationAttempt { 1 time, 2 id, 3 client, 4 result });

/// Keeps the newest `max` entries, the newest one first. Clients without valid credentials displace other entries from at most
/// a fifth of these places.
pub fn select_attempts<T>(
    entries: &mut Vec<T>,
    max: usize,
    attempt: impl Fn(&T) -> &RegistrationAttempt,
) {
    let is_proved = |entry: &T| {
        !attempt(entry).result.as_ref().is_err_and(|refusal| !refusal.cause.is_authenticated())
    };
    let proved = entries.iter().filter(|entry| is_proved(entry)).count();
    let mut places = 0..max.saturating_sub(proved).max(max.div_ceil(5));
    entries.sort_by_key(|entry| Reverse(attempt(entry).time));
    entries.retain(|entry| is_proved(entry) || places.next().is_some());
    entries.truncate(max);
}

/// The numbers of records, from the replicas of one node.
#[derive(Clone, Copy, Debug)]
pub struct ProvisioningCounts {
    /// Individual enrollments.
    pub enrollments: u64,
    /// Enrollment groups.
    pub groups: u64,
    /// Registrations.
    pub registrations: u64,
}

message!(ProvisioningCounts { 1 enrollments, 2 groups, 3 registrations });

/// A device whose credentials an enrollment has accepted, on the node of its connection.
#[derive(Clone, Debug)]
pub struct Applicant {
    /// The spelling that the device has sent.
    pub id_scope: String,
    /// The registration id.
    pub id: RegistrationId,
    /// The token or the certificate.
    pub credentials: Credentials,
    /// The enrollment or group that has accepted them.
    pub enrollment: EnrollmentId,
    /// Its ETag at that time. The leader refuses the request if it has another one.
    pub etag: String,
    /// Whether a webhook decides about the device. Otherwise nothing needs its payload.
    pub has_webhook: bool,
}

message!(Applicant { 1 id_scope, 2 id, 3 credentials, 4 enrollment, 5 etag, 6 has_webhook });

request! {
    /// Returns whether the individual enrollment with this id still has the ETag, or still does not exist, and otherwise
    /// the current one.
    230 CompareEnrollment { 1 id: RegistrationId, 2 etag: Option<String> } -> (bool, Option<Enrollment>),
        Repeatable at |request| Place::Device(request.id.key());

    /// Registers a device. Returns the id of the operation, and a description of the assignment.
    231 RegisterDevice { 1 applicant: Applicant, 2 request: RegisterRequest } -> Result<(String, String), Refusal>,
        Repeatable at |request| Place::Device(request.applicant.id.key());

    /// Returns the registration state for a device, with the certificate that the operation has issued. It needs no
    /// quorum, so that polls cannot fill the queue of reads of a partition.
    232 GetAssignment { 1 applicant: Applicant, 2 operation: Option<String> } -> Result<JsonText, Refusal>,
        Repeatable at |request| Place::Device(request.applicant.id.key());

    /// Issues the next certificate of a connected device. Returns the chain in DER, with the device's certificate first.
    233 RenewCertificate {
        /// The common name of the certificate of the connection.
        1 id: RegistrationId,
        2 device: DeviceId,
        /// The thumbprint of this certificate.
        3 sha256: String,
        /// The certificate request in DER.
        4 csr: Bytes,
    } -> Result<Vec<Bytes>, Refusal>, Repeatable at |request| Place::Device(request.id.key());

    /// Reads an enrollment or a group.
    202 GetEnrollment { 1 id: EnrollmentId } -> EnrollmentView, Read at |request| place_of(&request.id);

    /// Creates or replaces an enrollment or a group, as [`Enrollment::complete`] describes.
    203 PutEnrollment { 1 enrollment: Enrollment, 2 mode: PutMode } -> EnrollmentView,
        Change at |request| place_of(&request.enrollment.id);

    /// Deletes an enrollment or a group. Its registrations and their identities stay.
    204 DeleteEnrollment { 1 id: EnrollmentId, 2 if_match: IfMatch } -> (), Change at |request| place_of(&request.id);

    /// Lists up to `max` enrollments of a partition, and returns the key after which more may follow.
    205 ListEnrollments {
        /// `None` lists the groups.
        1 partition: PartitionId,
        2 after: Option<String>,
        3 max: usize,
    } -> (Vec<EnrollmentView>, Option<String>), Read at |request| Place::leader_of(request.partition);

    /// Reads a registration.
    206 GetRegistration { 1 id: RegistrationId } -> Registration, Read at |request| Place::Device(request.id.key());

    /// Deletes a registration, and revokes its certificates. Its identity stays.
    207 DeleteRegistration { 1 id: RegistrationId, 2 if_match: IfMatch } -> (), Change at |request| Place::Device(request.id.key());

    /// Like [`ListEnrollments`], for all registrations or those of a group. A page can be empty although more follow.
    208 ListRegistrations { 1 partition: PartitionId, 2 group: Option<RegistrationId>, 3 after: Option<String>, 4 max: usize }
        -> (Vec<Registration>, Option<String>), Read at |request| Place::Partition(request.partition);

    /// Revokes the issued certificate with this serial number, or all, and closes the connections that use them.
    209 RevokeCertificates { 1 id: RegistrationId, 2 serial: Option<String> } -> Registration,
        Repeatable at |request| Place::Device(request.id.key());

    /// Links a hub, after it has accepted a request with the key.
    210 PutLinkedHub {
        1 hub: LinkedHub,
        /// Fails with `PreconditionFailed` if the hub is linked. Version 0.2 ignores it.
        2 must_be_new: bool,
    } -> (), Change at |_| Place::Hub;

    /// Deletes the link to a hub.
    211 DeleteLinkedHub { 1 host: String } -> (), Change at |_| Place::Hub;

    /// Returns the certificate of the authority for devices in DER. The first request creates the authority.
    212 GetDeviceAuthority {} -> Bytes, Repeatable at |_| Place::Hub;

    /// Counts the records of provisioning.
    213 CountProvisioning {} -> ProvisioningCounts, Read at |_| Place::Here;

    /// Returns the newest `max` entries of a node's log of registrations, or those with one id.
    214 ListAttempts { 1 node: NodeId, 2 id: Option<RegistrationId>, 3 max: usize } -> Vec<RegistrationAttempt>,
        Repeatable at |request| Place::Node(request.node);
}

fn place_of(id: &EnrollmentId) -> Place<'_> {
    match id.kind {
        EnrollmentKind::Individual => Place::Device(id.name.key()),
        EnrollmentKind::Group => Place::Hub,
    }
}
