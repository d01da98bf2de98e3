//! Tests of the frontend with streams and an event log in memory. They check the frames that clients receive.

pub mod client;
mod device;
pub mod hub;
mod memory;
mod receiving;
mod refusals;
mod requests;
mod tokens;
