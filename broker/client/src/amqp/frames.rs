//! Reads and writes single AMQP frames. Nothing here checks their order or has a time limit.

use std::io;

use bytes::{Bytes, BytesMut};
use ironhub_wire::amqp::client::put_performative;
use ironhub_wire::amqp::frame::{Frame, next_frame};
use ironhub_wire::amqp::performative::{Performative, Transfer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{ClientError, Stream};

/// Maximum size of a received frame. The largest event fits into one frame.
pub(super) const FRAME_BYTES_MAX: u32 = 1024 * 1024;

/// A byte stream that carries AMQP.
pub struct Frames<S> {
    stream: S,
    input: BytesMut,
    pub(super) address: String,
}

impl<S: Stream> Frames<S> {
    /// Wraps a stream. `address` is used in errors.
    pub fn new(stream: S, address: &str) -> Self {
        Self { stream, input: BytesMut::new(), address: address.to_owned() }
    }

    /// Returns the stream. Data that was read but not processed is lost.
    pub fn into_stream(self) -> S {
        self.stream
    }

    /// Writes any bytes.
    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), ClientError> {
        self.stream.write_all(bytes).await.map_err(|error| self.connection_lost(&error))?;
        self.stream.flush().await.map_err(|error| self.connection_lost(&error))
    }

    /// Writes a frame with a performative and its payload.
    pub async fn send(
        &mut self,
        channel: u16,
        performative: &Performative,
        payload: &[u8],
    ) -> Result<(), ClientError> {
        let mut out = BytesMut::new();
        put_performative(&mut out, channel, performative, payload);
        self.write(&out).await
    }

    /// Writes a message, in frames with at most `part_bytes` of payload.
    pub async fn send_message(
        &mut self,
        channel: u16,
        transfer: &Transfer,
        mut message: &[u8],
        part_bytes: usize,
    ) -> Result<(), ClientError> {
        loop {
            let (part, rest) = message.split_at(message.len().min(part_bytes));
            message = rest;
            let transfer = Transfer { more: !rest.is_empty(), ..transfer.clone() };
            self.send(channel, &Performative::Transfer(transfer), part).await?;
            if rest.is_empty() {
                return Ok(());
            }
        }
    }

    /// Reads a protocol header.
    pub async fn read_header(&mut self) -> Result<[u8; 8], ClientError> {
        let mut header = [0; 8];
        while self.input.len() < header.len() {
            self.fill().await?;
        }
        header.copy_from_slice(&self.input.split_to(8));
        Ok(header)
    }

    /// Reads the next SASL or AMQP frame that is not empty. No data is lost if the future is dropped.
    pub async fn read_frame(&mut self) -> Result<Frame, ClientError> {
        loop {
            match next_frame(&mut self.input, FRAME_BYTES_MAX) {
                Ok(Some(frame)) if frame.body.is_empty() => {}
                Ok(Some(frame)) => return Ok(frame),
                Ok(None) => self.fill().await?,
                Err(error) => return Err(self.bad_reply(error)),
            }
        }
    }

    /// Reads the channel, performative and payload of the next frame. No data is lost if the future is dropped.
    pub async fn read(&mut self) -> Result<(u16, Performative, Bytes), ClientError> {
        let frame = self.read_frame().await?;
        let (performative, payload) =
            Performative::decode(&frame.body).map_err(|error| self.bad_reply(error))?;
        Ok((frame.channel, performative, payload))
    }

    /// Waits for the end of the stream, and returns the remaining bytes.
    pub async fn read_to_end(&mut self) -> io::Result<Vec<u8>> {
        let mut rest = self.input.split().to_vec();
        self.stream.read_to_end(&mut rest).await?;
        Ok(rest)
    }

    /// Returns the error for an unexpected reply of the hub.
    pub fn bad_reply(&self, reason: impl ToString) -> ClientError {
        ClientError::bad_reply(&self.address, reason)
    }

    async fn fill(&mut self) -> Result<(), ClientError> {
        self.input.reserve(16 * 1024);
        match self.stream.read_buf(&mut self.input).await {
            Ok(0) => Err(self.connection_lost(&io::ErrorKind::UnexpectedEof.into())),
            Ok(_) => Ok(()),
            Err(error) => Err(self.connection_lost(&error)),
        }
    }

    fn connection_lost(&self, error: &io::Error) -> ClientError {
        ClientError::Amqp(format!("connection to {} lost: {error}", self.address))
    }
}
