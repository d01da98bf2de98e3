//! The partition engine in a simulated cluster.
//!
//! ```text
//! cargo test --release -p ironhub-cluster --test sim                        # scenarios, and a fixed set of seeds
//! SEED=42 cargo test --release -p ironhub-cluster --test sim chaos          # repeats one random run exactly
//! SIM_SEEDS=1000 cargo test --release -p ironhub-cluster --test sim chaos   # that many runs from a random seed
//! SIM_FOREVER=1 cargo test --release -p ironhub-cluster --test sim chaos    # runs until one fails
//! SEED=42 DEFECT=LeaseRead cargo test --release -p ironhub-cluster --test sim chaos   # with a deliberate defect
//! ```

// Test helpers may panic, like tests.
#![allow(clippy::unwrap_used)]

mod chaos;
mod commands;
mod compaction;
mod damage;
mod defects;
mod election;
mod identity;
mod leader_transfer;
mod membership;
mod recover;
mod replication;
mod rollback;
mod scenario;
mod snapshot;
