//! The effects of commands for accounts and free topics.

use ironhub_api::replies::topics::TopicPage;
use ironhub_client::{AccountFields, ClientError, RestClient};
use ironhub_domain::topics::SessionKey;

use super::{Effect, PAGES_MAX, count};

pub(crate) async fn delete_account(rest: &RestClient, name: &str) -> Effect {
    rest.account(name).await?;
    let sessions = count_sessions(rest, name).await?;
    Ok(Some(format!(
        "This deletes the account {name}, its rules, and {sessions} with all queued messages."
    )))
}

pub(crate) async fn update_account(
    rest: &RestClient,
    name: &str,
    fields: &AccountFields<'_>,
) -> Effect {
    let account = rest.account(name).await?;
    let loses_group =
        fields.groups.is_some_and(|kept| account.groups.iter().any(|group| !kept.contains(group)));
    let change = if fields.password.is_some() {
        "closes all connections"
    } else if loses_group || account.wide_filters && fields.wide_filters == Some(false) {
        "can end subscriptions"
    } else {
        return Ok(None);
    };
    let sessions = count_sessions(rest, name).await?;
    Ok(Some(format!("This {change} of the account {name}, which has {sessions}.")))
}

pub(crate) fn import_again(accounts: usize) -> Option<String> {
    let existing = count(accounts as u64, "existing account");
    (accounts > 0).then(|| format!("This replaces the passwords and rules of {existing}."))
}

pub(crate) fn revoke(who: &str, topics: &[String]) -> Option<String> {
    (!topics.is_empty()).then(|| {
        format!(
            "This revokes {} from {who}. Subscriptions that no other rule allows end.",
            topics.join(", ")
        )
    })
}

pub(crate) async fn delete_session(rest: &RestClient, key: &SessionKey) -> Effect {
    let session = rest.topic_session(key).await?;
    Ok(Some(format!(
        "This deletes {} and {}{}.",
        count(session.subscription_count as u64, "subscription"),
        count(session.queued_messages as u64, "queued message"),
        if session.connected { ", and closes the connection" } else { "" }
    )))
}

pub(crate) async fn delete_retained(rest: &RestClient, filter: &str) -> Effect {
    let messages =
        count_items("retained message", async |after| rest.retained_messages(filter, after).await);
    Ok(Some(format!("This deletes {}.", messages.await?)))
}

async fn count_sessions(rest: &RestClient, account: &str) -> Result<String, ClientError> {
    let owner = format!("account:{account}");
    count_items("session", async |after| rest.topic_sessions(Some(&owner), after).await).await
}

async fn count_items<T>(
    noun: &str,
    read: impl AsyncFn(Option<&str>) -> Result<TopicPage<T>, ClientError>,
) -> Result<String, ClientError> {
    let (mut total, mut after) = (0, None::<String>);
    for _ in 0..PAGES_MAX {
        let page = read(after.as_deref()).await?;
        total += page.value.len() as u64;
        after = page.next;
        if after.is_none() {
            return Ok(count(total, noun));
        }
    }
    Ok(format!("at least {}", count(total, noun)))
}
