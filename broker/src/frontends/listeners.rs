//! Opens all listeners, and passes accepted connections to the frontends on every worker thread.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use actix_rt::ArbiterHandle;
use anyhow::Context;
use futures_util::future::join_all;
use ironhub_domain::auth::PeerCertificate;

use crate::client::atomic_file::write_with_mode;
use crate::config::{ListenAddr, ListenAddresses};
use crate::device_log::Protocol;
use crate::frontends::adapters::{self, AdapterContext};
use crate::frontends::amqp::{self, AmqpContext};
use crate::frontends::http::{self, AdminContext, HttpContext};
use crate::frontends::kafka::{self, KafkaContext};
use crate::frontends::mqtt::{self, MqttContext};
use crate::net::accept::{self, AcceptOptions, TlsOptions};
use crate::net::admission::ProbeLane;
use crate::net::proxy::TrustedProxies;
use crate::net::tls::{Certificates, TicketKeys, server_config};

/// The name of the admin listener, which each node serves itself.
const ADMIN: &str = "admin";

/// The bound sockets of a node. They outlive the hub that accepts connections on them.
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
            ("kafka", "--kafka-listen", addresses.kafka),
            (ADMIN, "--admin-listen", addresses.admin),
        ];
        if let ListenAddr::At(address) = addresses.mqtt
            && !addresses.is_mqtt_local()
        {
            tracing::warn!(
                %address,
                "MQTT without TLS is open to the network: anybody on the path can read and change passwords, tokens and messages; use \
                 it only in a network that you trust"
            );
        }
        let mut sockets = BTreeMap::new();
        for (name, flag, at) in wanted {
            let ListenAddr::At(addr) = at else { continue };
            match accept::bind(name, flag, addr) {
                Err(error) if name == "kafka" && addresses.is_kafka_optional => {
                    tracing::warn!("Kafka clients cannot connect: {error}")
                }
                socket => drop(sockets.insert(name, socket?)),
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

    fn for_clients(&self) -> impl Iterator<Item = (&'static str, &std::net::TcpListener)> {
        self.sockets.iter().map(|(name, socket)| (*name, socket)).filter(|(name, _)| *name != ADMIN)
    }

    /// Closes the connections of clients that have waited this long for a hub. Runs until dropped.
    pub async fn expire_waiting(&self, patience: Duration) {
        join_all(self.for_clients().map(|(_, socket)| accept::expire_backlog(socket, patience)))
            .await;
        std::future::pending().await
    }

    /// Refuses clients from now on.
    pub fn close(&self) {
        for (_, socket) in self.for_clients() {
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
            for (name, socket) in self.for_clients() {
                let socket =
                    socket.try_clone().with_context(|| format!("sharing the {name} listener"))?;
                let frontends = frontends.clone();
                let started = worker.spawn_fn(move || frontends.serve(name, socket));
                anyhow::ensure!(started, "a worker thread is gone");
            }
        }
        Ok(())
    }
}

/// The contexts of all frontends, and the settings of their connections. Cheap to clone.
#[derive(Clone)]
pub struct Frontends {
    pub mqtt: Arc<MqttContext>,
    pub amqp: Arc<AmqpContext>,
    pub http: Arc<HttpContext>,
    pub(crate) kafka: Arc<KafkaContext>,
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

impl Frontends {
    fn serve(self, name: &str, socket: std::net::TcpListener) {
        let protocol = Protocol::of_listener(name);
        let options = AcceptOptions { protocol, ..self.accept_options };
        match name {
            "mqtt" => actix_rt::spawn(accept::plain(socket, options, move |stream, peer| {
                mqtt::serve(stream, peer, self.mqtt.clone())
            })),
            "mqtts" => actix_rt::spawn(accept::tls(
                socket,
                options,
                self.plain_alpn,
                move |stream, peer, _| mqtt::serve(stream, peer, self.mqtt.clone()),
            )),
            "amqps" => {
                let deadline = self.plain_alpn.deadline * amqp::OPEN_TIME_FACTOR;
                let tls = TlsOptions { deadline, ..self.plain_alpn };
                actix_rt::spawn(accept::tls(socket, options, tls, move |stream, peer, _| {
                    amqp::serve(stream, peer, self.amqp.clone())
                }))
            }
            "https" => actix_rt::spawn(accept::tls(
                socket,
                options,
                self.http_alpn,
                move |stream, peer, _| http::serve(stream, peer, self.http.clone()),
            )),
            "gateway" => actix_rt::spawn(accept::tls(
                socket,
                options,
                self.grpc_alpn,
                move |stream, peer, _| adapters::serve(stream, peer, self.adapters.clone()),
            )),
            "kafka" => actix_rt::spawn(accept::tls(
                socket,
                options,
                self.plain_alpn,
                move |stream, peer, server_name| {
                    kafka::serve(stream, peer, server_name, self.kafka.clone())
                },
            )),
            other => unreachable!("no frontend for the listener {other}"),
        };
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
