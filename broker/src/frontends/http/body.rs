//! Reads request bodies with limits for their size and time.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::body::Body;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Maximum size of a JSON body. The largest device has less than 8 KB, but clients send whole responses back, with
/// unknown members.
pub const JSON_BODY_BYTES_MAX: usize = 64 * 1024;

/// Time limit for a body, so that slow clients cannot keep memory in use.
pub const BODY_TIME_MAX: Duration = Duration::from_secs(30);

/// The reason for which a body cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// The body, or its announced size, is too large.
    #[error("request body too large, the maximum is {max} bytes")]
    TooLarge { max: usize },
    /// The time limit was exceeded.
    #[error("the request body did not arrive within {} seconds", BODY_TIME_MAX.as_secs())]
    TooSlow,
    /// The connection ended, or the framing is invalid.
    #[error("the request body is shorter than its Content-Length")]
    Broken,
}

/// Maximum size of an unneeded body that is read and discarded, so that the client can read the response.
const DISCARD_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Time limit for this.
const DISCARD_TIME_MAX: Duration = Duration::from_secs(5);

/// Permission to read a large body. Each connection has only one, because HTTP/2 clients can send many requests at
/// once. Stored as an extension of the request.
#[derive(Clone, Debug)]
pub struct BodyTurn(Arc<Semaphore>);

impl Default for BodyTurn {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(1)))
    }
}

/// Like [`read`], for bodies of more than [`JSON_BODY_BYTES_MAX`]. Waits for the permission of the connection.
pub async fn read_large<B>(
    body: Pin<&mut B>,
    max: usize,
    turn: Option<&BodyTurn>,
) -> Result<Bytes, BodyError>
where
    B: Body<Data = Bytes> + ?Sized,
{
    // The semaphore is never closed.
    let _turn = match turn {
        Some(BodyTurn(turn)) => turn.acquire().await.ok(),
        None => None,
    };
    read(body, max).await
}

/// Reads the whole body, if it has at most `max` bytes and arrives within [`BODY_TIME_MAX`]. An announced size above
/// the limit is refused before anything is read. Memory grows only with the received data.
pub async fn read<B>(body: Pin<&mut B>, max: usize) -> Result<Bytes, BodyError>
where
    B: Body<Data = Bytes> + ?Sized,
{
    if body.size_hint().lower() > max as u64 {
        return Err(BodyError::TooLarge { max });
    }
    let mut whole = BytesMut::new();
    timeout(BODY_TIME_MAX, take(body, max, |data| whole.extend_from_slice(&data)))
        .await
        .map_err(|_| BodyError::TooSlow)??;
    Ok(whole.freeze())
}

/// Discards the part of the body that the request did not need. If the connection closes while data is unread, the
/// client gets a connection error instead of the response or of its end. Bodies with a large announced size are not read.
pub async fn discard<B>(body: Pin<&mut B>)
where
    B: Body<Data = Bytes> + ?Sized,
{
    if !body.is_end_stream() && body.size_hint().lower() <= DISCARD_BYTES_MAX as u64 {
        // The response is sent in any case.
        let _ = timeout(DISCARD_TIME_MAX, take(body, DISCARD_BYTES_MAX, drop)).await;
    }
}

async fn take<B: Body<Data = Bytes> + ?Sized>(
    mut body: Pin<&mut B>,
    max: usize,
    mut consume: impl FnMut(Bytes),
) -> Result<(), BodyError> {
    let mut taken = 0;
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_| BodyError::Broken)?;
        // The protocol does not use trailers.
        let Ok(data) = frame.into_data() else { continue };
        taken += data.len();
        if taken > max {
            return Err(BodyError::TooLarge { max });
        }
        consume(data);
    }
    Ok(())
}
