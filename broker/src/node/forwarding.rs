//! Passes client connections on to the node that leads, while this node does not.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use actix_rt::Arbiter;
use ironhub_cluster::NodeId;
use ironhub_peer::forward::{ForwardError, ForwardOutcome, Forwarder};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};

use crate::device_log::{Cause, Client, Protocol, record_unidentified};
use crate::frontends::{Entry, Listeners};
use crate::net::admission::Gate;
use crate::net::background::{Ticket, note_device_turn};
use crate::net::proxy::{TrustedProxies, read_header};
use crate::net::{GradualClose, RawSocket};

/// Pause after the system refused to accept a connection, usually because the process has no free file descriptor.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);
/// How long a client waits for a hub that starts on this node.
const HUB_START_TIME: Duration = Duration::from_secs(5);
/// Time for the header of a load balancer.
const HEADER_TIME: Duration = Duration::from_secs(10);

/// Shared by all forwarded connections. Cheap to clone.
#[derive(Clone)]
pub(super) struct Forwarding {
    pub(super) node: NodeId,
    pub(super) forwarder: Forwarder,
    /// Load balancers that send the client's address.
    pub(super) proxies: TrustedProxies,
    /// The hub on this node, for connections that arrive while this node begins to lead.
    pub(super) entry: Arc<Entry>,
    /// Limits the connections whose clients have not sent anything.
    pub(super) gate: Arc<Gate>,
    /// Limits the connections of this node.
    pub(super) slots: Arc<Semaphore>,
    /// Has a permit for each file that connections can use. A forwarded one needs two.
    pub(super) files: Arc<Semaphore>,
    /// Becomes true when the node stops, and connections must close.
    pub(super) leaving: watch::Receiver<bool>,
    /// Closes connections when the node stops or the leadership moves.
    pub(super) gradual_close: Arc<GradualClose>,
}

impl Forwarding {
    /// Accepts clients on threads of its own while `active` is true.
    pub(super) fn start(
        self,
        listeners: &Arc<Listeners>,
        threads: usize,
        active: watch::Receiver<bool>,
    ) -> Vec<Arbiter> {
        let arbiters: Vec<_> = (0..threads).map(|_| Arbiter::new()).collect();
        for arbiter in &arbiters {
            let forwarding = self.clone();
            let listeners = listeners.clone();
            let active = active.clone();
            arbiter.spawn_fn(move || drop(actix_rt::spawn(forwarding.run(listeners, active))));
        }
        arbiters
    }

    async fn run(self, listeners: Arc<Listeners>, mut active: watch::Receiver<bool>) {
        let this = Rc::new(self);
        while active.wait_for(|active| *active).await.is_ok() {
            let sockets = match listeners.client_sockets() {
                Ok(sockets) => sockets,
                Err(error) => {
                    tracing::error!(error = format!("{error:#}"), "the listeners cannot be used");
                    tokio::time::sleep(ACCEPT_RETRY).await;
                    continue;
                }
            };
            let accepting: Vec<_> = sockets
                .into_iter()
                .map(|(name, socket)| actix_rt::spawn(this.clone().accept(name, socket)))
                .collect();
            // Fails when the node stops.
            let _ = active.wait_for(|active| !*active).await;
            for task in accepting {
                task.abort();
            }
        }
    }

    async fn accept(self: Rc<Self>, name: &'static str, socket: std::net::TcpListener) {
        let listener = match TcpListener::from_std(socket) {
            Ok(listener) => listener,
            Err(error) => return tracing::error!(%error, "listener cannot be used"),
        };
        loop {
            match listener.accept().await {
                Ok((stream, address)) => {
                    actix_rt::spawn(self.clone().forward(name, stream, address));
                }
                Err(error) => {
                    tracing::debug!(%error, "accept failed, trying again");
                    tokio::time::sleep(ACCEPT_RETRY).await;
                }
            }
        }
    }

    async fn forward(
        self: Rc<Self>,
        name: &'static str,
        mut stream: TcpStream,
        address: SocketAddr,
    ) {
        let protocol = Protocol::of_listener(name);
        let (Ok(_slot), Ok(_files)) = (self.slots.try_acquire(), self.files.try_acquire_many(2))
        else {
            let detail = "the node cannot forward more";
            return record_unidentified(
                Client { address, protocol },
                Cause::TooManyConnections,
                detail,
            );
        };
        let _ = stream.set_nodelay(true);
        let mut client = address;
        if self.proxies.contains(address.ip()) {
            match tokio::time::timeout(HEADER_TIME, read_header(&mut stream)).await {
                Ok(Ok(named)) => client = named.unwrap_or(address),
                Ok(Err(error)) => {
                    let detail = format!("PROXY header: {error}");
                    return record_unidentified(
                        Client { address, protocol },
                        Cause::ProtocolError,
                        &detail,
                    );
                }
                Err(_) => return,
            }
        }
        // Clients speak first in all protocols. Each forwarded connection takes a port of this node, for a minute longer than it
        // lasts, so connections without any data must not take one.
        let sender = Client { address: client, protocol };
        let mut leaving = self.leaving.clone();
        let has_sent = tokio::select! {
            has_sent = self.gate.wait_for_data(sender, &stream, record_unidentified) => has_sent,
            _ = leaving.wait_for(|leaving| *leaving) => false,
        };
        if !has_sent {
            return;
        }
        let turn = async {
            // Fails when the process ends.
            let _ = leaving.wait_for(|leaving| *leaving).await;
            self.gradual_close.turn().await;
        };
        let is_bulk = AtomicBool::new(false);
        let mut forwarding = pin!(self.forwarder.forward(stream, client, name, turn, &is_bulk));
        let mut ticket = None::<Ticket>;
        let forwarded = poll_fn(|context| {
            if protocol != Protocol::Https {
                note_device_turn();
            } else if is_bulk.load(Ordering::Relaxed) {
                return ticket
                    .get_or_insert_default()
                    .poll(context, |context| forwarding.as_mut().poll(context));
            }
            forwarding.as_mut().poll(context)
        });
        match forwarded.await {
            Ok(ForwardOutcome::Closed) => {}
            Ok(ForwardOutcome::Moved(mut stream)) => {
                let socket = RawSocket::of(&stream);
                self.gradual_close.wait(&mut stream, socket).await;
            }
            Ok(ForwardOutcome::Here(stream)) => {
                if self.entry.wait_until_open(HUB_START_TIME).await
                    && let Ok(stream) = stream.into_std()
                {
                    self.entry.serve(name.to_owned(), stream, client, self.node);
                }
            }
            Err(error @ (ForwardError::NoLeader | ForwardError::Connect { .. })) => {
                record_unidentified(sender, Cause::HubUnavailable, &error.to_string());
            }
            Err(ForwardError::Broken(error)) => {
                tracing::trace!(%client, %error, "forwarded connection ended");
            }
        }
    }
}
