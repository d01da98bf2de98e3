//! Byte streams between members. Unlike calls, they do not use the threads of the cluster port, so their throughput grows
//! with the threads of the hub.

use std::io;

use ironhub_cluster::NodeId;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::server;

use crate::calls::Peers;
use crate::identity::NodeName;
use crate::link::connect_plain;
use crate::socket::detect_failures;
use crate::tls::STREAM_PROTOCOL;

/// An encrypted connection with a member.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

/// A stream that another member has opened.
pub struct IncomingStream {
    /// The member.
    pub from: NodeId,
    /// As in [`Peers::open_stream`].
    pub label: u32,
    stream: server::TlsStream<TcpStream>,
}

impl IncomingStream {
    pub(crate) async fn accept(
        from: NodeId,
        mut stream: server::TlsStream<TcpStream>,
    ) -> io::Result<Self> {
        Ok(Self { from, label: stream.read_u32().await?, stream })
    }

    /// Lets the runtime of the current thread wait for the socket from now on, instead of that of the cluster port.
    ///
    /// # Errors
    /// If the system refuses another file descriptor.
    pub fn adopt(mut self) -> io::Result<Box<dyn Stream>> {
        let (socket, _) = self.stream.get_mut();
        let copy = std::os::fd::AsFd::as_fd(&*socket).try_clone_to_owned()?;
        *socket = TcpStream::from_std(copy.into())?;
        detect_failures(socket)?;
        Ok(Box::new(self.stream))
    }
}

impl Peers {
    /// Opens a stream to a member, whose [`Handler`](crate::Handler) receives it with the `label`. The caller must close
    /// it when the member is no longer [connected](Self::is_connected): it may hang, or may have been removed.
    ///
    /// # Errors
    /// If the node is no member, or cannot be reached within some seconds.
    pub async fn open_stream(&self, node: NodeId, label: u32) -> io::Result<Box<dyn Stream>> {
        let member = self.0.members.borrow().nodes.get(&node).cloned();
        let member = member.ok_or_else(|| io::Error::other("the node is not a member"))?;
        let told = self.0.peers.read().get(&node).map(|peer| peer.route.address.read().clone());
        let address = told.unwrap_or_else(|| member.address.clone());
        let name = NodeName { node, incarnation: member.incarnation, ..self.0.name };
        let mut stream = connect_plain(&self.0, &address, name, STREAM_PROTOCOL).await?;
        detect_failures(stream.get_ref().0)?;
        stream.write_u32(label).await?;
        stream.flush().await?;
        Ok(Box::new(stream))
    }
}
