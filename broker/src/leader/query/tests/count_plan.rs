//! Counts from counters and indexes must equal those of a scan.

use ironhub_domain::query::Query;

use super::*;
use crate::leader::query::count_plan::CountPlan;
use crate::leader::query::selection::Selection;

/// Whether all partitions can count without a scan.
fn is_known(hub: &TestHub, text: &str) -> bool {
    let query = Query::parse(text).unwrap();
    let Some(count_plan) = CountPlan::of_counts(&query) else { return false };
    let selection = Selection::Query(query);
    let knows = |directory: &crate::leader::actor::Directory| {
        count_plan.devices(directory.context(), &selection).unwrap().is_some()
    };
    hub.state.directories().iter().all(|directory| knows(directory))
}

fn rows(page: QueryPage) -> Vec<String> {
    page.rows.iter().map(name).collect()
}

async fn check(hub: &TestHub, what: &str, condition: &str, group: &str, known: bool) {
    let grouped = if group.is_empty() { String::new() } else { format!(" GROUP BY {group}") };
    let both = format!("({condition}) AND deviceId != ''");
    let text = |condition: &str| format!("SELECT {what} FROM devices WHERE {condition}{grouped}");
    let short = match condition {
        "true" => format!("SELECT {what} FROM devices{grouped}"),
        condition => text(condition),
    };
    assert_eq!(is_known(hub, &short), known, "{short}");
    assert!(!is_known(hub, &text(&both)), "{both}");
    let counted = page(hub, &short, 9, None).await;
    let scanned = page(hub, &text(&both), 9, None).await;
    assert_eq!(rows(counted), rows(scanned), "{short}");
}

#[test]
fn counts_from_counters_and_indexes_equal_those_of_a_scan() {
    run(|| async {
        let hub = hub().await;
        let client = hub.connect(device()).await;
        while hub.leader.queries().counts().await.unwrap().connected == 0 {
            tokio::task::yield_now().await;
        }
        let n = "COUNT() AS n";
        for indexed in [&[][..], &["floor"]] {
            index_tags(&hub, indexed).await;
            let is_indexed = !indexed.is_empty();
            check(&hub, n, "true", "", true).await;
            check(&hub, "COUNT(), COUNT() AS again", "true", "", true).await;
            check(&hub, n, "status = 'enabled'", "", true).await;
            check(&hub, n, "NOT status = 'enabled'", "", true).await;
            check(&hub, n, "status IN ['disabled', 'other']", "", true).await;
            check(&hub, n, "STARTSWITH(connectionState, 'Conn')", "", true).await;
            check(&hub, n, "connectionState = 'Disconnected'", "", true).await;
            check(&hub, "status, COUNT() AS n", "true", "status", true).await;
            check(&hub, "status, COUNT() AS n", "status = 'disabled'", "status", true).await;
            check(&hub, n, "status = 'other'", "status", true).await;
            check(&hub, n, "connectionState = 'Connected' AND status = 'enabled'", "", false).await;
            check(&hub, "MAX(status) AS m", "true", "", false).await;
            check(&hub, n, "tags.floor = 3", "", is_indexed).await;
            check(&hub, n, "tags.floor = 3.0 AND tags.floor = 4", "", is_indexed).await;
            check(&hub, n, "tags.floor IN [3, 5, 'x']", "", is_indexed).await;
            check(
                &hub,
                "tags.floor, COUNT() AS n",
                "tags.floor IN [3, 5]",
                "tags.floor",
                is_indexed,
            )
            .await;
            // `d` has no floor, and the index cannot distinguish this from a floor that is null.
            check(&hub, n, "tags.floor > 3", "", false).await;
            check(&hub, n, "tags.floor = null", "", false).await;
            check(&hub, "tags.floor, COUNT() AS n", "true", "tags.floor", false).await;
        }
        drop(client);
        hub.leader.registry().delete_identity(&device().device, None).await.unwrap();
        check(&hub, n, "tags.floor > 3", "", true).await;
        check(&hub, "tags.floor, COUNT() AS n", "true", "tags.floor", true).await;
        // Long texts with the same beginning share an index entry.
        for end in ["a", "b"] {
            hub.create(end).await;
            let tags = format!(r#"{{"floor": "{}{end}"}}"#, "x".repeat(200));
            hub.set_tags(&device_named(end), &tags).await;
        }
        check(&hub, "tags.floor, COUNT() AS n", "true", "tags.floor", false).await;
        check(&hub, n, &format!("tags.floor = '{}a'", "x".repeat(200)), "", false).await;
        check(&hub, n, "tags.floor = 3", "", true).await;
        let target = |text: &str| SelectionText::Job(text.into());
        let queries = hub.leader.queries();
        for (text, count) in [("*", 1202), ("status = 'disabled'", 12), ("tags.floor = 3", 60)] {
            assert_eq!(queries.count(target(text)).await.unwrap(), count, "{text}");
        }
    });
}
