//! Answers nodes that look for a hub, on members and on other nodes without a hub.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use ironhub_cluster::NodeId;
use ironhub_proto as proto;
use parking_lot::RwLock;
use proto::JoinRefusal;
use rustls::ServerConfig;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::server::TlsStream;

use super::messages::{
    ADMIT_METHOD, JoinRequest, read_admission, read_admission_answer, to_answer, write_admission,
    write_admission_answer,
};
use super::token::{Proofs, Side};
use super::{ADMISSION_TIME, Grant, JOIN_PROTOCOL_VERSION, JoinToken, Refusal, frame};
use crate::calls::Peers;
use crate::identity::IdentityError;
use crate::limits::{JOIN_QUESTION_BYTES_MAX, PROBE_TIME, WRONG_TOKENS_MAX, WRONG_TOKENS_TIME};
use crate::log_limit::{Frequency, LogLimit};
use crate::metrics;
use crate::port::Shared;
use crate::tls::JoinTls;

/// Reads the probes and join requests of new nodes, and checks that the senders know the join token.
pub(crate) struct JoinEndpoint {
    pub(super) node: NodeId,
    /// The valid tokens, the newest one first.
    pub(crate) tokens: RwLock<Vec<JoinToken>>,
    pub(super) tls: JoinTls,
    pub(super) program: String,
    /// Random number of the process. A node finds its own address in a list with it.
    pub(super) instance: [u8; 16],
    wrong_tokens: Frequency<IpAddr>,
    log: LogLimit,
}

/// A probe or join request of a node that knows the join token.
pub(crate) struct Question {
    stream: TlsStream<TcpStream>,
    proof: Vec<u8>,
    pub(super) request: Option<JoinRequest>,
}

impl JoinEndpoint {
    pub(crate) fn new(
        node: NodeId,
        tokens: Vec<JoinToken>,
        program: String,
    ) -> Result<Self, IdentityError> {
        Ok(Self {
            node,
            tokens: RwLock::new(tokens),
            tls: JoinTls::new()?,
            program,
            instance: rand::random(),
            wrong_tokens: Frequency::new(WRONG_TOKENS_TIME),
            log: LogLimit::default(),
        })
    }

    /// TLS settings for connections of new nodes.
    pub(crate) fn server(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.tls.server)
    }

    /// Reads a probe or join request. If it is refused, for example because of a wrong token, answers with the reason
    /// and returns `None`.
    pub(crate) async fn read_question(
        &self,
        mut stream: TlsStream<TcpStream>,
        from: IpAddr,
        is_member: bool,
    ) -> Option<Question> {
        let question: proto::JoinQuestion =
            frame::read(&mut stream, JOIN_QUESTION_BYTES_MAX).await.ok()?;
        // Only now, so that a slow sender cannot use a token that has ended meanwhile.
        let tokens = self.tokens.read().clone();
        let proofs = tokens.iter().map(|token| Proofs::of_server(token, stream.get_ref().1));
        let proofs: Vec<Proofs> = proofs.collect::<Result<_, _>>().ok()?;
        let proto::JoinQuestion { protocol, program, proof, node, application } = question;
        let known = proofs.iter().position(|proofs| proofs.check(Side::Client, &proof));
        let refusal = if protocol != JOIN_PROTOCOL_VERSION {
            JoinRefusal::Version
        } else if self.wrong_tokens.get(&from) >= WRONG_TOKENS_MAX {
            JoinRefusal::Retry
        } else if let Some(known) = known {
            if known > 0 && self.log.is_due(format!("{from} old token")) {
                tracing::warn!(%from, node, "a node uses the old join token");
            }
            let request = match application.map(JoinRequest::from_proto) {
                Some(None) => return None,
                Some(Some(request)) => Some(request),
                None => None,
            };
            metrics::count_join_attempt("accepted");
            return Some(Question { stream, proof: proofs[known].make(Side::Server), request });
        } else {
            self.wrong_tokens.count(from);
            JoinRefusal::Token
        };
        let reason = match refusal {
            JoinRefusal::Version => "the versions are incompatible",
            JoinRefusal::Retry => "too many attempts with a wrong join token; wait a minute",
            _ => "the join token is wrong",
        };
        metrics::count_join_attempt("refused");
        if self.log.is_due(format!("{from} {reason}")) {
            // The sender of these texts is not authenticated.
            let program: String =
                program.chars().filter(|c| c.is_ascii_graphic()).take(32).collect();
            tracing::warn!(%from, node, program, reason, "refused a node that wants to join");
        }
        let answer = proto::JoinAnswer {
            refusal: refusal.into(),
            reason: reason.into(),
            member: is_member,
            ..self.version_fields()
        };
        // The other node may have gone.
        let _ = frame::write(&mut stream, &answer).await;
        finish(stream).await;
        None
    }

    /// Answers a question.
    pub(super) async fn answer(&self, question: Question, mut answer: proto::JoinAnswer) {
        let Question { mut stream, proof, .. } = question;
        let version = self.version_fields();
        answer.protocol = version.protocol;
        answer.program = version.program;
        answer.proof = proof.into();
        answer.instance = Bytes::copy_from_slice(&self.instance);
        answer.node = self.node.0;
        let written = timeout(PROBE_TIME, frame::write(&mut stream, &answer)).await;
        if matches!(written, Ok(Ok(()))) {
            finish(stream).await;
        }
    }

    fn version_fields(&self) -> proto::JoinAnswer {
        proto::JoinAnswer {
            protocol: JOIN_PROTOCOL_VERSION,
            program: self.program.clone(),
            ..Default::default()
        }
    }
}

/// Ends a connection so that the last message arrives: closing a socket with unread data would discard it.
async fn finish(mut stream: TlsStream<TcpStream>) {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let ended = async {
        stream.shutdown().await?;
        stream.read(&mut [0; 16]).await
    };
    let _ = timeout(PROBE_TIME, ended).await;
}

impl Shared {
    /// Answers a node that looks for a hub or requests to join.
    pub(crate) async fn answer(self: &Arc<Self>, question: Question) {
        let mut answer = match question.request.clone() {
            Some(request) => to_answer(self.admit(request).await),
            None => proto::JoinAnswer::default(),
        };
        answer.member = true;
        answer.hub = Bytes::copy_from_slice(&self.name.hub.0);
        self.join_endpoint.answer(question, answer).await;
    }

    /// Answers a call of another member.
    pub(crate) async fn answer_call(
        &self,
        from: NodeId,
        method: &str,
        body: Bytes,
    ) -> Result<Bytes, String> {
        if method != ADMIT_METHOD {
            return self.handler.call(from, method, body).await;
        }
        let request = read_admission(body).ok_or("the request to join is invalid")?;
        Ok(write_admission_answer(self.handler.admit(request).await))
    }

    /// Decides on a join request if this node leads, and forwards it to the leader otherwise.
    async fn admit(self: &Arc<Self>, request: JoinRequest) -> Result<Grant, Refusal> {
        let leader = match self.handler.admit(request.clone()).await {
            Err(Refusal::NotLeader(Some(leader))) if leader != self.name.node => leader,
            outcome => return outcome,
        };
        let peers = Peers(Arc::clone(self));
        let body = write_admission(&request);
        match peers.call(leader, ADMIT_METHOD, body, ADMISSION_TIME).await {
            Ok(answer) => read_admission_answer(answer),
            Err(error) => {
                Err(Refusal::Retry(format!("the leader of the hub does not answer: {error}")))
            }
        }
    }
}
