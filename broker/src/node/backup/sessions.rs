//! The backups that clients or the leader are reading from this node.
//!
//! Each one has a thread that stays one entry ahead of its reader, so a backup of any size needs a few megabytes.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use anyhow::Context;
use bytes::Bytes;
use ironhub_domain::HubError;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::format::{BackupEntry, Encoder};
use crate::node::refuse;

/// Each backup keeps deleted rows on the disk until it ends.
const SESSIONS_MAX: usize = 4;
/// Time without a request after which a backup ends. A client may need it to upload what it has read.
const IDLE_MAX: Duration = Duration::from_secs(300);
/// Time without a request after which a backup gives way to a new one.
const IDLE_WHEN_FULL: Duration = Duration::from_secs(15);
/// Time after which a reader gets an empty part, so that its request does not time out.
const PART_WAIT: Duration = Duration::from_secs(5);
/// The `nice` value of the threads. Devices go first, but a backup also ends on a busy hub.
const NICENESS: i32 = 10;

/// Passes the entries of a backup to its reader.
pub(super) struct Output {
    encoder: Encoder,
    parts: mpsc::Sender<Result<Bytes, String>>,
    /// The runtime of the node, for calls to other nodes.
    pub(super) runtime: Handle,
}

impl Output {
    /// Waits for the reader. Fails if it is gone.
    pub(super) fn send(&mut self, entry: &BackupEntry) -> anyhow::Result<()> {
        self.parts.blocking_send(Ok(self.encoder.encode(entry))).ok().context("nobody reads it")
    }
}

struct RunningBackup {
    cursor: Arc<tokio::sync::Mutex<Cursor>>,
    used: Instant,
}

struct Cursor {
    parts: mpsc::Receiver<Result<Bytes, String>>,
    /// Number of the next part.
    next: u64,
    /// The part before it, for a reader whose connection broke.
    previous: Bytes,
}

/// The running backups, by id.
#[derive(Clone)]
pub(in crate::node) struct RunningBackups {
    sessions: Arc<Mutex<BTreeMap<u64, RunningBackup>>>,
    /// The id of a backup that is still opening its views.
    starting: Arc<Mutex<Weak<u64>>>,
    runtime: Handle,
}

impl RunningBackups {
    /// Must be called on the runtime of the node, because the runtimes of the hub end when another node leads.
    pub(in crate::node) fn new() -> Self {
        Self { sessions: Arc::default(), starting: Arc::default(), runtime: Handle::current() }
    }

    /// Makes a backup the [newest](Self::newest) one until the result is dropped.
    pub(super) fn announce(&self, id: u64) -> Arc<u64> {
        let id = Arc::new(id);
        *self.starting.lock() = Arc::downgrade(&id);
        id
    }

    /// The backup for which all nodes keep their released files.
    pub(in crate::node) fn newest(&self) -> Option<u64> {
        self.ids().pop().max(self.starting.lock().upgrade().as_deref().copied())
    }

    pub(super) fn runtime(&self) -> Handle {
        self.runtime.clone()
    }

    /// Runs `write` in a new thread. Returns the id of the session: `id`, or the next free one.
    pub(super) fn start(
        &self,
        mut id: u64,
        write: impl FnOnce(&mut Output) -> anyhow::Result<()> + Send + 'static,
    ) -> Result<u64, HubError> {
        let mut sessions = self.sessions.lock();
        if sessions.len() >= SESSIONS_MAX {
            sessions.retain(|_, session| session.used.elapsed() < IDLE_WHEN_FULL);
        }
        if sessions.len() >= SESSIONS_MAX {
            return refuse(format!(
                "{SESSIONS_MAX} backups are running; try again in {} s, when those of killed clients have ended",
                IDLE_WHEN_FULL.as_secs()
            ));
        }
        while sessions.contains_key(&id) {
            id += 1;
        }
        let (sender, parts) = mpsc::channel(1);
        let runtime = self.runtime.clone();
        let mut output = Output { encoder: Encoder::default(), parts: sender, runtime };
        let thread = std::thread::Builder::new().name("backup".into()).spawn(move || {
            // SAFETY: the call has no preconditions. On Linux it applies only to this thread.
            unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, NICENESS) };
            if let Err(error) = write(&mut output) {
                tracing::warn!(id, error = format!("{error:#}"), "a backup has ended early");
                // Fails if the reader is gone.
                drop(output.parts.blocking_send(Err(format!("{error:#}"))));
            }
        });
        thread.map_err(|error| HubError::Internal(format!("starting a backup: {error}")))?;
        let cursor = Arc::new(Cursor { parts, next: 0, previous: Bytes::new() }.into());
        sessions.insert(id, RunningBackup { cursor, used: Instant::now() });
        self.runtime.spawn(self.clone().expire(id));
        Ok(id)
    }

    async fn expire(self, id: u64) {
        while let Some(rest) = self.time_left(id) {
            tokio::time::sleep(rest).await;
        }
        self.end(id);
    }

    fn time_left(&self, id: u64) -> Option<Duration> {
        IDLE_MAX.checked_sub(self.sessions.lock().get(&id)?.used.elapsed())
    }

    /// Returns the next part, or the previous one again. `None` after the last part, which ends the session.
    pub(in crate::node) async fn read(
        &self,
        id: u64,
        part: u64,
    ) -> Result<Option<Bytes>, HubError> {
        let cursor = self.sessions.lock().get_mut(&id).map(|session| {
            session.used = Instant::now();
            session.cursor.clone()
        });
        let Some(cursor) = cursor else {
            return refuse(format!(
                "backup {id} has ended, or another node leads now; start a new one"
            ));
        };
        let mut cursor = cursor.lock().await;
        if cursor.next.checked_sub(1) == Some(part) {
            return Ok(Some(cursor.previous.clone()));
        }
        if part != cursor.next {
            return refuse(format!("the next part of backup {id} is {}, not {part}", cursor.next));
        }
        cursor.previous = match tokio::time::timeout(PART_WAIT, cursor.parts.recv()).await {
            Err(_) => Bytes::new(),
            Ok(Some(Ok(part))) => part,
            Ok(end) => {
                self.end(id);
                return end
                    .transpose()
                    .or_else(|error| refuse(format!("the backup failed: {error}")));
            }
        };
        cursor.next += 1;
        Ok(Some(cursor.previous.clone()))
    }

    /// Ends a session and its thread, if it exists.
    pub(in crate::node) fn end(&self, id: u64) {
        self.sessions.lock().remove(&id);
    }

    pub(in crate::node) fn ids(&self) -> Vec<u64> {
        self.sessions.lock().keys().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::format::Header;
    use super::*;

    fn write_forever(output: &mut Output) -> anyhow::Result<()> {
        (0..).try_for_each(|bytes| {
            output.send(&BackupEntry::Header(Header { bytes, ..Header::default() }))
        })
    }

    #[tokio::test]
    async fn parts_are_read_in_order_and_the_previous_one_again() {
        let sessions = RunningBackups::new();
        let id = sessions.start(7, write_forever).unwrap();
        let first = sessions.read(id, 0).await.unwrap();
        assert_eq!(sessions.read(id, 0).await.unwrap(), first);
        assert!(sessions.read(id, 2).await.is_err());
        assert_ne!(sessions.read(id, 1).await.unwrap(), first);
        assert!(sessions.read(id, 0).await.is_err());
    }

    #[tokio::test]
    async fn a_failure_is_never_taken_for_the_end() {
        let sessions = RunningBackups::new();
        let id = sessions.start(7, |_| anyhow::bail!("bad sector")).unwrap();
        assert!(sessions.read(id, 0).await.unwrap_err().to_string().contains("bad sector"));
        assert!(sessions.read(id, 0).await.is_err());
    }

    #[tokio::test]
    async fn sessions_are_limited_and_idle_ones_give_way() {
        let sessions = RunningBackups::new();
        for _ in 0..SESSIONS_MAX {
            sessions.start(1, write_forever).unwrap();
        }
        assert!(sessions.start(9, write_forever).is_err());
        sessions.sessions.lock().get_mut(&2).unwrap().used -= IDLE_WHEN_FULL;
        sessions.start(9, write_forever).unwrap();
        assert_eq!(sessions.ids(), [1, 3, 4, 9]);
    }
}
