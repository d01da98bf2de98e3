//! Nodes that talk to each other over real sockets on the loopback interface.

#![allow(clippy::unwrap_used, reason = "a test may panic, also in its helper functions")]

mod addresses;
mod authentication;
mod calls;
mod exchange;
mod hub;
mod joining;
mod proxy;
mod renewal;
