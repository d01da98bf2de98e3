//! Runs the fuzz targets with the committed corpus and a fixed number of mutations of it.
//!
//! The same seed gives the same inputs: `FUZZ_SEED=7 FUZZ_RUNS=1000000 cargo test --test fuzz_bounded`.

#![allow(clippy::unwrap_used)]

mod targets;

use std::path::Path;

/// Default number of runs per target. `FUZZ_RUNS` overrides it.
const RUNS: u64 = 200_000;

#[test]
fn amqp_connection() {
    check("amqp_connection", targets::amqp_connection::run);
}

#[test]
fn amqp_value() {
    check("amqp_value", targets::amqp_value::run);
}

#[test]
fn client_hello() {
    check("client_hello", targets::client_hello::run);
}

#[test]
fn mqtt_packet() {
    check("mqtt_packet", targets::mqtt_packet::run);
}

#[test]
fn property_bag() {
    check("property_bag", targets::property_bag::run);
}

#[test]
fn provisioning() {
    check("provisioning", targets::provisioning::run);
}

#[test]
fn username() {
    check("username", targets::username::run);
}

#[test]
fn websocket_frame() {
    check("websocket_frame", targets::websocket_frame::run);
}

fn check(name: &str, run: fn(&[u8])) {
    fuzzer::fuzz(&corpus(name), RUNS, run);
}

/// Reads the committed inputs of a target. Sorted, so that the same seed gives the same inputs.
fn corpus(name: &str) -> Vec<Vec<u8>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus").join(name);
    let entries = std::fs::read_dir(&folder).expect("the target's corpus");
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    assert!(!files.is_empty(), "{}: empty", folder.display());
    files.iter().map(|file| std::fs::read(file).unwrap()).collect()
}
