//! The query parameters of requests. They contain the operation and the token.

use std::collections::BTreeMap;

use ironhub_client::percent::decode;

use crate::BlobError;

/// The decoded parameters of a request's query, in their order.
#[derive(Clone, Debug, Default)]
pub struct Query(Vec<(String, String)>);

impl Query {
    /// Parses a query. Skips parameters that cannot be decoded, because the protocol has none with such names or
    /// values. The size is limited by the longest request head.
    pub fn parse(query: &str) -> Self {
        Self(query.split('&').filter(|part| !part.is_empty()).filter_map(parse_parameter).collect())
    }

    /// The value of a parameter, if it occurs exactly once.
    pub fn only(&self, key: &str) -> Option<&str> {
        let mut found = self.0.iter().filter(|(name, _)| name == key);
        let value = found.next()?;
        found.next().is_none().then_some(value.1.as_str())
    }

    /// Like [`Query::only`], but fails if the parameter is repeated.
    pub fn single(&self, key: &'static str) -> Result<Option<&str>, BlobError> {
        match self.only(key) {
            None if self.has(key) => Err(BlobError::QueryValue(key)),
            value => Ok(value),
        }
    }

    /// Like [`Query::only`], but empty if there is no such value, as in the string that a client signs.
    pub fn field(&self, key: &str) -> &str {
        self.only(key).unwrap_or_default()
    }

    /// All parameters with their values, both sorted.
    pub fn to_sorted_map(&self) -> BTreeMap<&str, Vec<&str>> {
        let mut sorted = BTreeMap::<_, Vec<_>>::new();
        for (name, value) in &self.0 {
            sorted.entry(name.as_str()).or_default().push(value.as_str());
        }
        sorted.values_mut().for_each(|values| values.sort_unstable());
        sorted
    }

    /// Returns whether a parameter occurs at all.
    pub fn has(&self, key: &str) -> bool {
        self.0.iter().any(|(name, _)| name == key)
    }
}

fn parse_parameter(part: &str) -> Option<(String, String)> {
    let (key, value) = part.split_once('=').unwrap_or((part, ""));
    let key = decode(key)?.to_ascii_lowercase();
    // Clients in Go and Java write a space as `+`. Base64 has no spaces, and some clients do not encode its `+`.
    let is_base64 = matches!(key.as_str(), "sig" | "blockid");
    let value = if is_base64 { decode(value)? } else { decode(&value.replace('+', " "))? };
    Some((key, value))
}
