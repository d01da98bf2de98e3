//! Identities of devices and modules, and the requests that change them.

use ironhub_domain::auth::SymmetricKeys;
use ironhub_domain::device::trouble::{Trouble, TroubleKind};
use ironhub_domain::device::{
    Authentication, DeviceIdentity, DeviceStatus, GroupTag, ModuleIdentity, Presence, Thumbprints,
};
use ironhub_domain::registry::{
    AuthenticationRequest, DeviceRequest, Fresh, IfMatch, ModuleRequest, PolicyKey, PutDevice,
    PutMode, PutModule,
};

use crate::wire::Inline;

message!(SymmetricKeys { 1 primary, 2 secondary });
message!(Thumbprints { 1 primary, 2 secondary });
names!(DeviceStatus { 0 Enabled, 1 Disabled });
choice!(Authentication {
    1 Sas(..keys), 2 SelfSigned(..thumbprints), 3 CertificateAuthority, 4 None
});
choice!(AuthenticationRequest {
    1 Sas(..keys), 2 SelfSigned(..thumbprints), 3 CertificateAuthority, 4 None
});

through!(GroupTag, u32, |tag| tag.0, |tag| Ok(GroupTag(tag)));
message!(DeviceIdentity {
    1 id, 2 generation, 3 etag, 4 status, 5 status_reason, 6 status_updated, 7 authentication,
    8 iot_edge, 9 device_scope, 10 parent_scopes, 11 created, 12 group
});
message!(ModuleIdentity {
    1 device, 2 id, 3 generation, 4 etag, 5 authentication, 6 managed_by, 7 created
});
message!(Presence {
    1 connected, 2 connection_updated, 3 last_activity, 4 sequence, 5 model_id, 6 login_received, 7 trouble
});
names!(TroubleKind { 1 Refused, 2 Failing });
message!(Trouble { 1 kind, 2 cause, 3 since, 4 last, 5 address });

// In the commands, `Fresh` takes the four numbers after those of a request. The next field of `DeviceRequest` is
// therefore 13, and that of `ModuleRequest` 9.
message!(DeviceRequest {
    1 id, 2 status, 3 status_reason, 4 authentication, 5 iot_edge, 6 device_scope, 7 parent_scopes,
    12 group
});
message!(ModuleRequest { 1 device, 2 id, 3 authentication, 4 managed_by });
message!(Fresh { 1 generation, 2 etag, 3 keys, 4 now });
message!(PutDevice { 1 mode as Inline, 3 request as Inline, 10 fresh as Inline });
message!(PutModule { 1 mode as Inline, 3 request as Inline, 7 fresh as Inline });
names!(PolicyKey { 1 Primary, 2 Secondary, 3 Both, 4 Swap });

/// An [`IfMatch`]. A missing one matches nothing, so that a lost precondition does not make a change unconditional.
struct Precondition {
    any: bool,
    tags: Vec<String>,
}
message!(Precondition { 1 any, 2 tags });
through!(
    message IfMatch,
    Precondition,
    |if_match| match if_match {
        IfMatch::Any => Precondition { any: true, tags: Vec::new() },
        IfMatch::Tags(tags) => Precondition { any: false, tags: tags.clone() },
    },
    |Precondition { any, tags }| Ok(if any { IfMatch::Any } else { IfMatch::Tags(tags) })
);

enum PutKind {
    Create,
    Update,
    CreateOrUpdate,
}
names!(PutKind { 1 Create, 2 Update, 3 CreateOrUpdate });

/// A [`PutMode`].
struct Put {
    kind: PutKind,
    if_match: Option<IfMatch>,
}
message!(Put { 1 kind, 2 if_match });
through!(
    message PutMode,
    Put,
    |mode| match mode.clone() {
        PutMode::Create => Put { kind: PutKind::Create, if_match: None },
        PutMode::Update(tags) => Put { kind: PutKind::Update, if_match: Some(tags) },
        PutMode::CreateOrUpdate(tags) => Put { kind: PutKind::CreateOrUpdate, if_match: Some(tags) },
    },
    |put| {
        let if_match = put.if_match.unwrap_or(IfMatch::Tags(Vec::new()));
        Ok(match put.kind {
            PutKind::Create => PutMode::Create,
            PutKind::Update => PutMode::Update(if_match),
            PutKind::CreateOrUpdate => PutMode::CreateOrUpdate(if_match),
        })
    }
);
