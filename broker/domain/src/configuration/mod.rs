//! Configurations: desired properties that the hub sets on all twins that match a condition, and keeps set
//! (service-protocols.md 2.11).
//!
//! Services send a [`ConfigurationRequest`], and the hub stores a [`Configuration`]. [`resolve`] computes the settings
//! of a twin from all configurations that target it. Each twin stores the result as [`Assignments`].

pub mod assigned;
pub mod content;
mod deployment;
pub mod direct;
pub mod id;
pub mod import;
pub mod metrics;
pub mod path;
pub mod record;
pub mod request;
pub mod resolve;
mod restore;
pub mod rollout;
pub mod target;
pub mod test_queries;
#[cfg(test)]
mod tests;
pub mod tracker;
pub mod view;

pub use assigned::{Assignment, AssignmentStatus, Assignments};
pub use content::{Content, PreparedConfiguration, Settings};
pub use direct::DirectContent;
pub use id::ConfigurationId;
pub use import::{ConfigurationFault, ConfigurationItem};
pub use metrics::MetricResults;
pub use path::DesiredPath;
pub use record::{Configuration, StoredConfiguration, delete, put};
pub use request::ConfigurationRequest;
pub use resolve::{ApplicableConfiguration, ConfigurationUpdate, Contenders, resolve};
pub use target::{ConfigurationTarget, TargetCondition, TargetSource};
pub use test_queries::TestQueries;
pub use view::ConfigurationView;
