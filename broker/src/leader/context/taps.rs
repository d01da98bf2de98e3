//! Recordings of the devices that somebody watches. Without one, a batch of messages costs one atomic read here.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use bytes::Bytes;
use ironhub_domain::HubError;
use ironhub_domain::event::{D2cMessage, MessageSource, Origin};
use ironhub_domain::ids::{DeviceId, ModuleId};
use ironhub_domain::time::UnixMs;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::Routes;
use crate::clock;

/// Maximum number of recordings on a node.
const TAPS_MAX: usize = 20;
/// Time for which a recording continues after the last look at it, so that people can ask about its messages.
const KEEP_TIME: Duration = Duration::from_secs(600);
/// Time after the last look from which a recording gives way to a new one.
const UNUSED_TIME: Duration = Duration::from_secs(10);
/// Maximum size of the telemetry in a recording.
const TELEMETRY_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Maximum number of other entries. They have their own list, so that telemetry does not displace them.
const NOTES_MAX: usize = 200;
/// Maximum size of the body of such an entry.
const NOTE_BYTES_MAX: usize = 4096;

/// The recordings of this node.
#[derive(Default)]
pub(crate) struct Taps {
    has_any: AtomicBool,
    /// Locked while `taps` is changed.
    changing: Mutex<()>,
    taps: ArcSwap<HashMap<DeviceId, Arc<Tap>>>,
}

/// The recording of a device and its modules.
pub(crate) struct Tap {
    /// Tells this recording from an earlier one, and from that of another leader.
    pub(crate) id: u32,
    pub(crate) activity: watch::Sender<Activity>,
    last_look: Mutex<Instant>,
}

/// The newest entries of a recording with their numbers, the oldest first.
#[derive(Default)]
pub(crate) struct Activity {
    /// The number of the next entry.
    pub(crate) next: u64,
    pub(crate) telemetry: VecDeque<(u64, Arc<Telemetry>)>,
    telemetry_bytes: usize,
    pub(crate) notes: VecDeque<(u64, Note)>,
}

/// A message from the device. It is here even if no route has selected it.
pub(crate) struct Telemetry {
    pub(crate) time: UnixMs,
    pub(crate) origin: Origin,
    pub(crate) message: D2cMessage,
    /// The routes at that time.
    pub(crate) routes: Arc<Routes>,
    /// The time until the acknowledgement, or the error that the device got.
    pub(crate) stored: Result<Duration, String>,
}

/// Something else that has happened between the device and the hub.
pub(crate) struct Note {
    pub(crate) time: UnixMs,
    pub(crate) kind: &'static str,
    pub(crate) module: Option<ModuleId>,
    /// The start of the body.
    pub(crate) body: Vec<u8>,
    /// The length of the whole body.
    pub(crate) bytes: usize,
    pub(crate) text: String,
}

/// Messages of a watched device that are being stored.
pub(crate) struct WatchedBatch {
    tap: Arc<Tap>,
    start: Instant,
    messages: Vec<Telemetry>,
}

impl Taps {
    pub(crate) fn find(&self, device: &DeviceId) -> Option<Arc<Tap>> {
        self.has_any.load(Ordering::Relaxed).then(|| self.taps.load().get(device).cloned())?
    }

    /// Starts or prolongs the recording of a device. Returns `Busy` if people watch too many others.
    pub(crate) fn open(self: &Arc<Self>, device: &DeviceId) -> Result<Arc<Tap>, HubError> {
        if let Some(tap) = self.find(device) {
            *tap.last_look.lock() = Instant::now();
            return Ok(tap);
        }
        self.change(|taps| {
            let oldest = taps.iter().max_by_key(|(_, tap)| tap.idle_time());
            if let Some((oldest, tap)) = oldest.filter(|_| taps.len() >= TAPS_MAX) {
                if tap.idle_time() < UNUSED_TIME {
                    return Err(HubError::Busy);
                }
                taps.remove(&oldest.clone());
            }
            if taps.is_empty() {
                tokio::spawn(self.clone().expire());
            }
            let tap = taps.entry(device.clone()).or_insert_with(|| {
                let last_look = Mutex::new(Instant::now());
                Arc::new(Tap { id: rand::random(), activity: Default::default(), last_look })
            });
            Ok(tap.clone())
        })
    }

    /// Ends unused recordings. Runs as long as any recording exists.
    async fn expire(self: Arc<Self>) {
        let remove_unused = |taps: &mut HashMap<_, Arc<Tap>>| {
            taps.retain(|_, tap| tap.idle_time() < KEEP_TIME);
            taps.is_empty()
        };
        while !self.change(remove_unused) {
            tokio::time::sleep(UNUSED_TIME).await;
        }
    }

    fn change<T>(&self, change: impl FnOnce(&mut HashMap<DeviceId, Arc<Tap>>) -> T) -> T {
        let _changing = self.changing.lock();
        let mut taps = HashMap::clone(&self.taps.load());
        let result = change(&mut taps);
        self.has_any.store(!taps.is_empty(), Ordering::Relaxed);
        self.taps.store(Arc::new(taps));
        result
    }

    /// Copies the messages if somebody watches their sender.
    pub(super) fn copy_telemetry(
        &self,
        origin: &Origin,
        messages: &[D2cMessage],
        time: UnixMs,
        routes: &ArcSwap<Routes>,
    ) -> Option<Box<WatchedBatch>> {
        let tap =
            self.find(&origin.device).filter(|_| origin.source == MessageSource::Telemetry)?;
        let messages = messages.iter().map(|message| Telemetry {
            time,
            origin: origin.clone(),
            // The body may be a small part of a large buffer.
            message: D2cMessage { body: Bytes::copy_from_slice(&message.body), ..message.clone() },
            routes: routes.load_full(),
            stored: Ok(Duration::ZERO),
        });
        Some(Box::new(WatchedBatch { tap, start: Instant::now(), messages: messages.collect() }))
    }
}

impl Tap {
    fn idle_time(&self) -> Duration {
        self.last_look.lock().elapsed()
    }

    /// Adds an entry. docs/features/console.md lists the kinds.
    pub(crate) fn note(
        &self,
        kind: &'static str,
        module: Option<&ModuleId>,
        body: &[u8],
        text: String,
    ) {
        let bytes = body.len();
        let body = body[..bytes.min(NOTE_BYTES_MAX)].to_vec();
        let note = Note { time: clock::now(), kind, module: module.cloned(), body, bytes, text };
        self.activity.send_modify(|activity| {
            activity.notes.push_back((activity.next, note));
            activity.next += 1;
            activity.notes.drain(..activity.notes.len().saturating_sub(NOTES_MAX));
        });
    }
}

impl WatchedBatch {
    /// Adds the messages to their recording.
    pub(super) fn record(self, result: &Result<(), HubError>) {
        let stored =
            result.as_ref().map(|()| self.start.elapsed()).map_err(HubError::client_message);
        self.tap.activity.send_modify(|activity| {
            for message in self.messages {
                activity.add(Telemetry { stored: stored.clone(), ..message });
            }
        });
    }
}

impl Activity {
    fn add(&mut self, telemetry: Telemetry) {
        self.telemetry_bytes += telemetry.size();
        self.telemetry.push_back((self.next, Arc::new(telemetry)));
        self.next += 1;
        while self.telemetry_bytes > TELEMETRY_BYTES_MAX
            && let Some((_, oldest)) = self.telemetry.pop_front()
        {
            self.telemetry_bytes -= oldest.size();
        }
    }
}

impl Telemetry {
    fn size(&self) -> usize {
        // Each property is two allocations, however short it is.
        size_of::<Self>() + self.message.counted_size() + 64 * self.message.properties.len()
    }
}
