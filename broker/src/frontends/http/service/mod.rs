//! The HTTPS endpoints for services, one file for each resource.

pub mod backups;
pub mod bulk;
pub mod certificates;
pub mod cluster;
pub mod configurations;
pub mod connections;
pub mod consumer_groups;
pub mod device_json;
pub mod devices;
pub mod diagnostics;
pub mod digital_twins;
pub mod feedback;
pub mod jobs;
pub mod keys;
pub mod messages;
pub(super) mod module_json;
pub mod modules;
pub mod policies;
pub mod queries;
pub(super) mod request;
pub mod routing;
pub mod settings;
pub mod storage;
pub mod transfers;
mod twin_json;
pub mod twins;
