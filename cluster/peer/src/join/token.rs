//! The join token, and proofs that a node knows it.

use std::fmt;

use ring::hmac;
use rustls::{ClientConnection, Error, ServerConnection};

/// Minimum length of a token. Anyone who sends a question to a node can then test tokens offline, so a token must be
/// too long to guess.
const TOKEN_CHARS_MIN: usize = 32;
/// Label of the exported keys (RFC 5705 section 4).
const EXPORT_LABEL: &[u8] = b"EXPERIMENTAL ironhub join";

/// The secret that a node needs to join a hub.
#[derive(Clone)]
pub struct JoinToken {
    text: String,
    key: hmac::Key,
}

impl PartialEq for JoinToken {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for JoinToken {}

/// The token is too short.
#[derive(Debug, thiserror::Error)]
#[error("the join token must have at least {TOKEN_CHARS_MIN} characters, but it has {0}")]
pub struct TokenError(usize);

impl JoinToken {
    /// Takes the content of a token file. White space around the token is ignored.
    ///
    /// # Errors
    /// If the token has fewer than 32 characters.
    pub fn new(text: &str) -> Result<Self, TokenError> {
        let text = text.trim();
        let length = text.chars().count();
        if length < TOKEN_CHARS_MIN {
            return Err(TokenError(length));
        }
        let key = hmac::Key::new(hmac::HMAC_SHA256, text.as_bytes());
        Ok(Self { text: text.to_owned(), key })
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("JoinToken")
    }
}

/// The side of the connection that a proof is for. Without it, a server could return the client's proof as its own.
#[derive(Clone, Copy)]
pub(super) enum Side {
    Client,
    Server,
}

/// Proofs that are valid on one connection only.
pub(super) struct Proofs {
    token: JoinToken,
    keys: [u8; 32],
}

impl Proofs {
    pub(super) fn of_client(
        token: &JoinToken,
        connection: &ClientConnection,
    ) -> Result<Self, Error> {
        let keys = connection.export_keying_material([0; 32], EXPORT_LABEL, None)?;
        Ok(Self { token: token.clone(), keys })
    }

    pub(super) fn of_server(
        token: &JoinToken,
        connection: &ServerConnection,
    ) -> Result<Self, Error> {
        let keys = connection.export_keying_material([0; 32], EXPORT_LABEL, None)?;
        Ok(Self { token: token.clone(), keys })
    }

    pub(super) fn make(&self, side: Side) -> Vec<u8> {
        hmac::sign(&self.token.key, &self.text(side)).as_ref().to_vec()
    }

    /// Compares in constant time.
    pub(super) fn check(&self, side: Side, proof: &[u8]) -> bool {
        hmac::verify(&self.token.key, &self.text(side), proof).is_ok()
    }

    fn text(&self, side: Side) -> Vec<u8> {
        let side: &[u8] = match side {
            Side::Client => b"asks",
            Side::Server => b"answers",
        };
        [&self.keys, side].concat()
    }
}
