//! Sends a probe or a join request to a node.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ironhub_proto as proto;
use proto::JoinRefusal;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::token::{Proofs, Side};
use super::{JOIN_PROTOCOL_VERSION, JoinEndpoint, JoinRequest, frame};
use crate::limits::JOIN_ANSWER_BYTES_MAX;
use crate::link::dial;
use crate::socket::detect_failures_quickly;
use crate::tls::server_name;

/// Why a node gives no answer that can be trusted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ProbeError {
    #[error("does not answer ({0})")]
    Silent(String),
    #[error("has another join token")]
    OtherToken {
        /// Whether the node belongs to a hub.
        member: bool,
    },
    #[error("runs the incompatible version {0}")]
    OtherVersion(String),
    #[error("refuses to answer: {0}")]
    Busy(String),
}

impl From<io::Error> for ProbeError {
    fn from(error: io::Error) -> Self {
        Self::Silent(error.to_string())
    }
}

/// Sends a probe, or `request` if there is one. Returns the answer if the node knows the join token.
pub(super) async fn send_request(
    endpoint: &JoinEndpoint,
    address: &str,
    request: Option<&JoinRequest>,
    time: Duration,
) -> Result<proto::JoinAnswer, ProbeError> {
    timeout(time, exchange(endpoint, address, request)).await.unwrap_or_else(|_| {
        Err(ProbeError::Silent(format!("no answer within {} s", time.as_secs())))
    })
}

async fn exchange(
    endpoint: &JoinEndpoint,
    address: &str,
    request: Option<&JoinRequest>,
) -> Result<proto::JoinAnswer, ProbeError> {
    let stream = dial(address).await?;
    detect_failures_quickly(&stream)?;
    let tls = TlsConnector::from(Arc::clone(&endpoint.tls.client));
    let mut stream = tls.connect(server_name(), stream).await?;
    // Only nodes without a hub send such requests. They have one token.
    let token = endpoint.tokens.read().first().cloned();
    let token = token.ok_or_else(|| ProbeError::Silent("this node has no join token".into()))?;
    let proofs = Proofs::of_client(&token, stream.get_ref().1)
        .map_err(|error| ProbeError::Silent(error.to_string()))?;
    let question = proto::JoinQuestion {
        protocol: JOIN_PROTOCOL_VERSION,
        program: endpoint.program.clone(),
        proof: proofs.make(Side::Client).into(),
        node: endpoint.node.0,
        application: request.map(JoinRequest::to_proto),
    };
    frame::write(&mut stream, &question).await?;
    let answer: proto::JoinAnswer = frame::read(&mut stream, JOIN_ANSWER_BYTES_MAX).await?;
    if proofs.check(Side::Server, &answer.proof) {
        return Ok(answer);
    }
    // The rest of the answer is not authenticated. It can only make this node wait or exit.
    Err(match answer.refusal() {
        JoinRefusal::Version => ProbeError::OtherVersion(answer.program),
        JoinRefusal::Retry => ProbeError::Busy(answer.reason),
        _ => ProbeError::OtherToken { member: answer.member },
    })
}
