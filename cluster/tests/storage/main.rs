//! The log and the state store, on simulated and on real disks.

#![allow(clippy::unwrap_used, reason = "a test may panic, its helpers too")]

mod any_damage;
mod full_disk;
mod log;
mod log_damage;
mod log_end;
mod rocks;
mod segments;
mod state_store;
