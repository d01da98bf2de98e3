//! The links of a device.

use ironhub_wire::amqp::performative::SenderSettleMode;
use ironhub_wire::amqp::{Attach, Map, Role, Text, Value, client};

/// The number of each variant is its handle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Link {
    CbsOut,
    CbsIn,
    Telemetry,
    Messages,
    TwinOut,
    TwinIn,
    MethodsOut,
    MethodsIn,
}

const RECEIVERS: [Link; 4] = [Link::CbsIn, Link::Messages, Link::TwinIn, Link::MethodsIn];

impl Link {
    pub(super) fn find_receiver(handle: u32) -> Option<Self> {
        RECEIVERS.into_iter().find(|link| *link as u32 == handle)
    }

    pub(super) fn attach_frame(self, address: &str) -> Attach {
        let role = if RECEIVERS.contains(&self) { Role::Receiver } else { Role::Sender };
        let version = concat!("ironhub simulate/", env!("CARGO_PKG_VERSION"));
        let mut properties = Map::default()
            .with("com.microsoft:api-version", Value::string("2021-04-12"))
            .with("com.microsoft:client-version", Value::string(version));
        if let Some(pair) = self.pair() {
            properties =
                properties.with("com.microsoft:channel-correlation-id", Value::string(pair));
        }
        Attach {
            name: Text::from(format!("{self:?}")),
            // Twin requests are confirmed by their responses, so they need no settlement.
            snd_settle_mode: (self == Self::TwinOut).then_some(SenderSettleMode::Settled),
            properties: Some(properties),
            ..client::attach(self as u32, role, address)
        }
    }

    /// Returns the correlation id with which the hub pairs two links.
    fn pair(self) -> Option<&'static str> {
        match self {
            Self::TwinOut | Self::TwinIn => Some("twin:1"),
            Self::MethodsOut | Self::MethodsIn => Some("methods:1"),
            Self::CbsOut | Self::CbsIn | Self::Telemetry | Self::Messages => None,
        }
    }
}
