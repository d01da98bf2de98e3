//! Tests of the frontend with streams in memory. They check the frames that clients receive.

pub mod client;
mod device;
pub mod event_log;
mod frontend;
mod memory;
mod receiving;
mod refusals;
mod requests;
mod tokens;
