//! Free topics: accounts, rules, sessions and messages.

use hyper::Method;
use ironhub_api::replies::management::ResourceList;
use ironhub_api::replies::topics::{
    AccountView, DeletedRetained, TopicPage, TopicSummary, TopicVerdict,
};
use ironhub_domain::topics::{
    MessageView, RuleList, SessionKey, SessionView, TopicAction, WatchPage,
};
use serde::Serialize;
use serde_json::json;

use crate::percent::encode;
use crate::rest::{Call, read_etag};
use crate::{ClientError, RestClient};

/// The fields of an account that a request sets. `None` changes nothing.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct AccountFields<'a> {
    /// The hub stores only a hash of it.
    pub password: Option<&'a str>,
    /// A hash from a password file of mosquitto, instead of `password`.
    pub password_hash: Option<&'a str>,
    /// Replaces all groups.
    pub groups: Option<&'a [String]>,
    /// Grants every filter, and delivers the topics that the rules allow.
    pub wide_filters: Option<bool>,
}

impl RestClient {
    /// Lists the accounts, without their rules.
    pub async fn accounts(&self) -> Result<Vec<AccountView>, ClientError> {
        let list: ResourceList<_> = self.fetch(Call::new(Method::GET, "/accounts")).await?;
        Ok(list.value)
    }

    /// Returns an account with the rules that apply to it.
    pub async fn account(&self, name: &str) -> Result<AccountView, ClientError> {
        self.fetch(account_call(Method::GET, name)).await
    }

    /// Fails with status 409 if the account exists.
    pub async fn create_account(
        &self,
        name: &str,
        fields: &AccountFields<'_>,
    ) -> Result<AccountView, ClientError> {
        self.fetch(account_call(Method::PUT, name).json(&json!(fields))).await
    }

    /// A new password closes the connections of the account.
    pub async fn update_account(
        &self,
        name: &str,
        fields: &AccountFields<'_>,
    ) -> Result<AccountView, ClientError> {
        self.fetch(account_call(Method::PATCH, name).json(&json!(fields))).await
    }

    /// Deletes an account with its rules and sessions.
    pub async fn delete_account(&self, name: &str) -> Result<(), ClientError> {
        self.call(account_call(Method::DELETE, name)).await.map(drop)
    }

    /// Returns all rules and their ETag.
    pub async fn topic_rules(&self) -> Result<(RuleList, String), ClientError> {
        let reply = self.call(Call::new(Method::GET, "/topics/rules")).await?;
        let rules = serde_json::from_value(reply.json).map_err(|error| self.bad_reply(error))?;
        Ok((rules, read_etag(&reply.headers)))
    }

    /// Replaces all rules. Fails with status 412 if they have another ETag.
    pub async fn put_topic_rules(&self, rules: &RuleList, etag: &str) -> Result<(), ClientError> {
        let call = Call::new(Method::PUT, "/topics/rules").if_match(Some(etag));
        self.call(call.json(&json!(rules))).await.map(drop)
    }

    /// Explains whether a client may publish to a topic or subscribe to a filter.
    pub async fn check_topic(
        &self,
        key: &SessionKey,
        action: TopicAction,
        topic: &str,
    ) -> Result<TopicVerdict, ClientError> {
        let call = session_call(Method::GET, "/topics/check", key)
            .parameter("action", json!(action).as_str());
        self.fetch(call.parameter("topic", Some(topic))).await
    }

    /// Counts the sessions, subscriptions and messages.
    pub async fn topic_summary(&self) -> Result<TopicSummary, ClientError> {
        self.fetch(Call::new(Method::GET, "/topics")).await
    }

    /// Returns a page of the sessions of one owner, or else of all.
    pub async fn topic_sessions(
        &self,
        owner: Option<&str>,
        after: Option<&str>,
    ) -> Result<TopicPage<SessionView>, ClientError> {
        let call = Call::new(Method::GET, "/topics/sessions").parameter("owner", owner);
        self.fetch(call.parameter("after", after)).await
    }

    /// Returns a session with all its subscriptions.
    pub async fn topic_session(&self, key: &SessionKey) -> Result<SessionView, ClientError> {
        self.fetch(session_call(Method::GET, "/topics/session", key)).await
    }

    /// Deletes a session with its messages, and closes its connection.
    pub async fn delete_topic_session(&self, key: &SessionKey) -> Result<(), ClientError> {
        self.call(session_call(Method::DELETE, "/topics/session", key)).await.map(drop)
    }

    /// Returns a page of the retained messages that match a filter.
    pub async fn retained_messages(
        &self,
        filter: &str,
        after: Option<&str>,
    ) -> Result<TopicPage<MessageView>, ClientError> {
        let call = Call::new(Method::GET, "/topics/retained").parameter("filter", Some(filter));
        self.fetch(call.parameter("after", after)).await
    }

    /// Deletes the retained messages that match a filter.
    pub async fn delete_retained(&self, filter: &str) -> Result<DeletedRetained, ClientError> {
        let call = Call::new(Method::DELETE, "/topics/retained");
        self.fetch(call.parameter("filter", Some(filter))).await
    }

    /// Returns the messages of a filter since the last page. The first request starts to collect them.
    pub async fn watch_topics(
        &self,
        filter: &str,
        after: Option<&str>,
    ) -> Result<WatchPage, ClientError> {
        let call = Call::new(Method::GET, "/topics/messages").parameter("filter", Some(filter));
        self.fetch(call.parameter("after", after)).await
    }
}

fn account_call(method: Method, name: &str) -> Call {
    Call::new(method, format!("/accounts/{}", encode(name)))
}

fn session_call(method: Method, path: &str, key: &SessionKey) -> Call {
    Call::new(method, path)
        .parameter("owner", Some(key.owner.label()))
        .parameter("clientId", Some(&key.client_id))
}
