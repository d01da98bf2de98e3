//! Errors in queries with their position.

/// The reason for which a query is invalid or failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("at character {position}: {cause}")]
pub struct QueryError {
    /// The position in the text, in characters from 1. Errors at the end have the position after the last character.
    pub position: usize,
    pub cause: String,
}

impl QueryError {
    /// An error at a byte position of the text.
    pub(super) fn at(text: &str, byte: usize, cause: impl Into<String>) -> Self {
        let position = text.get(..byte).unwrap_or(text).chars().count() + 1;
        Self { position, cause: cause.into() }
    }
}

impl From<QueryError> for crate::HubError {
    fn from(error: QueryError) -> Self {
        Self::InvalidArgument(error.to_string())
    }
}
