//! Creates commands like clients would, with a clock that jumps, new lock tokens, and unique numbers.

use ironhub_domain::auth::SymmetricKeys;
use ironhub_domain::c2d::{
    AckMode, C2dMessage, C2dProperties, DeliveryPolicy, Holder, LockToken, Settlement,
};
use ironhub_domain::device::{DeviceStatus, FilterKind, StoredSession, Subscription};
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId};
use ironhub_domain::limits::TwinLimits;
use ironhub_domain::partition::{Command, EnqueueC2d, PatchReported, UpdateTwin};
use ironhub_domain::registry::{
    AuthenticationRequest, DeviceRequest, Fresh, IfMatch, ModuleRequest, PutDevice, PutMode,
    PutModule,
};
use ironhub_domain::time::{HubTime, UnixMs};
use ironhub_domain::twin::{Object, SectionChange, TwinUpdate};
use ironhub_domain::upload::{UploadResult, UploadTicket};
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

/// Maximum number of deliveries of a message.
const DELIVERIES_MAX: u32 = 2;

/// The modules that a device may have.
pub fn modules() -> [ModuleId; 2] {
    ["m0", "m1"].map(|id| ModuleId::new(id).expect("a good id"))
}

/// The generated values of the identity that the command with this number creates.
pub fn fresh(number: u64, now: UnixMs) -> Fresh {
    let etag = format!("etag-{number}");
    Fresh { generation: number.to_string(), etag, keys: SymmetricKeys::default(), now }
}

/// Creates commands.
#[derive(Default)]
pub struct CommandFactory {
    clock: u64,
    now: UnixMs,
    tokens: u128,
}

impl CommandFactory {
    /// Advances the time. The clocks of different proposers differ slightly.
    pub fn tick(&mut self, rng: &mut StdRng) {
        self.clock += rng.random_range(0..600);
        self.now = UnixMs(self.clock + 10_000 - rng.random_range(0..4_000));
    }

    pub fn put(&self, id: DeviceId, number: u64, enabled: bool) -> Command {
        let status = if enabled { DeviceStatus::Enabled } else { DeviceStatus::Disabled };
        Command::PutDevice(Box::new(PutDevice {
            mode: PutMode::CreateOrUpdate(IfMatch::Any),
            request: DeviceRequest { status, ..DeviceRequest::new(id) },
            fresh: fresh(number, self.now),
        }))
    }

    pub fn send(&self, identity: IdentityId, number: u64, rng: &mut StdRng) -> Command {
        let modes = [AckMode::None, AckMode::Positive, AckMode::Negative, AckMode::Full];
        let system =
            C2dProperties { message_id: Some(format!("m{number}")), ..C2dProperties::default() };
        let message = C2dMessage {
            system,
            ack: modes.choose(rng).copied().unwrap_or_default(),
            properties: Vec::new(),
            body: vec![7; rng.random_range(0..100)].into(),
        };
        let ttl = if rng.random_bool(0.2) { 5_000..60_000 } else { 60_000..900_000 };
        Command::EnqueueC2d(Box::new(EnqueueC2d {
            identity,
            message,
            expires: UnixMs(self.now.0 + rng.random_range(ttl)),
            now: HubTime::at(self.now.0),
        }))
    }

    pub fn lock(&mut self, identity: IdentityId, holder: Holder, rng: &mut StdRng) -> Command {
        let tokens = (0..rng.random_range(1..4)).map(|_| {
            self.tokens += 1;
            LockToken(self.tokens.to_be_bytes())
        });
        Command::LockC2d {
            identity,
            tokens: tokens.collect(),
            skip: Vec::new(),
            holder,
            now: HubTime::at(self.now.0),
        }
    }

    /// Creates a command that only a live session may send.
    pub fn session_command(
        &self,
        identity: IdentityId,
        token: Option<LockToken>,
        reported_version: u64,
        rng: &mut StdRng,
    ) -> Command {
        match rng.random_range(0..10) {
            0 => Command::PutSession {
                identity,
                session: rng.random_bool(0.7).then(|| session(rng)),
            },
            1..4 => Command::PatchReported(Box::new(PatchReported {
                number: None,
                identity,
                patch: patch(rng),
                if_version: rng
                    .random_bool(0.4)
                    .then(|| reported_version.saturating_sub(rng.random_range(0..2))),
                limits: TwinLimits::DEFAULT,
                now: self.now,
            })),
            _ => Command::SettleC2d {
                identity,
                lock: token.unwrap_or(LockToken([0xff; 16])),
                settlement: match rng.random_range(0..5) {
                    0 => Settlement::Complete,
                    1 => Settlement::Reject,
                    _ => Settlement::Abandon,
                },
                deliveries_max: DELIVERIES_MAX,
                now: HubTime::at(self.now.0),
            },
        }
    }

    pub fn release(&self, identity: IdentityId) -> Command {
        Command::ReleaseC2d {
            identity,
            keep: Vec::new(),
            delivery_policy: self.delivery_policy(),
            now: HubTime::at(self.now.0),
        }
    }

    pub fn sweep(&self, identity: IdentityId) -> Command {
        Command::SweepC2d {
            identity,
            delivery_policy: self.delivery_policy(),
            now: HubTime::at(self.now.0),
        }
    }

    /// Messages with an even token count as sent.
    fn delivery_policy(&self) -> DeliveryPolicy {
        let recent = self.tokens.saturating_sub(200)..=self.tokens;
        let sent =
            recent.filter(|token| token % 2 == 0).map(|token| LockToken(token.to_be_bytes()));
        DeliveryPolicy { sent: sent.collect(), deliveries_max: DELIVERIES_MAX }
    }

    pub fn purge(&self, identity: IdentityId) -> Command {
        Command::PurgeC2d { identity, now: self.now }
    }

    pub fn put_module(&self, device: DeviceId, id: ModuleId, number: u64) -> Command {
        let authentication = AuthenticationRequest::Sas(SymmetricKeys::default());
        Command::PutModule(Box::new(PutModule {
            mode: PutMode::CreateOrUpdate(IfMatch::Any),
            request: ModuleRequest { device, id, authentication, managed_by: None },
            fresh: fresh(number, self.now),
        }))
    }

    pub fn open_upload(&self, device: DeviceId, number: u64, rng: &mut StdRng) -> Command {
        let ttl = if rng.random_bool(0.3) { 5_000..60_000 } else { 600_000..3_600_000 };
        let ticket = UploadTicket {
            correlation_id: format!("u{number}"),
            blob_name: format!("{device}/{number}"),
            expires: UnixMs(self.now.0 + rng.random_range(ttl)),
        };
        Command::OpenUpload { device, ticket, now: self.now }
    }

    pub fn close_upload(&self, device: DeviceId, open: &str, rng: &mut StdRng) -> Command {
        let bytes = rng.random_range(0..100);
        let last_updated = self.now;
        let stored =
            UploadResult::Stored { blob_uri: format!("https://h/{open}"), bytes, last_updated };
        Command::CloseUpload {
            device,
            correlation_id: open.to_owned(),
            result: if rng.random_bool(0.7) { stored } else { UploadResult::Failed },
            notify: rng.random_bool(0.8),
            now: self.now,
        }
    }

    pub fn mark_desired_seen(
        &self,
        identity: IdentityId,
        newest: u64,
        rng: &mut StdRng,
    ) -> Command {
        Command::MarkDesiredSeen {
            identity,
            version: (newest + 1).saturating_sub(rng.random_range(0..4)),
        }
    }

    pub fn update_twin(&self, identity: IdentityId, etag: &str, rng: &mut StdRng) -> Command {
        let desired = if rng.random_bool(0.8) {
            SectionChange::Patch(patch(rng))
        } else {
            let mut values = patch(rng);
            values.retain(|_, value| !value.is_null());
            SectionChange::Replace(values)
        };
        let precondition = match rng.random_range(0..4) {
            0 | 1 => IfMatch::Any,
            2 => IfMatch::Tags(vec![etag.to_owned()]),
            _ => IfMatch::Tags(vec!["AAAAAAAAAAA=".to_owned()]),
        };
        Command::UpdateTwin(Box::new(UpdateTwin {
            identity,
            update: TwinUpdate { tags: None, desired: Some(desired) },
            assigned: None,
            precondition,
            limits: TwinLimits::DEFAULT,
            now: self.now,
        }))
    }
}

fn session(rng: &mut StdRng) -> StoredSession {
    let subscription = Subscription {
        kind: FilterKind::C2d,
        filter: "devices/device-0/messages/devicebound/#".into(),
        qos: 1,
        identifier: 0,
    };
    StoredSession {
        subscriptions: vec![subscription; rng.random_range(0..4)],
        expiry_seconds: None,
    }
}

fn patch(rng: &mut StdRng) -> Object {
    let mut patch = Object::new();
    for _ in 0..rng.random_range(1..4) {
        let name = ["a", "b", "c", "d"].choose(rng).copied().unwrap_or("a");
        let value = if rng.random_bool(0.3) {
            serde_json::Value::Null
        } else {
            rng.random_range(0..1_000_000).into()
        };
        patch.insert(name.to_owned(), value);
    }
    patch
}
