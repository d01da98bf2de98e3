//! Fuzz targets. Each function checks a decoder with one input, and panics if the decoder violates a guarantee.
//! Decoding errors are allowed.
//!
//! The cargo-fuzz targets in `fuzz/` and the tests in `fuzz_bounded.rs` call these functions.

pub mod amqp_connection;
pub mod amqp_value;
pub mod client_hello;
pub mod mqtt_packet;
pub mod property_bag;
pub mod provisioning;
pub mod username;
pub mod websocket_frame;
