//! The reasons for which a gate closes a connection.

/// Why the gate closes a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Expired {
    /// The client did not log in before the deadline.
    Deadline,
    /// Another connection needs the slot, or the client sent too much without a login.
    Displaced,
    /// Its identity uses too much memory.
    Memory,
}

impl Expired {
    /// The reason in metrics and logs.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Deadline => "deadline",
            Self::Displaced => "displaced",
            Self::Memory => "memory",
        }
    }
}
