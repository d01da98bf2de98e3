//! All requests, by subject. Their numbers are unique: the file with the answers does not compile without warnings
//! otherwise.

pub mod configurations;
pub mod connections;
pub mod device;
pub mod edge;
pub mod fleet;
pub mod hub;
pub mod inspection;
pub mod jobs;
pub mod kafka;
pub mod losses;
pub mod nodes;
pub mod notices;
pub mod provisioning;
pub mod reads;
pub mod receivers;
pub mod registry;
pub mod retention;
pub mod splits;
pub mod steps;
pub mod tasks;
pub mod topics;
pub mod twins;
