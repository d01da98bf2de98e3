//! The encoding of the types of the domain. The types themselves are documented in `ironhub_domain`.

mod auth;
mod blob;
mod configuration;
mod error;
mod identity;
mod import;
mod job;
mod kafka;
mod message;
mod notice;
mod partition;
mod provisioning;
mod registry;
mod settings;
mod topics;
mod twin;

pub use job::JobRow;
