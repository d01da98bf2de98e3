//! Receives request bodies with limits on size and time.

use std::fs::File;
use std::io::Write;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame};
use ironhub_domain::blob::record::SMALL_BLOB_BYTES_MAX;
use tokio::time::{Instant, timeout, timeout_at};

use super::{BlobCall, headers, upload};
use crate::blocking;
use crate::checksum::{Checksums, ExpectedChecksums};
use crate::error::BlobError;
use crate::sink::Sink;
use crate::structured::Decoder;
use crate::transfer_slots::TransferSlot;

/// Time limit for the next [`PROGRESS_BYTES`] of a body, or for its end.
pub const PROGRESS_TIME: Duration = Duration::from_secs(30);
/// The minimum speed is about one KiB per second. Even slow radio links are faster, and slower clients would only
/// occupy transfer slots.
pub const PROGRESS_BYTES: usize = 32 * 1024;
/// Content of at most this size needs no slot of the node: it takes no more memory than any other request.
const SMALL_BYTES: u64 = SMALL_BLOB_BYTES_MAX as u64;
/// Time limit for a body that is received in memory.
const SHORT_BODY_TIME_MAX: Duration = Duration::from_secs(60);

/// Most bytes of a refused request that are read and discarded, so that the client can read the error. Storage clients
/// send no larger requests by default.
const DISCARD_BYTES_MAX: u64 = 256 << 20;
/// Time limit for discarding a body.
const DISCARD_TIME_MAX: Duration = Duration::from_secs(60);

/// Receives the content of a blob or block, of at most `max` bytes. If the transfer ends early, for example because the
/// connection was lost, nothing stays on disk.
pub(super) async fn to_sink<B>(
    body: Pin<&mut B>,
    max: u64,
    expected: ExpectedChecksums,
    call: &BlobCall,
) -> Result<Sink, BlobError>
where
    B: Body<Data = Bytes>,
{
    let announced = body.size_hint().lower();
    let is_small = body.size_hint().upper().is_some_and(|bytes| bytes <= SMALL_BYTES);
    let mut body = LongBody::new(body, max)?;
    let slot = call.take_slot(is_small)?;
    let mut sink = upload::begin_sink(call, slot, expected, announced).await?;
    let mut decoder = headers::is_structured(&call.head.headers)?.then(Decoder::default);
    while let Some(data) = body.next().await? {
        match &mut decoder {
            None => sink.write(&data).await?,
            Some(decoder) => {
                let mut data = &data[..];
                while let Some(content) = decoder.next(&mut data)? {
                    sink.write(content).await?;
                }
            }
        }
    }
    decoder.map_or(Ok(()), Decoder::finish)?;
    Ok(sink)
}

/// Receives a body of at most `max` bytes in a temporary file on this node.
pub(super) async fn to_temporary<B>(
    body: Pin<&mut B>,
    max: u64,
    expected: ExpectedChecksums,
    call: &BlobCall,
    slot: &TransferSlot,
) -> Result<File, BlobError>
where
    B: Body<Data = Bytes>,
{
    let announced = body.size_hint().lower();
    let mut body = LongBody::new(body, max)?;
    let files = call.container.files().clone();
    let mut file = blocking(move || Ok(files.create_temporary(announced)?)).await?;
    let mut sums = Checksums::new(expected);
    while let Some(data) = body.next().await? {
        slot.progress(data.len());
        sums.update(&data);
        file = blocking(move || Ok(file.write_all(&data).map(|()| file)?)).await?;
    }
    sums.finish()?;
    Ok(file)
}

/// A body with a maximum length and a minimum speed.
struct LongBody<'a, B> {
    body: Pin<&'a mut B>,
    max: u64,
    received: u64,
    /// The bytes that were received since `time_left` was set.
    progress: usize,
    /// Only the time in which the hub waits for the client counts.
    time_left: Duration,
}

impl<'a, B: Body<Data = Bytes>> LongBody<'a, B> {
    fn new(body: Pin<&'a mut B>, max: u64) -> Result<Self, BlobError> {
        if body.size_hint().lower() > max {
            return Err(BlobError::TooLarge { max });
        }
        Ok(Self { body, max, received: 0, progress: 0, time_left: PROGRESS_TIME })
    }

    /// Returns the next bytes; `None` at the end.
    async fn next(&mut self) -> Result<Option<Bytes>, BlobError> {
        let deadline = Instant::now() + self.time_left;
        let frame =
            timeout_at(deadline, self.body.frame()).await.map_err(|_| BlobError::TooSlow)?;
        let Some(frame) = frame else { return Ok(None) };
        let data = frame_data(frame)?;
        self.received += data.len() as u64;
        if self.received > self.max {
            return Err(BlobError::TooLarge { max: self.max });
        }
        self.progress += data.len();
        self.time_left = deadline.saturating_duration_since(Instant::now());
        if self.progress >= PROGRESS_BYTES {
            self.progress = 0;
            self.time_left = PROGRESS_TIME;
        }
        Ok(Some(data))
    }
}

/// Receives a body of at most `max` bytes in memory. Allocates memory only for received bytes, not for the announced
/// length.
pub(super) async fn to_memory<B>(
    mut body: Pin<&mut B>,
    max: usize,
    expected: ExpectedChecksums,
) -> Result<Vec<u8>, BlobError>
where
    B: Body<Data = Bytes>,
{
    if body.size_hint().lower() > max as u64 {
        return Err(BlobError::TooLarge { max: max as u64 });
    }
    let mut sums = Checksums::new(expected);
    let mut whole = Vec::new();
    let all = async {
        while let Some(frame) = body.frame().await {
            let data = frame_data(frame)?;
            if whole.len() + data.len() > max {
                return Err(BlobError::TooLarge { max: max as u64 });
            }
            sums.update(&data);
            whole.extend_from_slice(&data);
        }
        Ok(())
    };
    timeout(SHORT_BODY_TIME_MAX, all).await.map_err(|_| BlobError::TooSlow)??;
    sums.finish()?;
    Ok(whole)
}

/// Discards the part of a body that the request did not need. If the connection closes while data is unread, the client
/// gets a connection error instead of the response or of its end. Bodies with a longer announced length than the limit
/// are not read.
pub(super) async fn discard<B>(mut body: Pin<&mut B>)
where
    B: Body<Data = Bytes>,
{
    if body.is_end_stream() || body.size_hint().lower() > DISCARD_BYTES_MAX {
        return;
    }
    let mut received = 0;
    let all = async {
        while let Some(Ok(frame)) = body.frame().await {
            received += frame.data_ref().map_or(0, |data| data.len() as u64);
            if received > DISCARD_BYTES_MAX {
                return;
            }
        }
    };
    // The answer is sent now, even if the body did not end in time.
    let _ = timeout(DISCARD_TIME_MAX, all).await;
}

/// The bytes of a frame; empty for trailers, which the protocol does not use.
fn frame_data<E>(frame: Result<Frame<Bytes>, E>) -> Result<Bytes, BlobError> {
    let frame = frame.map_err(|_| BlobError::Incomplete)?;
    Ok(frame.into_data().unwrap_or_default())
}
