//! The rules of the hub. They are synchronous and deterministic: no sockets, clocks or random numbers. Callers pass the
//! time as a parameter.

#![allow(missing_docs, reason = "a comment that only repeats the name does not help")]

pub mod auth;
pub mod blob;
pub mod c2d;
pub mod clock_history;
pub mod configuration;
pub mod console;
pub mod device;
pub mod device_log;
pub mod document;
pub mod duration;
pub mod edge;
pub mod error;
pub mod event;
pub mod fault_injection;
pub mod hub_settings;
pub mod ids;
pub mod job;
pub mod json;
pub mod kafka;
pub mod limits;
pub mod loss;
pub mod method;
pub mod monitor;
pub mod notice;
pub mod partition;
pub mod provisioning;
pub mod query;
pub mod registry;
pub mod routing;
#[cfg(test)]
mod test_values;
pub mod time;
pub mod topics;
pub mod twin;
pub mod upload;
pub mod version;

pub use error::HubError;
