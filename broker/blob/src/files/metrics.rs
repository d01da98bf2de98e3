//! Metrics of the files on this node.

use metrics::{counter, describe_counter, describe_gauge, gauge};

use super::FilesReport;

const COPIES: &str = "ironhub.files.copies";
const MISSING: &str = "ironhub.files.missing";
const LOST: &str = "ironhub.files.lost";
const DAMAGED: &str = "ironhub.files.damaged.total";
const FETCHED: &str = "ironhub.files.fetched.total";

/// Describes the metrics, and lets the counters start at 0.
pub fn describe() {
    describe_gauge!(COPIES, "Files of which this node has a copy");
    describe_gauge!(MISSING, "Files that this node has yet to fetch from another node");
    describe_gauge!(LOST, "Files of which no node has an intact copy");
    describe_counter!(DAMAGED, "Damaged copies that this node has found");
    describe_counter!(FETCHED, "Missing or damaged copies that this node has fetched");
    counter!(DAMAGED).increment(0);
    counter!(FETCHED).increment(0);
}

pub(super) fn set_copies(copies: u64) {
    gauge!(COPIES).set(copies as f64);
}

pub(super) fn set_report(report: FilesReport) {
    gauge!(MISSING).set(report.missing as f64);
    gauge!(LOST).set(report.lost as f64);
}

pub(super) fn count_damaged() {
    counter!(DAMAGED).increment(1);
}

pub(super) fn count_fetched() {
    counter!(FETCHED).increment(1);
}
