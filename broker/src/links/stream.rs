//! Writes and reads the frames of a link. Each frame follows its length, which has four bytes.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use ironhub_api::wire::{self, Member};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;

use super::Stream;
use crate::metrics::leaders as meters;

/// Most bytes that wait for a link, and the largest frame. Budgets keep telemetry far below it, so only a node that does not
/// read reaches it. The link then breaks.
const WAITING_BYTES_MAX: usize = 512 << 20;

/// Bytes that are read at once, and that an idle buffer keeps.
const BUFFER_BYTES: usize = 128 << 10;

/// Interval between checks whether the other node still answers.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// The frames that wait for a link. Everything that arrives during one write goes into the next one.
pub(crate) struct Outbox {
    /// `None` when the link has ended.
    buffer: Mutex<Option<Vec<u8>>>,
    wake: Notify,
}

impl Default for Outbox {
    fn default() -> Self {
        Self { buffer: Mutex::new(Some(Vec::new())), wake: Notify::new() }
    }
}

impl Outbox {
    /// Queues a frame, from any thread. Returns `false` if the link has ended.
    pub(crate) fn send(&self, frame: &impl Member) -> bool {
        let mut guard = self.buffer.lock();
        let Some(buffer) = &mut *guard else { return false };
        let start = buffer.len();
        buffer.extend([0; 4]);
        frame.put(1, buffer);
        let length = (buffer.len() - start - 4) as u32;
        buffer[start..start + 4].copy_from_slice(&length.to_be_bytes());
        if buffer.len() > WAITING_BYTES_MAX {
            *guard = None;
        }
        drop(guard);
        if start == 0 {
            self.wake.notify_one();
        }
        true
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.buffer.lock().is_none()
    }

    /// Ends the link.
    pub(crate) fn close(&self) {
        *self.buffer.lock() = None;
    }
}

/// Writes the frames of `outbox` and passes those of the other node to `receive`, until the connection breaks, the outbox is
/// closed, or `is_usable` returns `false`. Returns the reason.
pub(crate) async fn exchange<F: Member>(
    stream: Box<dyn Stream>,
    outbox: &Outbox,
    is_usable: impl Fn() -> bool,
    receive: impl FnMut(F),
) -> io::Error {
    let (reader, writer) = tokio::io::split(stream);
    let check = async {
        while is_usable() && !outbox.is_closed() {
            crate::clock::sleep_aligned(CHECK_EVERY).await;
        }
    };
    let error = tokio::select! {
        Err(error) = read(reader, receive) => error,
        Err(error) = write(writer, outbox) => error,
        () = check => io::Error::other("the node does not answer, or does not read"),
    };
    outbox.close();
    error
}

async fn write(mut writer: impl AsyncWrite + Unpin, outbox: &Outbox) -> io::Result<Infallible> {
    let mut frames = Vec::new();
    loop {
        outbox.wake.notified().await;
        if let Some(waiting) = &mut *outbox.buffer.lock() {
            std::mem::swap(waiting, &mut frames);
        }
        writer.write_all(&frames).await?;
        writer.flush().await?;
        meters::count_sent(frames.len());
        frames.clear();
        frames.shrink_to(BUFFER_BYTES);
    }
}

async fn read<F: Member>(
    mut reader: impl AsyncRead + Unpin,
    mut receive: impl FnMut(F),
) -> io::Result<Infallible> {
    let mut buffer = BytesMut::new();
    loop {
        if buffer.capacity() - buffer.len() < BUFFER_BYTES / 8 {
            buffer.reserve(BUFFER_BYTES);
        }
        match reader.read_buf(&mut buffer).await? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            bytes => meters::count_received(bytes),
        }
        while let Some(length) = buffer.first_chunk().map(|it| u32::from_be_bytes(*it) as usize) {
            if length > WAITING_BYTES_MAX {
                return Err(io::Error::other(format!("a frame of {length} bytes")));
            }
            if buffer.len() < 4 + length {
                break;
            }
            buffer.advance(4);
            let frame = wire::decode(buffer.split_to(length).freeze());
            receive(frame.map_err(|error| io::Error::other(error.to_string()))?);
        }
    }
}
