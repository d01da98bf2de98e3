//! The AMQP frontend of a test hub.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ironhub_domain::auth::PeerCertificate;
use ironhub_domain::hub_settings::HubSettings;
use tokio::io::DuplexStream;
use tokio::sync::watch;

use super::client::Client;
use super::event_log::Events;
use crate::frontends::amqp::{AmqpContext, AmqpOptions, serve};
use crate::hub::test_hub::{Disks, HOST, TestHub, run};
use crate::net::Peer;
use crate::router::probe::Probe;

pub struct Frontend {
    pub hub: TestHub,
    pub probe: Probe,
    /// The events for receivers. Telemetry goes to the log of the hub instead.
    pub events: Arc<Events>,
    pub drain: watch::Sender<bool>,
    context: Arc<AmqpContext>,
}

impl Frontend {
    /// Runs a test with a frontend that has the default options.
    pub fn run(test: impl AsyncFnOnce(Self)) {
        run(|| async { test(Self::new().await).await });
    }

    pub async fn new() -> Self {
        Self::with_options(|_| {}).await
    }

    pub async fn with_options(change: impl FnOnce(&mut AmqpOptions)) -> Self {
        Self::start(|_| {}, change).await
    }

    pub async fn with_handshake_timeout(timeout: Duration) -> Self {
        Self::with_options(|options| options.handshake_timeout = timeout).await
    }

    pub async fn with_settings(change: impl FnOnce(&mut HubSettings)) -> Self {
        Self::start(change, |_| {}).await
    }

    async fn start(
        change_settings: impl FnOnce(&mut HubSettings),
        change_options: impl FnOnce(&mut AmqpOptions),
    ) -> Self {
        // Most tests expect device links to end with their token.
        let mut settings = HubSettings { amqp_sas_grace_seconds: 0, ..HubSettings::default() };
        change_settings(&mut settings);
        let hub = TestHub::start(&Disks::new(), settings).await;
        super::device::register_devices(&hub).await;
        Self::of(hub, change_options)
    }

    pub fn of(hub: TestHub, change_options: impl FnOnce(&mut AmqpOptions)) -> Self {
        let probe = Probe::default();
        let mut router = hub.frontend_router();
        router.probe = Some(probe.clone());
        let events = Arc::new(Events::new());
        let (drain, draining) = watch::channel(false);
        let mut options = AmqpOptions::new(router, events.clone(), draining);
        change_options(&mut options);
        Self { hub, probe, events, drain, context: AmqpContext::new(options) }
    }

    /// Accepts a connection. `capacity` is the buffer size of the stream.
    pub fn stream(&self, capacity: usize) -> DuplexStream {
        self.stream_of(capacity, None)
    }

    /// The same for a client with a certificate.
    pub fn stream_of(&self, capacity: usize, certificate: Option<PeerCertificate>) -> DuplexStream {
        let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
        self.accept(capacity, Peer { certificate: certificate.map(Arc::new), ..addr.into() })
    }

    /// The same for any client.
    pub fn accept(&self, capacity: usize, peer: Peer) -> DuplexStream {
        let (ours, theirs) = tokio::io::duplex(capacity);
        tokio::task::spawn_local(serve(theirs, peer, self.context.clone()));
        ours
    }

    /// Opens a connection and a session, without a token.
    pub async fn connect(&self) -> Client {
        self.connect_with(1024 * 1024).await
    }

    /// The same with this buffer size of the stream.
    pub async fn connect_with(&self, capacity: usize) -> Client {
        let mut client = Client::new(self.stream(capacity));
        client.open().await;
        client
    }

    /// Opens a connection with links 0 and 1 to `$cbs`, without a token.
    pub async fn connect_cbs(&self) -> Client {
        let mut client = self.connect().await;
        client.open_cbs().await;
        client
    }

    /// Opens a connection with a token that has all permissions.
    pub async fn connect_owner(&self) -> Client {
        let mut client = self.connect_cbs().await;
        assert_eq!(client.put_token(HOST, "iothubowner", 3600).await, 200);
        client
    }
}
