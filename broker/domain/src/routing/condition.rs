//! The conditions of routes. They share their language with queries: add an operator in `query/expression.rs`, a function
//! in `query/function.rs`, and a name such as `$body` in [`MessageView`](super::MessageView).

use crate::error::{HubError, refuse};
use crate::query::{Condition, Dialect};

/// Returns `None` for an empty condition, which all messages meet. `what` names the route in errors.
pub(super) fn parse(what: &str, text: &str) -> Result<Option<Condition>, HubError> {
    if text.trim().is_empty() {
        return Ok(None);
    }
    match Condition::parse(text, Dialect::Routing) {
        Ok(condition) => Ok(Some(condition)),
        Err(error) => refuse(format!("{what}: condition: {error}")),
    }
}
