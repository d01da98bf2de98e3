//! Tests of device links.

mod bad_input;
mod c2d;
mod faults;
mod identity;
mod many;
mod methods;
mod sasl;
mod telemetry;
mod tokens;
mod twin;

use ironhub_domain::device::{DeviceStatus, Thumbprints};
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId};
use ironhub_domain::registry::{
    AuthenticationRequest, DeviceRequest, IfMatch, ModuleRequest, PutMode,
};
use ironhub_wire::amqp::client::attach;
use ironhub_wire::amqp::performative::{ReceiverSettleMode, SenderSettleMode};
use ironhub_wire::amqp::{Attach, Map, Role, Text, Value};

use super::client::Client;
use super::frontend::Frontend;
use crate::client::sas::{KeyForm, token};
use crate::hub::test_hub::{HOST, KEY, TestHub, keys};

/// Far in the future, in seconds since 1970.
const FAR: u64 = 4_000_000_000;

const EVENTS: &str = "/devices/dev1/messages/events";

/// The thumbprint of the device `cert`.
const SHA1: &str = "A94A8FE5CCB19BA61C4C0873D391E987982FBBD3";

/// Registers `dev1` and `dev2`, each with a module `mod1`, the disabled device `off`, and the device `cert`, which uses a
/// certificate.
pub async fn register_devices(hub: &TestHub) {
    for name in ["dev1", "dev2"] {
        hub.create(name).await;
        let module = ModuleRequest {
            device: id(name).device,
            id: ModuleId::new("mod1").unwrap(),
            authentication: AuthenticationRequest::Sas(keys(KEY)),
            managed_by: None,
        };
        hub.leader.registry().put_module(PutMode::Create, module).await.unwrap();
    }
    hub.create("off").await;
    disable(hub, "off").await;
    let mut cert = DeviceRequest::new(id("cert").device);
    let thumbprints = Thumbprints { primary: Some(SHA1.into()), secondary: None };
    cert.authentication = AuthenticationRequest::SelfSigned(thumbprints);
    hub.leader.registry().put(PutMode::Create, cert).await.unwrap();
}

async fn disable(hub: &TestHub, device: &str) {
    update(hub, device, KEY, DeviceStatus::Disabled).await;
}

async fn update(hub: &TestHub, device: &str, key: &str, status: DeviceStatus) {
    let mut request = DeviceRequest::new(id(device).device);
    request.authentication = AuthenticationRequest::Sas(keys(key));
    request.status = status;
    hub.leader.registry().put(PutMode::Update(IfMatch::Any), request).await.unwrap();
}

fn id(device: &str) -> IdentityId {
    IdentityId::device(DeviceId::new(device).unwrap())
}

/// Creates a token with the key of an identity; `path` is for example `devices/dev1`.
pub fn own_token(path: &str, expiry: u64) -> String {
    token(&format!("{HOST}/{path}"), "", KEY, KeyForm::Decoded, expiry).expect("a token")
}

impl Client {
    /// Sends the token of an identity and returns the status code.
    pub async fn put_own(&mut self, path: &str) -> i64 {
        self.put(&format!("{HOST}/{path}"), own_token(path, FAR)).await
    }

    /// Attaches a link, which must succeed, and returns the reply.
    pub async fn attached(&mut self, handle: u32, role: Role, address: &str) -> Box<Attach> {
        self.attach(handle, role, address).await;
        self.answer_to_attach(handle).await
    }

    pub async fn answer_to_attach(&mut self, handle: u32) -> Box<Attach> {
        let answer = self.next_attach(handle).await;
        let granted = match answer.role {
            Role::Receiver => answer.target.as_ref().is_some_and(|t| t.address.is_some()),
            Role::Sender => answer.source.as_ref().is_some_and(|s| s.address.is_some()),
        };
        assert!(granted, "{answer:?}");
        answer
    }
}

impl Frontend {
    /// Opens a connection with the token of `dev1`. Links 0 and 1 are used.
    pub async fn connect_device(&self) -> Client {
        let mut client = self.connect_cbs().await;
        assert_eq!(client.put_own("devices/dev1").await, 200);
        client
    }

    /// The same, with the telemetry link 2.
    pub async fn connect_sender(&self) -> Client {
        let mut client = self.connect_device().await;
        client.attached(2, Role::Sender, EVENTS).await;
        client
    }
}

/// Creates an attach with these settle modes.
pub fn modes(
    handle: u32,
    role: Role,
    address: &str,
    snd: SenderSettleMode,
    rcv: ReceiverSettleMode,
) -> Attach {
    Attach {
        snd_settle_mode: Some(snd),
        rcv_settle_mode: Some(rcv),
        ..attach(handle, role, address)
    }
}

/// Adds the correlation id of a pair of links.
pub fn paired(attach: Attach, id: &str) -> Attach {
    let key = "com.microsoft:channel-correlation-id";
    let properties = Map::default().with(key, Value::String(Text::from(id)));
    Attach { properties: Some(properties), ..attach }
}
