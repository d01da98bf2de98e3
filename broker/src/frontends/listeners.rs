//! Opens all listeners, and passes accepted connections to the frontends on every worker thread.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use actix_rt::ArbiterHandle;
use anyhow::Context;
use arc_swap::ArcSwapOption;
use ironhub_cluster::NodeId;
use ironhub_domain::auth::PeerCertificate;
use parking_lot::Mutex;

use crate::client::atomic_file::write_with_mode;
use crate::config::{ListenAddr, ListenAddresses};
use crate::device_log::Protocol;
use crate::frontends::adapters::{self, AdapterContext};
use crate::frontends::amqp::{self, AmqpContext};
use crate::frontends::http::{self, AdminContext, HttpContext};
use crate::frontends::mqtt::{self, MqttContext};
use crate::net::Peer;
use crate::net::accept::{self, AcceptOptions, ForwardedClient, TlsOptions};
use crate::net::admission::ProbeLane;
use crate::net::proxy::TrustedProxies;
use crate::net::tls::TicketKeys;
use crate::net::tls::{Certificates, server_config};

/// Interval between checks whether the hub has started.
const OPEN_CHECK: Duration = Duration::from_millis(20);
/// The name of the admin listener, which each node serves itself.
const ADMIN: &str = "admin";

/// The bound sockets of a node. The hub accepts connections on them, or the node itself to forward them.
pub struct Listeners {
    sockets: BTreeMap<&'static str, std::net::TcpListener>,
}

impl Listeners {
    /// Binds all enabled listeners. Returns an error with a suggestion if one cannot be bound.
    pub fn bind(addresses: &ListenAddresses) -> anyhow::Result<Self> {
        let wanted = [
            ("mqtt", "--mqtt-listen", addresses.mqtt),
            ("mqtts", "--mqtts-listen", addresses.mqtts),
            ("amqps", "--amqps-listen", addresses.amqps),
            ("https", "--https-listen", addresses.https),
            ("gateway", "--gateway-listen", addresses.gateway),
            (ADMIN, "--admin-listen", addresses.admin),
        ];
        let mut sockets = BTreeMap::new();
        for (name, flag, at) in wanted {
            if let ListenAddr::At(addr) = at {
                sockets.insert(name, accept::bind(name, flag, addr)?);
            }
        }
        Ok(Self { sockets })
    }

    /// The names and actual addresses of all listeners.
    pub fn addresses(&self) -> anyhow::Result<BTreeMap<&'static str, SocketAddr>> {
        self.sockets.iter().map(|(name, socket)| Ok((*name, socket.local_addr()?))).collect()
    }

    /// Writes `listeners.json`: `{"mqtts":"0.0.0.0:8883",…}`.
    pub fn write_addresses(&self, dir: &Path) -> anyhow::Result<()> {
        write_with_mode(
            &dir.join("listeners.json"),
            &serde_json::to_vec_pretty(&self.addresses()?)?,
            0o644,
        )
    }

    /// The sockets for clients, shared with the caller.
    pub fn client_sockets(&self) -> anyhow::Result<Vec<(&'static str, std::net::TcpListener)>> {
        let mut clients = Vec::new();
        for (name, socket) in self.sockets.iter().filter(|(name, _)| **name != ADMIN) {
            let socket =
                socket.try_clone().with_context(|| format!("sharing the {name} listener"))?;
            clients.push((*name, socket));
        }
        Ok(clients)
    }

    /// Refuses clients from now on.
    pub fn close(&self) {
        for (_, socket) in self.sockets.iter().filter(|(name, _)| **name != ADMIN) {
            accept::close(socket);
        }
    }

    /// Serves the admin listener on the current thread.
    pub fn serve_admin(&self, context: Arc<AdminContext>) -> anyhow::Result<()> {
        let Some(socket) = self.sockets.get(ADMIN) else { return Ok(()) };
        let socket = socket.try_clone().context("sharing the admin listener")?;
        let lane = ProbeLane::default();
        let accept_options = AcceptOptions {
            gate: lane.entrance.clone(),
            proxies: TrustedProxies::default(),
            protocol: Protocol::Other,
            record: |_, _, _| {},
        };
        actix_rt::spawn(accept::plain(socket, accept_options, move |stream, peer| {
            let context = context.clone();
            lane.clone()
                .serve(stream, peer, |stream, peer| http::serve_admin(stream, peer, context))
        }));
        Ok(())
    }

    /// Accepts clients on every worker thread, until the threads end.
    pub fn serve(&self, workers: &[ArbiterHandle], frontends: &Frontends) -> anyhow::Result<()> {
        for worker in workers {
            for (name, socket) in self.client_sockets()? {
                let frontends = frontends.clone();
                let started =
                    worker.spawn_fn(move || frontends.serve(name, Source::Listener(socket)));
                anyhow::ensure!(started, "a worker thread is gone");
            }
        }
        Ok(())
    }
}

/// Where connections come from.
enum Source {
    /// A listener of this node.
    Listener(std::net::TcpListener),
    /// Another node, which accepted this connection of a client.
    Node(std::net::TcpStream, ForwardedClient),
}

/// The contexts of all frontends, and the settings of their connections. Cheap to clone.
#[derive(Clone)]
pub struct Frontends {
    pub mqtt: Arc<MqttContext>,
    pub amqp: Arc<AmqpContext>,
    pub http: Arc<HttpContext>,
    pub adapters: Arc<AdapterContext>,
    /// Settings of TLS connections without ALPN.
    pub plain_alpn: TlsOptions,
    /// Settings of TLS connections for HTTP.
    pub http_alpn: TlsOptions,
    /// Settings of TLS connections for gRPC.
    pub grpc_alpn: TlsOptions,
    /// The connection limits and trusted proxies of all listeners except the admin listener.
    pub accept_options: AcceptOptions,
}

/// Where connections enter that other nodes accepted. Closed while no hub runs here.
#[derive(Default)]
pub struct Entry {
    open: ArcSwapOption<(Vec<ArbiterHandle>, Frontends)>,
    next: AtomicUsize,
    /// Whether the other nodes are about to stop.
    stopping: Mutex<BTreeMap<NodeId, Arc<AtomicBool>>>,
}

impl Entry {
    /// Serves such connections on these worker threads from now on.
    pub fn open(&self, workers: Vec<ArbiterHandle>, frontends: Frontends) {
        self.open.store(Some(Arc::new((workers, frontends))));
    }

    /// Closes such connections from now on.
    pub fn close(&self) {
        self.open.store(None);
    }

    /// Waits until a hub runs here, and returns whether it does.
    pub async fn wait_until_open(&self, patience: Duration) -> bool {
        let opened = async {
            while self.open.load().is_none() {
                tokio::time::sleep(OPEN_CHECK).await;
            }
        };
        tokio::time::timeout(patience, opened).await.is_ok()
    }

    /// Notes that another node stops. Its clients then end their connections without a fault of their own.
    pub fn node_stops(&self, node: NodeId) {
        // It has other connections after its restart.
        if let Some(stops) = self.stopping.lock().remove(&node) {
            stops.store(true, Ordering::Relaxed);
        }
    }

    /// Serves a connection that the node `via` accepted from `client` on the listener `name`. Returns whether a hub runs
    /// here.
    pub fn serve(
        &self,
        name: String,
        stream: std::net::TcpStream,
        client: SocketAddr,
        via: NodeId,
    ) -> bool {
        let Some(open) = self.open.load_full() else { return false };
        let node_stops = self.stopping.lock().entry(via).or_default().clone();
        let client = ForwardedClient { address: client, node_stops };
        let (workers, frontends) = &*open;
        let worker = &workers[self.next.fetch_add(1, Ordering::Relaxed) % workers.len()];
        let frontends = frontends.clone();
        worker.spawn_fn(move || frontends.serve(&name, Source::Node(stream, client)))
    }
}

impl Frontends {
    fn serve(self, name: &str, source: Source) {
        let protocol = Protocol::of_listener(name);
        let accept_options = AcceptOptions { protocol, ..self.accept_options };
        match name {
            "mqtt" => {
                let handle = move |stream, peer| mqtt::serve(stream, peer, self.mqtt.clone());
                match source {
                    Source::Listener(socket) => {
                        actix_rt::spawn(accept::plain(socket, accept_options, handle));
                    }
                    Source::Node(stream, client) => {
                        accept::plain_forwarded(stream, client, &accept_options, handle);
                    }
                }
            }
            "mqtts" => serve_tls(source, accept_options, self.plain_alpn, move |stream, peer| {
                mqtt::serve(stream, peer, self.mqtt.clone())
            }),
            "amqps" => {
                let deadline = self.plain_alpn.deadline * amqp::OPEN_TIME_FACTOR;
                let tls = TlsOptions { deadline, ..self.plain_alpn };
                serve_tls(source, accept_options, tls, move |stream, peer| {
                    amqp::serve(stream, peer, self.amqp.clone())
                });
            }
            "https" => serve_tls(source, accept_options, self.http_alpn, move |stream, peer| {
                http::serve(stream, peer, self.http.clone())
            }),
            "gateway" => serve_tls(source, accept_options, self.grpc_alpn, move |stream, peer| {
                adapters::serve(stream, peer, self.adapters.clone())
            }),
            // A newer node may have listeners that this one does not know.
            other => tracing::warn!(listener = other, "connection for an unknown listener closed"),
        }
    }
}

fn serve_tls<H, F>(source: Source, accept_options: AcceptOptions, tls: TlsOptions, handle: H)
where
    H: Fn(accept::TlsConnection, Peer) -> F + 'static,
    F: Future<Output = ()> + 'static,
{
    match source {
        Source::Listener(socket) => {
            actix_rt::spawn(accept::tls(socket, accept_options, tls, handle));
        }
        Source::Node(stream, client) => {
            accept::tls_forwarded(stream, client, &accept_options, tls, handle);
        }
    }
}

/// Settings of the TLS listeners with these application protocols.
pub fn tls_entrance(
    certificates: &Arc<Certificates>,
    tickets: &Arc<TicketKeys>,
    handshake_timeout: Duration,
    verify_chain: &Arc<dyn Fn(&PeerCertificate) + Send + Sync>,
    alpn: &[&[u8]],
) -> anyhow::Result<TlsOptions> {
    Ok(TlsOptions {
        config: server_config(certificates.clone(), tickets.clone(), alpn)?,
        for_browsers: None,
        deadline: handshake_timeout,
        verify: verify_chain.clone(),
    })
}

/// The host name of the HTTPS listener, with its port unless it is 443.
pub(crate) fn https_host(hostname: &str, addresses: &BTreeMap<&'static str, SocketAddr>) -> String {
    match addresses.get("https").map(SocketAddr::port) {
        None | Some(443) => hostname.to_owned(),
        Some(port) => format!("{hostname}:{port}"),
    }
}
