//! Steps that many tests of the leader take with a [`TestHub`].

use ironhub_api::session::Features;
use ironhub_api::views::{Connected, Credentials, DeviceView, TwinView};
use ironhub_domain::HubError;
use ironhub_domain::c2d::{LockToken, Settlement};
use ironhub_domain::event::D2cMessage;
use ironhub_domain::hub_settings::HubSettings;
use ironhub_domain::ids::{DeviceId, IdentityId};
use ironhub_domain::registry::AuthenticationRequest;

use crate::hub::test_hub::{Client, Disks, TestHub, device, run};

/// Runs a test with the hub of [`TestHub::new`].
pub(super) fn run_with_hub(test: impl AsyncFnOnce(TestHub)) {
    run(|| async { test(TestHub::new().await).await });
}

pub(super) fn device_named(name: &str) -> IdentityId {
    DeviceId::new(name).unwrap().into()
}

impl TestHub {
    /// A hub with the default settings, these devices and no modules.
    pub(super) async fn with_devices(
        disks: &Disks,
        names: impl IntoIterator<Item: AsRef<str>>,
    ) -> Self {
        let hub = Self::start(disks, HubSettings::default()).await;
        for name in names {
            hub.create(name.as_ref()).await;
        }
        hub
    }

    /// Stops the hub like a power failure, and starts it again.
    pub(super) async fn restart_from(self, disks: &Disks) -> Self {
        self.stop();
        Self::start(disks, HubSettings::default()).await
    }

    /// Connects the device `d`, and subscribes to these features.
    pub(super) async fn connect_for(&self, features: Features) -> Client {
        let client = self.connect(device()).await;
        client.want(features);
        client
    }

    /// Connects the device `d`, and subscribes to cloud-to-device messages.
    pub(super) async fn connect_for_c2d(&self, credit: u32) -> Client {
        let client = self.connect(device()).await;
        client.want_c2d(credit);
        client
    }

    /// Sends a cloud-to-device message with each body to the device `d`.
    pub(super) async fn enqueue(&self, bodies: &[&str]) {
        for body in bodies {
            self.send_c2d(device(), body).await;
        }
    }

    /// Changes the registered credentials of the device `d`.
    pub(super) async fn set_authentication(&self, authentication: AuthenticationRequest) {
        self.update_device(|device| device.authentication = authentication).await;
    }

    pub(super) async fn log_in(
        &self,
        identity: &IdentityId,
        credentials: &Credentials,
    ) -> Result<Connected, HubError> {
        self.leader.logins().authenticate(identity, credentials).await
    }

    /// The identity and presence of the device `d`.
    pub(super) async fn device_view(&self) -> DeviceView {
        self.leader.registry().identity(&device().device).await.unwrap()
    }

    pub(super) async fn twin_view(&self, identity: &IdentityId) -> TwinView {
        self.leader.devices().twin(identity).await.unwrap()
    }
}

impl Client {
    /// Sends an empty message, and waits for the reply.
    pub(super) async fn send_empty(&self) -> Result<(), HubError> {
        self.session.send_d2c(vec![D2cMessage::default()]).unwrap().await.unwrap()
    }

    pub(super) async fn settle(&self, lock: LockToken, how: Settlement) -> Result<(), HubError> {
        self.session.settle_c2d(lock, how).unwrap().await.unwrap()
    }
}
