//! Queries over HTTPS (service-protocols.md 2.7).

use hyper::Method;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::rest::{Call, header_text};
use super::{ClientError, RestClient};

/// A page of query results.
#[derive(Clone, Debug, PartialEq)]
pub struct ResultPage<Row = Value> {
    /// Type of the rows: `Twin`, `DeviceJob` or `Raw`.
    pub item_type: String,
    /// The rows.
    pub rows: Vec<Row>,
    /// Continuation token for the next page; `None` for the last page.
    pub continuation: Option<String>,
}

impl RestClient {
    /// Returns a page with at most `rows_max` rows. `continuation` is the token of the previous page.
    pub async fn query<Row: DeserializeOwned>(
        &self,
        text: &str,
        rows_max: usize,
        continuation: Option<&str>,
    ) -> Result<ResultPage<Row>, ClientError> {
        self.sorted_query(text, None, rows_max, continuation).await
    }

    /// The same in the order of a column. A minus before its name reverses the order.
    pub async fn sorted_query<Row: DeserializeOwned>(
        &self,
        text: &str,
        order: Option<&str>,
        rows_max: usize,
        continuation: Option<&str>,
    ) -> Result<ResultPage<Row>, ClientError> {
        let mut call = Call::new(Method::POST, "/devices/query")
            .parameter("orderBy", order)
            .header("x-ms-max-item-count", rows_max.to_string())
            .json(&json!({"query": text}));
        if let Some(token) = continuation {
            call = call.header("x-ms-continuation", token);
        }
        let response = self.call(call).await?;
        let item_type = header_text(&response.headers, "x-ms-item-type");
        let continuation = header_text(&response.headers, "x-ms-continuation");
        let rows = serde_json::from_value(response.json).map_err(|error| self.bad_reply(error))?;
        Ok(ResultPage { item_type: item_type.unwrap_or_default(), rows, continuation })
    }

    /// Returns up to 1000 items of a list, and the token of the next page.
    pub(super) async fn fetch_page<T: DeserializeOwned>(
        &self,
        mut call: Call,
        continuation: Option<&str>,
    ) -> Result<(Vec<T>, Option<String>), ClientError> {
        if let Some(token) = continuation {
            call = call.header("x-ms-continuation", token);
        }
        let response = self.call(call.header("x-ms-max-item-count", "1000")).await?;
        let next = header_text(&response.headers, "x-ms-continuation");
        let items = serde_json::from_value(response.json).map_err(|error| self.bad_reply(error))?;
        Ok((items, next.filter(|token| !token.is_empty())))
    }
}
