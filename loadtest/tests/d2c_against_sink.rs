//! Runs the scenarios `d2c`, `run` and `connect` against the scenario `sink`. Checks only results that do not depend on time.

#![allow(clippy::unwrap_used)] // clippy does not recognize helper functions of tests

use std::collections::HashSet;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Output, Stdio};

const PROGRAM: &str = env!("CARGO_BIN_EXE_ironhub-loadtest");

/// A sink process, which is killed when this value is dropped.
struct Sink {
    child: Child,
    port: String,
}

impl Sink {
    fn start() -> Self {
        let mut child = Command::new(PROGRAM)
            .args(["sink", "--port", "0"])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let port = line.trim().rsplit(':').next().unwrap().to_owned();
        assert!(port.parse::<u16>().is_ok(), "{line}");
        Self { child, port }
    }

    fn run(&self, words: &str) -> Output {
        Command::new(PROGRAM)
            .args(words.split_whitespace())
            .args(["--no-auth", "--port", &self.port])
            .output()
            .unwrap()
    }

    /// Runs a scenario that must succeed, and returns its JSON report.
    fn report(&self, words: &str) -> serde_json::Value {
        let output = self.run(&format!("{words} --json"));
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success(), "{words}: {text} {:?}", output.stderr);
        serde_json::from_str(&text).unwrap()
    }

    fn pid(&self) -> u32 {
        self.child.id()
    }
}

impl Drop for Sink {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn counts_each_message_once() {
    let sink = Sink::start();
    for (words, connected) in [
        ("d2c --devices 7 --messages 10003", 7),
        ("d2c --devices 7 --messages 10003 --threads 3 --window 1", 7),
        ("d2c --devices 3 --messages 10003 --size 0 --window 65535", 3),
        ("d2c --devices 5 --messages 10003 --rate 100000", 5),
    ] {
        let report = sink.report(&format!("{words} --duration 300"));
        assert_eq!(report["acked"], 10_003, "{words}: {report}");
        assert_eq!(report["connected"], connected, "{words}");
        assert_eq!(report["latency_ms"]["messages"], 10_003, "{words}: {report}");
        assert_eq!(report["errors"], serde_json::json!({}), "{words}");
    }
}

#[test]
fn counts_large_messages_and_messages_with_qos_0() {
    let sink = Sink::start();
    let report = sink.report("d2c --devices 3 --messages 50 --size 262144 --duration 300");
    assert_eq!(report["acked"], 50, "{report}");
    let report = sink.report("d2c --devices 3 --messages 5000 --qos 0 --duration 300");
    assert_eq!((&report["acked"], &report["qos"]), (&5_000.into(), &0.into()), "{report}");
    assert!(report["latency_ms"].is_null(), "{report}");
}

#[test]
fn run_sends_with_qos_0() {
    let sink = Sink::start();
    let words = "run telemetry --protocol mqtt-tcp --qos 0 --rate 500 --warmup 0 --duration 1 --timeout 300";
    let output = Command::new(PROGRAM)
        .args(words.split_whitespace())
        .args(["--no-auth", "--json", "--mqtt-port", &sink.port])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let results: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(results["runs"][0]["loads"][0]["succeeded"], 500, "{results}");
}

/// Runs `d2c` with one device against a broker that the test plays.
fn start_device(words: &str) -> (Child, TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let child = Command::new(PROGRAM)
        .args("d2c --no-auth --json --devices 1 --topic t".split_whitespace())
        .args(["--host", &listener.local_addr().unwrap().to_string()])
        .args(words.split_whitespace())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    (child, listener)
}

/// Accepts the login of the device, reads `count` messages of one byte, and acknowledges those at the positions `answers`.
fn serve_device(listener: &TcpListener, count: usize, answers: &[usize]) -> TcpStream {
    let mut stream = listener.accept().unwrap().0;
    let mut header = [0; 2];
    stream.read_exact(&mut header).unwrap();
    stream.read_exact(&mut vec![0; header[1].into()]).unwrap();
    stream.write_all(&[0x20, 2, 0, 0]).unwrap();
    let mut messages = vec![[0; 8]; count];
    stream.read_exact(messages.as_flattened_mut()).unwrap();
    for message in answers.iter().map(|position| messages[*position]) {
        stream.write_all(&[0x40, 2, message[5], message[6]]).unwrap();
    }
    stream
}

/// Returns the report of a run that must fail.
fn failure_report(child: Child) -> serde_json::Value {
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    // Scripts read this pipe only after the run, so lines of progress would block a long one.
    assert!(output.stderr.is_empty(), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn counts_the_messages_of_a_lost_connection_and_reconnects_on_request() {
    for (words, acked) in [("", 1), ("--reconnect", 2)] {
        let (child, listener) =
            start_device(&format!("--size 1 --messages 4 --window 2 --duration 300 {words}"));
        let mut stream = serve_device(&listener, 2, &[1]);
        stream.read_exact(&mut [0; 8]).unwrap();
        drop(stream);
        let _second = (acked == 2).then(|| serve_device(&listener, 1, &[0]));
        let report = failure_report(child);
        let errors = serde_json::json!({
            "connection: closed by the broker": 1,
            "message sent and not acknowledged": 2,
        });
        assert_eq!((&report["acked"], &report["errors"]), (&acked.into(), &errors), "{report}");
    }
}

#[test]
fn payloads_repeat_no_word() {
    let (child, listener) = start_device("--messages 3 --duration 300 --size 5000");
    let mut stream = serve_device(&listener, 0, &[]);
    let mut messages = [[0; 5008]; 3];
    stream.read_exact(messages.as_flattened_mut()).unwrap();
    drop(stream);
    // Each message begins with the header of PUBLISH, the id of the run, and its time.
    let words: HashSet<_> = messages.iter().flat_map(|message| message[24..].chunks(8)).collect();
    assert_eq!(words.len(), 3 * (5000 - 16) / 8);
    failure_report(child);
}

#[test]
fn a_second_acknowledgement_is_an_error() {
    let (child, listener) = start_device("--size 1 --messages 2 --duration 300");
    let _stream = serve_device(&listener, 2, &[0, 0]);
    let report = failure_report(child);
    assert_eq!(report["acked"], 1, "{report}");
    let kind = "connection: acknowledgement of a message that is not in flight";
    assert_eq!(report["errors"][kind], 1, "{report}");
}

#[test]
fn a_silent_broker_leaves_messages_unacknowledged_and_unsent() {
    let (child, listener) = start_device("--size 1 --rate 20 --window 3 --warmup 0 --duration 1");
    let _stream = serve_device(&listener, 3, &[]);
    let report = failure_report(child);
    let errors = serde_json::json!({ "message sent and not acknowledged": 3 });
    assert_eq!((&report["unsent"], &report["errors"]), (&17.into(), &errors), "{report}");
    assert!(report["latency_ms"].is_null(), "{report}");
}

#[test]
fn measures_the_broker_process() {
    let sink = Sink::start();
    let pid = sink.pid();
    let words = format!("d2c --devices 4 --duration 1 --warmup 0 --pid {pid},{pid}");
    let report = sink.report(&words);
    assert!(report["acked"].as_u64().unwrap() > 0, "{report}");
    assert_eq!(report["processes"]["pids"], serde_json::json!([pid, pid]));
    assert!(report["processes"]["rss_before"].as_u64().unwrap() > 0, "{report}");
    assert!(report["processes"]["rss_peak"].as_u64() >= report["processes"]["rss_after"].as_u64());
}

#[test]
fn opens_and_closes_idle_connections() {
    let sink = Sink::start();
    let words = format!(
        "connect --connections 40 --processes 3 --hold 2 --keep-alive 2 --pid {}",
        sink.pid()
    );
    let report = sink.report(&words);
    assert_eq!((&report["connected"], &report["lost"]), (&40.into(), &0.into()), "{report}");
    assert!(report["pings"].as_u64().unwrap() > 0, "{report}");
    assert!(report["bytes_per_connection"].is_number(), "{report}");
}

#[test]
fn reports_refused_connections() {
    let sink = Sink::start();
    let port = sink.port.clone();
    drop(sink);
    for words in ["d2c --devices 3", "connect --connections 3 --hold 1"] {
        let output = Command::new(PROGRAM)
            .args(words.split_whitespace())
            .args(["--no-auth", "--port", &port, "--json"])
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(1), "{words}");
        let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(report["connected"], 0, "{words}: {report}");
        assert_eq!(report["errors"]["connect: tcp connection refused"], 3, "{words}: {report}");
    }
}
