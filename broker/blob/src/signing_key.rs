//! The signing key. After a renewal, the old key is valid until it is ended. Its tokens then become invalid, and transfers end.
//! So do the transfers of a device whose credential is removed.

use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use ironhub_client::atomic_file::write_secret;
use ironhub_client::storage_key::StorageKey;
use ironhub_domain::time::UnixMs;
use ironhub_net::Abort;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::bearer::Bearer;
use super::error::BlobError;
use super::sas::{SasError, SasKey};

/// Longest body, in bytes, that may be sent completely after its authorization ends. Longer ones could stay in buffers
/// for long.
const BUFFERED_BYTES_MAX: u64 = 64 * 1024;

/// The current and the old signing key, and notifications about the end of a key.
pub struct SigningKey {
    file: PathBuf,
    key: ArcSwap<SasKey>,
    old: ArcSwapOption<SasKey>,
    /// Time of the last request with the old key, in milliseconds since 1970.
    old_used: AtomicU64,
    /// Number of keys that ended.
    renewals: watch::Sender<u64>,
    /// Held during a renewal, so that the file and the key stay the same.
    renewing: Mutex<()>,
}

impl SigningKey {
    /// Reads the key file, or creates it.
    pub(super) fn open(file: PathBuf) -> anyhow::Result<Self> {
        let key = ArcSwap::from_pointee(SasKey(StorageKey::open(&file)?));
        let old = ArcSwapOption::from_pointee(StorageKey::read(&old_file(&file)).ok().map(SasKey));
        let renewals = watch::Sender::new(0);
        let renewing = Mutex::default();
        Ok(Self { file, key, old, old_used: AtomicU64::new(0), renewals, renewing })
    }

    /// The current key.
    pub fn current(&self) -> Arc<SasKey> {
        self.key.load_full()
    }

    /// Checks a request with the current key, and with the old one if necessary. Returns the key that signed it.
    pub(super) fn check<T>(
        &self,
        now: UnixMs,
        check: impl Fn(&SasKey) -> Result<T, SasError>,
    ) -> Result<(T, Arc<SasKey>), SasError> {
        let current = self.current();
        match (check(&current), self.old.load_full()) {
            (Err(SasError::Signature), Some(old)) => {
                let checked = check(&old)?;
                self.old_used.store(now.0, Ordering::Relaxed);
                Ok((checked, old))
            }
            (checked, _) => Ok((checked?, current)),
        }
    }

    /// Time of the last request with the old key.
    pub(super) fn old_used(&self) -> Option<UnixMs> {
        Some(UnixMs(self.old_used.load(Ordering::Relaxed))).filter(|time| time.0 > 0)
    }

    /// Replaces the key and its file. The old key stays valid if `keep_old` is true. Blocks.
    pub(super) fn renew(&self, keep_old: bool) -> anyhow::Result<()> {
        let _turn = self.renewing.lock();
        if keep_old {
            let current = self.current();
            write_secret(&old_file(&self.file), current.bytes())?;
            self.old_used.store(0, Ordering::Relaxed);
            self.old.store(Some(current));
        }
        self.key.store(SasKey(StorageKey::renew(&self.file)?).into());
        if !keep_old {
            self.forget_old()?;
        }
        Ok(())
    }

    /// Takes over the keys in the files. If one is no longer valid, all transfers end. Blocks.
    pub(super) fn reload(&self) -> anyhow::Result<()> {
        let _turn = self.renewing.lock();
        let key = Arc::new(SasKey(StorageKey::read(&self.file)?));
        let old = StorageKey::read(&old_file(&self.file)).ok().map(SasKey).map(Arc::new);
        let valid = [Some(key.clone()), old.clone()];
        let before = [Some(self.key.swap(key)), self.old.swap(old)];
        let mut known = before.iter().flatten();
        if known.any(|known| valid.iter().flatten().all(|key| key.bytes() != known.bytes())) {
            self.old_used.store(0, Ordering::Relaxed);
            self.renewals.send_modify(|count| *count += 1);
        }
        Ok(())
    }

    /// Makes the old key invalid. Blocks.
    pub(super) fn end_old(&self) -> anyhow::Result<()> {
        let _turn = self.renewing.lock();
        self.forget_old()
    }

    fn forget_old(&self) -> anyhow::Result<()> {
        let file = old_file(&self.file);
        if file.exists() {
            write_secret(&file, b"")?;
        }
        self.old.store(None);
        self.renewals.send_modify(|count| *count += 1);
        Ok(())
    }

    /// Returns a handle by which a transfer notices that the key that authorized it was renewed.
    pub(super) fn watch(&self) -> Authorization {
        Authorization { renewals: self.renewals.subscribe(), bearer: None }
    }
}

/// The file of the old key. It is empty if there is none.
fn old_file(file: &Path) -> PathBuf {
    file.with_extension("key.old")
}

/// The authorization of a running transfer. See [`SigningKey::watch`].
#[derive(Clone)]
pub(super) struct Authorization {
    renewals: watch::Receiver<u64>,
    /// The device, if the transfer uses an upload URL.
    pub(super) bearer: Option<Bearer>,
}

impl Authorization {
    /// Returns the error for the client when the key is replaced, or when the device's credential is removed.
    pub(super) async fn wait_for_end(&mut self) -> BlobError {
        let Self { renewals, bearer } = self;
        let renewed = async {
            if renewals.changed().await.is_err() {
                std::future::pending().await
            }
            SasError::Signature.into()
        };
        match bearer {
            None => renewed.await,
            Some(bearer) => tokio::select! {
                error = renewed => error,
                error = bearer.wait_for_end() => error,
            },
        }
    }

    fn has_ended(&self) -> bool {
        self.renewals.has_changed().unwrap_or(false)
            || self.bearer.as_ref().is_some_and(Bearer::has_ended)
    }

    /// Wraps a body so that it fails when the authorization ends. If the body is long, this also aborts the connection,
    /// so that buffered data is not sent any more.
    pub(super) fn guard_body<B: Body>(self, body: B, connection: Option<Abort>) -> GuardedBody<B> {
        let is_long = body.size_hint().upper().is_none_or(|bytes| bytes > BUFFERED_BYTES_MAX);
        let connection = connection.filter(|_| is_long);
        let watcher = connection.clone().map(|connection| {
            let mut authorization = self.clone();
            let watcher = tokio::spawn(async move {
                authorization.wait_for_end().await;
                connection.abort();
            });
            Watcher(watcher)
        });
        GuardedBody { body, authorization: self, connection, _watcher: watcher }
    }
}

/// See [`Authorization::guard_body`].
pub(super) struct GuardedBody<B> {
    body: B,
    authorization: Authorization,
    connection: Option<Abort>,
    _watcher: Option<Watcher>,
}

/// Aborts a task on drop.
struct Watcher(JoinHandle<()>);

impl Drop for Watcher {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl<B: Body<Data = Bytes, Error = io::Error> + Unpin> Body for GuardedBody<B> {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        if self.authorization.has_ended() {
            self.connection.iter().for_each(Abort::abort);
            let why = "the key or credential that authorized this request was removed";
            return Poll::Ready(Some(Err(io::Error::other(why))));
        }
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_old_key_is_valid_until_it_is_ended() {
        let dir = std::env::temp_dir().join(format!("ironhub-signing-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let open = || SigningKey::open(dir.join("blob.key")).unwrap();
        let key = open();
        let first = key.current();
        let is_valid = |key: &SigningKey| {
            let is_first = |candidate: &SasKey| {
                if candidate.bytes() == first.bytes() { Ok(()) } else { Err(SasError::Signature) }
            };
            key.check(UnixMs(7), is_first).is_ok()
        };
        let authorization = key.watch();
        key.renew(true).unwrap();
        assert!(is_valid(&key) && is_valid(&open()), "also after a restart");
        assert_eq!(key.old_used(), Some(UnixMs(7)));
        assert!(!authorization.clone().has_ended(), "transfers continue");
        key.end_old().unwrap();
        assert!(!is_valid(&key) && !is_valid(&open()));
        assert!(authorization.clone().has_ended());
        fs::remove_dir_all(dir).unwrap();
    }
}
