//! Looks for a hub until there is one.

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ironhub_cluster::NodeId;
use ironhub_cluster::partition::HubId;
use parking_lot::Mutex;
use rustls::server::Acceptor;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;
use tokio_rustls::LazyConfigAcceptor;

use super::decide::{Decision, Probe, ProbeAnswer, decide, nodes_without_hub};
use super::messages::{Purpose, from_answer};
use super::probe::{ProbeError, send_request};
use super::{Grant, JoinEndpoint, JoinRequest, JoinToken, Question, Refusal};
use crate::accept::{ConnectionHandler, accept};
use crate::identity::IdentityError;
use crate::limits::{JOIN_REQUEST_TIME, PROBE_PAUSE, PROBE_TIME};
use crate::metrics;
use crate::port_handler::{TLS_FIRST_BYTE, first_byte};
use crate::tls::{NODE_PROTOCOL, offers};

/// A node that is alone in its join list waits this long before it creates a hub. If an existing hub expects this node,
/// its members try to connect meanwhile.
const EXPECTED_TIME: Duration = Duration::from_secs(2);
/// A log line that has not changed is repeated after this time.
const REPEAT_AFTER: Duration = Duration::from_secs(30);

/// Settings of a node without data.
#[derive(Clone, Debug)]
pub struct JoinConfig {
    /// Its node id.
    pub node: NodeId,
    /// `HOST:PORT` that the other nodes connect to.
    pub address: String,
    /// Its failure domain.
    pub zone: String,
    /// `HOST:PORT` of existing or future members. Names are resolved at each attempt.
    pub join: Vec<String>,
    /// The hub's join token.
    pub token: JoinToken,
    /// Version of the program, for logs.
    pub program: String,
    /// Why the node asks.
    pub purpose: Purpose,
}

impl JoinConfig {
    fn to_request(&self, endpoint: &JoinEndpoint) -> JoinRequest {
        let Self { node, address, zone, program, purpose, .. } = self.clone();
        JoinRequest { node, address, zone, instance: endpoint.instance, program, purpose }
    }
}

/// Sends one request to one address. Returns `None` if no node answers there.
pub async fn ask_once(config: &JoinConfig, address: &str) -> Option<Result<Grant, Refusal>> {
    let endpoint =
        JoinEndpoint::new(config.node, vec![config.token.clone()], config.program.clone()).ok()?;
    let answer =
        send_request(&endpoint, address, Some(&config.to_request(&endpoint)), PROBE_TIME).await;
    answer.ok().map(from_answer)
}

/// How the search ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JoinOutcome {
    /// No node in the list belongs to a hub, and this node must create one.
    Create,
    /// A hub has admitted this node.
    Joined(Grant),
}

/// Why the node cannot join. The process should exit with this text.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The hub, or most of the other nodes, have another token.
    #[error("the join token is wrong: the node at {address} has another one")]
    WrongToken {
        /// Address of the node that refused the token.
        address: String,
    },
    /// Addresses in the join list belong to different hubs.
    #[error("the addresses in the join list belong to different hubs")]
    DifferentHubs,
    /// The hub refused the node.
    #[error("the hub refused this node: {0}")]
    Denied(String),
    /// The join list is empty.
    #[error("the join list is empty")]
    NoAddresses,
    /// The listener cannot be used.
    #[error("the cluster port cannot be used: {0}")]
    Io(#[from] io::Error),
    /// TLS cannot be used.
    #[error(transparent)]
    Tls(#[from] IdentityError),
}

impl PartialEq for JoinError {
    fn eq(&self, other: &Self) -> bool {
        self.to_string() == other.to_string()
    }
}

impl Eq for JoinError {}

/// Looks for a hub at the addresses in the join list and requests to join, until a hub admits this node or this
/// node must create one. Logs what it waits for. Meanwhile it answers other nodes that search, on `listener`, which the
/// caller then uses for [`ClusterPort::start`](crate::ClusterPort::start).
///
/// # Errors
/// See [`JoinError`]. An unreachable node is not an error.
pub async fn find_hub(
    config: JoinConfig,
    listener: &std::net::TcpListener,
) -> Result<JoinOutcome, JoinError> {
    metrics::describe();
    if config.join.is_empty() {
        return Err(JoinError::NoAddresses);
    }
    let listener = listener.try_clone()?;
    listener.set_nonblocking(true)?;
    let listener = TcpListener::from_std(listener)?;
    let endpoint =
        JoinEndpoint::new(config.node, vec![config.token.clone()], config.program.clone())?;
    let searcher =
        Arc::new(Searcher { endpoint, sees: Mutex::default(), expected: Mutex::default() });
    tokio::select! {
        found = search(&config, &searcher) => found,
        never = accept(listener, Arc::clone(&searcher)) => {
            let never: Infallible = never;
            match never {}
        }
    }
}

/// A node without a hub.
struct Searcher {
    endpoint: JoinEndpoint,
    /// See [`nodes_without_hub`].
    sees: Mutex<Vec<NodeId>>,
    /// When and from where a member of a hub last tried to connect. This is not authenticated, and can only make this
    /// node wait.
    expected: Mutex<Option<(Instant, IpAddr)>>,
}

async fn search(config: &JoinConfig, searcher: &Searcher) -> Result<JoinOutcome, JoinError> {
    let endpoint = &searcher.endpoint;
    let request = config.to_request(endpoint);
    let mut log = Progress::default();
    let start = Instant::now();
    loop {
        let probe = async |address: &String| {
            let answer = send_request(endpoint, address, None, PROBE_TIME).await;
            (
                address.clone(),
                answer.and_then(|answer| {
                    probe_answer(answer)
                        .ok_or_else(|| ProbeError::Silent("the answer is invalid".into()))
                }),
            )
        };
        let probes: Vec<Probe> = join_all(config.join.iter().map(probe)).await;
        *searcher.sees.lock() = nodes_without_hub(&probes);
        match decide(config.node, endpoint.instance, &probes) {
            Decision::Create if config.purpose != Purpose::Join => {
                log.log_wait("no hub found, and a removed node creates none")
            }
            Decision::Create => {
                let expected = *searcher.expected.lock();
                match expected.filter(|(at, _)| at.elapsed() < 2 * EXPECTED_TIME) {
                    Some((_, from)) => log.log_wait(&format!(
                        "a hub with a node at {from} expects this node; add the address of that node to the join list"
                    )),
                    None if config.join.len() == 1 && start.elapsed() < EXPECTED_TIME => {}
                    None => return Ok(JoinOutcome::Create),
                }
            }
            Decision::Fail(error) => return Err(error),
            Decision::Wait(reason) => log.log_wait(&reason),
            Decision::Join => {
                for (address, _) in probes
                    .iter()
                    .filter(|(_, probe)| probe.as_ref().is_ok_and(|answer| answer.hub.is_some()))
                {
                    let answer =
                        send_request(endpoint, address, Some(&request), JOIN_REQUEST_TIME).await;
                    match answer.map(from_answer) {
                        Ok(Ok(grant)) => return Ok(JoinOutcome::Joined(grant)),
                        Ok(Err(Refusal::Denied(reason))) => return Err(JoinError::Denied(reason)),
                        Ok(Err(Refusal::Retry(reason))) => log.log_wait(&reason),
                        Ok(Err(Refusal::NotLeader(_))) => log.log_wait("the hub has no leader"),
                        Err(error) => log.log_wait(&format!("{address} {error}")),
                    }
                }
            }
        }
        sleep(PROBE_PAUSE).await;
    }
}

fn probe_answer(answer: ironhub_proto::JoinAnswer) -> Option<ProbeAnswer> {
    let hub = match answer.hub.as_ref() {
        [] => None,
        hub => Some(HubId(hub.try_into().ok()?)),
    };
    Some(ProbeAnswer {
        node: NodeId(answer.node),
        instance: answer.instance.as_ref().try_into().ok()?,
        hub,
        sees: answer.sees.into_iter().map(NodeId).collect(),
    })
}

/// Logs why the search continues, once for each reason.
#[derive(Default)]
struct Progress(Option<(String, Instant)>);

impl Progress {
    fn log_wait(&mut self, reason: &str) {
        let repeated = self
            .0
            .as_ref()
            .is_some_and(|(last, since)| last == reason && since.elapsed() < REPEAT_AFTER);
        if !repeated {
            tracing::info!("waiting for a hub: {reason}");
            self.0 = Some((reason.to_owned(), Instant::now()));
        }
    }
}

impl ConnectionHandler for Searcher {
    type Connection = Question;

    async fn authenticate(&self, stream: TcpStream, from: SocketAddr) -> Option<Question> {
        if first_byte(&stream).await? != TLS_FIRST_BYTE {
            return None;
        }
        let hello = LazyConfigAcceptor::new(Acceptor::default(), stream).await.ok()?;
        if offers(&hello.client_hello(), NODE_PROTOCOL) {
            *self.expected.lock() = Some((Instant::now(), from.ip()));
        }
        let stream = hello.into_stream(self.endpoint.server()).await.ok()?;
        self.endpoint.read_question(stream, from.ip(), false).await
    }

    async fn serve(&self, question: Question) {
        let sees = self.sees.lock().iter().map(|node| node.0).collect();
        let answer = match &question.request {
            None => ironhub_proto::JoinAnswer { sees, ..Default::default() },
            Some(_) => ironhub_proto::JoinAnswer {
                refusal: ironhub_proto::JoinRefusal::Retry.into(),
                reason: "this node does not belong to a hub yet".into(),
                ..Default::default()
            },
        };
        self.endpoint.answer(question, answer).await;
    }
}
