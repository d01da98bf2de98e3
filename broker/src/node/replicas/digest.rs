//! Digests of a partition's state, so that replicas can be compared.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use ironhub_cluster::partition::PartitionHandle;
use ironhub_cluster::storage::{Area, StateView};
use ironhub_domain::ids::PartitionId;
use ring::digest::{Context, SHA256};

use super::comparison::Pace;
use crate::partition::PartitionMachine;

/// How long to wait for a log index that is not applied yet.
const INDEX_TIME: Duration = Duration::from_secs(10);
/// Bytes that are read between two pauses.
const STEP_BYTES: usize = 1 << 20;
/// Length of a pause, compared with the time for the bytes before it.
const PAUSE: u32 = 3;

/// The digest of the state at a log index, or the applied index if the replica is beyond it.
pub(crate) async fn digest_at(
    partition: &PartitionHandle<PartitionMachine>,
    index: u64,
    pace: Pace,
) -> Result<Result<String, u64>, String> {
    let answer = partition.view_at(index).map_err(|error| error.to_string())?;
    let view = match tokio::time::timeout(INDEX_TIME, answer).await {
        Ok(Ok(Ok(view))) => view,
        Ok(Ok(Err(applied))) => return Ok(Err(applied)),
        Ok(Err(_)) => return Err("the node has no replica of this partition".into()),
        Err(_) => return Err(format!("the replica has not applied log index {index}")),
    };
    let id = partition.group().partition();
    let digest = tokio::task::spawn_blocking(move || digest(&*view, id, pace));
    digest.await.map_err(|error| error.to_string())?.map(Ok)
}

/// Makes a thread that reads pause now and then.
pub(super) struct Throttle {
    pace: Pace,
    start: Instant,
    bytes: usize,
}

impl Throttle {
    pub(super) fn new(pace: Pace) -> Self {
        Self { pace, start: Instant::now(), bytes: 0 }
    }

    pub(super) fn count(&mut self, bytes: usize) {
        self.bytes += bytes;
        if self.pace == Pace::Slow && self.bytes >= STEP_BYTES {
            std::thread::sleep(self.start.elapsed() * PAUSE);
            *self = Self::new(self.pace);
        }
    }
}

/// SHA-256 of all rows of a partition, with their lengths.
fn digest(view: &dyn StateView, partition: PartitionId, pace: Pace) -> Result<String, String> {
    let from = partition.group().0.to_be_bytes();
    let to = partition.next().group().0.to_be_bytes();
    let mut digest = Context::new(&SHA256);
    let mut throttle = Throttle::new(pace);
    for area in [Area::Records, Area::Events] {
        digest.update(&[area as u8]);
        view.scan(area, &from, &to, &mut |key, value| {
            for part in [key, value] {
                digest.update(&(part.len() as u64).to_le_bytes());
                digest.update(part);
            }
            throttle.count(key.len() + value.len());
            ControlFlow::Continue(())
        })
        .map_err(|error| error.to_string())?;
    }
    Ok(hex::encode(&digest.finish().as_ref()[..16]))
}
