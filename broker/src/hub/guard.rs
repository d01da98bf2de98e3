//! Monitors free disk space and memory. They are sampled, so the limits include a reserve.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ironhub_cluster::partition::Node;

use crate::clock;
use crate::config::Config;
use crate::hub::disk_levels::{DiskLevels, Refusal};
use crate::leader::context::NodeCondition;
use crate::metrics;
use crate::partition::PartitionMachine;

pub use crate::blob::disk_space::{Space, space};

/// Interval between samples. If the disk fills up faster, the log itself refuses writes.
const SAMPLE_EVERY: Duration = Duration::from_millis(250);

/// Pause after connections were closed because of their memory, so that the process can return it.
const RELEASE_PAUSE: Duration = Duration::from_secs(2);

/// Default of the free space below which telemetry is refused: a twentieth of the file system.
pub fn disk_reserve(space: Space) -> u64 {
    (space.size / 20).clamp(32 << 20, 1 << 30)
}

/// The levels of free disk space at which this node refuses writes.
pub fn disk_levels(config: &Config) -> DiskLevels {
    let space = space(&config.data_dir).unwrap_or(Space { size: 0, free: 0 });
    DiskLevels::new(space.size, config.disk_reserve.unwrap_or_else(|| disk_reserve(space)))
}

/// Monitors disk and memory until the future is dropped. Updates `condition`, which limits telemetry and logins. Tells
/// `node` when it must shorten its log, and when it must refuse all other writes.
pub async fn watch(
    data_dir: PathBuf,
    levels: DiskLevels,
    memory_max: u64,
    condition: NodeCondition,
    node: Arc<Node<PartitionMachine>>,
    mut sampled: impl FnMut(),
) {
    let mut long_log = Refusal::default();
    let mut telemetry = Refusal::default();
    let mut registry = Refusal::default();
    let mut sampled_at = Instant::now();
    let mut released_at: Option<Instant> = None;
    loop {
        let disk = space(&data_dir).unwrap_or(Space { size: 0, free: u64::MAX });
        let free = disk.free;
        if long_log.update(free, levels.slowdown) {
            node.set_space_low(long_log.is_active());
        }
        if telemetry.update(free, levels.telemetry) {
            log_refusal("telemetry", telemetry, free, levels.telemetry);
        }
        if registry.update(free, levels.registry) {
            log_refusal("registry changes", registry, free, levels.registry);
            node.set_storage_full(registry.is_active());
        }
        metrics::process::disk_refusals(telemetry.is_active(), registry.is_active());
        let elapsed = std::mem::replace(&mut sampled_at, Instant::now()).elapsed();
        condition.disk.update(levels.device_rate(free), elapsed, telemetry.is_active());
        let (burst, rate) = levels.device_budget(free);
        condition.disk.update_budget(burst, rate, elapsed);
        condition.disk_shortage.store(levels.shortage(free), Ordering::Relaxed);
        let resident = metrics::process::sample(disk, memory_max);
        // The clients that use most make room before others are refused.
        let excess = resident.saturating_sub(memory_max / 8 * 7);
        condition.memory.set_low(excess > 0);
        if excess > 0 && released_at.is_none_or(|at| at.elapsed() >= RELEASE_PAUSE) {
            let mut closed =
                condition.memory.release(usize::try_from(excess).unwrap_or(usize::MAX));
            if closed == 0 && excess > memory_max / 16 {
                closed = condition.memory.release_group(excess as f64 / resident as f64);
            }
            if closed > 0 {
                released_at = Some(Instant::now());
                tracing::warn!(
                    resident,
                    memory_max,
                    closed,
                    "memory low: largest connections closed"
                );
            }
        }
        let is_exhausted = resident > memory_max;
        if condition.memory.set_exhausted(is_exhausted) {
            tracing::warn!(
                resident,
                memory_max,
                is_exhausted,
                "memory use has crossed the limit; above it, new connections are refused"
            );
        }
        sampled();
        clock::sleep_aligned(SAMPLE_EVERY).await;
    }
}

fn log_refusal(writes: &str, refusal: Refusal, free: u64, level: u64) {
    if refusal.is_active() {
        tracing::error!(free, level, "disk space low: {writes} refused");
    } else {
        tracing::info!(free, "disk space sufficient again: {writes} accepted");
    }
}
