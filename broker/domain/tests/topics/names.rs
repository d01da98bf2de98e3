//! Valid topics and filters, and their matching.

use std::collections::BTreeSet;

use ironhub_domain::ids::PartitionId;
use ironhub_domain::topics::name::{self, NameError};
use ironhub_domain::topics::*;

use crate::single_shard::SingleShard;
use crate::values::{account, login, rule};

#[test]
fn names_are_checked_as_topics_and_as_filters() {
    let (longest, deepest) = ("a".repeat(1024), "/".repeat(31));
    let cases: [(&[&str], _); 7] = [
        (
            &["a", "/", "a//b", " ", "küche", "a/$b", "devices2", "Devices/a", &longest, &deepest],
            ["valid", "valid"],
        ),
        (&["#", "+", "a/#", "+/+/#", "/+/", "$share/g/#"], ["malformed", "valid"]),
        (
            &["", "a#", "+a", "#/", "a/#/b", "a\0", "a\n", "\u{85}", "\u{ffff}", "$share/+/a"],
            ["malformed", "malformed"],
        ),
        (
            &[
                "$SYS/a",
                "$iothub/twin",
                "devices",
                "devices/a",
                "ih",
                "ih/a",
                "$share/g/devices/a",
                "$share/g/$share/g/a",
            ],
            ["reserved", "reserved"],
        ),
        (&["$share/g", "$share/g/", "$share//a"], ["reserved", "malformed"]),
        (&["devices/#", "$SYS/#"], ["malformed", "reserved"]),
        (
            &[&format!("{longest}a"), &format!("{deepest}/"), &format!("$share/{longest}/a")],
            ["too long", "too long"],
        ),
    ];
    for (texts, expected) in cases {
        for text in texts {
            let results =
                [name::check_topic(text), name::check_subscription(text)].map(
                    |result| match result {
                        Ok(()) => "valid",
                        Err(NameError::Malformed(_)) => "malformed",
                        Err(NameError::TooLong) => "too long",
                        Err(NameError::Reserved) => "reserved",
                    },
                );
            assert_eq!(results, expected, "{text:?}");
        }
    }
}

/// MQTT 5.0 §4.7.1
#[test]
fn wildcards_match_whole_levels() {
    for (filter, topic, expected) in [
        ("sport/#", "sport", true),
        ("sport/#", "sport/tennis/player1", true),
        ("sport/#", "sports", false),
        ("sport/+", "sport", false),
        ("sport/+", "sport/", true),
        ("sport/+", "sport/tennis/player1", false),
        ("+/+", "/finance", true),
        ("+", "/finance", false),
        ("sport", "Sport", false),
    ] {
        assert_eq!(
            [name::matches(filter, topic), matches_naively(filter, topic)],
            [expected; 2],
            "{filter} {topic}"
        );
    }
}

fn matches_naively(filter: &str, topic: &str) -> bool {
    let [mut filter, mut topic] = [filter, topic].map(|name| Vec::from_iter(name.split('/')));
    if filter.pop_if(|last| *last == "#").is_some() {
        topic.truncate(filter.len());
    }
    filter.len() == topic.len()
        && filter.iter().zip(topic).all(|(wanted, level)| ["+", level].contains(wanted))
}

#[test]
fn fuzz_routes_filters_and_rules_agree_with_a_naive_matcher() {
    let samples = ["a a/b a/b/c a/# a/+ +/b a/+/c #", "/ // a/ /a a//b /# /+ +/ a//# +/+/# +"];
    fuzzer::fuzz(&samples, 500, |input| {
        let text = String::from_utf8_lossy(input);
        let filters =
            BTreeSet::from_iter(text.split(' ').filter(|it| name::check_filter(it).is_ok()));
        let filters = Vec::from_iter(filters);
        let topics =
            Vec::from_iter(filters.iter().copied().filter(|it| name::check_topic(it).is_ok()));
        compare_deliveries(&filters, &topics);
        filters.iter().for_each(|filter| compare_routes(filter, &topics));
        filters.iter().for_each(|template| compare_rule(template, &filters, &topics));
    });
}

/// Every third subscription ends again, which must not affect the others.
fn compare_deliveries(filters: &[&str], topics: &[&str]) {
    let mut hub = SingleShard::new();
    let clients = Vec::from_iter(
        filters.iter().map(|filter| (hub.add_subscriber(login("a", filter), filter), *filter)),
    );
    for (client, filter) in clients.iter().filter(|(client, _)| client % 3 == 0) {
        hub.execute(*client, Operation::Unsubscribe(vec![filter.to_string()]));
    }
    assert!(topics.iter().enumerate().all(|(number, topic)| hub.publish(topic, number, 0)));
    for (client, filter) in clients {
        let expected =
            (0..topics.len()).filter(|at| client % 3 != 0 && matches_naively(filter, topics[*at]));
        assert_eq!(hub.receive(client), Vec::from_iter(expected), "{filter}");
    }
}

/// Partition 0 has no route, partition 1 has the filter, and partition 2 has not registered its routes.
fn compare_routes(filter: &str, topics: &[&str]) {
    let [without, with, unknown] = [0, 1, 2].map(PartitionId::Device);
    let (mut table, mut found) = (RouteTable::default(), Vec::new());
    for (partition, added) in [(without, vec![]), (with, vec![RouteKey::of_filter(filter)])] {
        table.apply(&RouteChange { partition, added, is_complete: true, ..RouteChange::default() });
    }
    for topic in topics {
        table.find(topic, 3, &mut found);
        assert!(
            found == [with, unknown] || found == [unknown] && !matches_naively(filter, topic),
            "{filter} {topic}"
        );
    }
}

/// A rule allows the topics that it matches, and no filter that matches another one.
fn compare_rule(template: &str, filters: &[&str], topics: &[&str]) {
    let (key, list) = (login("a", "1").key, RuleList { rules: vec![rule("accounts", template)] });
    if list.check().is_err() {
        return;
    }
    let grants = AccessList::new(vec![account("a")], list).grants(&key.owner);
    assert!(grants.admits(&key, template), "{template}");
    let admitted = Vec::from_iter(filters.iter().filter(|filter| grants.admits(&key, filter)));
    for topic in topics {
        let results = [
            name::matches(template, topic),
            grants.allows(&key, TopicAction::Publish, topic),
            admitted.iter().any(|filter| matches_naively(filter, topic)),
        ];
        assert_eq!(results, [matches_naively(template, topic); 3], "{template} {topic}");
    }
}
