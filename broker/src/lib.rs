//! The hub. Its modules are layers, and each one imports only those below it:
//!
//! | layer | purpose |
//! | --- | --- |
//! | [`backup`] | the commands `ironhub backup`, which need a client and the storage of a node |
//! | [`node`] | the process: its storage, its replicas and its place in the cluster |
//! | `hub` | starts and stops all layers below |
//! | [`frontends`], `tasks` | the protocols of clients; jobs, imports and exports |
//! | [`router`] | the interface for frontends: requests, and sessions that follow their leaders |
//! | [`leader`] | answers requests: device actors, queries, event logs, deliveries |
//! | `links` | connections to the leaders on other nodes |
//! | [`partition`] | the replicated state machine and its records |
//! | [`config`], `changes`, `clock`, `device_log`, [`metrics`] | used by all layers |
//!
//! To follow a message, start in `frontends/mqtt`. `docs/internals/architecture.md` describes its path, and
//! `cargo test -p ironhub-tidy` checks the imports.
//!
//! Some parts are separate crates, so that a change does not compile everything again. They are re-exported as modules:
//! `crate::net` is the crate `ironhub-net`.

#![allow(missing_docs, reason = "a comment that only repeats the name does not help")]

// Unlike that of `std`, this macro does not panic if the reader has closed the pipe.
#[macro_use(eprintln)]
extern crate anstream;

pub mod backup;
pub(crate) mod clock;
pub mod config;
pub(crate) mod defects;
pub(crate) mod device_log;
pub mod frontends;
pub(crate) mod hub;
pub mod leader;
pub(crate) mod links;
pub mod metrics;
mod mqtt_properties;
pub mod node;
pub mod partition;
pub mod router;
pub(crate) mod tasks;

pub use ironhub_blob as blob;
pub use ironhub_client as client;
pub use ironhub_net as net;
pub use ironhub_net::outbound;
