//! Tests of the built program over real sockets, with one module per frontend.
//!
//! `support` starts a separate hub for each test, with its data in a temporary directory and all listeners on free
//! ports. All modules are part of one test program, so that it is linked only once. Add new modules here.

// Panics in test helpers fail the test.
#![allow(clippy::unwrap_used)]

mod amqp;
mod cli;
mod cli_service;
mod events;
mod http;
mod https;
mod mqtt;
mod mqtt_client;
/// MQTT packets of a client. The tests of the codec define them, and use more of them than these tests.
#[allow(dead_code)]
#[path = "../../wire/src/mqtt/tests/client.rs"]
mod packets;
mod permissions;
mod support;
mod websocket;
