//! Topic aliases (MQTT 5.0 §3.3.2.3.4). They end with the connection.

use std::sync::Arc;

use super::errors::Cause;

/// In each direction.
pub(super) const ALIASES_MAX: u16 = 10;

/// The aliases that the client has assigned. Uses no memory before the first one.
#[derive(Default)]
pub(super) struct ClientAliases(Option<Box<[Option<Arc<str>>; ALIASES_MAX as usize]>>);

impl ClientAliases {
    /// Returns the topic of a PUBLISH with an alias.
    pub(super) fn resolve(&mut self, alias: u32, topic: &str) -> Result<Arc<str>, Cause> {
        let known = self
            .0
            .get_or_insert_default()
            .get_mut((alias as usize).wrapping_sub(1))
            .ok_or(Cause::InvalidAlias(alias))?;
        if !topic.is_empty() {
            *known = Some(topic.into());
        }
        known.clone().ok_or(Cause::Protocol("the topic alias has no topic"))
    }

    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |all| all.iter().flatten().map(|topic| topic.len()).sum())
    }
}
