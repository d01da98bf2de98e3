//! The problems that a node finds in its metrics. Each has the name and the condition of an alert for Prometheus, but appears
//! sooner, because it wakes nobody up. `docs/operations/runbooks` has a page for each name.

use super::samples::Window;

const DAY: f64 = 86_400.0;

/// The subject of each problem, such as an endpoint, and a sentence about it.
type Findings = Vec<(String, String)>;

#[derive(Clone, Copy)]
pub(super) struct Check {
    pub(super) name: &'static str,
    /// Time for which the condition must hold.
    pub(super) delay_seconds: u64,
    /// Time for which the problem stays after its condition has ended, so that people see single events.
    pub(super) keep_seconds: u64,
    pub(super) advice: &'static str,
    pub(super) find: fn(&Window<'_>) -> Findings,
}

const fn check(
    name: &'static str,
    advice: &'static str,
    find: fn(&Window<'_>) -> Findings,
) -> Check {
    Check { name, delay_seconds: 0, keep_seconds: 0, advice, find }
}

impl Check {
    const fn after(self, delay_seconds: u64) -> Self {
        Self { delay_seconds, ..self }
    }

    const fn keep(self, keep_seconds: u64) -> Self {
        Self { keep_seconds, ..self }
    }
}

pub(super) const CHECKS: &[Check] = &[
    check(
        "NodeDown",
        "Start it, or repair its network. Partitions can stop if another node fails.",
        |window| {
            let states = window.now.sums_by("ironhub_cluster_nodes", "state");
            when(states.get("down") > Some(&0.0), "A node is down".into())
        },
    ),
    check("NodesShareHost", "Move a node to another machine.", |window| {
        above(
            window,
            "ironhub_cluster_nodes_sharing_host",
            1.0,
            "{} nodes of a partition run on the same host",
        )
    }),
    check(
        "NoLeader",
        "Start the nodes that are down, and check the network between them.",
        |window| {
            above(window, "ironhub_partitions_leaderless", 0.0, "Partitions without a leader: {}")
        },
    )
    .after(3),
    check("MovesBlocked", "`ironhub cluster status` shows why they wait.", |window| {
        let states = window.now.sums_by("ironhub_cluster_moves", "state");
        when(states.get("blocked") > Some(&0.0), "Replicas cannot move".into())
    })
    .after(60),
    check("NoSpareRoom", "Add nodes or disk space, or lower `events.retention_hours`.", |window| {
        above(
            window,
            "ironhub_cluster_spare_room_missing",
            0.0,
            "The hub is too full to replace a lost node",
        )
    })
    .after(30),
    check("TooFewPartitions", "Run `ironhub partition double`.", |window| {
        above(window, "ironhub_cluster_doubling_due", 0.0, "The hub has outgrown its partitions")
    })
    .after(600),
    check("DoublingSlow", "`ironhub cluster status` shows why it waits.", |window| {
        above(
            window,
            "ironhub_cluster_splits_remaining",
            0.0,
            "Partitions that have yet to be split: {}",
        )
    })
    .after(1800),
    check("UpgradeNotFinalized", "Run `ironhub cluster finalize`, or roll back.", |window| {
        above(
            window,
            "ironhub_cluster_upgrade_open",
            0.0,
            "The hub does not use the version of its programs",
        )
    })
    .after(86_400),
    check("ReplicaBehind", "Do not stop another node until it has caught up.", |window| {
        above(window, "ironhub_raft_lag_entries", 10_000.0, "A node is {} log entries behind")
    })
    .after(30),
    check(
        "ReplicaFailed",
        "Read the log of the node. A single node needs a backup only if its records are damaged.",
        |window| {
            above(
                window,
                "ironhub_partitions_failed",
                0.0,
                "Replicas that failed or are damaged: {}",
            )
        },
    ),
    check("ReplicasDiffer", "Run `ironhub cluster verify`, and check the disks.", |window| {
        when(
            window.increase("ironhub_partitions_differing_total") > 0.0,
            "Replicas differed".into(),
        )
    })
    .keep(86_400),
    check("DiskAlmostFull", "Enlarge the disk, or lower `events.retention_hours`.", |window| {
        let free =
            window.now.sum("ironhub_disk_free_bytes") / window.now.sum("ironhub_disk_size_bytes");
        when(free < 0.15, format!("The disk has {:.0} % free space", free * 100.0))
    }),
    check("WritesRefused", "Enlarge the disk, or lower `events.retention_hours`.", |window| {
        let kinds = window.now.sums_by("ironhub_disk_writes_refused", "writes");
        each(kinds, |kind, is_refused| {
            (is_refused > 0.0).then(|| format!("The disk is too full for {kind} writes"))
        })
    }),
    check("DiskSlow", "Use a faster disk, or one that nothing else uses.", |window| {
        let seconds = window.write_seconds().unwrap_or_default();
        when(seconds > 0.1, format!("A synced write takes {:.0} ms", seconds * 1000.0))
    })
    .after(60),
    check(
        "ClockUnconfirmed",
        "Synchronize the clocks of all nodes with a time server.",
        |window| above(window, "ironhub_clock_unconfirmed", 0.0, "The clock may be wrong"),
    )
    .after(60),
    check(
        "MemoryHigh",
        "Give the node more memory. At its limit it refuses connections.",
        |window| {
            let limit = window.now.sum("ironhub_memory_limit_bytes");
            let used = window.now.sum("process_resident_memory_bytes") / limit;
            when(limit > 0.0 && used > 0.9, format!("{:.0} % of the memory is used", used * 100.0))
        },
    ),
    check("CertificateExpires", "Replace the files of `tls.cert` and `tls.key`.", |window| {
        let starts = window.now.sums_by("ironhub_tls_certificate_start_timestamp_seconds", "key");
        let ends = window.now.sums_by("ironhub_tls_certificate_expiry_timestamp_seconds", "key");
        each(ends, |key, end| {
            let left = -age(window, end);
            (left < ((end - starts.get(key)?) / 5.0).min(14.0 * DAY))
                .then(|| format!("The {key} certificate is valid for {} more days", days(left)))
        })
    }),
    check(
        "AuthorityExpires",
        "Run `ironhub key renew`, and give clients the new ca.pem.",
        |window| {
            each(
                window.now.sums_by("ironhub_tls_authority_expiry_timestamp_seconds", "key"),
                |key, end| {
                    let left = -age(window, end);
                    (left < 365.0 * DAY).then(|| {
                        format!("The {key} authority is valid for {} more days", days(left))
                    })
                },
            )
        },
    ),
    check(
        "OldKeyValid",
        "Complete the renewal; `ironhub key list` shows the next step.",
        |window| {
            each(
                window.now.sums_by("ironhub_keys_renewal_start_timestamp_seconds", "key"),
                |key, start| {
                    (start > 0.0 && age(window, start) > 30.0 * DAY)
                        .then(|| format!("The old {key} is still valid after its renewal"))
                },
            )
        },
    ),
    check("BackupOld", "Schedule `ironhub backup create`, or check its job.", |window| {
        let first_device = window.now.sum("ironhub_backups_first_device_timestamp_seconds");
        if first_device > 0.0 {
            return when(
                age(window, first_device) > 2.0 * DAY,
                "The hub has never been backed up".into(),
            );
        }
        let latest = window.now.sum("ironhub_backups_latest_timestamp_seconds");
        let summary = format!("The newest backup is {} days old", days(age(window, latest)));
        when(latest > 0.0 && age(window, latest) > 2.0 * DAY, summary)
    }),
    check("FilesLost", "Start the nodes that are down, or restore a backup.", |window| {
        above(window, "ironhub_files_lost", 0.0, "Files without an intact copy: {}")
    })
    .after(30),
    check("FilesMissing", "Do not stop another node until it has fetched them.", |window| {
        above(window, "ironhub_files_missing", 0.0, "Files that a node has yet to fetch: {}")
    })
    .after(60),
    check(
        "FilesDamaged",
        "Check the disk. The node fetches intact copies if others have them.",
        |window| {
            when(window.increase("ironhub_files_damaged_total") > 0.0, "Files were damaged".into())
        },
    )
    .keep(3600),
    check(
        "ConnectionsRefused",
        "Raise the limit, or find the client with `ironhub device log`.",
        |window| {
            each(
                window.increases_by("ironhub_connections_refused_total", "reason"),
                |reason, count| {
                    (reason != "stopping" && count > window.seconds())
                        .then(|| format!("Connections are refused at the limit `{reason}`"))
                },
            )
        },
    )
    .after(30),
    check("LoginsRefused", "`ironhub device troubles` counts them by cause.", |window| {
        let count = window.now.sum("ironhub_devices_refused");
        let percent = window.now.sum("ironhub_devices_refused_ratio") * 100.0;
        when(
            count >= 5.0 && percent > 10.0,
            format!("{count} devices cannot log in, {percent:.0} % of those that try"),
        )
    }),
    check(
        "RolloutHalted",
        "Look at its failed devices. Then roll it back, or resume it.",
        |window| {
            each(window.now.sums_by("ironhub_rollout_halted", "rollout"), |id, is_halted| {
                (is_halted > 0.0)
                    .then(|| format!("The rollout `{id}` has halted: too many devices have failed"))
            })
        },
    ),
    check("DevicesRateLimited", "`ironhub device senders` lists them.", |window| {
        when(
            window.increase("ironhub_d2c_rate_limited_total") > 0.0,
            "Devices send more than their limit".into(),
        )
    }),
    check("TelemetryRefused", "`ironhub device log` shows the devices and the causes.", |window| {
        let accepted = window.increase("ironhub_d2c_accepted_total");
        each(window.increases_by("ironhub_d2c_refused_total", "error"), |error, count| {
            (count / (count + accepted) > 0.01).then(|| format!("Messages are refused: `{error}`"))
        })
    })
    .after(70),
    check(
        "EventsOverdue",
        "Repair the reader, or remove it. These events are deleted when a disk runs short of space.",
        |window| {
            each(window.now.sums_by("ironhub_events_overdue", "reader"), |reader, count| {
                let reader = reader.replace('`', "'");
                (count > 0.0).then(|| {
                    format!("Events that wait for `{reader}` beyond their retention time: {count}")
                })
            })
        },
    ),
    check(
        "MessagesDropped",
        "Repair the endpoint. `ironhub loss list` shows how many it has lost.",
        |window| {
            each(window.increases_by("ironhub_routing_dropped_total", "endpoint"), |endpoint, _| {
                Some(format!("Messages for the endpoint `{endpoint}` were dropped"))
            })
        },
    )
    .keep(600),
    check("TopicMessagesDropped", "`ironhub topic session list` shows the sessions.", |window| {
        each(window.increases_by("ironhub_topics_dropped_total", "reason"), |reason, _| {
            matches!(reason, "queue_full" | "partition_full")
                .then(|| format!("Messages for subscribers were dropped (`{reason}`)"))
        })
    })
    .keep(600),
    check("RetainedLimit", "Delete retained messages, or raise their limits.", |window| {
        let has_risen =
            |counter, reason| window.increases_by(counter, "reason").contains_key(reason);
        when(
            has_risen("ironhub_mqtt_refused_publishes_total", "quota")
                || has_risen("ironhub_topics_dropped_total", "retained_full"),
            "Retained messages were refused at a limit".into(),
        )
    })
    .keep(600),
    check("TopicsStalled", "Look for a partition without a leader, or a full disk.", |window| {
        above(
            window,
            "ironhub_topics_stalled_partitions",
            0.0,
            "Partitions that cannot pass messages on to subscribers: {}",
        )
    })
    .after(20),
    check(
        "ProvisioningFailing",
        "`ironhub enrollment log` shows the cause and its fix.",
        |window| {
            // Strangers can cause the other results.
            let causes =
                "webhook_refused no_hub linked_hub_refused server_unreachable registration_limit";
            each(
                window.increases_by("ironhub_provisioning_requests_total", "result"),
                |result, count| {
                    let is_problem = count > 0.0 && causes.split(' ').any(|cause| cause == result);
                    is_problem.then(|| format!("Devices cannot register (`{result}`)"))
                },
            )
        },
    )
    .keep(600),
];

fn when(is_problem: bool, summary: String) -> Findings {
    is_problem.then_some((String::new(), summary)).into_iter().collect()
}

/// Finds a gauge above a limit. `{}` in the summary stands for its value.
fn above(window: &Window<'_>, gauge: &str, limit: f64, summary: &str) -> Findings {
    let value = window.now.sum(gauge);
    when(value > limit, summary.replace("{}", &value.to_string()))
}

fn each<'a>(
    values: impl IntoIterator<Item = (&'a str, f64)>,
    describe: impl Fn(&str, f64) -> Option<String>,
) -> Findings {
    let values = values.into_iter();
    values
        .filter_map(|(subject, value)| Some((subject.into(), describe(subject, value)?)))
        .collect()
}

/// Seconds since a Unix time.
fn age(window: &Window<'_>, time: f64) -> f64 {
    window.now.time.0 as f64 / 1000.0 - time
}

fn days(seconds: f64) -> u64 {
    (seconds / DAY) as u64
}
