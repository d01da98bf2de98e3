//! Writes and reads the frames of a link. Each frame follows its length, which has four bytes.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;

use bytes::{Buf, BytesMut};
use ironhub_api::wire::{self, Member};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;

use super::{Stream, ToLeader};
use crate::metrics::leaders as meters;

/// The largest frame, and the most bytes that wait for a link on a node with much memory.
pub(super) const BYTES_MAX: usize = 512 << 20;

/// A write takes no further [yielding](Outbox::send_yielding) frame after this many bytes or frames of them. This limits the work
/// in front of the next frame of a session.
const YIELDING_BYTES_MAX: usize = 256 << 10;
const YIELDING_FRAMES_MAX: usize = 512;

/// Bytes that are read at once, and that an idle buffer keeps.
const BUFFER_BYTES: usize = 128 << 10;

/// The frames that wait for a link. Everything that arrives during one write goes into the next one.
pub(crate) struct Outbox {
    /// `None` when the link has ended.
    buffer: Mutex<Option<Frames>>,
    /// The link breaks if more bytes wait. Budgets keep telemetry below it, so only a node that does not read reaches it.
    bytes_max: usize,
    wake: Notify,
    /// Separate from `wake`, because the writer may be blocked by a node that does not read.
    closed: Notify,
}

#[derive(Default)]
struct Frames {
    bytes: Vec<u8>,
    /// By the number of their call, and so in the order of their arrival.
    yielding: BTreeMap<u64, ToLeader>,
}

impl Frames {
    /// Moves the frames for the next write into the empty `batch`. Returns whether any remain.
    fn take_batch(&mut self, batch: &mut Vec<u8>) -> bool {
        std::mem::swap(&mut self.bytes, batch);
        let end = batch.len() + YIELDING_BYTES_MAX;
        for _ in 0..YIELDING_FRAMES_MAX {
            let Some(next) = self.yielding.first_entry().filter(|_| batch.len() < end) else {
                break;
            };
            append(&next.remove(), batch);
        }
        !self.yielding.is_empty()
    }
}

/// Returns the length of the frame.
fn append(frame: &impl Member, buffer: &mut Vec<u8>) -> usize {
    let start = buffer.len();
    buffer.extend([0; 4]);
    frame.put(1, buffer);
    let length = buffer.len() - start - 4;
    buffer[start..start + 4].copy_from_slice(&(length as u32).to_be_bytes());
    length
}

impl Default for Outbox {
    fn default() -> Self {
        Self::new(BYTES_MAX)
    }
}

impl Outbox {
    pub(crate) fn new(bytes_max: usize) -> Self {
        let buffer = Mutex::new(Some(Frames::default()));
        Self { buffer, bytes_max, wake: Notify::new(), closed: Notify::new() }
    }

    /// Queues a frame that any client can cause, such as a login. It lets the frames of sessions pass, and the caller must
    /// [withdraw](Self::withdraw) it when its client leaves. Returns `false` if the link has ended.
    ///
    /// The writer takes these frames itself. If their callers waited for room, one that has used up its processor time would
    /// hold up all others.
    pub(super) fn send_yielding(&self, number: u64, frame: ToLeader) -> bool {
        let mut guard = self.buffer.lock();
        let Some(frames) = &mut *guard else { return false };
        frames.yielding.insert(number, frame);
        self.wake.notify_one();
        true
    }

    /// Removes a yielding frame. Returns `false` if it was already written.
    pub(super) fn withdraw(&self, number: u64) -> bool {
        self.buffer.lock().as_mut().is_some_and(|frames| frames.yielding.remove(&number).is_some())
    }

    /// Queues a frame, from any thread. Returns `false` if the link has ended.
    pub(crate) fn send(&self, frame: &impl Member) -> bool {
        let mut guard = self.buffer.lock();
        let Some(Frames { bytes: buffer, .. }) = &mut *guard else { return false };
        let start = buffer.len();
        let length = append(frame, buffer);
        if start > self.bytes_max || length > BYTES_MAX {
            *guard = None;
            self.closed.notify_one();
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
        self.closed.notify_one();
    }
}

/// Writes the frames of `outbox` and passes those of the other node to `receive`, until the connection breaks or the outbox
/// is closed. Returns the reason.
pub(crate) async fn exchange<F: Member>(
    stream: Box<dyn Stream>,
    outbox: &Outbox,
    receive: impl FnMut(F),
) -> io::Error {
    let (reader, writer) = tokio::io::split(stream);
    let error = tokio::select! {
        Err(error) = read(reader, receive) => error,
        Err(error) = write(writer, outbox) => error,
        () = outbox.closed.notified() => io::Error::other("the node does not answer, or does not read"),
    };
    outbox.close();
    error
}

async fn write(mut writer: impl AsyncWrite + Unpin, outbox: &Outbox) -> io::Result<Infallible> {
    let mut batch = Vec::new();
    loop {
        outbox.wake.notified().await;
        if outbox.buffer.lock().as_mut().is_some_and(|frames| frames.take_batch(&mut batch)) {
            outbox.wake.notify_one();
        }
        writer.write_all(&batch).await?;
        writer.flush().await?;
        meters::count_sent(batch.len());
        batch.clear();
        batch.shrink_to(BUFFER_BYTES);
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
        while let Some(length) =
            buffer.first_chunk().map(|length| u32::from_be_bytes(*length) as usize)
        {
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
    fn frames_that_any_client_can_cause_yield_and_need_no_help_from_their_callers() {
        for (size, expected) in [(1, 512), (64 << 10, 4)] {
            let outbox = Outbox::new(1000);
            let request = Bytes::from(vec![1; size]);
            for number in 0..1000 {
                let request = request.clone();
                let frame = ToLeader::Call { number, kind: 1, terms: Default::default(), request };
                assert!(outbox.send_yielding(number, frame));
            }
            assert!(outbox.send(&Bytes::from_static(b"session")) && !outbox.is_closed());
            let mut batch = Vec::new();
            assert!(outbox.buffer.lock().as_mut().unwrap().take_batch(&mut batch));
            assert!(batch[..16].windows(7).any(|window| window == b"session"));
            assert!(!outbox.withdraw(expected - 1) && outbox.withdraw(expected));
            assert!(write(tokio::io::sink(), &outbox).now_or_never().is_none());
            assert!(!outbox.withdraw(999));
        }
    }

    #[test]
    fn a_link_ends_at_its_limit_but_takes_one_larger_frame() {
        let outbox = Outbox::new(1000);
        let frame = Bytes::from(vec![1; 2000]);
        assert!(outbox.send(&frame) && !outbox.is_closed());
        outbox.send(&frame);
        assert!(outbox.is_closed() && outbox.closed.notified().now_or_never().is_some());
    }

    #[test]
    fn a_closed_outbox_ends_a_link_whose_writer_is_blocked() {
        let (ours, _theirs) = tokio::io::duplex(1);
        let outbox = Outbox::default();
        assert!(outbox.send(&Bytes::from_static(b"frame")));
        let mut link = Box::pin(exchange(Box::new(ours), &outbox, |_: ToLeader| {}));
        assert!(link.as_mut().now_or_never().is_none());
        outbox.close();
        assert!(link.now_or_never().is_some());
    }
}
