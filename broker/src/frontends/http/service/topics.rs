//! `/topics`: the rules, sessions and messages of free topics (docs/features/topics.md) [choice: Azure has no such API].

use http::request::Parts;
use ironhub_api::replies::topics::{DeletedRetained, TopicPage, TopicSummary, TopicVerdict};
use ironhub_api::requests::topics::{
    DeleteRetained, DeleteTopicSession, GetTopicRules, GetTopicSession, ListTopicSessions,
    MeasureShard, PutTopicRules, ReadRetained, WatchTopics,
};
use ironhub_domain::HubError;
use ironhub_domain::console::Role;
use ironhub_domain::limits::DOCUMENT_BYTES_MAX;
use ironhub_domain::registry::IfMatch;
use ironhub_domain::topics::{
    AccessList, MessageView, Owner, RetainedQuery, RuleList, Serial, SessionKey, ShardFigures,
    TopicAction, name,
};
use ironhub_domain::version::ClusterVersion;

use super::request::{if_match, no_content, parameter, typed_reply, with_etag};
use crate::clock;
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Access, Call, DONE, Json, OBJECT, OWNER, Operation, Path, Policy, READ, SERVICE, Subject,
};
use crate::frontends::http::{audit, body};
use crate::router::Router;

/// Sessions or retained messages in one response.
const PAGE_MAX: usize = 100;
const READER: Access = Policy(READ, Path("topics"));
/// As for telemetry, the content of messages needs ServiceConnect.
const MESSAGES: Access = Policy(SERVICE, Path("topics"));
const SESSION_QUERY: &[(&str, &str)] = &[("owner", "Text"), ("clientId", "Text")];

pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("GET", &["topics"], "get_topic_summary", READER, |call| {
        Box::pin(summarize(call))
    })
    .role(Role::Viewer)
    .doc("Count the sessions, subscriptions and messages of free topics", OBJECT),
    Operation::new("GET", &["topics/rules"], "get_topic_rules", READER, |call| {
        Box::pin(get_rules(call))
    })
    .role(Role::Viewer)
    .doc("Get the rules that allow free topics", &[(200, Json("TopicRules"))]),
    Operation::new(
        "PUT",
        &["topics/rules"],
        "put_topic_rules",
        Policy(OWNER, Path("topics")),
        |call| Box::pin(put_rules(call)),
    )
    .role(Role::Owner)
    .doc(
        "Replace the rules. Subscriptions that they do not allow end",
        &[(200, Json("TopicRules"))],
    )
    .body(Json("TopicRules"))
    .conditional()
    .changes(Subject::Hub, "Changed the rules of free topics"),
    Operation::new("GET", &["topics/check"], "check_topic", READER, |call| Box::pin(check(call)))
        .role(Role::Viewer)
        .doc("Explain whether a client may publish or subscribe", OBJECT)
        .query(&[("owner", "Text"), ("clientId", "Text"), ("action", "Text"), ("topic", "Text")]),
    Operation::new("GET", &["topics/sessions"], "list_topic_sessions", READER, |call| {
        Box::pin(list_sessions(call))
    })
    .role(Role::Viewer)
    .doc("List the sessions and the shared subscriptions", OBJECT)
    .query(&[("owner", "Text"), ("after", "Text")]),
    Operation::new("GET", &["topics/session"], "get_topic_session", READER, |call| {
        Box::pin(get_session(call))
    })
    .role(Role::Viewer)
    .doc("Get a session with all its subscriptions", OBJECT)
    .query(SESSION_QUERY)
    .errors(&[404]),
    Operation::new("DELETE", &["topics/session"], "delete_topic_session", MESSAGES, |call| {
        Box::pin(delete_session(call))
    })
    .role(Role::Operator)
    .doc("Delete a session with its messages, and close its connection", DONE)
    .query(SESSION_QUERY)
    .errors(&[404])
    .changes(Subject::Hub, "Deleted a session of free topics"),
    Operation::new("GET", &["topics/retained"], "list_retained", MESSAGES, |call| {
        Box::pin(list_retained(call))
    })
    .role(Role::Operator)
    .doc("List the retained messages that match a filter", OBJECT)
    .query(&[("filter", "Text"), ("after", "Text")]),
    Operation::new("DELETE", &["topics/retained"], "delete_retained", MESSAGES, |call| {
        Box::pin(delete_retained(call))
    })
    .role(Role::Operator)
    .doc("Delete the retained messages that match a filter", OBJECT)
    .query(&[("filter", "Text")])
    .changes(Subject::Hub, "Deleted retained messages"),
    Operation::new("GET", &["topics/messages"], "watch_topics", MESSAGES, |call| {
        Box::pin(watch(call))
    })
    .role(Role::Operator)
    .doc("Get the messages of a filter since the last request", OBJECT)
    .query(&[("filter", "Text"), ("after", "Text")]),
];

/// Fails during an upgrade from a version without free topics.
pub(super) fn checked_router<'a>(call: &Call<'a>) -> Result<&'a Router, HubError> {
    let router = &call.context.router;
    router.cluster_version().require(ClusterVersion::V0_2, "a free topic").map(|()| router)
}

fn invalid(name: &str, why: impl std::fmt::Display) -> HubError {
    HubError::InvalidArgument(format!("query parameter {name}: {why}"))
}

fn required(head: &Parts, name: &str) -> Result<String, HubError> {
    parameter(head, name).ok_or_else(|| invalid(name, "it is required"))
}

fn read_filter(head: &Parts) -> Result<String, HubError> {
    let filter = required(head, "filter")?;
    name::check_filter(&filter).map_err(|error| invalid("filter", error))?;
    Ok(filter)
}

fn read_key(head: &Parts) -> Result<SessionKey, HubError> {
    SessionKey::parse(&required(head, "owner")?, &parameter(head, "clientId").unwrap_or_default())
}

async fn summarize(call: Call<'_>) -> Result<Reply, HttpError> {
    let router = checked_router(&call)?;
    let shards = router.call_partitions(|partition| MeasureShard { partition }).await?;
    let sum = |read: fn(&ShardFigures) -> usize| shards.iter().map(|shard| read(&shard.0)).sum();
    let figures = ShardFigures {
        sessions: sum(|shard| shard.sessions),
        connections: sum(|shard| shard.connections),
        subscriptions: sum(|shard| shard.subscriptions),
        queued_messages: sum(|shard| shard.queued_messages),
        undistributed_messages: sum(|shard| shard.undistributed_messages),
    };
    let (rules, retained) =
        (router.call(GetTopicRules {}).await?.0.rules.len(), router.retained_usage()?);
    let accounts = router.topic_access().accounts().len();
    typed_reply(&TopicSummary {
        accounts,
        rules,
        figures,
        retained_messages: retained.messages,
        retained_bytes: retained.bytes,
    })
}

async fn get_rules(call: Call<'_>) -> Result<Reply, HttpError> {
    let (rules, etag) = checked_router(&call)?.call(GetTopicRules {}).await?;
    Ok(with_etag(typed_reply(&rules)?, &etag))
}

async fn put_rules(call: Call<'_>) -> Result<Reply, HttpError> {
    let (router, if_match) =
        (checked_router(&call)?, if_match(&call.head.headers)?.unwrap_or(IfMatch::Any));
    let rules: RuleList = serde_json::from_slice(&body::read(call.body, DOCUMENT_BYTES_MAX).await?)
        .map_err(|error| {
            HubError::InvalidArgument(format!(
                "the rules are not valid: {:.300}",
                error.to_string()
            ))
        })?;
    let reply = typed_reply(&rules)?;
    Ok(with_etag(reply, &router.call(PutTopicRules { rules, if_match }).await?))
}

async fn check(call: Call<'_>) -> Result<Reply, HttpError> {
    let action = match required(call.head, "action")?.as_str() {
        "publish" => TopicAction::Publish,
        "subscribe" => TopicAction::Subscribe,
        _ => return Err(invalid("action", "must be publish or subscribe").into()),
    };
    typed_reply(&judge(
        &call.context.router.topic_access(),
        &read_key(call.head)?,
        action,
        &required(call.head, "topic")?,
    ))
}

fn judge(access: &AccessList, key: &SessionKey, action: TopicAction, topic: &str) -> TopicVerdict {
    let (grants, who) = (access.grants(&key.owner), key.owner.label());
    let checked = if action == TopicAction::Publish {
        name::check_topic(topic)
    } else {
        name::check_subscription(topic)
    };
    let rule = checked.ok().and_then(|()| grants.find(key, action, topic));
    let mut topics = grants.rules().flat_map(|rule| &rule.topics);
    let hint = if key.client_id.is_empty() && topics.any(|topic| topic.contains("{clientId}")) {
        "; give a client id to check the rules with {clientId}"
    } else {
        ""
    };
    let (allowed, reason) = match (checked, rule, action) {
        (Err(name::NameError::Reserved), ..) if matches!(key.owner, Owner::Device(_)) => (
            false,
            "this is not a free topic; a device needs no rule for its own topics of the hub".into(),
        ),
        (Err(error), ..) => (false, error.to_string()),
        (_, Some(rule), _) => (true, format!("a rule for {} allows it", rule.who)),
        _ if matches!(&key.owner, Owner::Account(name) if !access.accounts().contains_key(name)) => {
            (false, format!("{who} does not exist"))
        }
        _ if grants.is_empty() => (false, format!("no rule applies to {who}")),
        (.., TopicAction::Publish) => {
            (false, format!("no rule allows {who} to publish to this topic{hint}"))
        }
        _ if grants.admits(key, topic) => (
            true,
            "the account has wide filters, and gets only the topics that its rules allow".into(),
        ),
        _ if grants.admits(key, name::strip_share(topic)) => (
            false,
            "wide filters do not apply to shared subscriptions; a rule must cover the whole filter"
                .into(),
        ),
        _ => {
            (false, format!("no rule allows {who} to subscribe to all topics of this filter{hint}"))
        }
    };
    TopicVerdict {
        allowed,
        reason,
        rules: rule.map_or_else(|| grants.rules().cloned().collect(), |rule| vec![rule.clone()]),
    }
}

async fn list_sessions(call: Call<'_>) -> Result<Reply, HttpError> {
    let first =
        parameter(call.head, "owner").map(|owner| SessionKey::parse(&owner, "")).transpose()?;
    let after = parameter(call.head, "after").map(|after| {
        let (owner, client_id) =
            after.split_once('/').ok_or_else(|| invalid("after", "must be the next of a page"))?;
        SessionKey::parse(owner, client_id)
    });
    let after = after.transpose()?;
    let request = |partition| ListTopicSessions {
        partition,
        first: first.clone(),
        after: after.clone(),
        max: PAGE_MAX + 1,
    };
    let mut found = Vec::from_iter(
        checked_router(&call)?.call_partitions(request).await?.into_iter().flatten(),
    );
    found.sort_by(|one, other| one.0.cmp(&other.0));
    let next = (found.len() > PAGE_MAX).then(|| &found[PAGE_MAX - 1].0).map(describe_key);
    typed_reply(&TopicPage {
        value: found.into_iter().take(PAGE_MAX).map(|(_, view)| view.0).collect(),
        next,
    })
}

fn describe_key(key: &SessionKey) -> String {
    format!("{}/{}", key.owner.label(), key.client_id)
}

async fn get_session(call: Call<'_>) -> Result<Reply, HttpError> {
    let key = read_key(call.head)?;
    let view = checked_router(&call)?.call(GetTopicSession { key: key.clone() }).await?;
    typed_reply(&view.ok_or_else(|| HttpError::not_found("session", &describe_key(&key)))?.0)
}

async fn delete_session(call: Call<'_>) -> Result<Reply, HttpError> {
    let key = read_key(call.head)?;
    let name = describe_key(&key);
    if key.owner == Owner::Group {
        return Err(invalid(
            "owner",
            "a shared subscription ends with the sessions of its members",
        )
        .into());
    }
    if !checked_router(&call)?.call(DeleteTopicSession { key }).await? {
        return Err(HttpError::not_found("session", &name));
    }
    Ok(audit::describe(&format!("Deleted the session {name}"), no_content()))
}

async fn list_retained(call: Call<'_>) -> Result<Reply, HttpError> {
    let query = RetainedQuery {
        filter: read_filter(call.head)?,
        after: parameter(call.head, "after").unwrap_or_default(),
        messages_max: PAGE_MAX,
    };
    let page = checked_router(&call)?
        .call(ReadRetained { queries: vec![query] })
        .await?
        .pop()
        .unwrap_or_default();
    let valid =
        page.messages.into_iter().filter(|retained| clock::time_left(&retained.message) != Some(0));
    let value = valid
        .map(|retained| MessageView { owner: Some(retained.owner), ..(&*retained.message).into() })
        .collect();
    typed_reply(&TopicPage { value, next: page.next })
}

async fn delete_retained(call: Call<'_>) -> Result<Reply, HttpError> {
    let filter = read_filter(call.head)?;
    let deleted = checked_router(&call)?.call(DeleteRetained { filter: filter.clone() }).await?;
    Ok(audit::describe(
        &format!("Deleted the retained messages of {filter} ({deleted})"),
        typed_reply(&DeletedRetained { deleted })?,
    ))
}

async fn watch(call: Call<'_>) -> Result<Reply, HttpError> {
    let key = SessionKey { owner: Owner::Watch, client_id: read_filter(call.head)? };
    let after = parameter(call.head, "after").map(|after| after.parse().map(Serial)).transpose();
    let after = after.map_err(|_| invalid("after", "must be the next of the last response"))?;
    typed_reply(&checked_router(&call)?.call(WatchTopics { key, after }).await?.0)
}
