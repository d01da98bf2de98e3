//! Enrollments, registrations and linked hubs.

use ironhub_domain::provisioning::device_api::RegisterRequest;
use ironhub_domain::provisioning::{
    AllocationPolicy, AllocationWebhook, Assignment, Attestation, CertificateStatus,
    DeviceAuthority, EnrolledCertificate, Enrollment, EnrollmentId, EnrollmentKind, HubName,
    IssuedCertificate, JsonText, LinkedHub, Placement, Refusal, RefusalCause, Registration,
    RegistrationId, Stray, Substatus,
};

use crate::wire::Malformed;

text!(RegistrationId, RegistrationId::as_str, RegistrationId::new);

through!(JsonText, String, |json| json.0.clone(), |text| Ok(JsonText(text)));

names!(EnrollmentKind { 1 Individual, 2 Group });
message!(EnrollmentId { 1 kind, 2 name });
names!(AllocationPolicy { 1 Hashed, 2 GeoLatency, 3 Static, 4 Custom });
message!(AllocationWebhook { 1 url, 2 api_version });
message!(EnrolledCertificate {
    1 der, 2 subject, 3 issuer, 4 sha1, 5 sha256, 6 serial, 7 not_before, 8 not_after, 9 version
});
choice!(Attestation {
    1 Keys(..keys), 2 Certificates { 1 primary, 2 secondary }, 3 Authorities { 1 primary, 2 secondary }
});
message!(Enrollment {
    1 id, 2 device_id, 3 attestation, 4 is_disabled, 5 iot_edge, 6 initial_twin, 7 updates_hub, 8 migrates_data, 9 allocation,
    10 hubs, 11 hub, 12 webhook, 13 device_information, 14 certificate_policy, 15 etag, 16 created, 17 updated,
    20 devices_max, 25 take_over
});

choice!(HubName { 1 Own, 2 Linked(host) });
message!(Placement { 1 hub, 2 device });
names!(Substatus { 1 InitialAssignment, 2 DataMigrated, 3 DataReset });
message!(Assignment { 1 placement, 2 substatus, 3 payload });
message!(Stray { 1 placement, 2 fingerprint });
names!(CertificateStatus { 1 Active, 2 Replaced, 3 Revoked });
message!(IssuedCertificate { 1 serial, 2 sha256, 3 issued, 4 expires, 5 status, 6 der });
message!(Registration {
    1 id, 2 enrollment, 3 assignment, 4 fingerprint, 5 is_adopted, 6 strays, 7 certificates, 8 etag, 9 created, 10 updated
});

message!(LinkedHub { 1 host, 2 port, 3 policy, 4 key, 5 weight });
message!(DeviceAuthority { 1 certificate, 2 key, 3 old_certificate });

message!(RegisterRequest { 1 payload, 2 csr });
// A cause of a newer node is a temporary one for this node.
text!(RefusalCause, |cause: &RefusalCause| cause.label(), |label: &str| {
    let cause = RefusalCause::ALL.iter().find(|cause| cause.label() == label);
    Ok::<_, Malformed>(cause.copied().unwrap_or(RefusalCause::Unavailable))
});
message!(Refusal { 1 cause, 2 detail, 3 retry_seconds });
