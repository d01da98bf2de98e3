//! Writes and reads the frames of a link. Each frame follows its length, which has four bytes.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use ironhub_api::wire::{self, Member};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use super::Stream;
use crate::metrics::leaders as meters;

/// The largest frame, and the most bytes that wait for a link on a node with much memory.
pub(super) const BYTES_MAX: usize = 512 << 20;

/// Most bytes of [yielding](Outbox::wait_for_room) frames that wait for a link, and so in front of a frame of a session.
const YIELDING_BYTES_MAX: usize = 256 << 10;

/// A yielding frame counts at least this much, which limits their number.
const YIELDING_BYTES_MIN: usize = 512;

/// Bytes that are read at once, and that an idle buffer keeps.
const BUFFER_BYTES: usize = 128 << 10;

/// Interval between checks whether the other node still answers.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// The frames that wait for a link. Everything that arrives during one write goes into the next one.
pub(crate) struct Outbox {
    /// `None` when the link has ended.
    buffer: Mutex<Option<Frames>>,
    /// The link breaks if more bytes wait. Budgets keep telemetry below it, so only a node that does not read reaches it.
    bytes_max: usize,
    /// One permit for each byte of yielding frames.
    room: Arc<Semaphore>,
    wake: Notify,
}

#[derive(Default)]
struct Frames {
    bytes: Vec<u8>,
    /// The room of the yielding ones. It is free again when they are written, even if their callers have left before.
    rooms: Vec<OwnedSemaphorePermit>,
}

impl Default for Outbox {
    fn default() -> Self {
        Self::new(BYTES_MAX)
    }
}

impl Outbox {
    pub(crate) fn new(bytes_max: usize) -> Self {
        let room = Arc::new(Semaphore::new(YIELDING_BYTES_MAX));
        Self { buffer: Mutex::new(Some(Frames::default())), bytes_max, room, wake: Notify::new() }
    }

    /// Waits until a frame of about this size may be sent. For frames that any client can cause, such as logins: they wait in
    /// the task of their connection, end with it, and let the frames of sessions pass. Returns `false` if the link has ended.
    pub(super) async fn wait_for_room(&self, bytes: usize) -> bool {
        let bytes = bytes.clamp(YIELDING_BYTES_MIN, YIELDING_BYTES_MAX) as u32;
        let Ok(room) = self.room.clone().acquire_many_owned(bytes).await else { return false };
        self.buffer.lock().as_mut().map(|frames| frames.rooms.push(room)).is_some()
    }

    /// Queues a frame, from any thread. Returns `false` if the link has ended.
    pub(crate) fn send(&self, frame: &impl Member) -> bool {
        let mut guard = self.buffer.lock();
        let Some(Frames { bytes: buffer, .. }) = &mut *guard else { return false };
        let start = buffer.len();
        buffer.extend([0; 4]);
        frame.put(1, buffer);
        let length = buffer.len() - start - 4;
        buffer[start..start + 4].copy_from_slice(&(length as u32).to_be_bytes());
        if start > self.bytes_max || length > BYTES_MAX {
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
        self.room.close();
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
    let mut frames = Frames::default();
    loop {
        outbox.wake.notified().await;
        if let Some(waiting) = &mut *outbox.buffer.lock() {
            std::mem::swap(waiting, &mut frames);
        }
        writer.write_all(&frames.bytes).await?;
        writer.flush().await?;
        meters::count_sent(frames.bytes.len());
        frames.rooms.clear();
        frames.bytes.clear();
        frames.bytes.shrink_to(BUFFER_BYTES);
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
            if length > BYTES_MAX {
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

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn frames_that_any_client_can_cause_wait_outside_of_a_link_that_is_not_read() {
        for (size, expected) in [(1, 512), (64 << 10, 4)] {
            let outbox = Outbox::default();
            let frame = Bytes::from(vec![1; size]);
            let try_send =
                || outbox.wait_for_room(size).now_or_never().map(|_| outbox.send(&frame));
            assert_eq!(std::iter::from_fn(try_send).count(), expected);
            assert!(outbox.send(&frame), "the frame of a session");
            assert!(write(tokio::io::sink(), &outbox).now_or_never().is_none());
            assert_eq!(std::iter::from_fn(try_send).count(), expected);
            outbox.close();
            assert_eq!(outbox.wait_for_room(size).now_or_never(), Some(false));
        }
    }

    #[test]
    fn a_link_ends_at_its_limit_but_takes_one_larger_frame() {
        let outbox = Outbox::new(1000);
        let frame = Bytes::from(vec![1; 2000]);
        assert!(outbox.send(&frame) && !outbox.is_closed());
        outbox.send(&frame);
        assert!(outbox.is_closed());
    }
}
