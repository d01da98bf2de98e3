//! Status codes of close frames, and protocol violations.

/// The status code of a close frame (RFC 6455 7.4).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CloseCode(u16);

impl CloseCode {
    pub const NORMAL: Self = Self(1000);
    pub const PROTOCOL_ERROR: Self = Self(1002);
    /// The client sent a text message.
    pub const UNSUPPORTED: Self = Self(1003);

    /// Returns `None` if the code must not occur in a close frame (RFC 6455 7.4.1 and 7.4.2).
    pub fn from_wire(code: u16) -> Option<Self> {
        let known = matches!(code, 1000..=1003 | 1007..=1014 | 3000..=4999);
        known.then_some(Self(code))
    }

    pub fn get(self) -> u16 {
        self.0
    }
}

/// A violation of the protocol. Close the connection with [`Violation::code`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    /// Clients must mask every frame (RFC 6455 5.1).
    #[error("frame of a client is not masked")]
    Unmasked,
    /// Servers must not mask frames (RFC 6455 5.1).
    #[error("frame of a server is masked")]
    Masked,
    /// Only extensions may set the reserved bits, and the hub supports none (RFC 6455 5.2).
    #[error("frame has reserved bits")]
    ReservedBits,
    /// RFC 6455 5.2.
    #[error("reserved opcode {0:#x}")]
    Opcode(u8),
    /// MQTT and AMQP require binary messages (MQTT 3.1.1 6.0-1).
    #[error("text messages are not supported")]
    Text,
    /// RFC 6455 5.5.
    #[error("control frame is fragmented or longer than 125 bytes")]
    Control,
    /// A continuation frame without a message, or a new message before the end of the previous one (RFC 6455 5.4).
    #[error("unexpected continuation frame or start of a message")]
    Order,
    /// The most significant bit of a 64-bit length must be 0 (RFC 6455 5.2).
    #[error("frame is longer than 2^63 bytes")]
    Length,
    /// RFC 6455 5.5.1, 7.4.
    #[error("close frame has an invalid status code")]
    CloseCode,
}

impl Violation {
    /// The status code for the close frame.
    pub fn code(self) -> CloseCode {
        match self {
            Self::Text => CloseCode::UNSUPPORTED,
            Self::Unmasked
            | Self::Masked
            | Self::ReservedBits
            | Self::Opcode(_)
            | Self::Control
            | Self::Order
            | Self::Length
            | Self::CloseCode => CloseCode::PROTOCOL_ERROR,
        }
    }
}
