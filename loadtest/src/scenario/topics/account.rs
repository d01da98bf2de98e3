//! The account and the rule of a run with `--create`.

use anyhow::{Context as _, ensure};
use http::header::{ETAG, IF_MATCH};
use serde_json::{Value, json};

use crate::sas::percent_encode;
use crate::service::Service;

const RULES: &str = "/topics/rules";

fn to_path(name: &str) -> String {
    format!("/accounts/{}", percent_encode(name))
}

/// Returns the random password.
pub async fn create(service: &Service, name: &str) -> anyhow::Result<String> {
    let password = hex::encode(rand::random::<[u8; 16]>());
    service.request("PUT", &to_path(name), &json!({ "password": password }).to_string()).await?;
    Ok(password)
}

/// Adds a rule. Fails if another client changes the rules at the same time.
pub async fn allow(service: &Service, name: &str, filter: &str) -> anyhow::Result<()> {
    let current = service.exchange(service.prepare("GET", RULES), String::new()).await?;
    ensure!(current.status().is_success(), "GET {RULES}: {}", current.status());
    let etag = current.headers().get(ETAG).context("the rules have no ETag")?;
    let mut list: Value = serde_json::from_slice(current.body())?;
    let rule = json!({ "who": format!("account:{name}"), "allow": ["publish", "subscribe"], "topics": [filter] });
    list.get_mut("rules")
        .and_then(Value::as_array_mut)
        .context("the rules are not a list")?
        .push(rule);
    let request = service.prepare("PUT", RULES).header(IF_MATCH, etag);
    let response = service.exchange(request, list.to_string()).await?;
    let text = String::from_utf8_lossy(response.body());
    ensure!(response.status().is_success(), "PUT {RULES}: {} {text:.300}", response.status());
    Ok(())
}

/// The hub also deletes the rule and the sessions.
pub async fn delete(service: &Service, name: &str) -> anyhow::Result<()> {
    service.request("DELETE", &to_path(name), "").await.map(drop)
}
