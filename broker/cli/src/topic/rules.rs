//! `ironhub topic allow|revoke|rules|check`.

use std::time::Duration;

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use ironhub_client::{ClientError, RestClient};
use ironhub_domain::topics::{Rule, RuleList, SessionKey, TopicAction, name};

use super::{OutputArgs, to_usage};
use crate::CommandError;
use crate::confirmation::{Confirmation, topics as effects};
use crate::output::{escape, join_ids, label, print_fields, print_json, println};
use crate::resource::Listing;

/// Each conflict means that another client has succeeded, so this many commands can run at once.
const ATTEMPTS_MAX: u64 = 20;

pub(crate) const PUBLISH: &[TopicAction] = &[TopicAction::Publish];
pub(crate) const SUBSCRIBE: &[TopicAction] = &[TopicAction::Subscribe];
pub(crate) const BOTH: &[TopicAction] = &[TopicAction::Publish, TopicAction::Subscribe];

#[derive(Clone, Debug, Args)]
pub struct AllowArgs {
    /// Clients of the rule: devices, device:ID, accounts, account:NAME or group:NAME
    who: String,
    /// Topic filters. A level can be +, #, {deviceId}, {moduleId}, {userName} or {clientId}
    #[arg(value_name = "TOPIC", required = true, value_parser = parse_topic)]
    topics: Vec<String>,
    /// Allow publishing [default: publishing and subscribing]
    #[arg(long)]
    publish: bool,
    /// Allow subscribing [default: publishing and subscribing]
    #[arg(long)]
    subscribe: bool,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Clone, Debug, Args)]
pub struct RevokeArgs {
    /// Clients of the rule: devices, device:ID, accounts, account:NAME or group:NAME
    who: String,
    /// Topic filters, exactly as `ironhub topic rules` lists them [default: all]
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Clone, Debug, Args)]
pub struct CheckArgs {
    /// Client: account:NAME or device:ID
    who: String,
    /// Request of the client
    #[arg(value_parser = PossibleValuesParser::new(["publish", "subscribe"]).map(to_action))]
    action: TopicAction,
    /// Topic of the message, or filter of the subscription
    topic: String,
    /// MQTT client id, for rules with {clientId}; DEVICE/MODULE for a module
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

/// The hub would take the variables of mosquitto literally.
pub(crate) fn parse_topic(topic: &str) -> Result<String, &'static str> {
    if topic.split('/').any(|level| matches!(level, "%u" | "%c")) {
        return Err("use {userName} instead of %u, and {clientId} instead of %c");
    }
    Ok(topic.into())
}

fn to_action(name: String) -> TopicAction {
    if name == "publish" { TopicAction::Publish } else { TopicAction::Subscribe }
}

pub(crate) const RULES: Listing<Rule> = Listing {
    heading: &["WHO", "ALLOW", "TOPICS"],
    row: |rule| {
        vec![rule.who.clone(), join_ids(rule.allow.iter().map(label), ","), rule.topics.join(", ")]
    },
    empty_hint: Some("No rules. See ironhub topic allow --help"),
};

pub(super) async fn allow(args: &AllowArgs) -> Result<(), CommandError> {
    let actions = match (args.publish, args.subscribe) {
        (true, false) => PUBLISH,
        (false, true) => SUBSCRIBE,
        _ => BOTH,
    };
    let rest = args.output.connection.rest()?;
    let list = modify(&rest, |list| add(list, &args.who, actions, &args.topics)).await?.0;
    if let Some(name) = args.who.strip_prefix("account:")
        && rest.account(name).await.is_err_and(|error| error.is_not_found())
    {
        eprintln!("the account {name} does not exist yet; see ironhub account create --help");
    }
    print_rules_of(list, &args.who, args.output.json)
}

pub(super) async fn revoke(args: &RevokeArgs) -> Result<(), CommandError> {
    let RevokeArgs { who, topics, .. } = args;
    // A name without its prefix must not look like a success.
    Rule { who: who.clone(), allow: BOTH.into(), topics: vec!["#".into()] }
        .check()
        .map_err(to_usage)?;
    let rest = args.output.connection.rest()?;
    let effect =
        async { Ok(effects::revoke(who, &remove(&mut rest.topic_rules().await?.0, who, topics))) };
    args.confirmation.ask(effect).await?;
    let (list, removed) = modify(&rest, |list| remove(list, who, topics)).await?;
    if !removed.is_empty() {
        eprintln!("revoked {} from {who}", removed.join(", "));
    } else if topics.is_empty() {
        eprintln!("{who} has no rules, nothing to revoke");
    }
    for topic in topics.iter().filter(|topic| !removed.contains(topic)) {
        eprintln!("no rule for {who} lists {topic}, nothing to revoke; a wider rule may allow it");
    }
    for rule in list.rules.iter().filter(|rule| rule.who == *who) {
        for topic in topics.iter().filter(|topic| !removed.contains(topic)) {
            if let Some(wider) = rule.topics.iter().find(|wider| name::matches(wider, topic)) {
                return Err(CommandError::Refused(format!(
                    "{wider} still allows {topic} to {who}; revoke it, and allow narrower topics"
                )));
            }
        }
    }
    print_rules_of(list, who, args.output.json)
}

pub(super) async fn check(args: &CheckArgs) -> Result<(), CommandError> {
    if !matches!(args.who.split_once(':'), Some(("account" | "device", _))) {
        return Err(CommandError::Usage("WHO must be account:NAME or device:ID".into()));
    }
    let key = SessionKey::parse(&args.who, args.client_id.as_deref().unwrap_or_default())
        .map_err(to_usage)?;
    let verdict =
        args.output.connection.rest()?.check_topic(&key, args.action, &args.topic).await?;
    if args.output.json {
        return print_json(&verdict);
    }
    let answer = if verdict.allowed { "allowed" } else { "refused" };
    println(&format!("{answer}: {}", escape(&verdict.reason)))?;
    print_as_fields(&verdict.rules)
}

fn print_rules_of(mut list: RuleList, who: &str, json: bool) -> Result<(), CommandError> {
    list.rules.retain(|rule| rule.who == who);
    RULES.print(&list.rules, json)
}

pub(crate) fn print_as_fields(rules: &[Rule]) -> Result<(), CommandError> {
    rules.iter().try_for_each(|Rule { who, allow, topics }| {
        let actions = join_ids(allow.iter().map(label), " and ");
        print_fields(&[("Rule", format!("{who} may {actions} to {}", topics.join(", ")))])
    })
}

/// Reads the rules, changes them and writes them back with their ETag. Starts again after a conflict.
pub(crate) async fn modify<T>(
    rest: &RestClient,
    change: impl Fn(&mut RuleList) -> T,
) -> Result<(RuleList, T), CommandError> {
    let mut attempts = 1;
    loop {
        let (former, etag) = rest.topic_rules().await?;
        let mut list = former.clone();
        let result = change(&mut list);
        list.check().map_err(to_usage)?;
        let outcome =
            if list == former { Ok(()) } else { rest.put_topic_rules(&list, &etag).await };
        match outcome {
            Err(ClientError::Refused { status: 412, .. }) if attempts < ATTEMPTS_MAX => {}
            outcome => return Ok(outcome.map(|()| (list, result))?),
        }
        tokio::time::sleep(Duration::from_millis(rand::random::<u64>() % (50 * attempts))).await;
        attempts += 1;
    }
}

/// Adds the topics that are missing to the rule with the same clients and actions.
pub(crate) fn add(list: &mut RuleList, who: &str, actions: &[TopicAction], topics: &[String]) {
    for topic in topics {
        match list.rules.iter_mut().find(|rule| rule.who == who && rule.allow == actions) {
            Some(rule) if rule.topics.contains(topic) => {}
            Some(rule) => rule.topics.push(topic.clone()),
            None => list.rules.push(Rule {
                who: who.into(),
                allow: actions.into(),
                topics: vec![topic.clone()],
            }),
        }
    }
}

/// Removes the listed topics, or all topics if the list is empty. Returns the removed topics.
fn remove(list: &mut RuleList, who: &str, topics: &[String]) -> Vec<String> {
    let mut removed = Vec::new();
    for rule in list.rules.iter_mut().filter(|rule| rule.who == who) {
        removed.extend(
            rule.topics.extract_if(.., |topic| topics.is_empty() || topics.contains(topic)),
        );
    }
    list.rules.retain(|rule| !rule.topics.is_empty());
    removed
}
