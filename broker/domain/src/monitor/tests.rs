use std::collections::BTreeSet;

use super::*;

/// The start of all tests, in Unix seconds.
const START: u64 = 1_800_000_000;

/// For each problem, metrics that cause it. `N` stands for a counter that grows by 10 per second.
const CAUSES: &[(&str, &str)] = &[
    ("NodeDown", "ironhub_cluster_nodes{state=\"down\"} 1"),
    ("NodesShareHost", "ironhub_cluster_nodes_sharing_host 2"),
    ("NoLeader", "ironhub_partitions_leaderless 1"),
    ("MovesBlocked", r#"ironhub_cluster_moves{state="blocked"} 1"#),
    ("NoSpareRoom", "ironhub_cluster_spare_room_missing 1"),
    ("TooFewPartitions", "ironhub_cluster_doubling_due 1"),
    ("DoublingSlow", "ironhub_cluster_splits_remaining 1"),
    ("UpgradeNotFinalized", "ironhub_cluster_upgrade_open 1"),
    ("ReplicaBehind", "ironhub_raft_lag_entries 10001"),
    ("ReplicaFailed", "ironhub_partitions_failed 1"),
    ("ReplicasDiffer", "ironhub_partitions_differing_total N"),
    ("DiskAlmostFull", "ironhub_disk_free_bytes 14\nironhub_disk_size_bytes 100"),
    ("WritesRefused", "ironhub_disk_writes_refused{writes=\"telemetry\"} 1"),
    ("DiskSlow", "ironhub_raft_write_seconds_sum N\nironhub_raft_write_seconds_count N"),
    ("ClockUnconfirmed", "ironhub_clock_unconfirmed 1"),
    ("MemoryHigh", "process_resident_memory_bytes 91\nironhub_memory_limit_bytes 100"),
    (
        "CertificateExpires",
        "ironhub_tls_certificate_start_timestamp_seconds{key=\"rsa\"} 1790000000\n\
         ironhub_tls_certificate_expiry_timestamp_seconds{key=\"rsa\"} 1801000000",
    ),
    ("AuthorityExpires", "ironhub_tls_authority_expiry_timestamp_seconds{key=\"rsa\"} 1820000000"),
    ("OldKeyValid", "ironhub_keys_renewal_start_timestamp_seconds{key=\"storage\"} 1790000000"),
    ("BackupOld", "ironhub_backups_latest_timestamp_seconds 1799000000"),
    ("FilesLost", "ironhub_files_lost 1"),
    ("FilesMissing", "ironhub_files_missing 1"),
    ("FilesDamaged", "ironhub_files_damaged_total N"),
    ("ConnectionsRefused", "ironhub_connections_refused_total{reason=\"full\"} N"),
    ("LoginsRefused", "ironhub_devices_refused 5\nironhub_devices_refused_ratio 0.11"),
    ("DevicesRateLimited", "ironhub_d2c_rate_limited_total N"),
    ("RolloutHalted", "ironhub_rollout_halted{rollout=\"fw\"} 1"),
    ("TelemetryRefused", "ironhub_d2c_refused_total{error=\"busy\"} N"),
    ("EventsOverdue", "ironhub_events_overdue{reader=\"db\"} 1"),
    ("MessagesDropped", "ironhub_routing_dropped_total{endpoint=\"alerts\"} N"),
    ("TopicMessagesDropped", "ironhub_topics_dropped_total{reason=\"queue_full\"} N"),
    ("RetainedLimit", "ironhub_mqtt_refused_publishes_total{reason=\"quota\"} N"),
    ("TopicsStalled", "ironhub_topics_stalled_partitions 1"),
    ("ProvisioningFailing", "ironhub_provisioning_requests_total{result=\"no_hub\"} N"),
];

/// Alerts without a check of the metrics, and the reason.
const OTHER_ALERTS: &[(&str, &str)] = &[
    ("Down", "only a program outside of the hub can tell"),
    ("Restarts", "the events of the nodes show each start"),
    ("LeadersUnbalanced", "the page of the cluster shows the leaders"),
    ("EndpointFailing", "the status takes it from the health of the endpoint, with its error"),
    ("EndpointPaused", "the status takes it from the health of the endpoint, with its backlog"),
    ("DeadLetters", "the status takes it from the health of the endpoint, without delay"),
    ("ConsumerBehind", "the status takes it from the lag, with the next expiry"),
    ("WritesLost", "the status takes it from the stored losses"),
    ("EventsLost", "the status takes it from the stored losses"),
];

fn observe(monitor: &mut Monitor, metrics: &str, seconds: std::ops::Range<u64>) {
    for second in seconds.step_by(10) {
        let text = metrics.replace('N', &(second * 10).to_string());
        monitor.observe(Samples::parse(&text, UnixMs((START + second) * 1000)));
    }
}

fn names(monitor: &Monitor) -> Vec<String> {
    monitor.problems().iter().map(|problem| problem.name.clone()).collect()
}

#[test]
fn each_cause_gives_exactly_its_problem() {
    assert_eq!(CAUSES.len(), CHECKS.len());
    let documented = include_str!("../../../../docs/reference/metrics.md");
    for (name, metrics) in CAUSES {
        let mut monitor = Monitor::default();
        let delay = CHECKS.iter().find(|check| check.name == *name).unwrap().delay_seconds;
        observe(&mut monitor, metrics, 0..120.max(delay + 20));
        assert_eq!(names(&monitor), [*name]);
        for metric in metrics.lines().filter_map(|line| line.split([' ', '{']).next()) {
            let metric = metric.trim_end_matches("_sum").trim_end_matches("_count");
            assert!(documented.contains(&format!("`{metric}`")), "the hub has no {metric}");
        }
    }
}

#[test]
fn each_alert_for_prometheus_has_a_check() {
    let alerts =
        ALERT_RULES.lines().filter_map(|line| line.trim().strip_prefix("- alert: Ironhub"));
    for alert in alerts.clone() {
        assert!(Severity::of_alert(alert).is_some(), "{alert} has no severity");
    }
    assert_eq!(Severity::of_alert("NoLeader"), Some(Severity::Critical));
    assert_eq!(Severity::of_alert("DiskSlow"), Some(Severity::Warning));
    let checks = CHECKS.iter().map(|check| check.name);
    let known = checks.chain(OTHER_ALERTS.iter().map(|(name, _)| *name));
    assert_eq!(alerts.collect::<BTreeSet<_>>(), known.collect());
}

#[test]
fn a_hub_without_any_backup_has_a_problem_two_days_after_its_first_device() {
    for (days, expected) in [(1, &[][..]), (3, &["BackupOld"])] {
        let mut monitor = Monitor::default();
        let metrics =
            format!("ironhub_backups_first_device_timestamp_seconds {}", START - days * 86_400);
        observe(&mut monitor, &metrics, 0..20);
        assert_eq!(names(&monitor), expected);
    }
}

#[test]
fn a_problem_keeps_its_start_and_ends_with_its_cause() {
    let mut monitor = Monitor::default();
    observe(&mut monitor, "ironhub_partitions_leaderless 0", 0..30);
    observe(&mut monitor, "ironhub_partitions_leaderless 2", 30..31);
    assert!(monitor.problems().is_empty(), "an election is no problem");
    observe(&mut monitor, "ironhub_partitions_leaderless 2", 40..200);
    assert_eq!(monitor.problems()[0].since, UnixMs((START + 30) * 1000));
    observe(&mut monitor, "ironhub_partitions_leaderless 0", 200..201);
    assert!(monitor.problems().is_empty());
}

#[test]
fn a_single_loss_stays_visible_for_some_time() {
    let mut monitor = Monitor::default();
    observe(&mut monitor, "", 0..10);
    observe(&mut monitor, "ironhub_routing_dropped_total{endpoint=\"a\"} 1", 10..600);
    assert_eq!(names(&monitor), ["MessagesDropped"]);
    observe(&mut monitor, "ironhub_routing_dropped_total{endpoint=\"a\"} 1", 600..800);
    assert!(monitor.problems().is_empty());
}

#[test]
fn counters_become_rates() {
    let mut monitor = Monitor::default();
    observe(&mut monitor, "ironhub_devices_connected 3\nironhub_d2c_accepted_total N", 0..100);
    assert_eq!(monitor.figures()[..3], [3.0, 10.0, 0.0]);
}

#[test]
fn a_history_has_the_means_of_its_steps_and_a_limited_length() {
    let mut history = History::default();
    let last = START + 25 * 3600;
    for second in (START..=last).step_by(30) {
        history.add(UnixMs(second * 1000), [(second % 60) as f64; FIGURES.len()]);
    }
    assert_eq!(history.points(Span::Hour).len(), 120);
    let day = history.points(Span::Day);
    assert_eq!((day.len(), day[0].1[0], day[1439].0), (1440, 15.0, last));

    // The clock was set back.
    history.add(UnixMs(START * 1000), Figures::default());
    assert_eq!(history.points(Span::Day).len(), 1);
}
