//! The rules that allow topics.

use std::sync::Arc;

use ironhub_domain::topics::limits::TEMPLATES_MAX;
use ironhub_domain::topics::*;

use crate::single_shard::SingleShard;
use crate::values::{account, login, message, publish, rule};

#[test]
fn invalid_rules_are_refused() {
    let many = Rule { topics: vec!["t".into(); TEMPLATES_MAX], ..rule("devices", "t") };
    for (rules, reason) in [
        (vec![rule("everybody", "t")], "who must be"),
        (vec![rule("account:a/b", "t")], "the name"),
        (vec![rule("group:", "t")], "the name"),
        (vec![rule("devices", "devices/{deviceId}/#")], "belong to the hub"),
        (vec![rule("accounts", "$share/g/t")], "belong to the hub"),
        (vec![rule("accounts", "#/t")], "must be the last"),
        (vec![rule("accounts", "t-{clientId}")], "a variable must"),
        (vec![rule("accounts", "{deviceId}")], "a variable must"),
        (vec![rule("devices", "{userName}")], "a variable must"),
        (vec![Rule { allow: vec![], ..rule("devices", "t") }], "must allow"),
        (vec![many, rule("devices", "t")], "too many topics"),
    ] {
        let error = RuleList { rules }.check().expect_err(reason).to_string();
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn a_filter_needs_a_rule_for_its_owner_that_covers_it() {
    for (who, template, owner, client_id, filter, expected) in [
        ("accounts", "#", "account:a", "c", "t", true),
        ("accounts", "#", "account:unknown", "c", "t", false),
        ("accounts", "#", "device:a", "a", "t", false),
        ("devices", "#", "account:a", "c", "t", false),
        ("account:b", "#", "account:a", "c", "t", false),
        ("group:g", "#", "account:a", "c", "t", true),
        ("group:g", "#", "account:b", "c", "t", false),
        ("device:d", "#", "device:d", "d/m", "t", true),
        ("accounts", "t/#", "account:a", "c", "$share/g/t/+", true),
        ("accounts", "t/#", "account:a", "c", "$share/t/#", false),
        ("accounts", "t/+", "account:a", "c", "t/#", false),
        ("accounts", "t/+/#", "account:a", "c", "t/#", false),
        ("accounts", "{userName}/{clientId}/#", "account:a", "c", "a/c/+", true),
        ("accounts", "{userName}/#", "account:a", "b", "b", false),
        ("devices", "{deviceId}/{moduleId}", "device:d", "d/m", "d/m", true),
        ("devices", "{deviceId}/{moduleId}", "device:d", "d", "d/", false),
        // The value of a variable cannot widen a rule.
        ("accounts", "t/{clientId}", "account:a", "+", "t/+", false),
        ("accounts", "t/{clientId}", "account:a", "+", "t/x", false),
        ("accounts", "t/{clientId}", "account:a", "#", "t/#", false),
        ("accounts", "t/{clientId}", "account:a", "#", "t/x", false),
        ("accounts", "t/{clientId}/#", "account:a", "x/y", "t/x/y", false),
        ("accounts", "t/{clientId}", "account:a", "{userName}", "t/a", false),
        ("accounts", "t/{clientId}", "account:a", "c", "t/{clientId}", false),
    ] {
        let rules = vec![Rule { allow: vec![TopicAction::Subscribe], ..rule(who, template) }];
        rules[0].check().unwrap();
        let accounts = vec![Account { groups: vec!["g".into()], ..account("a") }, account("b")];
        let key = SessionKey::parse(owner, client_id).unwrap();
        let grants = AccessList::new(accounts, RuleList { rules }).grants(&key.owner);
        assert_eq!(grants.admits(&key, filter), expected, "{who} {template} {key:?} {filter}");
        assert!(!grants.allows(&key, TopicAction::Publish, filter));
    }
}

fn allow_only(subscriber: Account, topic: &str) -> Arc<AccessList> {
    let rules = vec![rule("account:z", "#"), rule("account:a", topic)];
    Arc::new(AccessList::new(vec![account("z"), subscriber], RuleList { rules }))
}

#[test]
fn a_wide_filter_delivers_only_allowed_topics() {
    let mut hub = SingleShard::new();
    hub.conditions.access = allow_only(Account { has_wide_filters: true, ..account("a") }, "open");
    let client = hub.add_subscriber(login("a", "1"), "#");
    assert_eq!(hub.subscribe(client, "$share/g/#"), FilterOutcome::NotAllowed);
    assert!(hub.publish("secret", 0, 0) && hub.publish("open", 1, 0));
    assert_eq!(hub.receive(client), [1]);
}

#[test]
fn a_wide_filter_follows_each_change_of_the_rules() {
    let mut hub = SingleShard::new();
    let client = hub.add_subscriber(login("a", "1"), "#");
    for (topic, received) in
        [("0", vec![0]), ("{clientId}", vec![1]), ("#", vec![0, 1, 2]), ("2", vec![2])]
    {
        hub.conditions.access =
            allow_only(Account { has_wide_filters: true, ..account("a") }, topic);
        assert!((0..3).all(|number| hub.publish(&number.to_string(), number, 0)));
        assert_eq!(hub.receive(client), received, "{topic}");
    }
}

#[test]
fn wide_filters_do_not_delay_the_publishers_of_forbidden_topics() {
    let mut hub = SingleShard::new();
    hub.conditions.access = allow_only(Account { has_wide_filters: true, ..account("a") }, "open");
    hub.conditions.lane_cost_max = 100;
    for id in 0..100 {
        hub.add_subscriber(login("a", &id.to_string()), "#");
    }
    // The hub of these tests panics if it postpones the second message.
    hub.connections[0].submit(publish(message("secret", 0, 0).into(), 0));
    assert!(hub.publish("secret", 1, 0));
}

#[test]
fn a_narrower_rule_ends_subscriptions_and_drops_waiting_messages() {
    let mut hub = SingleShard::new();
    let client = hub.add_subscriber(login("a", "1"), "#");
    hub.disconnect(client);
    assert!(hub.publish("secret", 0, 0) && hub.publish("open", 1, 0));
    hub.conditions.access = allow_only(account("a"), "open");
    let client = hub.connect(login("a", "1"));
    assert!(hub.publish("secret", 2, 0));
    assert_eq!(hub.receive(client), [1]);
    assert_eq!(hub.drops, [(DropReason::NotAllowed, 1)].into());
}

#[test]
fn a_changed_account_ends_its_connections_also_during_a_takeover() {
    for (changed, keeps_session) in
        [(Account { password_hash: "new".into(), ..account("a") }, true), (account("b"), false)]
    {
        let mut hub = SingleShard::new();
        let clients = [(); 2].map(|()| hub.connect(login("a", "1")));
        hub.conditions.access = allow_only(changed, "#");
        hub.wait(1);
        assert!(clients.iter().all(|client| hub.connections[*client].has_ended()));
        assert_eq!(hub.shard.has_session(&login("a", "1").key), keeps_session);
    }
}
