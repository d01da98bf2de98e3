//! Responses to requests of `$cbs` and `$management` that are not sent yet.

use std::collections::VecDeque;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use ironhub_wire::amqp::{Connection, LinkId};

use super::requests::{Request, Response};

/// Maximum number of responses that wait, over the whole connection.
const REPLIES_MAX: usize = 100;

/// The responses, oldest first.
#[derive(Default)]
pub(super) struct Replies(VecDeque<(LinkId, Reply)>);

pub(super) enum Reply {
    /// Waits for link credit.
    Encoded(Bytes),
    /// Waits for the leader of a partition.
    Pending(Box<Request>, LocalBoxFuture<'static, Response>),
}

impl Replies {
    pub(super) fn bytes(&self) -> usize {
        let bytes = self.0.iter().map(|(_, reply)| match reply {
            Reply::Encoded(answer) => answer.len(),
            Reply::Pending(request, _) => request.bytes(),
        });
        bytes.sum()
    }

    /// Whether responses that can wait elsewhere should do so.
    pub(super) fn is_crowded(&self) -> bool {
        self.0.len() >= REPLIES_MAX / 2
    }

    /// Returns `false` if too many responses wait.
    pub(super) fn push(&mut self, link: LinkId, reply: Reply) -> bool {
        let has_room = self.0.len() < REPLIES_MAX;
        if has_room {
            self.0.push_back((link, reply));
        }
        has_room
    }

    /// Returns true if another response can be sent.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> bool {
        let mut has_news = false;
        for (_, reply) in &mut self.0 {
            if let Reply::Pending(request, response) = reply
                && let Poll::Ready(response) = response.poll_unpin(cx)
            {
                *reply = Reply::Encoded(request.answer(&response));
                has_news = true;
            }
        }
        has_news
    }

    /// Sends responses as far as their links have credit, and drops those whose links no longer `exist`.
    pub(super) fn send(&mut self, connection: &mut Connection, exists: impl Fn(LinkId) -> bool) {
        self.0.retain(|(link, reply)| match reply {
            _ if !exists(*link) => false,
            Reply::Encoded(answer) if connection.can_send(*link) => {
                connection.send(*link, Bytes::from_static(b"\0"), true, answer.clone()).is_err()
            }
            Reply::Encoded(_) | Reply::Pending(..) => true,
        });
        if self.0.is_empty() {
            self.0 = VecDeque::new();
        }
    }
}
