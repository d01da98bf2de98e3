//! Calls to other members.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use ironhub_cluster::NodeId;
use ironhub_proto as proto;
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::lane::Lane;
use crate::limits::CALL_BYTES_MAX;
use crate::link::cause;
use crate::metrics;
use crate::port::Shared;

/// Why a call has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// There is no connection to the node, or it is not a member. The node has not seen the call.
    #[error("node {} is not connected: {reason}", .node.0)]
    NotConnected {
        /// The node.
        node: NodeId,
        /// The last error.
        reason: String,
    },
    /// The result did not arrive in time. The node may have carried out the call.
    #[error("no answer in time")]
    Timeout,
    /// The connection broke. The node may have carried out the call.
    #[error("the connection broke: {0}")]
    Interrupted(String),
    /// The body is larger than [`CALL_BYTES_MAX`].
    #[error("the body of the call exceeds {CALL_BYTES_MAX} bytes")]
    TooLarge,
    /// The handler of the other node returned this error.
    #[error("{0}")]
    Failed(String),
}

impl CallError {
    fn not_connected(node: NodeId, reason: &str) -> Self {
        Self::NotConnected { node, reason: reason.into() }
    }

    fn kind(&self) -> &'static str {
        match self {
            Self::NotConnected { .. } => "not_connected",
            Self::Timeout => "timeout",
            Self::Interrupted(_) => "interrupted",
            Self::TooLarge => "too_large",
            Self::Failed(_) => "failed",
        }
    }
}

/// The other members of the hub. Cheap to clone.
#[derive(Clone)]
pub struct Peers(pub(crate) Arc<Shared>);

impl Peers {
    /// Calls a method of another member, or of this node. The other node's [`Handler`](crate::Handler) defines methods
    /// and bodies. Waits for the connection only while the first attempt to connect is in progress. If the future is
    /// dropped, the other node stops working on the call.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn call(
        &self,
        node: NodeId,
        method: &str,
        body: Bytes,
        time: Duration,
    ) -> Result<Bytes, CallError> {
        self.call_on(Lane::Call, node, method, body, time).await
    }

    /// Like [`Peers::call`], on a connection for large bodies and results, so that other calls do not wait for them.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn call_bulk(
        &self,
        node: NodeId,
        method: &str,
        body: Bytes,
        time: Duration,
    ) -> Result<Bytes, CallError> {
        self.call_on(Lane::Bulk, node, method, body, time).await
    }

    async fn call_on(
        &self,
        lane: Lane,
        node: NodeId,
        method: &str,
        body: Bytes,
        time: Duration,
    ) -> Result<Bytes, CallError> {
        let result = timeout(time, self.call_now(lane, node, method, body))
            .await
            .unwrap_or(Err(CallError::Timeout));
        metrics::count_call(result.as_ref().map_or_else(CallError::kind, |_| "ok"));
        result
    }

    /// Whether the node answers. False for this node.
    pub fn is_connected(&self, node: NodeId) -> bool {
        self.0.peers.read().get(&node).is_some_and(|peer| peer.check().is_ok())
    }

    /// The nodes that are not connected because the network loses large packets.
    pub fn list_lossy(&self) -> Vec<NodeId> {
        let peers = self.0.peers.read();
        let lossy =
            peers.iter().filter(|(_, peer)| peer.route.loses_large_packets.load(Ordering::Relaxed));
        let mut nodes: Vec<NodeId> = lossy.map(|(node, _)| *node).collect();
        nodes.sort_unstable();
        nodes
    }

    /// Why this node must not serve clients: its join list may lead to another hub. `None` if it may serve them.
    pub fn find_hub_conflict(&self) -> Option<String> {
        self.0.join_list.find_conflict()
    }

    /// Version of the program of a connected node.
    pub fn version(&self, node: NodeId) -> Option<String> {
        self.0.peers.read().get(&node)?.program()
    }

    async fn call_now(
        &self,
        lane: Lane,
        node: NodeId,
        method: &str,
        body: Bytes,
    ) -> Result<Bytes, CallError> {
        if body.len() > CALL_BYTES_MAX {
            return Err(CallError::TooLarge);
        }
        if node == self.0.name.node {
            return self.0.handler.call(node, method, body).await.map_err(CallError::Failed);
        }
        let calls = self.0.peers.read().get(&node).map(|peer| peer.select_calls(lane));
        let calls = calls.unwrap_or_else(|| Err("it is not a member".into()));
        let calls = calls.map_err(|reason| CallError::not_connected(node, &reason))?;
        let (mut client, _permit) =
            calls.acquire().await.map_err(|reason| CallError::not_connected(node, &reason))?;
        let request = proto::CallRequest { method: method.to_owned(), body };
        let reply = client.call(request).await.map_err(to_call_error)?.into_inner();
        match reply.error {
            Some(error) => Err(CallError::Failed(error)),
            None => Ok(reply.body),
        }
    }
}

fn to_call_error(status: Status) -> CallError {
    match status.code() {
        Code::DeadlineExceeded => CallError::Timeout,
        _ => CallError::Interrupted(cause(&status)),
    }
}
