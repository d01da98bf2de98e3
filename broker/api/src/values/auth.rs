//! Credentials, shared access policies, certificate authorities and consumer groups.

use ironhub_domain::auth::{
    Authority, CREDENTIAL_MARK_BYTES, CredentialMark, PeerCertificate, Permissions, Policy,
    PolicySet,
};
use ironhub_domain::device::{FilterKind, StoredSession, Subscription};
use ironhub_domain::partition::ConsumerGroup;

through!(CredentialMark, [u8; CREDENTIAL_MARK_BYTES], |mark| mark.0, |bytes| Ok(CredentialMark(
    bytes
)));
// The receiver verifies the chain again.
message!(PeerCertificate { 1 sha1, 2 sha256, 3 common_name, 4 chain } skip { verification });

// Higher bits are reserved for later versions.
through!(Permissions, u32, |permissions| permissions.bits().into(), |bits| {
    Ok(Permissions::from_bits(bits as u8))
});
message!(Policy { 1 name, 2 keys, 3 permissions });
through!(message PolicySet, Policies, |set| Policies { policies: set.iter().cloned().collect() }, |list| {
    Ok(PolicySet::new(list.policies))
});

struct Policies {
    policies: Vec<Policy>,
}
message!(Policies { 1 policies });

message!(Authority {
    1 name, 2 certificate, 3 subject, 4 thumbprint, 5 expires, 6 verified, 7 etag, 8 created,
    9 updated
});
message!(ConsumerGroup { 1 name, 2 created });

names!(FilterKind { 1 C2d, 2 Inputs, 3 Module, 4 TwinResponses, 5 Desired, 6 Methods });
message!(Subscription { 1 kind, 2 filter, 3 qos, 4 identifier });
message!(StoredSession { 1 subscriptions, 2 expiry_seconds });
