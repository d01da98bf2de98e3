//! Encoders and decoders for MQTT 3.1.1, AMQP 1.0 and WebSocket frames, and a decoder for the ClientHello of TLS.
//!
//! This crate does no I/O and reads no clock. Decoders check limits before they allocate memory, and do not panic on
//! any input.

// Fields and variants have the names of the specifications, so most of them need no comment.
#![allow(missing_docs)]

pub mod amqp;
pub mod client_hello;
pub mod mqtt;
pub mod provisioning;
pub mod query_string;
pub mod websocket;
